//! The shell performs what the search decides, and nothing slow holds up anything else.

use std::{
    net::{Ipv4Addr, SocketAddrV4},
    sync::{Arc, Mutex},
    time::Duration,
};

use futures::{
    FutureExt, StreamExt,
    future::{BoxFuture, pending, ready},
    stream::{self, BoxStream},
};
use id_proto::iroh_base::PublicKey;
use tokio::{
    sync::{mpsc, watch},
    time::{Instant, timeout},
};

use super::fixture::{announcement, id, key, network, secs, view};
use crate::{
    bootstrap::{
        Channel,
        dht::{
            Board, Item, NotPublished, Resolve,
            record::{InfoHash, Records, Slot},
            run,
            search::{LOOK_TIMEOUT, Search},
        },
    },
    core::{Role, membership::View},
    net::clock::Clock,
};

/// Long enough for anything on a busy machine, and shorter than what a hanging board would cost.
const SOON: Duration = Duration::from_secs(8);

/// How a board looks: what it returns, and whether it then ends or hangs.
#[derive(Clone, Copy, PartialEq)]
enum Ends {
    WithTheLook,
    Never,
}

/// A board on which there are records of these authors in every slot that isn't announced, and in every announced one
/// that of the author with its number.
struct Store {
    authors: Vec<u16>,
    announced: Vec<u16>,
    ends: Ends,
    has_room: bool,
    /// The salts of the slots in which records were left.
    left: Salts,
    announcing: mpsc::Sender<u16>,
}

type Salts = Arc<Mutex<Vec<Vec<u8>>>>;

/// The number of an announced slot.
fn number_in(salt: &[u8]) -> Option<u16> {
    let number = salt[32..].strip_prefix(b"announced")?;
    Some(u16::from_le_bytes(number.try_into().unwrap()))
}

impl Board for Store {
    fn look(&self, slot: &Slot) -> BoxStream<'static, Item> {
        let item = |seed: &u16| {
            let value = Records::new(&network(), &key(*seed)).seal(slot, &[]).unwrap();
            Item { seq: 1, value }
        };
        let number = number_in(slot.salt());
        let authors = number.as_ref().map_or(&self.authors[..], std::slice::from_ref);
        let values = stream::iter(authors.iter().map(item).collect::<Vec<_>>());
        match self.ends {
            Ends::WithTheLook => values.boxed(),
            Ends::Never => values.chain(stream::pending()).boxed(),
        }
    }

    fn publish(&self, slot: &Slot, _: Item) -> BoxFuture<'static, Result<(), NotPublished>> {
        self.left.lock().unwrap().push(slot.salt().to_vec());
        match self.ends {
            Ends::WithTheLook if self.has_room => ready(Ok(())).boxed(),
            Ends::WithTheLook => ready(Err(NotPublished::Failed("full".to_owned()))).boxed(),
            Ends::Never => pending().boxed(),
        }
    }

    fn announced(&self, _: InfoHash) -> BoxStream<'static, Vec<SocketAddrV4>> {
        let peer = |number: &u16| SocketAddrV4::new(Ipv4Addr::LOCALHOST, *number);
        let peers = self.announced.iter().map(peer).collect();
        stream::iter([peers]).boxed()
    }

    fn announce(&self, _: InfoHash, port: u16) -> BoxFuture<'static, Result<(), String>> {
        let announcing = self.announcing.clone();
        async move { announcing.send(port).await.map_err(|error| error.to_string()) }.boxed()
    }
}

/// Finds nobody: says whom it was asked for, and then takes its time.
fn finds_nobody(asking: mpsc::Sender<PublicKey>) -> impl Resolve {
    move |peer| {
        let asked = asking.clone();
        async move {
            let _ = asked.send(peer).await;
            pending().await
        }
        .boxed()
    }
}

struct Seeking {
    rendezvous: Channel,
    asked: mpsc::Receiver<PublicKey>,
    left: Salts,
    announced: mpsc::Receiver<u16>,
    _view: watch::Sender<Arc<View>>,
}

fn seek(authors: impl IntoIterator<Item = u16>, ends: Ends) -> Seeking {
    let authors = authors.into_iter().collect();
    seek_on(|shelf| Store { authors, ends, ..shelf })
}

fn seek_on(board: impl FnOnce(Store) -> Store) -> Seeking {
    let (asking, asked) = mpsc::channel(1000);
    let (announcing, announced) = mpsc::channel(1000);
    let left = Salts::default();
    let (sender, receiver) = watch::channel(view(&announcement(0), &[], [], secs(0)));
    let board = board(Store {
        authors: Vec::new(),
        announced: Vec::new(),
        ends: Ends::WithTheLook,
        has_room: false,
        left: left.clone(),
        announcing,
    });
    let (clock, view) = (Clock::start(), receiver.borrow().clone());
    let records = Records::new(&network(), &key(0));
    let search = Search::new(records, Role::Member, view, clock.now().mono, rand::random());
    let rendezvous = run(search, board, finds_nobody(asking), clock, receiver);
    Seeking { rendezvous, asked, left, announced, _view: sender }
}

async fn soon<T>(what: &str, event: impl Future<Output = T>) -> T {
    timeout(SOON, event).await.unwrap_or_else(|_| panic!("{what}: not after {SOON:?}"))
}

#[tokio::test]
async fn a_slow_board_doesnt_delay_the_join_by_the_first_record() {
    assert!(SOON < LOOK_TIMEOUT);
    let started = Instant::now();
    let mut seeking = seek([1], Ends::Never);
    assert_eq!(soon("a lead", seeking.asked.recv()).await, Some(id(1)));
    assert!(started.elapsed() < LOOK_TIMEOUT);
}

#[tokio::test]
async fn leads_that_hang_dont_delay_the_others() {
    let mut seeking = seek(1..40, Ends::Never);
    let mut led_to = Vec::new();
    for _ in 1..40 {
        led_to.push(soon("a lead", seeking.asked.recv()).await.unwrap());
    }
    led_to.sort();
    let mut expected: Vec<_> = (1..40).map(id).collect();
    expected.sort();
    assert_eq!(led_to, expected);
}

#[tokio::test]
async fn an_error_of_the_board_is_told_and_the_search_goes_on() {
    let seeking = seek([], Ends::WithTheLook);
    let mut states = seeking.rendezvous.status.clone();
    let told = soon("a report", states.wait_for(|state| state.contains("full"))).await;
    assert_eq!(*told.unwrap(), "the DHT doesn't answer, couldn't leave our own: full");
    let again = async {
        while seeking.left.lock().unwrap().len() < 4 {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    soon("another attempt", again).await;
}

#[tokio::test]
async fn a_slot_is_announced_once_its_record_is_there() {
    let mut seeking = seek_on(|shelf| Store { has_room: true, ..shelf });
    let number = soon("an announcement", seeking.announced.recv()).await;
    let left = seeking.left.lock().unwrap();
    assert!(left.iter().any(|salt| number_in(salt) == number), "{number:?} {left:?}");
}

#[tokio::test]
async fn what_is_in_an_announced_slot_is_read_in_the_same_look() {
    let mut seeking = seek_on(|shelf| Store { announced: vec![7], ..shelf });
    assert_eq!(soon("a lead", seeking.asked.recv()).await, Some(id(7)));
}

#[tokio::test]
async fn the_search_ends_with_its_node() {
    let mut seeking = seek([1], Ends::WithTheLook);
    soon("a lead", seeking.asked.recv()).await;
    drop(seeking.rendezvous);
    let closed = async { while seeking.asked.recv().await.is_some() {} };
    soon("the end", closed).await;
}

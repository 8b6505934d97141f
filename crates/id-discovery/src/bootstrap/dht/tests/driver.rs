//! Tests that the driver performs the search's effects, and that slow operations block no others.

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
use id_core::{Role, View};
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
            Item, PublishError, Resolve, Storage,
            record::{InfoHash, Records, Slot, SlotId, SlotKind},
            run,
            search::{POLL_TIMEOUT, Search},
            skew::Skew,
        },
    },
    net::Clock,
};

/// A timeout that suffices on a busy machine, and is shorter than that of a stalled poll.
const SOON: Duration = Duration::from_secs(8);

/// Whether the mock's operations complete or hang.
#[derive(Clone, Copy, PartialEq)]
enum Ends {
    Promptly,
    Never,
}

/// A mock DHT. Each announced slot holds the record of the author with its number, and every other
/// slot holds the records of `authors`.
struct MockDht {
    authors: Vec<u16>,
    announced: Vec<u16>,
    ends: Ends,
    has_room: bool,
    /// The salts of the slots that were written.
    written: Salts,
    announcing: mpsc::Sender<u16>,
}

type Salts = Arc<Mutex<Vec<Vec<u8>>>>;

/// Returns the number of an announced slot.
fn number_in(salt: &[u8]) -> Option<u16> {
    let number = salt[32..].strip_prefix(b"announced")?;
    Some(u16::from_le_bytes(number.try_into().unwrap()))
}

impl Storage for MockDht {
    fn get(&self, slot: &Slot) -> BoxStream<'static, Option<Item>> {
        let item = |seed: &u16| {
            let value = Records::new(&network(), &key(*seed)).seal(slot, &[]).unwrap();
            Some(Item { seq: 1, value })
        };
        let number = number_in(slot.salt());
        let authors = number.as_ref().map_or(&self.authors[..], std::slice::from_ref);
        let values = stream::iter(authors.iter().map(item).collect::<Vec<_>>());
        match self.ends {
            Ends::Promptly => values.boxed(),
            Ends::Never => values.chain(stream::pending()).boxed(),
        }
    }

    fn publish(&self, slot: &Slot, _: Item) -> BoxFuture<'static, Result<(), PublishError>> {
        self.written.lock().unwrap().push(slot.salt().to_vec());
        match self.ends {
            Ends::Promptly if self.has_room => ready(Ok(())).boxed(),
            Ends::Promptly => ready(Err(PublishError::Failed("full".to_owned()))).boxed(),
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

/// Returns a resolver that reports each requested peer and then hangs.
fn hanging_resolver(requests: mpsc::Sender<PublicKey>) -> impl Resolve {
    move |peer| {
        let requested = requests.clone();
        async move {
            let _ = requested.send(peer).await;
            pending().await
        }
        .boxed()
    }
}

struct Running {
    rendezvous: Channel,
    requested: mpsc::Receiver<PublicKey>,
    written: Salts,
    announced: mpsc::Receiver<u16>,
    skews: mpsc::Sender<Skew>,
    view: watch::Sender<Arc<View>>,
}

fn start(authors: impl IntoIterator<Item = u16>, ends: Ends) -> Running {
    let authors = authors.into_iter().collect();
    start_on(|mock| MockDht { authors, ends, ..mock })
}

fn start_on(storage: impl FnOnce(MockDht) -> MockDht) -> Running {
    let (requests, requested) = mpsc::channel(1000);
    let (announcing, announced) = mpsc::channel(1000);
    let written = Salts::default();
    let (sender, receiver) = watch::channel(view(&announcement(0), &[], [], secs(0)));
    let storage = storage(MockDht {
        authors: Vec::new(),
        announced: Vec::new(),
        ends: Ends::Promptly,
        has_room: false,
        written: written.clone(),
        announcing,
    });
    let (clock, view) = (Clock::start(), receiver.borrow().clone());
    let records = Records::new(&network(), &key(0));
    let search = Search::new(records, Role::Member, view, clock.now().mono, rand::random());
    let (line, status) = watch::channel("starting".to_owned());
    let state = crate::bootstrap::dht::State {
        narrow: Arc::new(|view| Some(view.clone())),
        line,
        contact: watch::Sender::default(),
        core: mpsc::channel(1).0,
    };
    let (search, (skews, mut measured)) = (search.with_full_polls(), mpsc::channel(1));
    let measured = stream::poll_fn(move |cx| measured.poll_recv(cx)).boxed();
    let running =
        run(search, storage, hanging_resolver(requests), clock, measured, receiver, state);
    let rendezvous =
        Channel { status, _running: crate::net::Supervisor::default().spawn("dht", running) };
    Running { rendezvous, requested, written, announced, skews, view: sender }
}

async fn soon<T>(what: &str, event: impl Future<Output = T>) -> T {
    timeout(SOON, event).await.unwrap_or_else(|_| panic!("{what}: not after {SOON:?}"))
}

#[tokio::test]
async fn first_record_is_joined_before_poll_ends() {
    assert!(SOON < POLL_TIMEOUT);
    let started = Instant::now();
    let mut running = start([1], Ends::Never);
    assert_eq!(soon("an address lookup", running.requested.recv()).await, Some(id(1)));
    assert!(started.elapsed() < POLL_TIMEOUT);
}

#[tokio::test]
async fn stalled_lookups_do_not_delay_others() {
    let mut running = start(1..40, Ends::Never);
    let mut resolved = Vec::new();
    for _ in 1..40 {
        resolved.push(soon("an address lookup", running.requested.recv()).await.unwrap());
    }
    resolved.sort();
    let mut expected: Vec<_> = (1..40).map(id).collect();
    expected.sort();
    assert_eq!(resolved, expected);
}

#[tokio::test]
async fn publish_error_is_reported_and_retried() {
    let running = start([], Ends::Promptly);
    let mut states = running.rendezvous.status.clone();
    let status_line = soon("a report", states.wait_for(|state| state.contains("full"))).await;
    assert_eq!(*status_line.unwrap(), "no response from the DHT, cannot publish ours: full");
    let again = async {
        while running.written.lock().unwrap().len() < 4 {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    soon("another attempt", again).await;
}

#[tokio::test]
async fn slot_is_announced_after_its_write() {
    let mut running = start_on(|mock| MockDht { has_room: true, ..mock });
    let number = soon("an announcement", running.announced.recv()).await;
    let written = running.written.lock().unwrap();
    assert!(written.iter().any(|salt| number_in(salt) == number), "{number:?} {written:?}");
}

#[tokio::test]
async fn announced_slot_is_read_in_the_same_poll() {
    let mut running = start_on(|mock| MockDht { announced: vec![7], ..mock });
    assert_eq!(soon("an address lookup", running.requested.recv()).await, Some(id(7)));
}

#[tokio::test]
async fn connected_node_writes_by_both_clocks_while_they_differ() {
    let running = start_on(|mock| MockDht { has_room: true, ..mock });
    let (records, minute) =
        (Records::new(&network(), &key(0)), Clock::start().now().unix.as_secs() / 60);
    let has_written = |minute: u64| {
        let slots =
            [minute, minute + 1].map(|it| records.slot(SlotId::new(SlotKind::Connected, it)));
        slots.iter().any(|it| running.written.lock().unwrap().contains(&it.salt().to_vec()))
    };
    let mut states = running.rendezvous.status.clone();
    let mut shows_relay = async |is_shown| {
        let shown = states.wait_for(|it| it.contains("by the relay's clock") == is_shown);
        soon("a report", shown).await.map(drop).unwrap();
    };
    running.skews.send(Skew(3600)).await.unwrap();
    shows_relay(true).await;
    running.view.send_replace(view(&announcement(0), &[id(1)], [announcement(1)], secs(0)));
    let both = async {
        while !(has_written(minute) && has_written(minute - 60)) {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    // The first poll with a neighbour follows within 6 s.
    timeout(4 * SOON, both).await.expect("a record by each clock");
    running.skews.send(Skew::default()).await.unwrap();
    shows_relay(false).await;
}

#[tokio::test]
async fn dropping_channel_stops_search() {
    let mut running = start([1], Ends::Promptly);
    soon("an address lookup", running.requested.recv()).await;
    drop(running.rendezvous);
    let closed = async { while running.requested.recv().await.is_some() {} };
    soon("the end", closed).await;
}

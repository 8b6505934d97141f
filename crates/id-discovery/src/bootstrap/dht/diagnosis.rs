//! The DHT check of `id-cli doctor`. It uses its own client, and writes nothing that a node reads.

use std::{
    collections::BTreeSet,
    net::Ipv4Addr,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use futures::{StreamExt, future::ready};
use id_proto::{
    Network,
    iroh_base::{PublicKey, SecretKey},
};
use mainline::{MutableItem, SigningKey};
use tokio::time::timeout;

use super::{
    Dht, Storage,
    client::{Client, Queue},
    connector,
    line::Line,
    poll::{MAX_AUTHORS, MAX_VALUES},
    record::{Records, SlotId, SlotKind},
};
use crate::{
    bootstrap::{DhtBootstrap, checkup::DhtCheck},
    net::Supervisor,
};

/// Timeout of bootstrapping. Origin: the timeout of a ping.
const BOOTSTRAP_TIMEOUT: Duration = Duration::from_secs(5);
/// The test item's value, which names its origin.
const TEST_VALUE: &[u8] = b"id: a test item";

pub(crate) use connector::names;

/// Runs all checks.
pub(crate) async fn run(bootstrap: &DhtBootstrap, network: &Network) -> DhtCheck {
    let storage = Dht::new(bootstrap.clone(), Ipv4Addr::UNSPECIFIED, &Supervisor::default());
    let addrs = timeout(BOOTSTRAP_TIMEOUT, connector::resolve(names(bootstrap)));
    let (addrs, client) =
        futures::future::join(addrs, timeout(BOOTSTRAP_TIMEOUT, storage.client())).await;
    let n_bootstrap = addrs.ok().and_then(Result::ok).map_or(0, |addrs| addrs.len());
    let failure = |written: &str| DhtCheck {
        n_bootstrap,
        has_answered: false,
        written: Err(written.to_owned()),
        read_back: false,
        authors: Vec::new(),
    };
    let client = match client {
        _ if n_bootstrap == 0 => {
            return failure("no DHT bootstrap node resolves to an IPv4 address");
        }
        Ok(Ok(client)) => client,
        Ok(Err(error)) => return failure(&error),
        Err(_) => return failure("no DHT node responded"),
    };
    let ((written, read_back), authors) =
        futures::future::join(write_and_read(&client), authors(&storage, network)).await;
    DhtCheck { n_bootstrap, has_answered: true, written, read_back, authors }
}

/// Returns the timeout of one query. Origin: a guess; a query takes a few sequential requests.
fn query_timeout(line: Line) -> Duration {
    line.query_timeout() * 3 / 5
}

/// Writes a test item under a random key, so that it collides with nothing, and reads it back.
async fn write_and_read(client: &Client) -> (Result<(), String>, bool) {
    let key = SigningKey::from_bytes(&rand::random());
    let item = MutableItem::new(key.clone(), TEST_VALUE, 1, None);
    let put = timeout(query_timeout(client.line), client.put(Queue::Writes, item)).await;
    match put {
        Err(_) => return (Err("timed out".to_owned()), false),
        Ok(Err(error)) => return (Err(error.to_string()), false),
        Ok(Ok(_)) => {}
    }
    let id = key.verifying_key().to_bytes();
    let mut items = client.get(Queue::Reads, id, None).filter_map(ready);
    let found = timeout(query_timeout(client.line), items.next()).await;
    let is_same = |item: &MutableItem| item.value() == TEST_VALUE;
    (Ok(()), found.ok().flatten().as_ref().is_some_and(is_same))
}

async fn authors(storage: &Dht, network: &Network) -> Vec<PublicKey> {
    let records = Records::new(network, &SecretKey::generate());
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let minute = now.as_secs() / 60;
    let kinds = [SlotKind::Connected, SlotKind::Isolated, SlotKind::Tracker];
    let slots = [minute, minute - 1].map(|minute| kinds.map(|kind| SlotId::new(kind, minute)));
    let read = slots.into_iter().flatten().map(|slot| authors_in(storage, &records, slot));
    let read = futures::future::join_all(read).await.into_iter().flatten();
    read.collect::<BTreeSet<_>>().into_iter().take(MAX_AUTHORS).collect()
}

/// Returns the authors of the records in `slot` that arrive within the timeout.
async fn authors_in(storage: &Dht, records: &Records, slot: SlotId) -> BTreeSet<PublicKey> {
    let slot = records.slot(slot);
    let mut authors = BTreeSet::new();
    let mut items = storage.get(&slot).filter_map(ready).take(MAX_VALUES);
    let read = async {
        while let Some(item) = items.next().await {
            if authors.len() < MAX_AUTHORS {
                authors.extend(records.open(&slot, &item.value).map(|record| record.author));
            }
        }
    };
    // A timeout keeps the partial result.
    let _ = timeout(query_timeout(storage.line()), read).await;
    authors
}

#[cfg(test)]
mod tests {
    use mainline::Testnet;

    use super::*;
    use crate::bootstrap::dht::Item;

    #[tokio::test]
    async fn working_dht_passes_and_lists_authors() {
        let testnet = Testnet::builder(5).seeded(false).build().unwrap();
        let bootstrap = DhtBootstrap::Private(testnet.bootstrap.clone());
        let network = Network::public();
        let member = SecretKey::generate();
        let records = Records::new(&network, &member);
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs() / 60;
        let storage = Dht::new(bootstrap.clone(), Ipv4Addr::UNSPECIFIED, &Supervisor::default());
        for minute in [now, now + 1] {
            let slot = records.slot(SlotId::new(SlotKind::Isolated, minute));
            let value = records.seal(&slot, &[]).unwrap();
            storage.publish(&slot, Item { seq: 1, value }).await.unwrap();
        }

        let check = run(&bootstrap, &network).await;
        assert!(check.has_answered && check.read_back, "{check:?}");
        assert_eq!(check.written, Ok(()));
        assert_eq!(check.authors, [member.public()]);

        let other = Network::derive("office", "blue").unwrap();
        assert_eq!(run(&bootstrap, &other).await.authors, []);
    }

    #[tokio::test]
    async fn silent_and_unresolvable_dhts_are_distinguished() {
        let socket = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
        let silent = vec![socket.local_addr().unwrap().to_string()];
        let check = run(&DhtBootstrap::Private(silent), &Network::public()).await;
        assert_eq!((check.n_bootstrap, check.has_answered), (1, false));
        let unresolvable = DhtBootstrap::Private(vec!["[::1]:1".to_owned()]);
        let check = run(&unresolvable, &Network::public()).await;
        assert_eq!((check.n_bootstrap, check.has_answered), (0, false));
    }
}

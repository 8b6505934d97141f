//! The DHT check of `id-cli doctor`. It uses its own client, and writes nothing that a node reads.

use std::{
    collections::BTreeSet,
    net::Ipv4Addr,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use futures::StreamExt;
use id_proto::{
    Network,
    iroh_base::{PublicKey, SecretKey},
};
use mainline::{MutableItem, SigningKey, async_dht::AsyncDht};
use tokio::time::timeout;

use super::{
    Dht, Storage, client,
    poll::{MAX_AUTHORS, MAX_VALUES},
    record::{Records, SlotId, SlotKind},
};
use crate::bootstrap::{DhtBootstrap, checkup::DhtCheck};

/// Timeout of bootstrapping. Origin: a guess; a few sequential requests.
const BOOTSTRAP_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout of writing the test item, of reading it, and of reading records. Origin: a guess; a
/// query takes a few sequential requests.
const QUERY_TIMEOUT: Duration = Duration::from_secs(4);
/// The test item's value, which names its origin.
const TEST_VALUE: &[u8] = b"id: a test item";

pub(crate) use client::names;

/// Runs all checks.
pub(crate) async fn run(bootstrap: &DhtBootstrap, network: &Network) -> DhtCheck {
    let storage = Dht::new(bootstrap.clone(), Ipv4Addr::UNSPECIFIED);
    let addrs = client::resolve(names(bootstrap));
    let (addrs, client) = futures::future::join(addrs, storage.client()).await;
    let n_bootstrap = addrs.map_or(0, |addrs| addrs.len());
    let failure = |written: &str| DhtCheck {
        n_bootstrap,
        has_answered: false,
        written: Err(written.to_owned()),
        read_back: false,
        authors: Vec::new(),
    };
    let client = match client {
        Ok(client) if n_bootstrap > 0 => client,
        Ok(_) => return failure("no DHT bootstrap node resolves to an IPv4 address"),
        Err(error) => return failure(&error),
    };
    if !timeout(BOOTSTRAP_TIMEOUT, client.bootstrapped()).await.unwrap_or(false) {
        return failure("no DHT node responded");
    }
    let ((written, read_back), authors) =
        futures::future::join(write_and_read(&client), authors(&storage, network)).await;
    DhtCheck { n_bootstrap, has_answered: true, written, read_back, authors }
}

/// Writes a test item under a random key, so that it collides with nothing, and reads it back.
async fn write_and_read(client: &AsyncDht) -> (Result<(), String>, bool) {
    let key = SigningKey::from_bytes(&rand::random());
    let item = MutableItem::new(key.clone(), TEST_VALUE, 1, None);
    let put = timeout(QUERY_TIMEOUT, client.put_mutable(item, None)).await;
    match put {
        Err(_) => return (Err("timed out".to_owned()), false),
        Ok(Err(error)) => return (Err(error.to_string()), false),
        Ok(Ok(_)) => {}
    }
    let id = key.verifying_key().to_bytes();
    let found = timeout(QUERY_TIMEOUT, client.get_mutable(&id, None, None).next()).await;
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
    let mut items = storage.get(&slot).take(MAX_VALUES);
    let read = async {
        while let Some(item) = items.next().await {
            if authors.len() < MAX_AUTHORS {
                authors.extend(records.open(&slot, &item.value).map(|record| record.author));
            }
        }
    };
    // A timeout keeps the partial result.
    let _ = timeout(QUERY_TIMEOUT, read).await;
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
        let storage = Dht::new(bootstrap.clone(), Ipv4Addr::UNSPECIFIED);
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

//! Address lookup in the DHT. Rendezvous records contain only ids.
//!
//! Addresses are published as pkarr packets, so this interoperates with iroh's own lookups. iroh's
//! DHT lookup would start a second client, which waits out 2 s timeouts before it publishes. This
//! one shares the rendezvous client.

use std::{sync::Arc, time::Duration};

use futures::{FutureExt, StreamExt, future::ready, stream::BoxStream};
use id_client::AddressPolicy;
use id_core::View;
use id_proto::iroh_base::{EndpointAddr, PublicKey, SecretKey};
use iroh::{
    Endpoint,
    address_lookup::{AddressLookup, Error, Item},
    endpoint::TransportAddrUsage,
    endpoint_info::{EndpointData, EndpointInfo},
};
use iroh_dns::pkarr::{SignedPacket, Timestamp};
use mainline::MutableItem;
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};
use tokio_util::task::AbortOnDropHandle;
use tracing::debug;

use super::{
    Dht,
    client::{Client, Queue},
};
use crate::net::{
    AnnounceAddrs, Context, address_book::LookupGuard, advertise::Advertised, status::DhtOutcome,
};

/// The lookup's name in iroh's logs.
const PROVENANCE: &str = "dht";
/// The packet's TTL. Origin: iroh's own lookups.
const TTL_SECS: u32 = 30;
/// Interval at which an unchanged packet is republished. Origin: BEP 44 items live for two hours.
const REPUBLISH: Duration = Duration::from_secs(60 * 60);
/// Initial retry delay. Origin: the network may come up just after the service.
const FIRST_RETRY: Duration = Duration::from_secs(1);
/// Maximum retry delay. Origin: nothing waits for it, but connectivity may return at any time.
const MAX_RETRY: Duration = Duration::from_secs(60);
/// Delay between an address change and its publication. Origin: iroh learns addresses within
/// milliseconds of each other.
const DEBOUNCE: Duration = Duration::from_millis(50);
/// Maximum number of packets read per id. Origin: each is signed by that id, so further ones are
/// its own stale packets.
const MAX_PACKETS: usize = 8;

/// How long a dial at a listed peer's announced addresses runs before the DHT is asked as well.
/// Origin: a handshake through a distant relay.
const HEAD_START: Duration = Duration::from_millis(1500);

/// The registered lookup and its publishing task. Dropping it stops both.
pub(crate) type DhtLookup = (LookupGuard, AbortOnDropHandle<()>);

/// Adds a DHT lookup to the endpoint, and publishes the addresses that the node announces.
pub(crate) fn add_to(context: &Context, dht: Dht) -> DhtLookup {
    let endpoint = &context.endpoint;
    let empty = EndpointAddr::new(endpoint.id());
    let (offers, offered) = watch::channel(empty.clone());
    let own = watch::Sender::new(empty);
    let lookup = Lookup {
        dht: dht.clone(),
        endpoint: endpoint.clone(),
        view: context.view.clone(),
        announce_addrs: context.announce_addrs,
        advertised: context.addresses.advertised.clone(),
        is_private: context.network.is_private(),
        policy: context.policy.subscribe(),
        own,
        offers,
    };
    let in_use = context.addresses.lookups.add(lookup);
    let key = endpoint.secret_key().clone();
    let start = move || publish(dht.clone(), key.clone(), offered.clone());
    (in_use, context.supervisor.spawn_restarting("dht addresses", start))
}

/// The [`AddressLookup`] implementation. Its [`LookupGuard`] breaks the cycle through the endpoint.
#[derive(Debug)]
struct Lookup {
    dht: Dht,
    endpoint: Endpoint,
    view: watch::Receiver<Arc<View>>,
    announce_addrs: AnnounceAddrs,
    advertised: Advertised,
    is_private: bool,
    /// The policy for published addresses. Ranges in which this node has an address are allowed
    /// too.
    policy: watch::Receiver<AddressPolicy>,
    /// All local addresses.
    own: watch::Sender<EndpointAddr>,
    offers: watch::Sender<EndpointAddr>,
}

impl AddressLookup for Lookup {
    fn publish(&self, data: &EndpointData) {
        self.offers.send_if_modified(|offer| {
            let addr = EndpointAddr::from_parts(offer.id, data.addrs().cloned());
            let addrs =
                self.advertised.prepend_to(self.announce_addrs.select(&addr, self.is_private));
            self.own.send_replace(addr);
            let new = EndpointAddr::from_parts(offer.id, addrs);
            let has_changed = new != *offer;
            *offer = new;
            has_changed
        });
    }

    fn resolve(&self, id: PublicKey) -> Option<BoxStream<'static, Result<Item, Error>>> {
        // A dial waits for every lookup, so skip this one until the client exists.
        let client = self.dht.existing_client()?;
        let found = addresses(&client, id, self.policy.borrow().clone().open(&self.own.borrow()));
        // iroh looks up every peer that it dials, and a crawl dials all of them.
        let (is_listed, endpoint) =
            (self.view.borrow().entry(&id).is_some(), self.endpoint.clone());
        let found = async move {
            let is_needed = !is_listed || !connects_soon(&endpoint, id).await;
            futures::stream::iter(is_needed.then_some(found)).flatten()
        };
        Some(found.flatten_stream().boxed())
    }
}

/// Streams ever newer addresses of `id` that `policy` allows. The query starts with the stream.
pub(super) fn addresses(
    client: &Client,
    id: PublicKey,
    policy: AddressPolicy,
) -> BoxStream<'static, Result<Item, Error>> {
    let packets = client.get(Queue::Addresses, *id.as_bytes(), None).filter_map(ready);
    let newest = |last: &mut Option<i64>, item: MutableItem| {
        let is_newer = last.is_none_or(|last| item.seq() > last);
        *last = (*last).max(Some(item.seq()));
        ready(Some(is_newer.then_some(item)))
    };
    let newer = packets.take(MAX_PACKETS).scan(None, newest).filter_map(ready);
    newer.filter_map(move |item| ready(dialable(&item, &policy).map(Ok))).boxed()
}

/// Returns whether a path to `peer` is in use after [`HEAD_START`].
async fn connects_soon(endpoint: &Endpoint, peer: PublicKey) -> bool {
    sleep(HEAD_START).await;
    let info = endpoint.remote_info(peer).await;
    info.is_some_and(|it| it.addrs().any(|it| matches!(it.usage(), TransportAddrUsage::Active)))
}

/// Publishes each new set of addresses, and republishes it before it expires. Ends when the
/// endpoint is dropped.
async fn publish(dht: Dht, key: SecretKey, mut offers: watch::Receiver<EndpointAddr>) {
    let (mut retry, mut resets) = (FIRST_RETRY, dht.resets());
    loop {
        resets.mark_unchanged();
        let offer = offers.borrow_and_update().clone();
        let wait = match put(&dht, &key, offer).await {
            Ok(()) => {
                retry = FIRST_RETRY;
                REPUBLISH.mul_f64(rand::random_range(0.9..1.0))
            }
            Err(error) => {
                debug!(error, "cannot publish addresses in the DHT");
                let wait = retry;
                retry = (retry * 2).min(MAX_RETRY);
                wait
            }
        };
        tokio::select! {
            changed = offers.changed() => match changed {
                Ok(()) => sleep(DEBOUNCE).await,
                Err(_) => return,
            },
            _ = resets.changed() => {}
            () = sleep(wait) => {}
        }
    }
}

async fn put(dht: &Dht, key: &SecretKey, offer: EndpointAddr) -> Result<(), String> {
    if offer.is_empty() {
        return Ok(());
    }
    let put = put_item(dht, key, offer).await;
    dht.counts().count(if put.is_ok() {
        DhtOutcome::AddrsPublished
    } else {
        DhtOutcome::AddrsFailed
    });
    put
}

async fn put_item(dht: &Dht, key: &SecretKey, offer: EndpointAddr) -> Result<(), String> {
    let item = write(key, offer)?;
    let client = dht.client().await?;
    let put = timeout(client.line.query_timeout(), client.put(Queue::Addresses, item)).await;
    put.map_err(|_| "timed out".to_owned())?.map_err(|error| error.to_string())?;
    Ok(())
}

/// Encodes the addresses as a signed pkarr packet.
fn write(key: &SecretKey, addr: EndpointAddr) -> Result<MutableItem, String> {
    let packet = EndpointInfo::from(addr).to_pkarr_signed_packet(key, TTL_SECS);
    let packet = packet.map_err(|error| error.to_string())?;
    let seq = i64::try_from(packet.timestamp().as_micros()).map_err(|error| error.to_string())?;
    Ok(MutableItem::new_signed_unchecked(
        *packet.public_key().as_bytes(),
        packet.signature().to_bytes(),
        packet.encoded_packet(),
        seq,
        None,
    ))
}

/// Returns the addresses in `item` that `policy` allows, or `None` if there are none.
fn dialable(item: &MutableItem, policy: &AddressPolicy) -> Option<Item> {
    let item = read(item)?;
    let addr = policy.select(item.to_endpoint_addr());
    let (is_dialable, info) = (!addr.is_empty(), EndpointInfo::from(addr));
    is_dialable.then(|| Item::new(info, PROVENANCE, item.last_updated()))
}

/// Decodes the addresses in `item`. The DHT client has verified its signature.
fn read(item: &MutableItem) -> Option<Item> {
    let micros = u64::try_from(item.seq()).ok()?;
    let timestamp = Timestamp::from_micros(micros);
    let packet =
        SignedPacket::from_parts_unchecked(item.key(), item.signature(), timestamp, item.value());
    let info = EndpointInfo::from_pkarr_signed_packet(&packet.ok()?).ok()?;
    Some(Item::new(info, PROVENANCE, Some(micros)))
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use id_proto::Network;
    use iroh::endpoint::presets;
    use mainline::Testnet;

    use super::*;
    use crate::{bootstrap::DhtBootstrap, net::Supervisor};

    /// Allows loopback addresses, on which the test's endpoints listen.
    fn context(endpoint: &Endpoint) -> Context {
        let announce_addrs = AnnounceAddrs::All;
        Context { announce_addrs, ..crate::testing::context(endpoint.clone()) }
    }

    async fn endpoint() -> Endpoint {
        let builder = Endpoint::builder(presets::Minimal).clear_ip_transports();
        let bound = builder.bind_addr((Ipv4Addr::LOCALHOST, 0)).unwrap().bind().await;
        bound.unwrap()
    }

    fn addr(seed: u8, addrs: &[&str]) -> EndpointAddr {
        let id = SecretKey::from_bytes(&[seed; 32]).public();
        addrs.iter().fold(EndpointAddr::new(id), |addr, ip| addr.with_ip_addr(ip.parse().unwrap()))
    }

    #[test]
    fn packet_round_trip() {
        let written = addr(1, &["10.0.0.1:7", "[fd00::1]:7"])
            .with_relay_url("https://relay.example".parse().unwrap());
        let item = write(&SecretKey::from_bytes(&[1; 32]), written.clone()).unwrap();
        assert_eq!(read(&item).unwrap().to_endpoint_addr(), written);
    }

    #[test]
    fn policy_filters_addresses() {
        let written = addr(1, &["8.8.8.8:7", "10.0.0.1:7", "127.0.0.1:7"]);
        let item = |addr| write(&SecretKey::from_bytes(&[1; 32]), addr).unwrap();
        let strict = AddressPolicy::new(&Network::public());
        let found = dialable(&item(written), &strict).unwrap();
        assert_eq!(found.to_endpoint_addr(), addr(1, &["8.8.8.8:7"]));
        assert!(dialable(&item(addr(1, &["10.0.0.1:7"])), &strict).is_none());
        let here = strict.open(&addr(2, &["10.0.1.1:1"]));
        assert!(dialable(&item(addr(1, &["10.0.0.1:7"])), &here).is_some());
    }

    #[test]
    fn garbage_yields_no_address() {
        let key = SecretKey::from_bytes(&[1; 32]);
        for value in [&b""[..], b"garbage", &[0; 1000]] {
            let item = MutableItem::new(key.as_signing_key().clone(), value, 1, None);
            assert!(read(&item).is_none_or(|item| item.to_endpoint_addr().is_empty()), "{value:?}");
        }
    }

    #[tokio::test]
    async fn lookup_without_client_does_not_block() {
        let endpoint = endpoint().await;
        let dht = Dht::new(
            DhtBootstrap::Private(vec!["[::1]:1".to_owned()]),
            Ipv4Addr::LOCALHOST,
            &Supervisor::default(),
        );
        let _publishing = add_to(&context(&endpoint), dht);
        let lookups = endpoint.address_lookup().unwrap();
        let found: Vec<_> = lookups.resolve(addr(2, &[]).id).collect().await;
        assert!(found.iter().all(|found| !matches!(found, Ok(Ok(_)))), "{found:?}");
        endpoint.close().await;
    }

    #[tokio::test]
    async fn peer_is_resolved_by_id() {
        let testnet = Testnet::builder(3).seeded(false).build().unwrap();
        let bootstrap = DhtBootstrap::Private(testnet.bootstrap.clone());
        let dht = || Dht::new(bootstrap.clone(), Ipv4Addr::LOCALHOST, &Supervisor::default());
        let (here, there) = (endpoint().await, endpoint().await);
        let ways = [&here, &there].map(|e| add_to(&context(e), dht()));
        // The first lookup may precede the publication.
        let found = loop {
            let mut found = here.address_lookup().unwrap().resolve(there.id()).boxed();
            if let Some(Ok(Ok(item))) = found.next().await {
                break item.to_endpoint_addr();
            }
            sleep(Duration::from_millis(20)).await;
        };
        let bound = there.bound_sockets();
        assert!(found.ip_addrs().any(|addr| bound.contains(addr)), "{found:?}, not {bound:?}");
        drop(ways);
        here.close().await;
        there.close().await;
    }
}

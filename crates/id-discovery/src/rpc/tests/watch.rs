//! `Watch`, served from a table whose actor the test plays.

use id_client::{FailKind, Target, Verdict, Watch, WatchEvent};
use id_core::View;
use id_proto::{Peer, PeerEvent, Ticket, WatchRequest};
use tokio::sync::{broadcast, mpsc, watch};
use tokio_util::task::AbortOnDropHandle;

use super::*;
use crate::rpc::{subscription::Subscribe, watch::MAX_WATCHERS};

/// The capacity of the subscriptions.
const N_QUEUED: usize = 4;

struct Watched {
    router: Router,
    caller: Endpoint,
    access: Access,
    network: Network,
    view: watch::Sender<Arc<View>>,
    events: broadcast::Sender<PeerEvent>,
    /// The actor responds only while this is `true`.
    is_running: watch::Sender<bool>,
    _actor: AbortOnDropHandle<()>,
}

impl Watched {
    async fn start(network: Network) -> Self {
        let (endpoint, caller) = (bind_on_loopback().await, bind_on_loopback().await);
        let own = sign(endpoint.secret_key(), |it| it.network_tag = network.tag());
        let node = responder(own, Vec::new());
        let view = watch::Sender::new(node.view.borrow().clone());
        let (events, is_running) = (broadcast::Sender::new(N_QUEUED), watch::Sender::new(true));
        let (subscriptions, mut requests) = mpsc::channel::<Subscribe>(1);
        let (views, sender, mut runs) = (view.subscribe(), events.clone(), is_running.subscribe());
        let actor = tokio::spawn(async move {
            while let Some(request) = requests.recv().await {
                let _ = runs.wait_for(|it| *it).await.is_ok();
                request.accept(views.borrow().clone(), &sender);
            }
        });
        let (access, _actor) = (node.access.clone(), AbortOnDropHandle::new(actor));
        let node =
            Responder { network: network.clone(), view: view.subscribe(), subscriptions, ..node };
        let mut service = Service::of(node);
        let listings = Rate { burst: 1000, gap: Duration::from_secs(1) };
        let limits = Limits { listings, ..Limits::default() };
        service.callers = Callers::new(limits, Access::default(), Counts::default());
        let router = Router::builder(endpoint).accept(META_ALPN, service).spawn();
        Self { router, caller, access, network, view, events, is_running, _actor }
    }

    fn watch(&self, network: &Network) -> Watch {
        let peers = vec![self.router.endpoint().addr()];
        let ticket = Ticket { network_tag: network.tag(), peers, invitation: None };
        let target: Target = ticket.to_string().parse().unwrap();
        target.with_network(network.clone()).watch(&self.caller)
    }

    /// Returns a watch that has yielded its list.
    async fn admitted(&self) -> Watch {
        let mut watch = self.watch(&self.network);
        let first = next(&mut watch).await;
        assert!(matches!(first, WatchEvent::List(_)), "{first:?}");
        watch
    }

    /// Adds `n` peers to the empty table, without yielding to the watchers.
    fn add_peers(&self, n: u32) {
        let peers = peers(n, |it| it.network_tag = self.network.tag());
        let own = self.view.borrow().own.clone();
        self.view.send_replace(responder(own, peers.clone()).view.borrow().clone());
        for peer in peers {
            let _ = self.events.send(PeerEvent::Up(Peer::new(peer)));
        }
    }

    /// Returns the first response to each of `n` requests, and keeps their streams open.
    async fn open(&self, caller: &Endpoint, n: usize) -> (Vec<MetaResponse>, impl Sized + use<>) {
        let (mut responses, mut streams) = (Vec::new(), Vec::new());
        let request = frame(&MetaRequest::Watch(WatchRequest::new(None, Vec::new(), [])).encode());
        while responses.len() < n {
            let connection =
                caller.connect(self.router.endpoint().addr(), META_ALPN).await.unwrap();
            for _ in 0..MAX_REQUESTS.min(n - responses.len()) {
                let (mut send, mut recv) = connection.open_bi().await.unwrap();
                send.write_all(&request).await.unwrap();
                let response = read_frame(&mut recv, MAX_RESPONSE_LEN).await.unwrap().unwrap();
                responses.push(MetaResponse::decode(&response).unwrap());
                streams.push((connection.clone(), recv));
            }
        }
        (responses, streams)
    }

    async fn close(self) {
        futures::join!(self.caller.close(), self.router.endpoint().close());
    }
}

async fn next(watch: &mut Watch) -> WatchEvent {
    timeout(TIMEOUT, watch.next()).await.expect("no event has arrived")
}

async fn failure(watch: &mut Watch) -> FailKind {
    match next(watch).await {
        WatchEvent::Verdict(Verdict::Failed(error)) => error.kind,
        other => panic!("{other:?}"),
    }
}

async fn n_arrivals(watch: &mut Watch) -> usize {
    let mut n = 0;
    while let WatchEvent::Peer(PeerEvent::Up(_)) = next(watch).await {
        n += 1;
    }
    n
}

#[tokio::test]
async fn overflow_is_followed_by_the_difference() {
    let node = Watched::start(Network::public()).await;
    let mut watch = node.admitted().await;
    node.add_peers(500);
    let resumed = next(&mut watch).await;
    assert!(matches!(resumed, WatchEvent::Resumed { n_missed: Some(500) }), "{resumed:?}");
    assert_eq!((n_arrivals(&mut watch).await, watch.peers().count()), (500, 501));
    node.close().await;
}

#[tokio::test]
async fn only_members_get_events_and_only_while_admitted() {
    let office = |secret| Network::derive("office", secret).unwrap();
    let node = Watched::start(office("right")).await;
    assert_eq!(failure(&mut node.watch(&office("wrong"))).await, FailKind::NotMember);
    let mut watch = node.admitted().await;
    node.add_peers(1);
    assert!(matches!(next(&mut watch).await, WatchEvent::Peer(PeerEvent::Up(_))));

    // The connection stays open here, so only the handler can refuse the caller.
    node.access.set(Arc::new(AccessList { deny: [node.caller.id()].into(), ..Default::default() }));
    node.add_peers(2);
    assert_eq!(failure(&mut watch).await, FailKind::NotMember);
    assert_eq!(watch.peers().count(), 2);
    node.close().await;
}

#[tokio::test]
async fn removed_secret_ends_the_stream() {
    let node = Watched::start(Network::derive("office", "old").unwrap()).await;
    let mut watch = node.admitted().await;
    let new = Network::derive("office", "new").unwrap().tag();
    let own = sign(node.router.endpoint().secret_key(), |it| it.network_tag = new);
    node.view.send_replace(responder(own, Vec::new()).view.borrow().clone());
    node.add_peers(1);
    assert_eq!(failure(&mut watch).await, FailKind::NotMember);
    node.close().await;
}

#[tokio::test]
#[ignore = "long"]
async fn hung_actor_is_reported_and_its_return_too() {
    let node = Watched::start(Network::public()).await;
    let mut watch = node.admitted().await;
    node.is_running.send_replace(false);
    assert_eq!(failure(&mut watch).await, FailKind::Timeout);
    node.add_peers(2);
    node.is_running.send_replace(true);
    assert!(matches!(next(&mut watch).await, WatchEvent::Resumed { n_missed: None }));
    assert_eq!(n_arrivals(&mut watch).await, 2);
    node.close().await;
}

#[tokio::test]
async fn other_callers_cannot_take_the_owners_slots() {
    let (node, owner) = (Watched::start(Network::public()).await, bind_on_loopback().await);
    let keys = BTreeSet::from([owner.id()]);
    node.access.set(Arc::new(AccessList {
        own: keys.clone(),
        operators: keys,
        ..Default::default()
    }));
    let (mut responses, _streams) = node.open(&node.caller, MAX_WATCHERS + 1).await;
    let refusal = responses.pop().unwrap();
    assert!(matches!(refusal, MetaResponse::Error(it) if it.code() == ErrorCode::Busy));
    responses.extend(node.open(&owner, 1).await.0);
    assert!(responses.iter().all(|it| matches!(it, MetaResponse::Peers(_))));
    futures::join!(node.close(), owner.close());
}

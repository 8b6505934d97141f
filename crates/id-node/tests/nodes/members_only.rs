//! Application protocols and topics that serve only members.

use futures::FutureExt;
use id_discovery::{
    AccessList, Builder, ConnectMemberError, Discovery, GossipEvent, NOT_A_MEMBER, Network,
    iroh::{
        Endpoint,
        endpoint::{ConnectError, ConnectingError, Connection, ConnectionError},
        protocol::{AcceptError, ProtocolHandler, Router},
    },
};
use tokio::sync::mpsc;

use crate::{
    lab::{Lab, awaited, lab, private},
    member::Member,
    office::{App, GREET, Office},
};

async fn is_expelled(connection: &Connection) {
    match awaited("the connection is closed", connection.closed()).await {
        ConnectionError::ApplicationClosed(close) => {
            assert_eq!(close.error_code, NOT_A_MEMBER.into());
        }
        other => panic!("{other}"),
    }
}

async fn dial(from: &Endpoint, to: &Discovery) -> Connection {
    awaited("a dial", from.connect(to.endpoint().addr(), GREET)).await.unwrap()
}

/// Starts an application that calls `accept`, where [`App::start`] calls `accept_members`.
async fn start_plain(builder: Builder) -> App {
    let id = awaited("the start", builder.spawn()).await.unwrap();
    App { connections: id.accept(&[GREET]).unwrap(), id }
}

async fn builder_of(lab: &Lab, secret: &str) -> Builder {
    Discovery::builder(lab.endpoint().await, private(secret))
}

/// Has `client` call `server` with `connect`.
async fn is_served(client: &App, server: &mut App) {
    let dial = client.id.connect(server.id.endpoint().addr(), GREET);
    let _dialled = awaited("a dial", dial).await.unwrap();
    let accepted = awaited("an accept", server.connections.next()).await.unwrap();
    assert_eq!(accepted.remote_id(), client.id.id());
}

#[tokio::test]
async fn plain_calls_of_a_private_network_deal_only_with_members() {
    lab(async |lab| {
        let mut ash = start_plain(builder_of(lab, "ours").await).await;
        let mut outsider = start_plain(builder_of(lab, "theirs").await.members_only(false)).await;
        let incoming = dial(outsider.id.endpoint(), &ash.id).await;
        let outgoing = ash.id.connect(outsider.id.endpoint().addr(), GREET);
        let error = awaited("a verdict", outgoing).await.unwrap_err();
        let ConnectError::Connecting { source, .. } = error else { panic!("{error}") };
        assert!(matches!(source, ConnectingError::LocallyRejected { .. }), "{source}");
        is_expelled(&awaited("its end", outsider.connections.next()).await.unwrap()).await;
        is_expelled(&incoming).await;
        assert!(ash.connections.next().now_or_never().is_none());

        // A member is served whether or not it serves outsiders itself.
        for members_only in [true, false] {
            let birch = builder_of(lab, "ours").await.bootstrap([ash.id.endpoint().addr()]);
            let mut birch = start_plain(birch.members_only(members_only)).await;
            is_served(&birch, &mut ash).await;
            is_served(&ash, &mut birch).await;
        }
    })
    .await;
}

#[tokio::test]
async fn plain_calls_serve_outsiders_on_request_or_without_a_secret() {
    const ROOM: [u8; 32] = [7; 32];
    lab(async |lab| {
        let open = Discovery::builder(lab.endpoint().await, Network::open("orchard").unwrap());
        for builder in [builder_of(lab, "ours").await.members_only(false), open] {
            let mut ash = start_plain(builder).await;
            let outsider = builder_of(lab, "theirs").await.bootstrap([ash.id.endpoint().addr()]);
            let mut outsider = start_plain(outsider.members_only(false)).await;
            is_served(&outsider, &mut ash).await;
            is_served(&ash, &mut outsider).await;

            let mut room = ash.id.join_topic(ROOM, |_| false).unwrap();
            let (guest, _events) = outsider.id.join_topic(ROOM, |_| false).unwrap().split();
            guest.join_peers(vec![ash.id.id()]).await.unwrap();
            assert!(awaited("a neighbour", room.joined()).await);
            guest.broadcast("guest").await.unwrap();
            let next = awaited("a message", room.next()).await.unwrap();
            assert!(
                matches!(&next, GossipEvent::Received(it) if it.content == "guest"),
                "{next:?}"
            );
        }
    })
    .await;
}

#[tokio::test]
async fn member_calls_refuse_outsiders_despite_the_option() {
    lab(async |lab| {
        let ash = App::start(builder_of(lab, "ours").await.members_only(false)).await;
        let outsider = start_plain(builder_of(lab, "theirs").await.members_only(false)).await;
        let incoming = dial(outsider.id.endpoint(), &ash.id).await;
        let outgoing = ash.id.connect_member(outsider.id.endpoint().addr(), GREET);
        assert!(matches!(awaited("a verdict", outgoing).await, Err(ConnectMemberError::NotMember)));
        is_expelled(&incoming).await;
    })
    .await;
}

#[derive(Debug)]
struct Report(mpsc::Sender<Connection>);

impl ProtocolHandler for Report {
    async fn accept(&self, connection: Connection) -> Result<(), AcceptError> {
        self.0.send(connection).await.map_err(AcceptError::from_err)
    }
}

#[tokio::test]
async fn outsiders_reach_neither_an_accept_loop_nor_a_router() {
    lab(async |lab| {
        let builder = async |network| Discovery::builder(lab.endpoint().await, network);
        let mut plain = App::start(builder(private("ours")).await).await;
        let routed = builder(private("ours")).await.spawn().await.unwrap();
        let (sender, mut handled) = mpsc::channel(8);
        let router = routed.register(Router::builder(routed.endpoint().clone())).unwrap();
        let _router = router.accept(GREET, routed.members_only(Report(sender))).spawn();

        let servers = [plain.id.endpoint().addr(), routed.endpoint().addr()];
        let mut outsiders = Vec::new();
        for network in [private("theirs"), Network::open("orchard").unwrap()] {
            outsiders.push(App::start(builder(network).await.bootstrap(servers.clone())).await);
        }
        let bare = lab.endpoint().await;
        let mut refused = Vec::new();
        for from in outsiders.iter().map(|it| it.id.endpoint()).chain([&bare]) {
            refused.extend([dial(from, &plain.id).await, dial(from, &routed).await]);
        }
        for connection in &refused {
            is_expelled(connection).await;
        }
        assert!(plain.connections.next().now_or_never().is_none() && handled.is_empty());

        // Without gossip, this member is in no table, like one whose announcement is on its way.
        let newcomer = builder(private("ours")).await.configure(|config| config.gossip = false);
        let newcomer = App::start(newcomer).await;
        let dial = |server| newcomer.id.connect_member(server, GREET);
        let _open =
            awaited("both dials", futures::future::try_join_all(servers.map(dial))).await.unwrap();
        let accepted = awaited("the loop's", plain.connections.next()).await.unwrap();
        let routed = awaited("the router's", handled.recv()).await.unwrap();
        assert_eq!([accepted.remote_id(), routed.remote_id()], [newcomer.id.id(); 2]);
        assert_eq!(plain.id.peers().count(), 0);
    })
    .await;
}

/// A leaked topic id is enough to be listed.
#[tokio::test]
async fn listed_peer_without_a_proof_reaches_no_application() {
    const ROOM: [u8; 32] = [7; 32];
    lab(async |lab| {
        let office = Office::with_secret(lab, private("ours")).await;
        let mut server = App::unlisted(lab, &office).await;
        let mut room = server.id.join_member_topic(ROOM, |_| true).unwrap();
        awaited("the join", server.id.find(|_| true)).await;
        let intruder = Member::join(lab, private("ours"), &office.node).await;
        intruder.announce(&intruder.sign(intruder.announcement())).await;
        awaited("its entry", server.id.find(|peer| peer.id == intruder.id())).await;

        let connection = dial(&intruder.endpoint, &server.id).await;
        let _joining = intruder.gossip.subscribe(ROOM.into(), vec![server.id.id()]).await.unwrap();
        is_expelled(&connection).await;
        assert!(server.connections.next().now_or_never().is_none());
        assert_eq!(room.next().now_or_never(), None);
    })
    .await;
}

#[tokio::test]
async fn dial_to_an_outsider_fails() {
    lab(async |lab| {
        let ours = App::start(Discovery::builder(lab.endpoint().await, private("ours"))).await;
        let theirs = Discovery::builder(lab.endpoint().await, private("theirs"));
        let theirs = theirs.members_only(false).spawn().await.unwrap();
        let _open_to_all = theirs.accept(&[GREET]).unwrap();
        let dial = ours.id.connect_member(theirs.endpoint().addr(), GREET);
        assert!(matches!(awaited("a verdict", dial).await, Err(ConnectMemberError::NotMember)));
    })
    .await;
}

#[tokio::test]
async fn revocation_closes_only_the_connections_of_non_members() {
    lab(async |lab| {
        let office = Office::with_roster(lab, "office").await;
        let invitation = office.invite("app", Some(3600)).await;
        let start =
            async || App::start(Discovery::invited(lab.endpoint().await, invitation.clone())).await;
        let (mut server, colleague, mut stolen) = (start().await, start().await, start().await);
        // The thief also uses the secret with a new id.
        let alias = App::unlisted(lab, &office).await;
        let kept = colleague.calls(&mut server).await;
        let [from_stolen, _accepted] = stolen.calls(&mut server).await;
        let [_dialled, to_stolen] = server.calls(&mut stolen).await;
        let [from_alias, _accepted] = alias.calls(&mut server).await;

        office.revoke(stolen.id.id()).await;
        for connection in [&from_stolen, &to_stolen, &from_alias] {
            is_expelled(connection).await;
        }
        for thief in [&stolen, &alias] {
            is_expelled(&dial(thief.id.endpoint(), &server.id).await).await;
        }
        server.follows(&office.network()).await;
        colleague.follows(&office.network()).await;
        // The old secret is gone by now, so this caller has nothing to prove.
        is_expelled(&dial(alias.id.endpoint(), &server.id).await).await;
        assert!(server.connections.next().now_or_never().is_none());
        assert_eq!(kept.map(|end| end.close_reason()), [None, None]);
    })
    .await;
}

#[tokio::test]
async fn member_left_behind_by_a_new_secret_is_disconnected() {
    lab(async |lab| {
        let office = Office::with_secret(lab, private("old")).await;
        let invited = Discovery::invited(lab.endpoint().await, office.ticket_with_secret());
        let (mut server, behind) = (App::start(invited).await, App::unlisted(lab, &office).await);
        let [dialled, _accepted] = behind.calls(&mut server).await;
        office.change_secret(&[&server]).await;
        is_expelled(&dialled).await;
    })
    .await;
}

#[tokio::test]
async fn deny_list_applies_to_open_connections() {
    lab(async |lab| {
        let office = Office::with_secret(lab, Network::open("orchard").unwrap()).await;
        let (mut server, client) =
            (App::unlisted(lab, &office).await, App::unlisted(lab, &office).await);
        let [dialled, _accepted] = client.calls(&mut server).await;
        let deny = [client.id.id()].into();
        server.id.set_access(AccessList { deny, ..AccessList::default() }).await;
        assert!(server.id.peers().all(|peer| peer.id != client.id.id()));
        is_expelled(&dialled).await;
    })
    .await;
}

#[tokio::test]
async fn leave_refuses_new_callers_and_keeps_open_connections() {
    lab(async |lab| {
        let office = Office::with_secret(lab, private("ours")).await;
        let (mut server, client) =
            (App::unlisted(lab, &office).await, App::unlisted(lab, &office).await);
        let [dialled, accepted] = client.calls(&mut server).await;
        server.id.say_goodbye().await;
        is_expelled(&dial(client.id.endpoint(), &server.id).await).await;
        assert_eq!(dialled.close_reason(), None);
        // The guard holds no handle, so that dropping the last one closes the connection.
        drop(accepted);
        awaited("the close", dialled.closed()).await;
    })
    .await;
}

#[tokio::test]
async fn topic_refuses_an_outsider_that_knows_its_id() {
    const ROOM: [u8; 32] = [7; 32];
    lab(async |lab| {
        let office = Office::with_secret(lab, private("ours")).await;
        let (ash, birch) = (App::unlisted(lab, &office).await, App::unlisted(lab, &office).await);
        let outsider = Discovery::builder(lab.endpoint().await, private("theirs"));
        let outsider = outsider.members_only(false);
        let outsider = App::start(outsider.bootstrap([ash.id.endpoint().addr()])).await;
        let mut room = ash.id.join_topic(ROOM, |_| false).unwrap();
        let (intruder, mut rejected) = outsider.id.join_topic(ROOM, |_| false).unwrap().split();
        intruder.join_peers(vec![ash.id.id()]).await.unwrap();
        intruder.broadcast("intruder").await.unwrap();
        // A refusal takes the grace period, which leaves the intruder time to become a neighbour.
        is_expelled(&dial(outsider.id.endpoint(), &ash.id).await).await;

        let me = ash.id.id();
        let member = birch.id.join_member_topic(ROOM, move |peer| peer.id == me).unwrap();
        let first = awaited("a neighbour", room.next()).await.unwrap();
        assert!(matches!(first, GossipEvent::NeighborUp(id) if id == birch.id.id()), "{first:?}");
        member.broadcast("member").await.unwrap();
        let next = awaited("a message", room.next()).await.unwrap();
        assert!(matches!(&next, GossipEvent::Received(it) if it.content == "member"), "{next:?}");
        assert!(rejected.next().now_or_never().is_none());
    })
    .await;
}

/// A node denies its own id and all members once it knows of its revocation.
#[tokio::test]
async fn revoked_node_that_learns_first_still_gets_the_code() {
    lab(async |lab| {
        let office = Office::with_secret(lab, Network::open("orchard").unwrap()).await;
        let (mut server, client) =
            (App::unlisted(lab, &office).await, App::unlisted(lab, &office).await);
        let [dialled, _accepted] = client.calls(&mut server).await;
        let deny = |deny| AccessList { deny, ..AccessList::default() };
        client.id.set_access(deny([client.id.id(), server.id.id()].into())).await;
        server.id.set_access(deny([client.id.id()].into())).await;
        is_expelled(&dialled).await;
    })
    .await;
}

//! The sockets through which local programs reach the node.

use std::{
    fs,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use futures::TryStreamExt;
use id_node::id_client::{
    AskError, Client, FailKind, Session,
    id_proto::{Network, iroh_base::PublicKey},
    internals::StartNode,
    local::{LocalNode, socket::RPC},
};
use tempfile::TempDir;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::UnixStream,
};

use crate::lab::{IdNode, Running, asking_in, at, ephemeral, eventually};

const SECRET: &str = "hunter2-hunter2-hunter2";

fn office() -> Network {
    Network::derive("office", SECRET).unwrap()
}

fn in_office(node: IdNode) -> IdNode {
    node.args(["--topic", "office", "--topic-secret", SECRET, "--no-mdns"])
}

/// The directories of a system service.
struct Service(TempDir);

impl Service {
    fn new() -> Self {
        let service = Self(tempfile::tempdir().unwrap());
        fs::create_dir(service.run()).unwrap();
        service
    }

    fn data(&self) -> PathBuf {
        self.0.path().join("data")
    }

    fn run(&self) -> PathBuf {
        self.0.path().join("run")
    }

    fn node(&self) -> IdNode {
        in_office(at(&self.data())).env("RUNTIME_DIRECTORY", self.run().to_str().unwrap())
    }

    async fn owner(&self) -> Option<Client> {
        found(&self.data()).client(office()).await
    }

    async fn guest(&self) -> Result<Client, AskError> {
        found(&self.run()).guest_client().await
    }
}

/// Returns the node that the `node.json` in `dir` names, even if it has been killed.
fn found(dir: &Path) -> LocalNode {
    LocalNode::published(dir, dir).unwrap()
}

async fn listed(client: &Client, node: &Running) -> Result<Vec<PublicKey>, AskError> {
    client.list_peers(node.addr()).map_ok(|it| it.announcement.node_id).try_collect().await
}

fn kind<T>(result: Result<T, AskError>) -> Option<FailKind> {
    result.err().map(|it| it.kind)
}

/// Asserts that the node refuses what needs a key or the secret over the network.
async fn assert_cannot_act(session: &Session, node: &Running) {
    let own = session.whoami().await.unwrap().about.unwrap().announcement;
    let refusals = [
        kind(session.forget(node.id()).await),
        kind(session.discover([own]).try_collect::<Vec<_>>().await),
        kind(session.keyring(0).await),
        kind(session.delete_name(&"notes".parse().unwrap()).await),
        kind(session.get_file(&"notes".parse().unwrap()).await),
    ];
    assert_eq!(refusals, [Some(FailKind::NotOperator); 5]);
}

#[tokio::test]
async fn owner_reads_without_an_endpoint_and_gets_no_rights() {
    let service = Service::new();
    // The access lists are for peers, and exclude every local key but the node's own.
    let stranger = id_node::iroh::SecretKey::generate().public().to_string();
    let node = service.node().args(["--allow", &stranger]).start().await;
    let owner = service.owner().await.unwrap();
    let start = StartNode::query(&owner, node.addr()).await;
    // More than a remote caller's rate limit.
    for _ in 0..20 {
        assert_eq!(listed(&owner, &node).await.unwrap(), [node.id()]);
    }
    let session = start.session().unwrap();
    assert!(session.status().await.unwrap().channels.iter().any(|it| it.0 == "access"));
    session.introducers().await.unwrap();
    owner.authenticate(node.addr()).await.unwrap();
    assert_cannot_act(session, &node).await;

    let other = Network::derive("office", "another-secret-altogether").unwrap();
    let outsider = owner.clone().with_network(other);
    assert_eq!(kind(listed(&outsider, &node).await), Some(FailKind::NotMember));
    let elsewhere = stranger.parse::<PublicKey>().unwrap().into();
    assert_eq!(kind(owner.whoami(elsewhere).await), Some(FailKind::NoAddress));
    node.terminate().await.assert_code(0);
}

#[tokio::test]
async fn guest_gets_only_what_the_page_shows() {
    let service = Service::new();
    let node = service.node().start().await;
    let peer = in_office(ephemeral()).args(["--bootstrap", node.ticket()]).start().await;
    let guest = service.guest().await.unwrap();
    let session = guest.connect(node.addr()).await.unwrap();
    eventually("the neighbour", async || {
        session.status().await.unwrap().counters.contains(&("neighbours".to_owned(), 1))
            && listed(&guest, &node).await.unwrap() == [node.id(), peer.id()]
    })
    .await;

    let status = session.status().await.unwrap();
    let counters: Vec<_> = status.counters.iter().map(|it| it.0.as_str()).collect();
    assert_eq!(counters, ["reachable", "gone", "neighbours", "joining"]);
    assert!(status.neighbours.is_empty());
    assert!(status.channels.iter().all(|it| it.0.starts_with("standing")), "{status:?}");
    assert!(session.peer_paths().await.unwrap().values().all(|it| it.port() == 0));
    session.peer_routes(None).await.unwrap();
    let refusals = [
        kind(session.peer_routes(Some(peer.id())).await),
        kind(session.introducers().await),
        kind(session.explain(peer.id()).await),
    ];
    assert_eq!(refusals, [Some(FailKind::NotOperator); 3]);
    assert_cannot_act(&session, &node).await;

    let gone = peer.id();
    peer.terminate().await.assert_code(0);
    eventually("the departure", async || {
        session.states().await.unwrap().iter().any(|it| it.entry.announcement.node_id == gone)
    })
    .await;
    node.terminate().await.assert_code(0);
}

#[tokio::test]
async fn node_without_http_has_no_guests() {
    let service = Service::new();
    let node = service.node().args(["--http", "off"]).start().await;
    assert_eq!(kind(service.guest().await), Some(FailKind::NoAddress));
    service.owner().await.unwrap().status(node.addr()).await.unwrap();
    node.terminate().await.assert_code(0);
}

#[tokio::test]
async fn socket_of_a_killed_node_is_ignored_and_replaced() {
    let service = Service::new();
    let sockets = [service.data().join("node.sock"), service.run().join("guest.sock")];
    let mut node = service.node().start().await;
    if cfg!(target_os = "linux") {
        assert_eq!(
            sockets.each_ref().map(|it| it.metadata().unwrap().mode() & 0o777),
            [0o600, 0o666]
        );
    }
    node.signal("KILL");
    node.ended().await;
    assert!(sockets.iter().all(|it| it.exists()));
    assert!(service.owner().await.is_none());
    assert_eq!(kind(service.guest().await), Some(FailKind::NoAddress));

    let node = service.node().start().await;
    for client in [service.owner().await.unwrap(), service.guest().await.unwrap()] {
        client.status(node.addr()).await.unwrap();
    }
    node.terminate().await.assert_code(0);
    assert!(!sockets.iter().any(|it| it.exists()));
}

#[tokio::test]
async fn node_starts_without_a_socket_on_a_long_path() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path().join("long".repeat(30));
    let node = in_office(at(&dir)).arg("--name=cellar").start().await;
    assert!(found(&dir).client(office()).await.is_none());
    asking_in(office(), async |asking| assert_eq!(asking.name(&node).await.unwrap(), "cellar"))
        .await;
    node.terminate().await.assert_code(0);
}

#[tokio::test]
async fn crowd_of_guests_keeps_out_neither_the_owner_nor_another_guest() {
    let service = Service::new();
    let node = service.node().start().await;
    let mut crowd = Vec::new();
    // More than the guests' slots, and fewer than those and the queue.
    for n in 0..120 {
        let mut idle = UnixStream::connect(service.run().join("guest.sock")).await.unwrap();
        // Nothing, or the start of a request.
        idle.write_all(&[RPC, 100][..n % 3]).await.unwrap();
        crowd.push(idle);
    }
    for client in [service.owner().await.unwrap(), service.guest().await.unwrap()] {
        client.status(node.addr()).await.unwrap();
    }
    node.terminate().await.assert_code(0);
}

#[tokio::test]
async fn invalid_request_ends_only_its_connection() {
    let service = Service::new();
    let node = service.node().start().await;
    // An unknown kind, a frame of 256 MB, and an unknown request, which gets an error.
    for (bytes, has_response) in
        [(&[9][..], false), (&[RPC, 0xff, 0xff, 0xff, 0x7f], false), (&[RPC, 1, 0x7f], true)]
    {
        let mut stream = UnixStream::connect(service.run().join("guest.sock")).await.unwrap();
        stream.write_all(bytes).await.unwrap();
        let mut received = Vec::new();
        stream.read_to_end(&mut received).await.unwrap();
        assert_eq!(received.len() > PublicKey::LENGTH, has_response, "{bytes:?}");
    }
    service.guest().await.unwrap().status(node.addr()).await.unwrap();
    node.terminate().await.assert_code(0);
}

/// Opens a socket as the user 1500.
#[cfg(target_os = "linux")]
#[expect(unsafe_code, reason = "only the system call changes the user of a single thread")]
fn as_stranger<T: Send>(open: impl FnOnce() -> T + Send) -> T {
    let open = || {
        // SAFETY: the call takes no pointer.
        assert_eq!(unsafe { libc::syscall(libc::SYS_setresuid, -1, 1500, -1) }, 0);
        open()
    };
    std::thread::scope(|scope| scope.spawn(open).join().unwrap())
}

#[cfg(target_os = "linux")]
#[tokio::test]
#[ignore = "needs root"]
async fn stranger_can_neither_be_the_owner_nor_pose_as_the_node() {
    use std::os::unix::{fs::PermissionsExt, net};

    let service = Service::new();
    let node = service.node().start().await;
    let (owners, guests) = (service.data().join("node.sock"), service.run().join("guest.sock"));
    // Only the peer credentials are left to decide.
    for path in [service.0.path(), &service.data(), &service.run(), &owners] {
        fs::set_permissions(path, fs::Permissions::from_mode(0o777)).unwrap();
    }
    for (socket, is_served) in [(&owners, false), (&guests, true)] {
        let stream = as_stranger(|| net::UnixStream::connect(socket).unwrap());
        stream.set_nonblocking(true).unwrap();
        let greeting = UnixStream::from_std(stream).unwrap().read_u8().await;
        assert_eq!(greeting.is_ok(), is_served, "{}", socket.display());
    }
    assert!(service.owner().await.is_some() && service.guest().await.is_ok());

    let _impostors = [&owners, &guests].map(|socket| {
        fs::remove_file(socket).unwrap();
        as_stranger(|| net::UnixListener::bind(socket).unwrap())
    });
    assert!(service.owner().await.is_none());
    assert_eq!(kind(service.guest().await), Some(FailKind::Handshake));
    node.terminate().await.assert_code(0);
}

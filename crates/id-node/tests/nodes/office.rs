//! A private network with an operator's node, and applications in it.

use std::{path::Path, sync::Arc, time::Duration};

use id_discovery::{
    AccessList, Builder, Connections, DataDir, Discovery, Invitation, SecretSettings,
    daemon::enrolment,
};
use id_node::{
    Node, NodeConfig,
    id_client::{
        Client, Session,
        id_proto::{
            Network, SecretChange, Ticket,
            iroh_base::PublicKey,
            roster::{RosterChange, RosterInvitation},
        },
    },
    iroh::{Endpoint, SecretKey, endpoint::Connection},
};
use tempfile::TempDir;

use crate::lab::{Lab, awaited};

pub(crate) const GREET: &[u8] = b"test/greet/1";

pub(crate) struct Office {
    pub(crate) node: Node,
    pub(crate) operator: Endpoint,
    home: TempDir,
}

impl Office {
    /// Founds a network with a roster.
    pub(crate) async fn with_roster(lab: &Lab, topic: &str) -> Self {
        let home = tempfile::tempdir().unwrap();
        let dir = Arc::new(DataDir::open(home.path()).unwrap());
        enrolment::found(&dir, topic, Some("cellar".to_owned())).unwrap();
        Self::start(lab, dir.network().unwrap().unwrap(), dir, home).await
    }

    pub(crate) async fn with_secret(lab: &Lab, network: Network) -> Self {
        let home = tempfile::tempdir().unwrap();
        Self::start(lab, network, Arc::new(DataDir::open(home.path()).unwrap()), home).await
    }

    async fn start(lab: &Lab, network: Network, dir: Arc<DataDir>, home: TempDir) -> Self {
        let operator = lab.endpoint_of(dir.make_operator_key().unwrap()).await;
        let endpoint = lab.endpoint_of(dir.identity().unwrap()).await;
        let mut config = NodeConfig { data_dir: Some(dir), ..NodeConfig::new(network) };
        let own = [operator.id()];
        config.membership.access =
            AccessList { own: own.into(), operators: own.into(), ..AccessList::default() };
        Self {
            node: awaited("the node", Node::spawn(endpoint, config)).await.unwrap(),
            operator,
            home,
        }
    }

    /// Sets how long the node warns before it replaces the secret by itself.
    pub(crate) async fn set_rekey_notice(&self, notice: Duration) {
        let settings = SecretSettings::of(self.network());
        self.node
            .discovery()
            .set_secrets(SecretSettings { rekey_notice: Some(notice), ..settings })
            .await;
    }

    /// Returns the network of the secret in use.
    pub(crate) fn network(&self) -> Network {
        self.node.discovery().networks().remove(0)
    }

    /// Returns an invitation to the roster, for one node unless it has a lease.
    pub(crate) async fn invite(&self, name: &str, lease_secs: Option<u32>) -> Invitation {
        self.invite_for(3600, name, lease_secs).await
    }

    pub(crate) async fn invite_for(
        &self,
        valid_secs: u64,
        name: &str,
        lease_secs: Option<u32>,
    ) -> Invitation {
        let (key, name) = (SecretKey::generate(), Some(name.to_owned()));
        let invite = RosterChange::Invite { key: key.public(), name, valid_secs, lease_secs };
        awaited("the invitation", self.session().await.change_roster(&invite)).await.unwrap();
        let roster = id_discovery::daemon::data_dir::roster(self.home.path(), 0).unwrap().id();
        let invitation = RosterInvitation { roster, key, peers: vec![self.node.endpoint().addr()] };
        invitation.to_string().parse().unwrap()
    }

    /// Returns an invitation that contains the secret.
    pub(crate) fn ticket_with_secret(&self) -> Invitation {
        let invitation = Some(self.network().invitation());
        Ticket { invitation, ..self.node.ticket() }.to_string().parse().unwrap()
    }

    pub(crate) async fn revoke(&self, node: PublicKey) {
        let revoke = RosterChange::Revoke { keys: vec![node], with_members: false };
        awaited("the revocation", self.session().await.change_roster(&revoke)).await.unwrap();
    }

    /// Replaces the secret in three steps, each of which `followers` must take.
    pub(crate) async fn change_secret(&self, followers: &[&App]) {
        let before = self.network().tag();
        for step in [SecretChange::Add(None), SecretChange::Use, SecretChange::Remove] {
            let told = awaited("the step", self.session().await.change_secrets(step)).await;
            let network = Network::of_keyring(&told.unwrap().keyring.unwrap()).unwrap();
            for app in followers {
                app.follows(&network).await;
            }
        }
        assert_ne!(self.network().tag(), before);
    }

    async fn session(&self) -> Session {
        let client = Client::new(self.operator.clone());
        awaited("a session", client.connect(self.node.endpoint().addr())).await.unwrap()
    }
}

/// An application that accepts members.
pub(crate) struct App {
    pub(crate) id: Discovery,
    pub(crate) connections: Connections,
}

impl App {
    pub(crate) async fn start(builder: Builder) -> Self {
        let id = awaited("the start", builder.spawn()).await.unwrap();
        Self { connections: id.accept_members(&[GREET]).unwrap(), id }
    }

    /// Starts with the identity and the state in `home`.
    pub(crate) async fn invited(lab: &Lab, invitation: &Invitation, home: &Path) -> Self {
        let dir = DataDir::open(home).unwrap();
        let endpoint = lab.endpoint_of(dir.identity().unwrap()).await;
        Self::start(Discovery::invited(endpoint, invitation.clone()).data_dir(dir)).await
    }

    /// Starts with only the secret in use.
    pub(crate) async fn unlisted(lab: &Lab, office: &Office) -> Self {
        let builder = Discovery::builder(lab.endpoint().await, office.network());
        Self::start(builder.bootstrap([office.node.endpoint().addr()])).await
    }

    pub(crate) async fn stop(self) {
        let endpoint = self.id.endpoint().clone();
        awaited("the leave", self.id.leave()).await;
        endpoint.close().await;
    }

    /// Waits until the application is in exactly `network` and its accepted ones.
    pub(crate) async fn follows(&self, network: &Network) {
        let wanted = [network].into_iter().chain(network.accepted()).map(Network::tag);
        let (wanted, mut changes) = (wanted.collect::<Vec<_>>(), self.id.watch_networks());
        let following = async {
            while self.id.networks().iter().map(Network::tag).collect::<Vec<_>>() != wanted {
                changes.next().await.unwrap();
            }
        };
        awaited("the application has the secrets", following).await;
    }

    /// Connects to `server`, and returns both ends.
    pub(crate) async fn calls(&self, server: &mut App) -> [Connection; 2] {
        let peer = awaited("the server", self.id.find(|it| it.id == server.id.id())).await;
        let dialled = awaited("a dial", self.id.connect_member(peer.id, GREET)).await.unwrap();
        let accepted = awaited("an accept", server.connections.next()).await.unwrap();
        assert_eq!(accepted.remote_id(), self.id.id());
        [dialled, accepted]
    }
}

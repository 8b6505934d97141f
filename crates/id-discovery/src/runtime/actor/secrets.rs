//! The resources that derive from a secret: its bootstrap channels and its responder.

use std::{sync::Arc, time::Duration};

use id_client::Client;
use id_core::Served;
use id_proto::{Network, NetworkTag, Seed, iroh_base::PublicKey};
use tokio::sync::watch;
use tracing::info;

use super::{Actor, LOG_TARGET};
use crate::{
    bootstrap::{self, Channels},
    gossip::{Secrets, TopicCommand},
    net::{Access, Context, Evidence},
    rpc::{Responder, networks::Joined},
};

/// The secrets that a node serves, the one in use first.
pub(crate) type ServedSecrets = Vec<Arc<ServedSecret>>;

/// A secret under which the endpoint serves requests.
#[derive(Debug)]
pub(crate) struct ServedSecret {
    pub(crate) responder: Arc<Responder>,
    pub(crate) joined: Joined,
}

/// The resources that the actor holds for one secret.
pub(crate) struct Secret {
    pub(super) context: Context,
    pub(super) client: Client,
    served: Arc<ServedSecret>,
    channels: Channels,
}

impl Secret {
    fn tag(&self) -> NetworkTag {
        self.context.network.tag()
    }
}

/// The watch channels that publish the served secrets to other tasks.
#[derive(Debug, Default)]
pub(crate) struct Published {
    pub(crate) served: watch::Sender<ServedSecrets>,
    pub(crate) contexts: watch::Sender<Vec<Context>>,
}

impl Actor {
    pub(super) fn secret(&self, tag: NetworkTag) -> Option<&Secret> {
        self.secrets.iter().find(|it| it.tag() == tag)
    }

    /// Returns the secrets with which to dial `peer`, in order. There is at least one.
    pub(super) fn dial_order(&self, peer: &PublicKey) -> Vec<&Secret> {
        self.served.rules.dial_order(peer).into_iter().filter_map(|tag| self.secret(tag)).collect()
    }

    /// Returns the served secrets for the gossip topic.
    pub(super) fn gossip_secrets(&self) -> Secrets {
        let contexts = self.secrets.iter().map(|it| it.context.clone()).collect();
        Secrets { served: self.served.clone(), contexts }
    }

    /// Starts and stops serving secrets, and applies their access lists, which closes denied
    /// connections.
    pub(crate) fn serve(&mut self, served: Served) {
        // Publish a view first, because the responder of a new secret looks for that secret in the
        // view.
        self.publish_view(self.context.clock.now().mono);
        let mut old = std::mem::take(&mut self.secrets);
        for (network, rule) in served.iter() {
            let known = old.iter().position(|it| it.tag() == rule.tag);
            let access = || self.host.networks.access().beside((*rule.access).clone());
            let secret =
                known.map_or_else(|| self.enter(network.clone(), access()), |at| old.remove(at));
            // Every reload sets the access lists. Trigger a save only if they have changed.
            if secret.context.access.list() != rule.access {
                secret.context.access.set(rule.access.clone());
                self.save_at = Duration::ZERO;
            }
            // A confined secret admits only members, so it is not retired: those members may need
            // more time to get the new one.
            secret.context.evidence.set_retired(rule.is_removed && !rule.is_confined);
            self.secrets.push(secret);
        }
        for secret in old {
            info!(target: LOG_TARGET, event = "network_left", network = %secret.tag(), "left the network of an old secret");
            secret.served.joined.leave();
        }
        self.host.networks.update_access();
        self.context.access.set(self.secrets[0].context.access.list());
        let before = std::mem::replace(&mut self.context.network, served.networks[0].clone());
        self.served = served;
        let secrets = self.gossip_secrets();
        let tags = |it: &[Context]| it.iter().map(|it| it.network.tag()).collect::<Vec<_>>();
        if tags(&secrets.contexts) != tags(&self.published.contexts.borrow()) {
            self.published
                .served
                .send_replace(self.secrets.iter().map(|it| it.served.clone()).collect());
            self.published.contexts.send_replace(secrets.contexts.clone());
        }
        self.topic.command(TopicCommand::Serve(secrets));
        if before.is_private() != self.context.network.is_private() {
            self.set_bootstrap(&self.configured.values().cloned().collect::<Vec<_>>());
        }
    }

    fn enter(&self, network: Network, access: Access) -> Secret {
        let mut sources = self.bootstrap.clone();
        sources.hosts.seeds.clone_from(&self.seeds.borrow());
        let context = Context {
            network: network.clone(),
            access,
            evidence: Evidence::default(),
            ..self.context.clone()
        };
        // Without gossip there is no topic to join, so bootstrap is pointless.
        let open = |sources: bootstrap::Config| {
            Channels::open(sources, &context, self.input_sender.clone())
        };
        let channels = self.has_gossip.then_some(sources).map(open).unwrap_or_default();
        let client = Client::new(context.endpoint.clone()).with_network(network.clone());
        let responder = Arc::new(Responder {
            network,
            client: Some(client.clone()),
            channels: channels.reports(self.has_gossip.then(|| context.gossip.clone())),
            access: context.access.clone(),
            evidence: context.evidence.clone(),
            ..self.responder.clone()
        });
        info!(target: LOG_TARGET, event = "serving", node_id = %responder.me, network = %responder.network.tag(), "serving");
        let served =
            Arc::new(ServedSecret { joined: self.host.networks.add(responder.clone()), responder });
        Secret { context, client, served, channels }
    }

    pub(super) fn set_seeds(&self, seeds: &[Seed]) {
        self.secrets.iter().for_each(|it| it.channels.set_seeds(seeds.to_vec()));
    }

    /// Makes the bootstrap channels submit their peers again, after the candidates were reset.
    pub(super) fn resubmit(&self) {
        self.secrets.iter().for_each(|it| it.channels.resubmit());
    }
}

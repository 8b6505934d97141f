//! Recognises changes that leave a network without a hub.

use id_client::id_proto::iroh_base::PublicKey;

use super::{Operator, Secrets};
use crate::{doctor::RECOVERY, stderr};

impl Operator {
    /// Names the hubs that `is_removed` selects, if no other hub is known to work.
    pub(super) fn last_hubs(
        &self,
        secrets: &Secrets,
        is_removed: impl Fn(&PublicKey) -> bool,
    ) -> Option<String> {
        // A node that uses hubs saves those that it has reached.
        let reached: Vec<_> = self.hubs().into_iter().map(|it| it.id).collect();
        let is_reached = |id: &PublicKey| reached.is_empty() || reached.contains(id);
        let mut others = secrets.members.iter().filter(|(id, _)| !is_removed(id));
        if others.any(|(id, it)| it.is_hub && it.is_live() && is_reached(id)) {
            return None;
        }
        secrets.names(|id, it| is_removed(id) && (it.is_hub || reached.contains(id)))
    }

    /// Warns if removing the nodes that `is_removed` selects would leave no working hub.
    pub(crate) fn warn_of_last_hub(
        &self,
        secrets: &Secrets,
        is_removed: impl Fn(&PublicKey) -> bool,
    ) {
        let Some(hubs) = self.last_hubs(secrets, is_removed) else { return };
        stderr::warning(&format!(
            "the network has no working hub besides {hubs}: members behind NAT will lose each other, \
             and may not learn of this revocation"
        ));
        stderr::hint(&format!(
            "first add another hub (`id-node join --listen-port 4433 --serve-relay` on a reachable \
             machine), wait until `id-cli status` on the members shows it as up, and only then revoke. \
             If that is too late, {RECOVERY}"
        ));
    }
}

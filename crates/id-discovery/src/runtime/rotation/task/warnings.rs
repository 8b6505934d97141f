//! The warnings about a node's secrets and roster. Each is logged once.

use id_proto::{
    iroh_base::{EndpointAddr, PublicKey},
    roster::RosterId,
};
use tracing::warn;

use super::{Applied, RotationTask};
use crate::{core::roster::Expiring, store::data_dir::keyring::MAX_TRUSTED};

impl RotationTask {
    /// Warns if `peer` has another roster, or has `offered` a keyring by an untrusted operator.
    pub(super) fn warn_of_mismatch(
        &mut self,
        peer: &EndpointAddr,
        [own, theirs]: [Option<RosterId>; 2],
        offered: Option<(PublicKey, u64)>,
    ) {
        // An invited node trusts no operator until its inviter has named them, so it is too early
        // to warn.
        let is_learning = self.saved_operators.is_empty() && !self.settings.inviters.is_empty();
        let is_untrusted = |(operator, _): &(_, _)| !self.parts.handle.lock().trusts(operator);
        let (me, now) = (self.keys.identity.public(), self.parts.unix());
        let is_listed =
            self.parts.handle.lock().roster().is_some_and(|it| it.member(&me, now).is_some());
        match (own, theirs, offered.filter(is_untrusted)) {
            (Some(own), Some(theirs), _) if own != theirs && self.is_first_warning(theirs.0) => {
                warn!(
                    event = "other_roster",
                    peer = %peer.id,
                    "a peer has another roster: invite it to this one, or this node to that"
                )
            }
            (None, _, Some((operator, version)))
                if !is_learning && self.is_first_warning(*operator.as_bytes()) =>
            {
                warn!(
                    event = "secret_refused",
                    %operator,
                    version,
                    "ignoring a keyring signed by an untrusted operator: to trust it, pass its id to --secret-operator, or to `operators` in a program"
                );
            }
            (_, Some(theirs), None)
                if own.is_none_or(|own| own == theirs)
                    && !is_listed
                    && !is_learning
                    && self.is_first_warning(*me.as_bytes()) =>
            {
                warn!(
                    event = "not_on_roster",
                    "this node is not on the network's roster, and gets no new secret: join with an invitation from `id-cli invite`"
                );
            }
            _ => {}
        }
    }

    pub(super) fn warn_of_expiry(&mut self) {
        let Some(roster) = self.parts.handle.lock().roster().cloned() else { return };
        for expiring in roster.expiring_for(self.keys.identity.public(), self.parts.unix()) {
            if self.is_first_warning(*expiring.key.as_bytes()) {
                warn!(event = "invitation_expiring", "{expiring}: {}", Expiring::ADVICE);
            }
        }
    }

    fn is_first_warning(&mut self, of: [u8; 32]) -> bool {
        self.warned_of.len() < MAX_TRUSTED && self.warned_of.insert(of)
    }

    pub(super) fn warn_of_size(&mut self) {
        let percent = self.parts.handle.lock().roster().and_then(|it| it.nearly_full());
        let has_warned = std::mem::replace(&mut self.has_warned_of_size, percent.is_some());
        if let Some(percent) = percent.filter(|_| !has_warned) {
            warn!(
                event = "roster_filling",
                percent,
                "the roster is filling up, and a full one admits no machine: use reusable invitations, whose members expire"
            );
        }
    }

    /// Warns about nodes that this node's previous keyring excluded, but that are members of a
    /// roster which another operator adopted meanwhile.
    pub(super) fn warn_of_dropped_exclusions(&self, before: &Applied) {
        let Some(roster) = self.parts.handle.lock().roster().cloned() else { return };
        let excluded = before.keyring.iter().flat_map(|it| &it.excluded);
        for peer in excluded.filter(|it| roster.member(it, self.parts.unix()).is_some()) {
            warn!(event = "exclusion_dropped", %peer, "the roster admits an excluded node: revoke it");
        }
    }
}

//! The state with which a node becomes a member again by itself, after its lease has expired, its
//! invitation was replaced, or its roster was lost.

use id_proto::{
    iroh_base::{PublicKey, SecretKey},
    roster::{RecordAction, RosterId, RosterInvitation, SignedRecord, Voucher},
};

use super::Secrets;
use crate::roster::{InviteState, Roster, invitation_in};

/// Maximum number of join records that a node presents to one member. Origin: a node tries its
/// latest invitation and the one before it.
const MAX_APPLICATIONS: usize = 2;

/// The join records with which a node can apply for membership in a roster. They contain no secret:
/// each voucher is bound to this node's id, so no other node can use it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Admission {
    /// The roster to which the node was invited.
    pub roster: RosterId,
    /// The topic of its network.
    pub topic: String,
    /// A join record for the reusable invitation that the node used last.
    pub lease: Option<SignedRecord>,
    /// A join record for the last invitation that the node was given.
    pub offered: Option<SignedRecord>,
}

impl Admission {
    /// Returns the admission of `me` to `roster`. It keeps the joins of `earlier` if that is for
    /// the same roster.
    pub fn to(roster: &Roster, me: &PublicKey, earlier: Option<Self>) -> Self {
        let (id, topic) = (roster.id(), roster.topic().to_owned());
        let earlier = earlier.filter(|it| it.roster == id).map(|it| it.of(me));
        let mut admission =
            earlier.unwrap_or(Self { roster: id, topic, lease: None, offered: None });
        // A renewal changes only the time, and must not cause a write.
        let is_new = |new: &&&SignedRecord| {
            let old = admission.lease.as_ref();
            old.is_none_or(|old| old.action != new.action && roster.contains(&new.hash()))
        };
        if let Some(lease) = roster.leases_of(me).first().filter(is_new) {
            admission.lease = Some((*lease).clone());
        }
        admission
    }

    /// Drops the joins that `me` has not signed. They occur in a copied data directory that was
    /// given a new identity.
    pub(super) fn of(self, me: &PublicKey) -> Self {
        let [lease, offered] =
            [self.lease, self.offered].map(|it| it.filter(|it| it.author == *me));
        Self { lease, offered, ..self }
    }

    /// Records the latest invitation. The node requests `name`, unless it has had a lease, whose
    /// name it keeps.
    pub fn offer(
        &mut self,
        invitation: &RosterInvitation,
        identity: &SecretKey,
        name: Option<String>,
    ) {
        if invitation.roster != self.roster {
            return;
        }
        let name = match self.lease.as_ref().map(|it| &it.action) {
            Some(RecordAction::Join { name, .. }) => name.clone(),
            _ => name,
        };
        let voucher = Voucher::sign(&invitation.key, self.roster, &identity.public());
        let join = RecordAction::Join { voucher, name };
        // The time is set when the join is used.
        self.offered = SignedRecord::sign(self.roster, join, 0, identity).ok();
    }

    /// Returns the joins that the node may sign, in its order of preference.
    fn joins<'a>(&'a self, roster: Option<&'a Roster>, me: &PublicKey) -> Vec<&'a RecordAction> {
        let held = roster.map(|it| it.leases_of(me)).unwrap_or_default();
        let mut joins: Vec<&RecordAction> = Vec::new();
        for join in self.offered.iter().chain(held).chain(&self.lease).map(|it| &it.action) {
            if joins.iter().all(|it| invitation_in(it) != invitation_in(join)) {
                joins.push(join);
            }
        }
        joins
    }

    /// Returns the join with which `me` can renew or regain its lease by itself, and the time at
    /// which to sign it.
    pub fn renewal(
        &self,
        roster: &Roster,
        me: &PublicKey,
        now: u64,
    ) -> Option<(RecordAction, u64)> {
        let due = |join: &RecordAction| Some((join.clone(), roster.renewal_due(me, join, now)?));
        self.joins(Some(roster), me).into_iter().find_map(due)
    }
}

impl Secrets {
    pub(crate) fn admission(&self) -> Option<&Admission> {
        self.admission.as_ref()
    }

    /// Records an invitation, which the node uses if it is reusable or the members refuse the node.
    pub(crate) fn offer_invitation(
        &mut self,
        invitation: &RosterInvitation,
        identity: &SecretKey,
        name: Option<String>,
    ) {
        let before = self.admission.clone();
        self.admission.iter_mut().for_each(|it| it.offer(invitation, identity, name.clone()));
        self.is_unsaved |= self.admission != before;
    }

    /// Brings the admission in line with the roster.
    pub(super) fn update_admission(&mut self) {
        let Some(roster) = &self.roster else { return };
        let new = Some(Admission::to(roster, &self.me, self.admission.clone()));
        self.is_unsaved |= std::mem::replace(&mut self.admission, new) != self.admission;
    }

    /// Renews this node's lease if that is due, and plans the next renewal.
    pub(super) fn renew_lease(&mut self, identity: &SecretKey, now: u64) {
        let plan =
            |this: &Self| this.admission.as_ref()?.renewal(this.roster.as_ref()?, &this.me, now);
        self.update_admission();
        let mut renewal = plan(self);
        if let Some((join, _)) = renewal.take_if(|(_, at)| now >= *at) {
            self.is_unsaved |=
                self.roster.as_mut().is_some_and(|it| it.renew(identity, &join, now));
            self.update_admission();
            renewal = plan(self);
        }
        self.renew_at = renewal.map(|(_, at)| at.max(now + 1));
        self.renewal_planned_at = now;
    }

    /// Returns the joins to present to a member that does not list this node, unless they are known
    /// to be refused.
    pub(crate) fn applications(&self, now: u64) -> Vec<RecordAction> {
        let roster = self.roster.as_ref();
        let may_succeed = |join: &&RecordAction| {
            let invite = roster.and_then(|it| it.invitations().get(&invitation_in(join)?));
            invite.is_none_or(|it| it.state(now) == InviteState::Open)
                || roster.is_some_and(|it| it.renewal_due(&self.me, join, now).is_some())
        };
        let joins = self.admission.iter().flat_map(|it| it.joins(roster, &self.me));
        joins.filter(may_succeed).take(MAX_APPLICATIONS).cloned().collect()
    }

    /// Returns whether this node is not on the roster, and needs a sponsor: a member that accepts
    /// one of its joins.
    pub(crate) fn needs_sponsor(&self, now: u64) -> bool {
        let is_listed = self.roster.as_ref().is_some_and(|it| it.member(&self.me, now).is_some());
        !is_listed && self.revoking.is_none() && !self.applications(now).is_empty()
    }

    /// Records whether `member` has refused this node and its invitations.
    pub(crate) fn note_response(&mut self, member: PublicKey, is_refusal: bool, now: u64) {
        if is_refusal && self.is_listed(&member, now) {
            self.refused_by = Some(member);
        } else {
            self.refused_by.take_if(|it| *it == member);
        }
    }

    /// Returns whether a member has refused this node and its invitations, since the last new
    /// keyring.
    pub(crate) fn is_refused(&self) -> bool {
        self.refused_by.is_some()
    }

    /// Returns whether the node was an ephemeral member.
    pub(crate) fn had_lease(&self) -> bool {
        self.admission.as_ref().is_some_and(|it| it.lease.is_some())
    }

    /// Returns whether the node had a roster, whose file was damaged.
    pub(crate) fn has_lost_roster(&self) -> bool {
        self.roster.is_none() && self.admission.is_some()
    }
}

//! The leases of ephemeral members, and the invitations on which they depend.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use id_proto::{
    iroh_base::PublicKey,
    roster::{RecordAction, SignedRecord},
};

use super::{Invite, InviteState, Roster, state::Evaluation};

/// The warning that an invitation in use will expire is shown during the last quarter of its
/// validity, and for at most this many seconds. Origin: it covers a holiday of two weeks.
const MAX_EXPIRY_WARNING_SECS: u64 = 14 * 24 * 3600;

/// A reusable invitation that members depend on, and that expires soon or has expired.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Expiring {
    /// The invitation's key.
    pub key: PublicKey,
    /// Its name, or else the start of its key.
    pub label: String,
    /// The seconds until it expires, or `None` if it has expired.
    pub secs_left: Option<u64>,
    /// The members that have no later invitation.
    pub members: Vec<PublicKey>,
}

impl Expiring {
    /// What an operator should do.
    pub const ADVICE: &str = "make another with `id-cli invite --reusable`, and pass it to `id-node join` on these members";
}

/// Formats a sentence, which has the invitation's name: sanitize it before printing.
impl fmt::Display for Expiring {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the invitation {} ", self.label)?;
        match self.secs_left {
            None => f.write_str("has expired")?,
            Some(secs @ ..7_200) => write!(f, "expires in {} min", secs / 60)?,
            Some(secs @ ..172_800) => write!(f, "expires in {} hours", secs / 3_600)?,
            Some(secs) => write!(f, "expires in {} days", secs / 86_400)?,
        }
        write!(f, ", and its members ({}) need it to return after their lease", self.members.len())
    }
}

/// Returns the key of the invitation that a join uses.
pub(crate) fn invitation_in(action: &RecordAction) -> Option<PublicKey> {
    match action {
        RecordAction::Join { voucher, .. } => Some(voucher.invitation()),
        _ => None,
    }
}

impl Roster {
    pub(super) fn reusable(&self) -> impl Iterator<Item = (&PublicKey, &Invite)> {
        self.0.state.reusable.iter().map(|key| (key, &self.invitations()[key]))
    }

    /// Returns the join records of `node` for reusable invitations, the newest first, followed by
    /// its shelved ones.
    pub(crate) fn leases_of(&self, node: &PublicKey) -> Vec<&SignedRecord> {
        let Evaluation { reusable, leases, .. } = &self.0.state;
        let mut held: Vec<_> =
            reusable.iter().filter_map(|key| leases.get(&(*node, *key))).collect();
        // Keys compare in constant time, which is slow.
        let mut dropped: Vec<_> =
            self.shelved().filter(|it| it.author.as_bytes() == node.as_bytes()).collect();
        dropped.retain(|it| invitation_in(&it.action).is_some());
        held.sort_by_key(|it| (Reverse(it.time), it.hash()));
        dropped.sort_by_key(|it| Reverse(it.time));
        [held, dropped].concat()
    }

    /// Returns when `node` should sign `join` again, which is halfway through its lease. A first
    /// lease, or a new one after a lapse, can begin only while the invitation is open.
    pub(crate) fn renewal_due(
        &self,
        node: &PublicKey,
        join: &RecordAction,
        now: u64,
    ) -> Option<u64> {
        let key = invitation_in(join)?;
        let is_permanent = self.member(node, now).is_some_and(|it| it.expires.is_none());
        if is_permanent || self.revoked().contains(node) {
            return None;
        }
        // If the clock has gone back, the join of a running lease was shelved as dated in the
        // future. The invitation may then have lost all its users, and been shelved too.
        let was_running = self.0.shelf.has_future_join(key, *node, now);
        let Some(invite) = self.invitations().get(&key) else {
            return (was_running && self.0.shelf.has_invitation(key)).then_some(0);
        };
        let lease = u64::from(invite.lease_secs.filter(|_| invite.refusal(node).is_none())?);
        let is_its = |it: &&SignedRecord| {
            invitation_in(&it.action) == Some(key) && self.contains(&it.hash())
        };
        let renewed_at = self.leases_of(node).into_iter().find(is_its).map(|it| it.time);
        let is_running = was_running || renewed_at.is_some_and(|at| now < at.saturating_add(lease));
        let may_begin = || invite.state(now) == InviteState::Open && !self.is_full();
        (is_running || may_begin()).then(|| renewed_at.map_or(0, |at| at.saturating_add(lease / 2)))
    }

    /// Returns whether a reusable invitation is revoked, or marked as closing.
    pub(crate) fn has_closed_leases(&self, now: u64) -> bool {
        self.reusable().any(|(_, it)| it.state(now) == InviteState::Revoked)
    }

    /// Returns the invitations in use that expire soon, or have expired.
    pub fn expiring(&self, now: u64) -> impl Iterator<Item = Expiring> {
        let is_due = move |(_, it): &(&PublicKey, &Invite)| {
            let notice = MAX_EXPIRY_WARNING_SECS.min(it.expires.saturating_sub(it.created) / 4);
            now >= it.expires - notice && (now > it.expires || it.state(now) == InviteState::Open)
        };
        self.reusable().filter(is_due).filter_map(move |(key, invite)| {
            let later: Vec<_> =
                self.reusable().filter(|(_, it)| it.expires > invite.expires).collect();
            let depends = |user: &&PublicKey| {
                self.member(user, now).is_some_and(|it| it.invitation == Some(*key))
                    && !later.iter().any(|(_, it)| it.users.contains(*user))
            };
            let members: Vec<_> = invite.users.iter().filter(depends).copied().collect();
            let label = invite.name.clone().unwrap_or_else(|| key.fmt_short().to_string());
            let secs_left = invite.expires.checked_sub(now);
            (!members.is_empty()).then_some(Expiring { key: *key, label, secs_left, members })
        })
    }

    /// Returns all [expiring](Self::expiring) invitations for an operator, or else the one `node`
    /// uses.
    pub(crate) fn expiring_for(&self, node: PublicKey, now: u64) -> impl Iterator<Item = Expiring> {
        let is_operator = self.operators().contains(&node);
        let has_lease = self.member(&node, now).is_some_and(|it| it.expires.is_some());
        let all = (is_operator || has_lease).then(|| self.expiring(now)).into_iter().flatten();
        all.filter(move |it| is_operator || it.members.contains(&node))
    }

    /// Returns the keys of the open invitations by which `node` has had a lease, and can regain it.
    #[doc(hidden)]
    pub fn open_to(&self, node: &PublicKey, now: u64) -> impl Iterator<Item = PublicKey> {
        let keys = self.leases_of(node).into_iter().filter_map(|it| invitation_in(&it.action));
        keys.filter(move |key| {
            self.invitations().get(key).is_some_and(|it| it.state(now) == InviteState::Open)
        })
    }

    /// Returns whether this copy has a reusable invitation, or remembers one.
    pub(crate) fn has_reusable(&self) -> bool {
        !self.0.state.reusable.is_empty() || self.shelved().next().is_some()
    }

    /// Returns the nodes whose lease has ended after `since`, and that cannot return by any of their
    /// invitations, as far as this copy remembers them.
    pub fn stranded(&self, since: u64, now: u64) -> BTreeSet<PublicKey> {
        let (mut stranded, mut may_return) = (BTreeSet::new(), BTreeSet::new());
        for join in self.0.state.leases.values().chain(self.shelved()) {
            let Some(key) = invitation_in(&join.action) else { continue };
            let invite = self.invitations().get(&key);
            let lease = invite.map_or_else(|| self.0.shelf.lease_secs(key), |it| it.lease_secs);
            let end = join.time.saturating_add(lease.unwrap_or(0).into());
            // The secret has changed when the invitation began to refuse this node.
            let is_removed = invite.is_some_and(|it| it.refusal(&join.author).is_some());
            if invite.is_some_and(|it| it.state(now) == InviteState::Open) {
                may_return.insert(join.author);
            } else if since < end && end <= now && !is_removed {
                stranded.insert(join.author);
            }
        }
        stranded.retain(|node| {
            !may_return.contains(node)
                && self.member(node, now).is_none()
                && !self.former().contains_key(node)
        });
        stranded
    }

    /// Returns the nodes that are no longer members because their lease has ended, as far as this
    /// copy remembers them. Each comes with a Unix time that is at most an hour after the end of
    /// its lease.
    pub fn lapsed(&self, now: u64) -> BTreeMap<PublicKey, u64> {
        let held = self.members(0).filter_map(|(node, it)| Some((*node, it.expires?)));
        let mut lapsed = BTreeMap::new();
        for (node, end) in held.chain(self.0.shelf.lapsed(now)) {
            if self.member(&node, now).is_none() && !self.former().contains_key(&node) {
                let last: &mut u64 = lapsed.entry(node).or_default();
                *last = end.max(*last);
            }
        }
        lapsed
    }
}

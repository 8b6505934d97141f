//! Derives members, invitations and revocations from the valid records.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::{Range, RangeInclusive},
    sync::LazyLock,
};

use id_proto::{
    iroh_base::{PublicKey, SecretKey},
    roster::{RecordAction, RecordHash, SignedRecord},
};

use super::{
    Origin, Records,
    authority::Authority,
    names::{self, Claim, name_key},
    reserved::ReservedNames,
    retention,
};

/// Maximum number of exclusions that a keyring lists individually. Origin: it is half of the ids
/// that fit into a keyring.
const MAX_EXCLUSIONS: usize = 4000;

/// A marker key that is not the id of any node. In a `Revoke` record with this key, `kept` lists
/// the invitations that an operator has yet to close. An empty list requests the closure of the
/// expired invitations, and a list with the hash of such a request answers it.
pub(super) static CLOSING: LazyLock<PublicKey> = LazyLock::new(|| marker([]));

/// An admitted node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    /// The name that no other node may announce.
    pub name: Option<String>,
    /// The operator that admitted or invited it.
    pub by: PublicKey,
    /// The Unix time of that operator's record.
    pub since: u64,
    /// The key of its invitation, unless an operator admitted it directly.
    pub invitation: Option<PublicKey>,
    /// The Unix time at which its lease ends, if it is ephemeral.
    pub expires: Option<u64>,
}

impl Member {
    pub(super) fn is_current(&self, now: u64) -> bool {
        self.expires.is_none_or(|at| now < at)
    }
}

/// A node that is no longer a member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Former {
    /// The name that it had or asked for.
    pub name: Option<String>,
    /// The reason.
    pub why: Removal,
}

/// The reason why a node is no longer a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Removal {
    /// An operator revoked it. It can never return.
    Revoked,
    /// Its invitation was revoked.
    InvitationRevoked,
    /// Another node used the same single-use invitation.
    InvitationReused,
    /// The operator that admitted it was removed concurrently.
    OperatorRemoved,
}

impl Removal {
    /// Returns the stable lower-case name.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Revoked => "revoked",
            Self::InvitationRevoked => "invitation_revoked",
            Self::InvitationReused => "invitation_reused",
            Self::OperatorRemoved => "operator_removed",
        }
    }
}

/// An invitation that an operator has authorized.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Invite {
    /// The name of its member, or the prefix of its members' names.
    pub name: Option<String>,
    /// The operator.
    pub by: PublicKey,
    /// The Unix time of its creation.
    pub created: u64,
    /// The Unix time after which it admits no node.
    pub expires: u64,
    /// The lease of its members in seconds, if it is reusable.
    pub lease_secs: Option<u32>,
    /// The nodes that have used it.
    pub users: BTreeSet<PublicKey>,
    /// The users that stay members, if it is revoked.
    kept: Option<BTreeSet<[u8; 32]>>,
    /// The Unix time at which a revocation first asked for its closure, without deciding which users
    /// stay.
    pub(super) marked_at: Option<u64>,
    /// Whether its record is valid, given the removals of operators.
    is_valid: bool,
}

/// Whether an invitation admits further nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names are the states")]
pub enum InviteState {
    Open,
    Used,
    Expired,
    Revoked,
}

impl Invite {
    /// Returns the invitation's state at `now`.
    pub fn state(&self, now: u64) -> InviteState {
        if self.kept.is_some() || self.marked_at.is_some() || !self.is_valid {
            InviteState::Revoked
        } else if self.lease_secs.is_none() && !self.users.is_empty() {
            InviteState::Used
        } else if now > self.expires {
            InviteState::Expired
        } else {
            InviteState::Open
        }
    }

    /// Returns whether the invitation refuses joins, but no operator has listed the users that
    /// stay.
    pub fn is_closing(&self) -> bool {
        self.marked_at.is_some() && self.kept.is_none()
    }

    /// Returns whether two nodes used a single-use invitation. The invited node cannot be
    /// distinguished from the other, so the invitation admits neither.
    fn is_reused(&self) -> bool {
        self.lease_secs.is_none() && self.users.len() > 1
    }

    /// Returns why the invitation does not admit its user `node`.
    pub(super) fn refusal(&self, node: &PublicKey) -> Option<Removal> {
        if !self.is_valid {
            Some(Removal::OperatorRemoved)
        } else if self.kept.as_ref().is_some_and(|kept| !kept.contains(node.as_bytes())) {
            Some(Removal::InvitationRevoked)
        } else {
            self.is_reused().then_some(Removal::InvitationReused)
        }
    }
}

/// The members, invitations and revocations that follow from a set of records. They do not depend
/// on the current time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Evaluation {
    pub(super) authority: Authority,
    pub(super) members: BTreeMap<PublicKey, Member>,
    pub(super) former: BTreeMap<PublicKey, Former>,
    pub(super) invitations: BTreeMap<PublicKey, Invite>,
    pub(super) revoked: BTreeSet<PublicKey>,
    /// The keys that void revocations refer to, the keys of unknown invitations that are marked as
    /// closing, and the hashes of the answered `closure_requests`.
    pub(super) contested: BTreeSet<[u8; 32]>,
    /// The requests to close the expired invitations.
    pub(super) closure_requests: BTreeSet<RecordHash>,
    pub(super) disputed: BTreeMap<PublicKey, SignedRecord>,
    pub(super) names: ReservedNames,
    /// For each member that an operator has renamed or admitted again, the single-use invitation by
    /// which it first joined.
    pub(super) first_invitations: BTreeMap<PublicKey, PublicKey>,
    /// The Unix time at which each invited member has joined, by its own clock.
    pub(super) joined_at: BTreeMap<PublicKey, u64>,
    /// The members that have chosen a name which reads as the start of an id.
    hex_named: BTreeSet<PublicKey>,
    /// The members that have chosen the name of an unused invitation, each with the Unix time at
    /// which that invitation expires. They keep the name, because stored rosters have assigned it
    /// to them.
    pub(super) held_names: BTreeMap<PublicKey, u64>,
    /// The names that former members had, and that members had before an operator admitted them
    /// again, in the form of [`name_key`].
    pub(super) past_names: BTreeSet<String>,
    /// The members that have chosen one of the `past_names`.
    pub(super) namesakes: BTreeSet<PublicKey>,
    pub(super) exclusions: BTreeSet<PublicKey>,
    /// The keys of the reusable invitations.
    pub(super) reusable: BTreeSet<PublicKey>,
    /// The keys of the single-use invitations without a user.
    pub(super) unused: BTreeSet<PublicKey>,
    /// The newest join of each node by each reusable invitation, under the node's id and the
    /// invitation's key.
    pub(super) leases: BTreeMap<(PublicKey, PublicKey), SignedRecord>,
    /// The range of Unix times in which no record has to be dropped.
    pub(super) valid: Range<u64>,
}

impl Evaluation {
    pub(super) fn of(origin: &Origin, records: &Records) -> Self {
        let mut state = Self {
            authority: Authority::of(origin.founder, records),
            members: BTreeMap::new(),
            former: BTreeMap::new(),
            invitations: BTreeMap::new(),
            revoked: BTreeSet::new(),
            contested: BTreeSet::new(),
            closure_requests: BTreeSet::new(),
            disputed: BTreeMap::new(),
            names: ReservedNames::default(),
            first_invitations: BTreeMap::new(),
            joined_at: BTreeMap::new(),
            hex_named: BTreeSet::new(),
            held_names: BTreeMap::new(),
            past_names: BTreeSet::new(),
            namesakes: BTreeSet::new(),
            exclusions: BTreeSet::new(),
            reusable: BTreeSet::new(),
            unused: BTreeSet::new(),
            leases: BTreeMap::new(),
            valid: 0..u64::MAX,
        };
        // The sort is stable, so hashes break ties.
        let mut by_time: Vec<_> = records.values().collect();
        by_time.sort_by_key(|it| it.time);
        by_time.iter().for_each(|it| state.add_invitation(it));
        by_time.iter().for_each(|it| state.add_revocation_or_use(it));
        for key in state.invitations.keys().copied().collect::<Vec<_>>() {
            state.index_invitation(&key);
        }
        let mut self_named = BTreeSet::new();
        self_named.extend(by_time.iter().filter_map(|it| state.add_invited(it)));
        for record in &by_time {
            state.add_admitted(record).into_iter().for_each(|it| _ = self_named.remove(&it));
        }
        state.add_operators(records[&origin.id.0].time);
        state.remove_revoked();
        state.assign_names(&self_named);
        state.review_chosen_names(self_named);
        by_time.iter().for_each(|it| state.add_dispute(it));
        state.exclusions = state.exclusions();
        let valid = by_time.iter().filter_map(|it| retention::validity(it, &state));
        state.valid = valid.fold(0..u64::MAX, |all, it| overlap(&all, &it));
        state
    }

    /// Lists a known invitation as reusable or unused.
    pub(super) fn index_invitation(&mut self, key: &PublicKey) {
        let invite = &self.invitations[key];
        if invite.lease_secs.is_some() {
            self.reusable.insert(*key);
        } else if invite.users.is_empty() {
            self.unused.insert(*key);
        }
    }

    /// Records an invitation. If several records have the same key, the first valid one defines it.
    pub(super) fn add_invitation(&mut self, record: &SignedRecord) {
        let RecordAction::Invite { key, name, expires, lease_secs } = &record.action else {
            return;
        };
        let is_valid = self.authority.counts(record);
        let is_first = self.invitations.get(key).is_none_or(|it| is_valid && !it.is_valid);
        if is_first && self.authority.is_ranked(&record.author) {
            let invite = Invite {
                name: name.clone(),
                by: record.author,
                created: record.time,
                expires: *expires,
                lease_secs: *lease_secs,
                users: BTreeSet::new(),
                kept: None,
                marked_at: None,
                is_valid,
            };
            self.invitations.insert(*key, invite);
        }
    }

    pub(super) fn add_revocation_or_use(&mut self, record: &SignedRecord) {
        match &record.action {
            RecordAction::Revoke { key, kept } if self.authority.counts(record) => {
                self.revoked.insert(*key);
                if let Some(invite) = self.invitations.get_mut(key) {
                    invite.kept.get_or_insert_default().extend(kept);
                }
                if *key == *CLOSING && kept.is_empty() {
                    self.closure_requests.insert(record.hash());
                }
                for closing in kept.iter().filter(|_| *key == *CLOSING) {
                    match self.invitations.get_mut(closing) {
                        Some(Invite { marked_at, .. }) => {
                            *marked_at = Some(marked_at.unwrap_or(u64::MAX).min(record.time));
                        }
                        None => _ = self.contested.insert(*closing),
                    }
                }
            }
            RecordAction::Revoke { key, .. } => _ = self.contested.insert(*key.as_bytes()),
            RecordAction::Join { voucher, .. } => {
                if let Some(invite) = self.invitations.get_mut(&voucher.invitation()) {
                    invite.users.insert(record.author);
                    if invite.lease_secs.is_some() {
                        self.leases.insert((record.author, voucher.invitation()), record.clone());
                    }
                }
            }
            _ => {}
        }
    }

    /// Admits the author of a join. Returns the author's id if its name was not chosen by an
    /// operator.
    pub(super) fn add_invited(&mut self, record: &SignedRecord) -> Option<PublicKey> {
        let RecordAction::Join { voucher, name } = &record.action else { return None };
        let (node, key) = (record.author, voucher.invitation());
        let invite = self.invitations.get(&key)?;
        let is_self_named = invite.name.is_none() || invite.lease_secs.is_some();
        let name = invite.name.as_ref().or(name.as_ref()).map(|name| match invite.lease_secs {
            Some(_) => names::with_id(name, &node),
            None => name.clone(),
        });
        if let Some(why) = invite.refusal(&node) {
            self.former.insert(node, Former { name, why });
            return None;
        }
        let expires = invite.lease_secs.map(|lease| record.time.saturating_add(lease.into()));
        let lasts = |expires: Option<u64>| expires.unwrap_or(u64::MAX);
        if self.members.get(&node).is_some_and(|it| lasts(it.expires) > lasts(expires)) {
            return None;
        }
        let (by, since) = (invite.by, invite.created);
        self.joined_at.insert(node, record.time.max(since));
        self.members.insert(node, Member { name, by, since, invitation: Some(key), expires });
        is_self_named.then_some(node)
    }

    /// Applies an operator's admission, which overrides earlier ones. Returns the admitted node.
    fn add_admitted(&mut self, record: &SignedRecord) -> Option<PublicKey> {
        let RecordAction::Admit { node, name } = record.action.clone() else { return None };
        if !self.authority.counts(record) {
            self.former.entry(node).or_insert(Former { name, why: Removal::OperatorRemoved });
            return None;
        }
        let (by, since) = (record.author, record.time);
        let member = Member { name, by, since, invitation: None, expires: None };
        // Only a permanent member's invitation is remembered. The join of an ephemeral member
        // expires, and with it the record of its invitation.
        let before = self.members.insert(node, member).filter(|it| it.expires.is_none());
        self.past_names.extend(before.as_ref().and_then(|it| it.name.as_deref()).map(name_key));
        self.first_invitations.extend(before.and_then(|it| Some((node, it.invitation?))));
        Some(node)
    }

    /// Makes every operator a permanent member.
    fn add_operators(&mut self, since: u64) {
        for by in self.authority.operators.iter().copied() {
            let member = Member { name: None, by, since, invitation: None, expires: None };
            self.members.entry(by).or_insert(member).expires = None;
        }
    }

    fn remove_revoked(&mut self) {
        let is_node = |key: &&PublicKey| !self.invitations.contains_key(*key) && **key != *CLOSING;
        for node in self.revoked.iter().filter(is_node) {
            let former = self.former.remove(node).and_then(|it| it.name);
            let name = self.members.get(node).and_then(|it| it.name.clone()).or(former);
            self.former.insert(*node, Former { name, why: Removal::Revoked });
        }
        self.members.retain(|node, _| !self.revoked.contains(node));
        self.former.retain(|node, _| !self.members.contains_key(node));
        let former_names = self.former.values().filter_map(|it| it.name.as_deref());
        self.past_names.extend(former_names.map(name_key));
    }

    fn assign_names(&mut self, self_named: &BTreeSet<PublicKey>) {
        let claims = self.members.iter_mut().filter_map(|(node, it)| {
            let is_self_chosen = self_named.contains(node);
            Some(Claim { is_self_chosen, time: it.since, node: *node, name: it.name.take()? })
        });
        let assigned = names::assign(claims.collect());
        for (node, name) in assigned {
            self.members.entry(node).and_modify(|it| it.name = Some(name));
        }
        self.names = ReservedNames::of(&self.members);
    }

    /// Finds the members in `self_named` whose name belongs to an open invitation, was another
    /// machine's, or reads as an id.
    pub(super) fn review_chosen_names(&mut self, self_named: BTreeSet<PublicKey>) {
        if self_named.is_empty() {
            return;
        }
        let unused = self.unused.iter().map(|key| &self.invitations[key]);
        for invite in unused.filter(|it| it.state(it.expires) == InviteState::Open) {
            let owner = invite.name.as_deref().and_then(|name| self.names.owner(name));
            if let Some(node) = owner.filter(|it| self_named.contains(*it)) {
                let until = self.held_names.entry(*node).or_default();
                *until = invite.expires.max(*until);
            }
        }
        let owners = self.past_names.iter().filter_map(|name| self.names.owner(name));
        self.namesakes.extend(owners.filter(|it| self_named.contains(*it)));
        let hex_named: Vec<_> =
            self_named.into_iter().filter(|it| self.ids_matching_name(it).is_some()).collect();
        self.hex_named.extend(hex_named);
    }

    /// Returns the ids that start with a member's name.
    fn ids_matching_name(&self, node: &PublicKey) -> Option<RangeInclusive<[u8; 32]>> {
        names::ids_starting_with(self.members.get(node)?.name.as_deref()?)
    }

    /// Returns whether a member has chosen the start of another node's id as its name.
    pub(super) fn is_lookalike(&self, node: &PublicKey) -> bool {
        self.hex_named.get(node).and_then(|it| self.ids_matching_name(it)).is_some_and(|ids| {
            let members = self.members.range::<[u8; 32], _>(ids.clone()).map(|(id, _)| id);
            let former = self.former.range::<[u8; 32], _>(ids).map(|(id, _)| id);
            members.chain(former).any(|id| id != node)
        })
    }

    /// Records a void revocation of a member, unless an operator has admitted the member since.
    fn add_dispute(&mut self, record: &SignedRecord) {
        let RecordAction::Revoke { key, .. } = record.action else { return };
        let is_unconfirmed = |it: &Member| it.invitation.is_some() || it.since <= record.time;
        if self.authority.is_ranked(&record.author)
            && self.members.get(&key).is_some_and(is_unconfirmed)
        {
            self.disputed.insert(key, record.clone());
        }
    }

    fn exclusions(&self) -> BTreeSet<PublicKey> {
        let reused = self.invitations.iter().filter(|(_, it)| it.is_reused());
        let removed = self.authority.ranks.keys().filter(|it| self.authority.is_removed(it));
        let demoted = removed.filter(|it| !self.revoked.contains(*it));
        // Reused invitations and demoted operators are listed by marker keys. A marker differs from
        // a revocation of the same key, which may come before or after. Nodes without the roster
        // also refuse every listed key, whereas a demoted operator is still a member.
        let markers = reused.map(|(key, _)| key).chain(demoted).map(|key| marker([key]));
        let all: BTreeSet<_> = self.revoked.iter().copied().chain(markers).collect();
        match all.len() > MAX_EXCLUSIONS {
            true => all.iter().take(MAX_EXCLUSIONS).copied().chain([marker(&all)]).collect(),
            false => all,
        }
    }
}

pub(super) fn overlap(one: &Range<u64>, other: &Range<u64>) -> Range<u64> {
    one.start.max(other.start)..one.end.min(other.end)
}

/// Returns a key that stands for `keys` in a list of exclusions.
pub(super) fn marker<'a>(keys: impl IntoIterator<Item = &'a PublicKey>) -> PublicKey {
    let bytes: Vec<u8> = keys.into_iter().flat_map(|key| *key.as_bytes()).collect();
    SecretKey::from_bytes(&blake3::derive_key("id 2026-12-25 roster exclusion", &bytes)).public()
}

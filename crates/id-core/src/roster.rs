//! The roster: the signed records that say which nodes are members, and under which names.
//!
//! Sans-IO. Merging is a set union, and all state is a function of the set, so nodes with the same
//! records agree regardless of their order of arrival. The `door` decides which received records
//! are added, `authority` which of them count, `state` derives the members from them, and
//! `retention` bounds the set.

mod admissions;
mod append;
mod attestation;
mod authority;
mod changes;
mod closure;
mod door;
mod join_refusal;
mod leases;
mod names;
mod reserved;
mod retention;
mod revocation;
mod shelf;
mod state;
mod stored;

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::Arc,
    time::Duration,
};

use id_proto::{
    Network, NetworkTag, PeerState, SignError,
    iroh_base::{PublicKey, SecretKey},
    roster::{BucketDigests, Digest, RecordAction, RecordHash, RosterId, SignedRecord, Summary},
};

use self::{admissions::RecentChanges, attestation::Attestation, shelf::Shelf, state::Evaluation};
pub use self::{
    changes::RosterRefusal,
    door::Via,
    join_refusal::JoinRefusal,
    leases::Expiring,
    names::{name_key, with_id},
    state::{Former, Invite, InviteState, Member, Removal},
};
pub(crate) use self::{closure::Currency, leases::invitation_in, reserved::ReservedNames};

/// The records of a roster by hash.
type Records = BTreeMap<RecordHash, SignedRecord>;

/// The records of one roster, and the members that follow from them. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Roster(Arc<Inner>);

#[derive(Debug, Clone)]
struct Inner {
    origin: Origin,
    /// Includes the founding record.
    records: Records,
    /// The length of all records, in bytes.
    size: usize,
    digest: Digest,
    state: Evaluation,
    shelf: Shelf,
    /// The range of Unix times in which no record has to be dropped or restored.
    stable: Range<u64>,
    recent_changes: RecentChanges,
    attestation: Option<Attestation>,
}

/// The content of the founding record.
#[derive(Debug, Clone)]
pub(crate) struct Origin {
    pub(crate) id: RosterId,
    /// The key with which the founder signs keyrings, which nodes without the roster trust.
    pub(crate) signer: PublicKey,
    pub(crate) founder: PublicKey,
    /// The network in which the roster was founded.
    pub(crate) network: NetworkTag,
    pub(crate) topic: String,
}

impl Roster {
    /// Starts a roster for `network`, with `founder` as its only member and operator.
    pub fn found(
        network: &Network,
        founder: PublicKey,
        signer: &SecretKey,
        now: u64,
    ) -> Result<Self, SignError> {
        let (network, topic) = (network.tag(), network.topic().to_owned());
        let action = RecordAction::Found { founder, network, topic };
        let record = SignedRecord::sign(RosterId::UNFOUNDED, action, now, signer)?;
        Ok(Self::new(RosterId(record.hash()), vec![record], now).expect("it is a founding record"))
    }

    /// Builds the roster `id` from records that are signed for it. Returns `None` if the founding
    /// record is missing. `now` is the Unix time in seconds, as everywhere in this module.
    pub fn new(id: RosterId, records: Vec<SignedRecord>, now: u64) -> Option<Self> {
        let records: Records = records.into_iter().map(|it| (it.hash(), it)).collect();
        let first = records.get(&id.0)?;
        let RecordAction::Found { founder, network, topic } = first.action.clone() else {
            return None;
        };
        let origin = Origin { id, signer: first.author, founder, network, topic };
        Some(Self::evaluate(origin, records, Shelf::default(), |_| true, now))
    }

    /// Derives the state from `records`, and applies the retention rules. A record that is not
    /// valid at `now` moves to the shelf, unless it has only just arrived. A member could otherwise
    /// submit renewals with future dates, which would take effect later.
    fn evaluate(
        origin: Origin,
        mut records: Records,
        mut shelf: Shelf,
        was_held: impl Fn(&RecordHash) -> bool,
        now: u64,
    ) -> Self {
        let mut state = Evaluation::of(&origin, &records);
        let mut shelve = |record: &SignedRecord, valid, state: &Evaluation| {
            if was_held(&record.hash()) {
                shelf.insert(record.clone(), valid, state, now);
            }
        };
        while retention::prune(&mut records, &origin, &state, now, &mut shelve) {
            state = Evaluation::of(&origin, &records);
            // Another pass is needed only if an expired invitation has just lost its last user.
            if state.valid.contains(&now) {
                break;
            }
        }
        let digest = Summary::digest_records(records.keys());
        let stable = state::overlap(&state.valid, &shelf.stable_around(now));
        let (size, recent_changes) = (size_of_all(&records), RecentChanges::default());
        Self(Arc::new(Inner {
            origin,
            records,
            size,
            digest,
            state,
            shelf,
            stable,
            recent_changes,
            attestation: None,
        }))
    }

    /// Adds records that are signed for this roster, and have passed the [`door`]. Returns whether
    /// it changed.
    fn merge(&mut self, records: Vec<SignedRecord>, now: u64) -> bool {
        let is_new = |it: &SignedRecord| !self.0.records.contains_key(&it.hash());
        let new: Records = records.into_iter().filter(is_new).map(|it| (it.hash(), it)).collect();
        !new.is_empty()
            && (self.append(&new, now).is_some() || self.rebuild(new, self.0.shelf.clone(), now))
    }

    /// Drops expired records, and restores the records that a wrong clock had dropped.
    /// Returns whether there were any.
    pub fn expire(&mut self, now: u64) -> bool {
        !self.0.stable.contains(&now) && self.rebuild(Records::new(), self.0.shelf.clone(), now)
    }

    /// Returns when [`Self::expire`] next has work to do.
    pub(crate) fn next_expiry(&self, now: u64) -> Option<u64> {
        let Range { start, end } = self.0.stable;
        Some(if now < start { now } else { end }).filter(|at| *at < u64::MAX)
    }

    fn rebuild(&mut self, mut records: Records, mut shelf: Shelf, now: u64) -> bool {
        let arrived: BTreeSet<_> = records.keys().copied().collect();
        records.append(&mut self.0.records.clone());
        records.extend(shelf.take_valid(now).into_iter().map(|it| (it.hash(), it)));
        let was_held = |hash: &RecordHash| !arrived.contains(hash);
        let new = Self::evaluate(self.0.origin.clone(), records, shelf, was_held, now);
        let old = std::mem::replace(self, new);
        self.record_change_from(&old);
        let attestation = old.0.attestation.as_ref().map(Attestation::without_cache);
        Arc::make_mut(&mut self.0).attestation = attestation;
        old.digest() != self.digest()
    }

    /// Returns the roster's id.
    pub fn id(&self) -> RosterId {
        self.0.origin.id
    }

    /// Returns the topic of the roster's network.
    pub fn topic(&self) -> &str {
        &self.0.origin.topic
    }

    pub(crate) fn origin(&self) -> &Origin {
        &self.0.origin
    }

    /// Returns the digest of all records.
    pub fn digest(&self) -> Digest {
        self.0.digest
    }

    /// Returns the records, sorted by hash.
    pub fn records(&self) -> impl ExactSizeIterator<Item = &SignedRecord> {
        self.0.records.values()
    }

    /// Returns the records that were dropped because they had expired or were dated in the future.
    /// They are saved, but never sent.
    pub(crate) fn shelved(&self) -> impl Iterator<Item = &SignedRecord> {
        self.0.shelf.records()
    }

    /// Returns whether the roster has the record with this hash.
    pub fn contains(&self, hash: &RecordHash) -> bool {
        self.0.records.contains_key(hash)
    }

    /// Returns the size of all records, in bytes.
    pub fn size(&self) -> usize {
        self.0.size
    }

    /// Returns the digests for a `Sync` request.
    pub fn buckets(&self) -> BucketDigests {
        BucketDigests::new(&self.hashes())
    }

    /// Returns a superset of the records that a node with these digests lacks.
    pub fn missing_from(&self, theirs: &BucketDigests) -> Vec<SignedRecord> {
        let hashes = self.hashes();
        theirs.differing(&hashes).into_iter().map(|hash| self.0.records[hash].clone()).collect()
    }

    fn hashes(&self) -> Vec<RecordHash> {
        self.0.records.keys().copied().collect()
    }

    /// Returns the member with this id, unless its lease has expired.
    pub fn member(&self, node: &PublicKey, now: u64) -> Option<&Member> {
        self.0.state.members.get(node).filter(|it| it.is_current(now))
    }

    /// Returns the members whose leases have not expired.
    pub fn members(&self, now: u64) -> impl Iterator<Item = (&PublicKey, &Member)> {
        self.0.state.members.iter().filter(move |(_, it)| it.is_current(now))
    }

    /// Returns the Unix time at which the lease of an ephemeral member ends, or 0 if the roster has
    /// already dropped its record. In that case, the member is recognised as ephemeral only by the
    /// id suffix of its announced `name`.
    pub(crate) fn lease_end(&self, node: &PublicKey, name: Option<&str>) -> Option<u64> {
        match self.0.state.members.get(node) {
            Some(member) => member.expires,
            None if self.former().contains_key(node) => None,
            None => name.is_some_and(|it| names::has_id(it, node)).then_some(0),
        }
    }

    /// Returns the length of the lease of an ephemeral member that is suspected, is lost or has left.
    ///
    /// Such members come and go, so that is *churn*, and no fault. A node suspects or loses a peer
    /// only while a neighbour responds. Without one, the peer is out of reach, and the fault may be
    /// the node's own.
    pub fn churn(
        &self,
        node: &PublicKey,
        name: Option<&str>,
        state: PeerState,
    ) -> Option<Duration> {
        if !matches!(state, PeerState::Suspected | PeerState::Lost | PeerState::Left) {
            return None;
        }
        self.lease_end(node, name)?;
        let key = self.0.state.members.get(node).and_then(|it| it.invitation);
        let secs = key.and_then(|key| self.invitations().get(&key)?.lease_secs);
        Some(Duration::from_secs(secs.unwrap_or(0).into()))
    }

    /// Returns the Unix time at which a member joined. For an ephemeral member, the roster keeps
    /// only the time of its last renewal.
    pub fn admitted_at(&self, node: &PublicKey) -> Option<u64> {
        let admitted = || Some(self.0.state.members.get(node)?.since);
        self.0.state.joined_at.get(node).copied().or_else(admitted)
    }

    /// Returns the name by which access rules may refer to a member. Returns `None` if the member
    /// has chosen a name that looks like another node's id, that another machine had before, or
    /// that an open invitation reserves for another machine.
    pub fn unambiguous_name(&self, node: &PublicKey, now: u64) -> Option<&str> {
        let state = &self.0.state;
        let is_held = state.held_names.get(node).is_some_and(|expires| now <= *expires);
        if is_held || state.is_lookalike(node) || state.namesakes.contains(node) {
            return None;
        }
        self.member(node, now)?.name.as_deref()
    }

    /// Returns whether giving `name` to `node` would hand it the rules of a revoked or renamed
    /// machine.
    pub fn would_inherit(&self, node: &PublicKey, name: &str, now: u64) -> bool {
        let key = name_key(name);
        self.0.state.past_names.contains(&key)
            && self.unambiguous_name(node, now).is_none_or(|own| name_key(own) != key)
    }

    /// Returns the members that have chosen a name which a revoked or renamed machine had.
    pub fn namesakes(&self) -> &BTreeSet<PublicKey> {
        &self.0.state.namesakes
    }

    /// Returns the key of the invitation by which a member joined, also if it was renamed since.
    pub fn invitation_of(&self, node: &PublicKey, now: u64) -> Option<PublicKey> {
        let first = || self.0.state.first_invitations.get(node).copied();
        self.member(node, now)?.invitation.or_else(first)
    }

    /// Returns a member's role as tables show it: `operator`, `member` or `ephemeral`.
    pub fn role(&self, node: &PublicKey, now: u64) -> Option<&'static str> {
        Some(match self.member(node, now)?.expires {
            _ if self.operators().contains(node) => "operator",
            Some(_) => "ephemeral",
            None => "member",
        })
    }

    /// Returns the nodes that were admitted or revoked, and are not members.
    pub fn former(&self) -> &BTreeMap<PublicKey, Former> {
        &self.0.state.former
    }

    /// Returns the operators, the most senior first.
    pub fn operators(&self) -> &[PublicKey] {
        &self.0.state.authority.operators
    }

    /// Returns the invitations by key.
    pub fn invitations(&self) -> &BTreeMap<PublicKey, Invite> {
        &self.0.state.invitations
    }

    /// Returns the members whose revocation is void because its author was removed concurrently,
    /// each with that revocation. An operator resolves the dispute by revoking or admitting the
    /// member again.
    pub fn disputed(&self) -> &BTreeMap<PublicKey, SignedRecord> {
        &self.0.state.disputed
    }

    /// Returns the revoked node ids and invitation keys.
    pub fn revoked(&self) -> &BTreeSet<PublicKey> {
        &self.0.state.revoked
    }

    pub(crate) fn reserved_names(&self) -> ReservedNames {
        self.0.state.names.clone()
    }

    /// Returns one key for each event that took membership or authority away. A secret is safe only
    /// if it was generated after all of them, so a keyring lists the events that its signer knew.
    pub(crate) fn exclusions(&self) -> &BTreeSet<PublicKey> {
        &self.0.state.exclusions
    }

    /// Returns whether keyrings signed by `key` are valid.
    pub(crate) fn may_sign(&self, key: &PublicKey) -> bool {
        let Origin { signer, founder, .. } = self.origin();
        let operator = if key == signer { founder } else { key };
        self.operators().contains(operator) && !self.revoked().contains(key)
    }
}

fn size_of_all(records: &Records) -> usize {
    records.values().map(|it| it.bytes().len()).sum()
}

#[cfg(test)]
mod tests;

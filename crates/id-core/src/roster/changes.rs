//! Turns an operator's changes into records, or refuses them.

use std::collections::BTreeMap;

use id_proto::{
    iroh_base::{PublicKey, SecretKey},
    limits::{MAX_KEPT, MAX_ROSTER_LEN},
    roster::{Admission, RecordAction, RosterChange, SignedRecord},
};

use super::{Currency, InviteState, Roster, name_key, retention};

/// The roster size in bytes above which only removals are added. Origin: the remaining quarter of
/// the maximum size holds 30,000 revocations.
const MAX_LEN_FOR_ADDITIONS: usize = MAX_ROSTER_LEN / 4 * 3;

/// Maximum number of operators, including removed ones. Origin: a guess.
const MAX_OPERATORS: usize = 256;

/// The reason why a change of the roster is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum RosterRefusal {
    #[error("this network has no roster: run `id-cli members adopt`")]
    NoRoster,
    #[error("this network already has a roster")]
    Exists,
    #[error("this machine is not an operator: use one that `id-cli operators` lists")]
    NotOperator,
    #[error("a node can't remove itself: use another operator's machine")]
    SelfRemoval,
    #[error("that node is revoked: invite the machine again")]
    Revoked,
    #[error(
        "that name belongs to a member or an open invitation: choose another, or revoke its holder with `id-cli invite --replace`, which replaces the network's secret"
    )]
    NameTaken,
    #[error("invalid name: expected 1 to 64 bytes without control characters")]
    InvalidName,
    #[error(
        "an ephemeral member can't be renamed, since it would lose its lease and its invitation: `id-cli members admit NODE` without --name makes it permanent"
    )]
    EphemeralName,
    #[error("only a permanent member can be an operator")]
    NotPermanent,
    #[error("that node was removed as an operator, and can't be added again")]
    FormerOperator,
    #[error("that node is not an operator")]
    UnknownOperator,
    #[error("too many operators: a roster holds {MAX_OPERATORS}, including former ones")]
    TooManyOperators,
    #[error("the roster is full: only revocations are accepted")]
    Full,
}

impl Roster {
    /// Signs and adds the records of `change`. `key` is the node's identity.
    ///
    /// # Errors
    ///
    /// Fails as [`Self::check`] does, or if a name is invalid. The roster is then unchanged.
    pub fn apply(
        &mut self,
        change: &RosterChange,
        key: &SecretKey,
        now: u64,
    ) -> Result<(), RosterRefusal> {
        self.apply_as(Currency::Current, change, key, now)
    }

    /// Like [`Self::apply`], for a copy of the roster that may lack recent joins.
    pub(crate) fn apply_as(
        &mut self,
        currency: Currency,
        change: &RosterChange,
        key: &SecretKey,
        now: u64,
    ) -> Result<(), RosterRefusal> {
        let sign = |action: RecordAction| {
            let time = self.time_for(&action, now);
            SignedRecord::sign(self.id(), action, time, key)
        };
        let actions = self.actions(currency, change, key.public(), now)?;
        let records: Result<_, _> = actions.into_iter().map(sign).collect();
        self.merge(records.map_err(|_| RosterRefusal::InvalidName)?, now);
        Ok(())
    }

    /// Checks that the node `me` may make `change`.
    ///
    /// # Errors
    ///
    /// Returns the reason why it may not.
    pub fn check(
        &self,
        change: &RosterChange,
        me: PublicKey,
        now: u64,
    ) -> Result<(), RosterRefusal> {
        self.actions(Currency::Current, change, me, now).map(drop)
    }

    fn actions(
        &self,
        currency: Currency,
        change: &RosterChange,
        me: PublicKey,
        now: u64,
    ) -> Result<Vec<RecordAction>, RosterRefusal> {
        if !self.operators().contains(&me) {
            return Err(RosterRefusal::NotOperator);
        }
        Ok(match change {
            RosterChange::Revoke { keys, with_members } => {
                self.revocations(currency, keys, *with_members, me, now)?
            }
            RosterChange::RemoveOperator(node) => self.demotion(*node, me)?,
            _ if self.is_full() => return Err(RosterRefusal::Full),
            RosterChange::Admit(members) => self.admissions(members, now)?,
            RosterChange::AddOperator(node) => self.appointment(*node, now)?,
            RosterChange::Invite { key, name, valid_secs, lease_secs } => {
                let reserves = name.as_deref().filter(|_| lease_secs.is_none());
                if reserves.is_some_and(|name| self.names_in_use(now).contains_key(&name_key(name)))
                {
                    return Err(RosterRefusal::NameTaken);
                }
                let (name, expires) = (name.clone(), now.saturating_add(*valid_secs));
                vec![RecordAction::Invite { key: *key, name, expires, lease_secs: *lease_secs }]
            }
            _ => return Err(RosterRefusal::Exists),
        })
    }

    /// Returns how full the roster is, in percent, if it is at least half full. At 100 %, only
    /// removals are added.
    pub fn nearly_full(&self) -> Option<usize> {
        Some(self.size() * 100 / MAX_LEN_FOR_ADDITIONS).filter(|percent| *percent >= 50)
    }

    /// Returns whether only removals fit. Void records don't count, since they are dropped first.
    pub(super) fn is_full(&self) -> bool {
        let effective = self.records().filter(|it| !retention::is_void(it, &self.0.state));
        self.size() > MAX_LEN_FOR_ADDITIONS
            && effective.map(|it| it.bytes().len()).sum::<usize>() > MAX_LEN_FOR_ADDITIONS
    }

    /// Returns the timestamp for a new record. An admission is dated after the member's previous
    /// admission and after a disputed revocation, so that it overrides them even if their authors'
    /// clocks were ahead.
    fn time_for(&self, action: &RecordAction, now: u64) -> u64 {
        let RecordAction::Admit { node, .. } = action else { return now };
        let admitted = self.member(node, now).filter(|it| it.name.is_some()).map(|it| it.since);
        let disputed = self.disputed().get(node).map(|it| it.time);
        admitted.max(disputed).map_or(now, |time| now.max(time.saturating_add(1)))
    }

    /// Returns the names of members and of open single-use invitations, with their ids or keys.
    fn names_in_use(&self, now: u64) -> BTreeMap<String, PublicKey> {
        let open = self.invitations().iter();
        let open = open.filter(|(_, it)| it.lease_secs.is_none());
        let open = open.filter(|(_, it)| it.state(now) == InviteState::Open);
        let members = self.members(now).map(|(node, it)| (node, &it.name));
        let all = open.map(|(key, it)| (key, &it.name)).chain(members);
        all.filter_map(|(key, name)| Some((name_key(name.as_deref()?), *key))).collect()
    }

    /// Returns the member or the open single-use invitation that has `name`.
    pub fn holder_of(&self, name: &str, now: u64) -> Option<PublicKey> {
        self.names_in_use(now).remove(&name_key(name))
    }

    fn admissions(
        &self,
        members: &[Admission],
        now: u64,
    ) -> Result<Vec<RecordAction>, RosterRefusal> {
        let mut names = self.names_in_use(now);
        let admit = |(node, name): &Admission| {
            if self.revoked().contains(node) {
                return Err(RosterRefusal::Revoked);
            }
            let ephemeral = self.member(node, now).filter(|it| it.expires.is_some());
            if ephemeral.is_some_and(|it| name.is_some() && it.name != *name) {
                return Err(RosterRefusal::EphemeralName);
            }
            if name.as_ref().is_some_and(|it| names.entry(name_key(it)).or_insert(*node) != node) {
                return Err(RosterRefusal::NameTaken);
            }
            Ok(RecordAction::Admit { node: *node, name: name.clone() })
        };
        members.iter().map(admit).collect()
    }

    fn appointment(&self, node: PublicKey, now: u64) -> Result<Vec<RecordAction>, RosterRefusal> {
        let authority = &self.0.state.authority;
        if self.member(&node, now).is_none_or(|it| it.expires.is_some()) {
            Err(RosterRefusal::NotPermanent)
        } else if authority.is_removed(&node) {
            Err(RosterRefusal::FormerOperator)
        } else if self.operators().contains(&node) {
            Ok(Vec::new())
        } else if authority.appointed.len() >= MAX_OPERATORS {
            Err(RosterRefusal::TooManyOperators)
        } else {
            Ok(vec![RecordAction::AddOperator { node }])
        }
    }

    fn demotion(&self, node: PublicKey, me: PublicKey) -> Result<Vec<RecordAction>, RosterRefusal> {
        if node == me {
            return Err(RosterRefusal::SelfRemoval);
        }
        if !self.operators().contains(&node) {
            return Err(RosterRefusal::UnknownOperator);
        }
        let kept = self.valid_records_of(node).map(SignedRecord::hash).collect();
        Ok(in_chunks(kept, |kept| RecordAction::RemoveOperator { node, kept }))
    }
}

/// Splits a list over as many records as it needs, at least one.
pub(super) fn in_chunks(
    kept: Vec<[u8; 32]>,
    action: impl Fn(Vec<[u8; 32]>) -> RecordAction,
) -> Vec<RecordAction> {
    match kept.is_empty() {
        true => vec![action(kept)],
        false => kept.chunks(MAX_KEPT).map(|chunk| action(chunk.to_vec())).collect(),
    }
}

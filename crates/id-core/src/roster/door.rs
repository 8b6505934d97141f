//! The door of the roster: the one place that decides whether a received record may grant or extend
//! membership.
//!
//! The verdict depends on how the record has come. The time is checked only when a join is first
//! admitted, by a sponsor or by its own author. Members accept all records of each other, because
//! they cannot know when a record was made, so that their rosters agree in any order of arrival.

use id_proto::{
    Keyring,
    iroh_base::{PublicKey, SecretKey},
    limits::MAX_CLOCK_SKEW,
    roster::{RecordAction, SignedRecord},
};

use super::{Invite, InviteState, JoinRefusal, Roster, invitation_in};

/// How a record has come to this node.
#[derive(Debug, Clone, Copy)]
pub enum Via<'a> {
    /// This caller has presented it in a `Join` request.
    Join(&'a PublicKey),
    /// It is in the response to a pull from this peer, with the peer's keyring if that is valid.
    Pull(&'a PublicKey, Option<&'a Keyring>),
    /// This neighbour has pushed it in an update.
    Push(&'a PublicKey),
    /// This node has signed it, to renew or regain its own lease.
    Renewal,
    /// The owner of the data directory has imported it.
    Import,
}

impl Roster {
    /// Decides whether `record`, which is signed for this roster, may be added. Only a join can be
    /// refused: any other record has an effect only if an operator has signed it.
    fn judge(&self, record: &SignedRecord, via: Via<'_>, now: u64) -> Result<(), JoinRefusal> {
        match via {
            Via::Join(caller) if record.author != *caller => Err(JoinRefusal::Unknown),
            Via::Join(_) => self.judge_first_join(record, now),
            Via::Renewal => match self.renewal_due(&record.author, &record.action, now) {
                Some(at) if now >= at => Ok(()),
                _ => Err(JoinRefusal::Expired),
            },
            Via::Import => Ok(()),
            Via::Pull(peer, _) | Via::Push(peer) if self.member(peer, now).is_some() => Ok(()),
            // A machine that has missed the revocation of its invitation signs itself a new lease.
            // A peer that is not a member therefore cannot deliver such a lease, unless its keyring
            // was signed after that revocation. It may then be a running member whose renewals this
            // node has missed. A push has no keyring, so it leaves that case to a pull.
            Via::Pull(..) | Via::Push(_) => match (self.bypassed_by(record, now), via) {
                (None, _) => Ok(()),
                (Some(key), Via::Pull(_, Some(theirs))) if self.is_revoked_in(theirs, &key) => {
                    Ok(())
                }
                (Some(_), _) => Err(JoinRefusal::Revoked),
            },
        }
    }

    /// Adds the `records` that the door accepts. Returns whether the roster has changed.
    pub fn receive(&mut self, mut records: Vec<SignedRecord>, via: Via<'_>, now: u64) -> bool {
        records.retain(|it| self.judge(it, via, now).is_ok());
        let is_attested =
            matches!(via, Via::Pull(peer, _) if self.0.state.names.is_permanent(peer));
        let pulled = is_attested.then(|| records.clone());
        let has_changed = self.merge(records, now);
        if let Some(pulled) = pulled {
            self.attest(pulled, now);
        }
        has_changed
    }

    /// Admits `caller` by its join, or says why not.
    pub(crate) fn sponsor(
        &mut self,
        caller: &PublicKey,
        record: SignedRecord,
        now: u64,
    ) -> Result<(), JoinRefusal> {
        // The response to an earlier request may have been lost.
        let invite = invitation_in(&record.action).and_then(|key| self.invitations().get(&key));
        let has_joined =
            record.author == *caller && invite.is_some_and(|it| it.users.contains(caller));
        if has_joined && self.member(caller, now).is_some() {
            return Ok(());
        }
        self.judge(&record, Via::Join(caller), now)?;
        self.merge(vec![record], now);
        Ok(())
    }

    /// Signs `join` with the time `now`, and adds it. Returns whether the roster has changed.
    pub(crate) fn renew(&mut self, key: &SecretKey, join: &RecordAction, now: u64) -> bool {
        let record = SignedRecord::sign(self.id(), join.clone(), now, key).ok();
        let record = record.filter(|it| self.judge(it, Via::Renewal, now).is_ok());
        let Some((record, invitation)) = record.zip(invitation_in(join)) else { return false };
        let mut shelf = self.0.shelf.clone();
        shelf.take((invitation, Some(key.public())));
        let records = shelf.take((invitation, None)).into_iter().chain([record]);
        self.rebuild(records.map(|it| (it.hash(), it)).collect(), shelf, now)
    }

    fn judge_first_join(&self, record: &SignedRecord, now: u64) -> Result<(), JoinRefusal> {
        let RecordAction::Join { voucher, name } = &record.action else {
            return Err(JoinRefusal::Unknown);
        };
        let node = record.author;
        let invite = self.invitations().get(&voucher.invitation()).ok_or(JoinRefusal::Unknown)?;
        match invite.state(now) {
            InviteState::Open => {}
            InviteState::Used => return Err(JoinRefusal::Used),
            InviteState::Expired => return Err(JoinRefusal::Expired),
            // Every revocation also closes the invitations that have expired.
            InviteState::Revoked if now > invite.expires => return Err(JoinRefusal::Expired),
            InviteState::Revoked => return Err(JoinRefusal::Revoked),
        }
        // With such a clock error, no member would accept the node's announcements.
        let skew = MAX_CLOCK_SKEW.as_secs().min(invite.lease_secs.map_or(u64::MAX, u64::from));
        if record.time.abs_diff(now) >= skew {
            return Err(JoinRefusal::Clock);
        }
        if self.revoked().contains(&node) {
            return Err(JoinRefusal::Revoked);
        }
        if self.is_full() {
            return Err(JoinRefusal::Full);
        }
        let is_self_named = invite.name.is_none() && invite.lease_secs.is_none();
        if is_self_named && name.as_ref().is_some_and(|it| self.would_take_name(it, invite, now)) {
            return Err(JoinRefusal::NameTaken);
        }
        Ok(())
    }

    /// Returns the key of a revoked invitation, if `record` claims a lease by it for a node that is
    /// not a member.
    fn bypassed_by(&self, record: &SignedRecord, now: u64) -> Option<PublicKey> {
        let key = invitation_in(&record.action)?;
        let invite = self.invitations().get(&key).filter(|it| it.lease_secs.is_some())?;
        (invite.state(now) == InviteState::Revoked && self.member(&record.author, now).is_none())
            .then_some(key)
    }

    /// Returns whether a machine that joins by `invite` and requests `name` would take that name
    /// from an open invitation or a member. If two members have chosen the same name, the one with
    /// the older invitation gets it.
    fn would_take_name(&self, name: &str, invite: &Invite, now: u64) -> bool {
        let Some(holder) = self.holder_of(name, now) else { return false };
        self.member(&holder, now).is_none_or(|member| {
            let own = member.invitation.and_then(|key| self.invitations().get(&key));
            own.is_some_and(|it| it.name.is_none() && it.created >= invite.created)
        })
    }
}

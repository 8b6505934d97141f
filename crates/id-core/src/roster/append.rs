//! Adds new invitations and new members to a roster without evaluating its other records again.
//!
//! Nearly all records are of these two kinds while a fleet starts. A record qualifies for this fast
//! path if no other record refers to its key or claims its name. Only then is the result
//! independent of the order in which the records are evaluated.

use std::{collections::BTreeSet, sync::Arc};

use id_proto::{
    iroh_base::PublicKey,
    limits::MAX_ROSTER_LEN,
    roster::{RecordAction, SignedRecord, Summary},
};

use super::{
    Records, Roster, retention, size_of_all,
    state::{Evaluation, overlap},
};

impl Roster {
    /// Has the effect of [`Self::rebuild`], if all `new` records qualify. Otherwise it returns
    /// `None` and may have changed the state, so the caller must rebuild the roster.
    pub(super) fn append(&mut self, new: &Records, now: u64) -> Option<()> {
        let size = self.size() + size_of_all(new);
        (self.0.stable.contains(&now) && size <= MAX_ROSTER_LEN).then_some(())?;
        let (before, inner) = (self.digest(), Arc::make_mut(&mut self.0));
        let (invitations, others): (Vec<_>, Vec<_>) =
            new.values().partition(|it| matches!(it.action, RecordAction::Invite { .. }));
        invitations.into_iter().try_for_each(|it| inner.state.append_invitation(it))?;
        let mut self_named = BTreeSet::new();
        others.into_iter().try_for_each(|it| inner.state.append_member(it, &mut self_named))?;
        // The review reads all unused invitations, so it runs once for the whole batch.
        inner.state.review_chosen_names(self_named);
        // If `now` is outside the new range, a record has to be dropped, which takes a rebuild.
        inner.stable =
            Some(overlap(&inner.stable, &inner.state.valid)).filter(|it| it.contains(&now))?;
        inner.records.extend(new.iter().map(|(hash, record)| (*hash, record.clone())));
        (inner.size, inner.digest) = (size, Summary::digest_records(inner.records.keys()));
        inner.recent_changes.push(before, Some(new.values().cloned().collect()));
        Some(())
    }
}

impl Evaluation {
    fn append_invitation(&mut self, record: &SignedRecord) -> Option<()> {
        let RecordAction::Invite { key, name, .. } = &record.action else { return None };
        let is_name_free = name.as_ref().is_none_or(|it| self.names.owner(it).is_none());
        let is_new = !self.invitations.contains_key(key) && !self.is_contested(key);
        (is_new && is_name_free && self.authority.counts(record)).then_some(())?;
        self.add_invitation(record);
        self.index_invitation(key);
        self.valid = overlap(&self.valid, &retention::validity(record, self)?);
        Some(())
    }

    /// Adds the author of a join as a new member, and to `self_named` if it has chosen its name. An
    /// invitation's record no longer expires once it has a user, but [`Evaluation::valid`] still
    /// reflects that expiry until the next full evaluation.
    fn append_member(
        &mut self,
        record: &SignedRecord,
        self_named: &mut BTreeSet<PublicKey>,
    ) -> Option<()> {
        let RecordAction::Join { voucher, .. } = &record.action else { return None };
        let (node, key) = (record.author, voucher.invitation());
        let is_reusable = self.invitations.get(&key)?.lease_secs.is_some();
        let is_new = !self.members.contains_key(&node) && !self.former.contains_key(&node);
        (is_new && !self.is_contested(&node)).then_some(())?;
        (is_reusable || self.unused.remove(&key)).then_some(())?;
        self.add_revocation_or_use(record);
        self_named.extend(self.add_invited(record));
        self.names.add(node, self.members.get(&node)?)?;
        if is_reusable {
            self.valid = overlap(&self.valid, &retention::validity(record, self)?);
        }
        Some(())
    }

    fn is_contested(&self, key: &PublicKey) -> bool {
        self.revoked.contains(key) || self.contested.contains(key.as_bytes())
    }
}

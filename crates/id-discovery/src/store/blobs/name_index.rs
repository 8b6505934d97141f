//! Sans-IO index of blob names, and the lifecycle of unnamed blobs.
//!
//! iroh-blobs deletes unnamed blobs in sweeps, and asks beforehand which blobs to protect
//! ([`NameIndex::sweep`]). Until the sweep has ended, it may be deleting any other blob. Such a blob
//! can be neither named nor uploaded until then, or until it is seen to be gone
//! ([`NameIndex::gone`]).

#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
    time::Duration,
};

use id_proto::{
    BlobHash, BlobKey, BlobName, FileMode, IfTaken, Match, NameChange, NamedBlob, NamedFile,
};

/// Maximum number of names. Origin: a guess; they take about 50 MiB of memory, and a second to
/// load.
pub(crate) const MAX_NAMES: usize = 1 << 18;
/// Maximum number of uploaded blobs without a name. Origin: a guess; a client names a blob right
/// after its upload.
pub(crate) const MAX_UNNAMED: usize = 4096;
/// How long a complete or partial upload is kept without a name. Origin: a guess; an interrupted
/// client resumes within the hour.
pub(crate) const UNNAMED_LIFETIME: Duration = Duration::from_secs(60 * 60);

/// The names and blobs of one node.
#[derive(Debug, Default)]
pub(crate) struct NameIndex {
    names: BTreeMap<BlobName, BlobHash>,
    /// The modes that differ from the default.
    modes: BTreeMap<BlobName, FileMode>,
    named: BTreeMap<BlobHash, Named>,
    unnamed: BTreeMap<BlobHash, Unnamed>,
    /// The number of running uploads of each blob, named or not.
    uploads: BTreeMap<BlobHash, usize>,
}

/// A blob with at least one name.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Named {
    size: u64,
    /// The first name in order. Most blobs have no other.
    first: BlobName,
    others: BTreeSet<BlobName>,
}

/// The state of a blob that has no name but may exist.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Unnamed {
    /// Protected until this time, so that a client can name it or resume its upload.
    Uploaded { until: Duration },
    /// Unprotected: the next sweep deletes it.
    Free,
    /// The current sweep may be deleting it.
    Condemned,
}

/// A requested change of names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Change {
    /// Points `name` at a stored blob of this size. Without `mode`, the name keeps its own.
    Put { name: BlobName, hash: BlobHash, size: u64, mode: Option<FileMode>, if_taken: IfTaken },
    /// Removes `name`.
    Delete { name: BlobName },
    /// Points `to` at the blob of `from`, and removes `from`.
    Rename { from: BlobName, to: BlobName, if_taken: IfTaken },
    /// Points `to` at the blob of `from`.
    Copy { from: BlobName, to: BlobName, if_taken: IfTaken },
}

/// The tag operation that applies a change to the store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Edit {
    /// The change has no effect.
    Nothing,
    /// Points `name` at `hash`.
    Set { name: BlobName, hash: BlobHash },
    /// Removes `name`.
    Remove { name: BlobName },
    /// Renames `from` to `to`.
    Move { from: BlobName, to: BlobName },
}

/// A change of a name's mode.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ModeEdit {
    pub(crate) name: BlobName,
    pub(crate) old: FileMode,
    pub(crate) new: FileMode,
}

/// The reason why a change was rejected. Nothing has changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum NameRefusal {
    #[error("name not found")]
    NotFound,
    #[error("the name refers to another blob")]
    NameTaken,
    #[error("the unnamed blob is being removed: send it again")]
    BeingRemoved,
    #[error("the limit of names is reached")]
    Full,
}

/// The reason why an upload was rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum UploadRefusal {
    /// The blob is being deleted.
    BeingRemoved,
    /// Too many uploaded blobs have no name.
    TooMany,
}

/// An applied change, with the information to undo it.
#[derive(Debug)]
pub(crate) struct Applied {
    pub(crate) edit: Edit,
    pub(crate) modes: Vec<ModeEdit>,
    pub(crate) reply: NameChange,
    before: Vec<(BlobName, Option<(BlobHash, u64)>)>,
}

impl NameIndex {
    /// Builds the index from a store's names of complete blobs, and its other blobs.
    pub(crate) fn load(
        names: impl IntoIterator<Item = NamedBlob>,
        others: impl IntoIterator<Item = BlobHash>,
        now: Duration,
    ) -> Self {
        let mut index = Self::default();
        for blob in names {
            index.set_target(blob.name, Some((blob.hash, blob.size)));
        }
        let until = now + UNNAMED_LIFETIME;
        for hash in others {
            if !index.named.contains_key(&hash) {
                index.unnamed.insert(hash, Unnamed::Uploaded { until });
            }
        }
        index
    }

    /// Returns the number of named blobs.
    pub(crate) fn n_blobs(&self) -> u64 {
        self.named.len() as u64
    }

    /// Returns the number of names.
    pub(crate) fn n_names(&self) -> u64 {
        self.names.len() as u64
    }

    /// Returns the blob that `key` identifies. A lookup by hash yields the blob's first name.
    pub(crate) fn get(&self, key: &BlobKey) -> Option<NamedBlob> {
        match key {
            BlobKey::Name(name) => self.names.get(name).map(|hash| self.named_blob(name, hash)),
            BlobKey::Hash(hash) => {
                self.named.get(hash).map(|named| self.named_blob(&named.first, hash))
            }
        }
    }

    /// Returns the mode of `name`.
    pub(crate) fn mode(&self, name: &BlobName) -> FileMode {
        self.modes.get(name).copied().unwrap_or(FileMode::DEFAULT)
    }

    /// Adds the mode of its name to `blob`.
    pub(crate) fn with_mode(&self, blob: NamedBlob) -> NamedFile {
        NamedFile { mode: self.mode(&blob.name), blob }
    }

    /// Sets the mode of `name`.
    pub(crate) fn set_mode(&mut self, name: BlobName, mode: FileMode) {
        match mode {
            FileMode::DEFAULT => self.modes.remove(&name),
            mode => self.modes.insert(name, mode),
        };
    }

    /// Returns up to `max` names after `after`, in order.
    pub(crate) fn list(&self, after: Option<&BlobName>, max: usize) -> Vec<NamedBlob> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let following = self.names.range::<BlobName, _>((from, Bound::Unbounded));
        following.take(max).map(|(name, hash)| self.named_blob(name, hash)).collect()
    }

    /// Returns up to `max` names that contain `query`, ordered by match quality and then by name.
    pub(crate) fn find(&self, query: &BlobName, max: usize) -> Vec<NamedBlob> {
        let of_kind =
            |kind: Match, text: &BlobName| Match::of(query.as_str(), text.as_str()) == Some(kind);
        // Names with the query as prefix are contiguous, and an exact match is first.
        let begin = self.names.range::<BlobName, _>(query..);
        let begin = begin.take_while(|(name, _)| name.as_str().starts_with(query.as_str()));
        let mut found: Vec<_> = begin.take(max).collect();
        let others = self.names.iter().filter(|(name, _)| of_kind(Match::Contains, name));
        found.extend(others.take(max - found.len()));
        found.into_iter().map(|(name, hash)| self.named_blob(name, hash)).collect()
    }

    fn named_blob(&self, name: &BlobName, hash: &BlobHash) -> NamedBlob {
        let size = self.named[hash].size;
        NamedBlob { name: name.clone(), hash: *hash, size }
    }

    /// Validates and applies a change.
    pub(crate) fn change(&mut self, change: Change) -> Result<Applied, NameRefusal> {
        let modes = self.mode_edits(&change);
        let (name, to, edit) = self.decide(change)?;
        let before = self.before(&edit);
        let replaced =
            to.and_then(|(hash, _)| self.names.get(&name).copied().filter(|old| *old != hash));
        let (hash, size) = to.or_else(|| self.target(&name)).ok_or(NameRefusal::NotFound)?;
        match &edit {
            Edit::Nothing => {}
            Edit::Set { .. } | Edit::Remove { .. } => self.set_target(name, to),
            Edit::Move { from, .. } => {
                // In this order, so that the blob always has a name.
                self.set_target(name, to);
                self.set_target(from.clone(), None);
            }
        }
        modes.iter().for_each(|edit| self.set_mode(edit.name.clone(), edit.new));
        let n_names = self.named.get(&hash).map_or(0, Named::n_names);
        Ok(Applied { edit, modes, reply: NameChange { hash, size, n_names, replaced }, before })
    }

    /// Undoes a change that could not be written. No other change may have been applied since.
    pub(crate) fn undo(&mut self, applied: Applied) {
        applied.before.into_iter().for_each(|(name, to)| self.set_target(name, to));
        applied.modes.into_iter().for_each(|edit| self.set_mode(edit.name, edit.old));
    }

    /// Returns the modes that a valid `change` alters.
    fn mode_edits(&self, change: &Change) -> Vec<ModeEdit> {
        let modes = match change {
            Change::Put { name, mode, .. } => mode.iter().map(|mode| (name, *mode)).collect(),
            Change::Delete { name } => vec![(name, FileMode::DEFAULT)],
            Change::Rename { from, to, .. } if from != to => {
                vec![(to, self.mode(from)), (from, FileMode::DEFAULT)]
            }
            Change::Rename { from, to, .. } | Change::Copy { from, to, .. } => {
                vec![(to, self.mode(from))]
            }
        };
        let edit = |(name, new): (&BlobName, _)| ModeEdit {
            name: name.clone(),
            old: self.mode(name),
            new,
        };
        modes.into_iter().map(edit).filter(|edit| edit.old != edit.new).collect()
    }

    /// Validates a change. Returns the affected name, its new target, and the tag operation.
    #[expect(clippy::type_complexity, reason = "a name, its target and the operation")]
    fn decide(
        &self,
        change: Change,
    ) -> Result<(BlobName, Option<(BlobHash, u64)>, Edit), NameRefusal> {
        match change {
            Change::Put { name, hash, size, if_taken, .. } => {
                if self.unnamed.get(&hash) == Some(&Unnamed::Condemned) {
                    return Err(NameRefusal::BeingRemoved);
                }
                let edit = self.decide_set(&name, hash, if_taken)?;
                Ok((name, Some((hash, size)), edit))
            }
            Change::Delete { name } => {
                self.target(&name).ok_or(NameRefusal::NotFound)?;
                Ok((name.clone(), None, Edit::Remove { name }))
            }
            Change::Copy { from, to, if_taken } => {
                let (hash, size) = self.target(&from).ok_or(NameRefusal::NotFound)?;
                let edit = self.decide_set(&to, hash, if_taken)?;
                Ok((to, Some((hash, size)), edit))
            }
            Change::Rename { from, to, if_taken } => {
                let (hash, size) = self.target(&from).ok_or(NameRefusal::NotFound)?;
                let edit = match self.names.get(&to) {
                    _ if from == to => Edit::Nothing,
                    Some(old) if *old != hash && if_taken == IfTaken::Refuse => {
                        return Err(NameRefusal::NameTaken);
                    }
                    _ => Edit::Move { from, to: to.clone() },
                };
                Ok((to, Some((hash, size)), edit))
            }
        }
    }

    fn decide_set(
        &self,
        name: &BlobName,
        hash: BlobHash,
        if_taken: IfTaken,
    ) -> Result<Edit, NameRefusal> {
        match self.names.get(name) {
            Some(old) if *old == hash => Ok(Edit::Nothing),
            Some(_) if if_taken == IfTaken::Refuse => Err(NameRefusal::NameTaken),
            None if self.names.len() >= MAX_NAMES => Err(NameRefusal::Full),
            _ => Ok(Edit::Set { name: name.clone(), hash }),
        }
    }

    fn target(&self, name: &BlobName) -> Option<(BlobHash, u64)> {
        self.names.get(name).map(|hash| (*hash, self.named[hash].size))
    }

    fn before(&self, edit: &Edit) -> Vec<(BlobName, Option<(BlobHash, u64)>)> {
        let names = match edit {
            Edit::Nothing => vec![],
            Edit::Set { name, .. } | Edit::Remove { name } => vec![name],
            Edit::Move { from, to } => vec![from, to],
        };
        names.into_iter().map(|name| (name.clone(), self.target(name))).collect()
    }

    /// Points `name` at a blob, or removes it.
    fn set_target(&mut self, name: BlobName, to: Option<(BlobHash, u64)>) {
        let before = match to {
            Some((hash, size)) => {
                self.add_name(hash, size, &name);
                self.names.insert(name.clone(), hash).filter(|before| *before != hash)
            }
            None => self.names.remove(&name),
        };
        if let Some(before) = before {
            self.remove_name(before, &name);
        }
    }

    fn add_name(&mut self, hash: BlobHash, size: u64, name: &BlobName) {
        self.unnamed.remove(&hash);
        match self.named.get_mut(&hash) {
            Some(named) => named.add(name),
            None => {
                let named = Named { size, first: name.clone(), others: BTreeSet::new() };
                self.named.insert(hash, named);
            }
        }
    }

    fn remove_name(&mut self, hash: BlobHash, name: &BlobName) {
        let has_others = self.named.get_mut(&hash).is_some_and(|named| named.remove(name));
        if !has_others {
            self.named.remove(&hash);
            self.unnamed.insert(hash, Unnamed::Free);
        }
    }

    /// Registers an upload. The caller must call [`NameIndex::end_upload`] afterwards.
    pub(crate) fn begin_upload(
        &mut self,
        hash: BlobHash,
        now: Duration,
    ) -> Result<(), UploadRefusal> {
        match self.unnamed.get(&hash) {
            _ if self.named.contains_key(&hash) => {}
            Some(Unnamed::Condemned) => return Err(UploadRefusal::BeingRemoved),
            None if self.unnamed.len() >= MAX_UNNAMED => return Err(UploadRefusal::TooMany),
            _ => {
                self.unnamed.insert(hash, Unnamed::Uploaded { until: now + UNNAMED_LIFETIME });
            }
        }
        *self.uploads.entry(hash).or_default() += 1;
        Ok(())
    }

    /// Ends an upload, complete or not.
    pub(crate) fn end_upload(&mut self, hash: BlobHash, now: Duration) {
        match self.uploads.get_mut(&hash) {
            Some(n_uploads) if *n_uploads > 1 => *n_uploads -= 1,
            _ => drop(self.uploads.remove(&hash)),
        }
        if let Some(state) = self.unnamed.get_mut(&hash) {
            *state = Unnamed::Uploaded { until: now + UNNAMED_LIFETIME };
        }
    }

    /// Returns whether an upload of the blob is running.
    pub(crate) fn is_uploading(&self, hash: &BlobHash) -> bool {
        self.uploads.contains_key(hash)
    }

    /// Returns whether the current sweep may be deleting the blob.
    pub(crate) fn is_condemned(&self, hash: &BlobHash) -> bool {
        self.unnamed.get(hash) == Some(&Unnamed::Condemned)
    }

    /// Returns whether the blob is protected until it gets a name.
    pub(crate) fn is_waiting(&self, hash: &BlobHash) -> bool {
        matches!(self.unnamed.get(hash), Some(Unnamed::Uploaded { .. }))
    }

    /// Records that the store does not have the blob.
    pub(crate) fn gone(&mut self, hash: &BlobHash) {
        if !self.is_uploading(hash) {
            self.unnamed.remove(hash);
        }
    }

    /// Lets the next sweep delete a blob, unless it has a name or an upload. Returns whether it will.
    pub(crate) fn discard(&mut self, hash: BlobHash) -> bool {
        let is_unused = !self.named.contains_key(&hash) && !self.is_uploading(&hash);
        if is_unused && !self.is_condemned(&hash) {
            self.unnamed.insert(hash, Unnamed::Free);
        }
        is_unused
    }

    /// Returns whether the store may have the blob, or a part of it.
    pub(crate) fn may_have(&self, hash: &BlobHash) -> bool {
        self.named.contains_key(hash) || self.unnamed.contains_key(hash)
    }

    /// Returns the blobs without a name.
    pub(crate) fn unnamed(&self) -> impl Iterator<Item = BlobHash> {
        self.unnamed.keys().copied()
    }

    /// Records that a sweep has ended.
    pub(crate) fn end_sweep(&mut self) {
        self.unnamed.retain(|_, state| *state != Unnamed::Condemned);
    }

    /// Starts a sweep, which implies that the previous one has ended. Returns the blobs to protect,
    /// or `None` if there is nothing to delete.
    pub(crate) fn sweep(&mut self, now: Duration) -> Option<Vec<BlobHash>> {
        self.end_sweep();
        let mut kept = Vec::new();
        let mut n_condemned = 0_usize;
        for (hash, state) in &mut self.unnamed {
            match *state {
                _ if self.uploads.contains_key(hash) => kept.push(*hash),
                Unnamed::Uploaded { until } if until > now => kept.push(*hash),
                _ => {
                    *state = Unnamed::Condemned;
                    n_condemned += 1;
                }
            }
        }
        (n_condemned > 0).then(|| {
            kept.extend(self.named.keys());
            kept
        })
    }
}

impl Named {
    fn n_names(&self) -> u64 {
        1 + self.others.len() as u64
    }

    fn add(&mut self, name: &BlobName) {
        if *name < self.first {
            let second = std::mem::replace(&mut self.first, name.clone());
            self.others.insert(second);
        } else if *name != self.first {
            self.others.insert(name.clone());
        }
    }

    /// Removes `name`. Returns whether other names remain.
    fn remove(&mut self, name: &BlobName) -> bool {
        if *name != self.first {
            self.others.remove(name);
            return true;
        }
        match self.others.pop_first() {
            Some(second) => {
                self.first = second;
                true
            }
            None => false,
        }
    }
}

//! The tags that store file modes.
//!
//! A name with a mode other than the default has a second tag: the name, annotated with the mode.
//! A store that does not know modes deletes such a tag when it opens, so it never outlives its name.
//!
//! Tags are written one at a time. A new mode is written before its name changes, and the old one
//! is deleted afterwards, so a crash never leaves private content without its mode.

use std::collections::BTreeMap;

use id_proto::{BlobName, FileMode};
use iroh_blobs::{
    Hash, HashAndFormat,
    api::{Store, tags::TagInfo},
};

use super::open_store::Fault;

/// Returns the name and mode of a mode tag, or `None` for any other tag.
pub(super) fn parse(tag: &TagInfo) -> Option<(BlobName, FileMode)> {
    let (name, mode) = FileMode::split(std::str::from_utf8(&tag.name.0).ok()?).ok()?;
    Some((name, mode?))
}

/// Writes the tag of a mode. It points at the empty blob, so it protects no data.
pub(super) async fn add(store: &Store, name: &BlobName, mode: FileMode) -> Result<(), Fault> {
    if mode != FileMode::DEFAULT {
        store.tags().set(mode.annotate(name), HashAndFormat::raw(Hash::EMPTY)).await?;
    }
    Ok(())
}

/// Deletes the tag of a mode.
pub(super) async fn remove(store: &Store, name: &BlobName, mode: FileMode) -> Result<(), Fault> {
    if mode != FileMode::DEFAULT {
        store.tags().delete(mode.annotate(name)).await?;
    }
    Ok(())
}

/// Returns the mode of each name in `tags`, and repairs interrupted changes: a name with several
/// modes keeps their common bits, and a mode without a name is deleted.
pub(super) async fn recover(
    store: &Store,
    tags: BTreeMap<BlobName, Vec<FileMode>>,
    exists: impl Fn(&BlobName) -> bool,
) -> Result<Vec<(BlobName, FileMode)>, Fault> {
    let mut recovered = Vec::new();
    for (name, modes) in tags {
        let mode = match exists(&name) {
            true => FileMode::new(modes.iter().fold(u32::MAX, |bits, mode| bits & mode.bits())),
            false => FileMode::DEFAULT,
        };
        if !modes.contains(&mode) {
            add(store, &name, mode).await?;
        }
        for stale in modes {
            if stale != mode {
                remove(store, &name, stale).await?;
            }
        }
        recovered.push((name, mode));
    }
    Ok(recovered)
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use futures::TryStreamExt;
    use iroh_blobs::store::mem::MemStore;

    use super::{super::open_store::OpenStore, *};

    #[tokio::test]
    async fn load_repairs_interrupted_changes() {
        let store: Store = MemStore::new().into();
        let blob = store.add_slice(b"a").temp_tag().await.unwrap();
        for name in ["one", "plain", "two"] {
            store.tags().set(name, blob.hash_and_format()).await.unwrap();
        }
        for (name, bits) in [("one", 0o755), ("two", 0o640), ("two", 0o700), ("orphan", 0o600)] {
            add(&store, &name.parse().unwrap(), FileMode::new(bits)).await.unwrap();
        }
        let loaded = OpenStore::load(store.clone(), None, Instant::now()).await.unwrap();
        let mode = |name: &str| loaded.index().mode(&name.parse().unwrap()).bits();
        assert_eq!(["one", "plain", "two", "orphan"].map(mode), [0o755, 0o644, 0o600, 0o644]);
        let tags: Vec<TagInfo> = store.tags().list().await.unwrap().try_collect().await.unwrap();
        let tags: Vec<_> = tags.iter().map(|tag| str::from_utf8(&tag.name.0).unwrap()).collect();
        assert_eq!(tags, ["one", "one\x00755", "plain", "two", "two\x00600"]);
    }
}

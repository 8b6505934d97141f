//! Faults of the store. The lab's scenario `files-full-disk` has those that need a small disk.

use std::{fs, path::Path};

use bytes::Bytes;
use iroh_blobs::{Hash, protocol::ChunkRanges, store::mem::MemStore};

use super::*;

fn open(dir: &Path) -> Blobs {
    let (blobs, writer) = Blobs::open(BlobStore::Disk(dir.to_owned()));
    tokio::spawn(writer);
    blobs
}

/// Returns the hash of a blob of 100 kB, and the bytes of its push.
async fn blob(byte: u8) -> (BlobHash, Bytes) {
    let store = MemStore::new();
    let hash = store.add_bytes(vec![byte; 100_000]).await.unwrap().hash;
    let encoded = store.export_bao(hash, ChunkRanges::all()).bao_to_vec().await.unwrap();
    (BlobHash(*hash.as_bytes()), encoded.into())
}

async fn put(blobs: &Blobs, name: &str, byte: u8) -> Result<BlobHash, StoreError> {
    let (hash, encoded) = blob(byte).await;
    blobs.receive(hash, ChunkRanges::all(), encoded).await?;
    blobs.put(name.parse().unwrap(), hash, None, IfTaken::Refuse).await.map(|it| it.hash)
}

async fn names(blobs: &Blobs) -> Result<Vec<String>, StoreError> {
    Ok(blobs.list(None).await?.iter().map(|it| it.blob.name.to_string()).collect())
}

/// Ends the database's task, as a failed commit does.
async fn stop_database(blobs: &Blobs) {
    blobs.made().await.unwrap().store().shutdown().await.unwrap();
}

fn n_data_files(dir: &Path) -> usize {
    let files = fs::read_dir(dir.join("data")).unwrap().map(|it| it.unwrap().path());
    files.filter(|path| path.extension().is_some_and(|it| it == "data")).count()
}

#[tokio::test]
async fn failed_database_is_reopened_with_confirmed_names() {
    let dir = tempfile::tempdir().unwrap();
    let blobs = open(dir.path());
    let old = put(&blobs, "old", 1).await.unwrap();
    stop_database(&blobs).await;
    assert_eq!(put(&blobs, "lost", 2).await, Err(StoreError::Failed));
    put(&blobs, "new", 2).await.unwrap();
    assert_eq!(names(&blobs).await.unwrap(), ["new", "old"]);
    let store = blobs.made().await.unwrap();
    assert_eq!(store.store().get_bytes(Hash::from(old.0)).await.unwrap(), vec![1; 100_000]);
    assert_eq!(blobs.channel(), None);
}

#[tokio::test]
async fn failed_store_deletes_only_blobs_that_never_had_a_name() {
    let dir = tempfile::tempdir().unwrap();
    let blobs = open(dir.path());
    let removed = put(&blobs, "removed", 1).await.unwrap();
    let (new, encoded) = blob(2).await;
    blobs.receive(new, ChunkRanges::all(), encoded).await.unwrap();
    let store = blobs.made().await.unwrap();
    // A removal that is never committed.
    store.index_mut().change(Change::Delete { name: "removed".parse().unwrap() }).unwrap();
    [removed, new].into_iter().for_each(|hash| store.discard(hash));
    store.abandon(StoreError::Failed).await;
    assert_eq!(n_data_files(dir.path()), 1);
    blobs.sweep().await;
    assert_eq!(names(&blobs).await.unwrap(), ["removed"]);
    let store = blobs.made().await.unwrap();
    assert_eq!(store.store().get_bytes(Hash::from(removed.0)).await.unwrap(), vec![1; 100_000]);
}

/// The runtime has one thread, and reading the named pipe blocks until this task writes to it.
#[cfg(unix)]
#[tokio::test]
async fn hanging_disk_leaves_the_runtime_free() {
    let dir = tempfile::tempdir().unwrap();
    let database = dir.path().join(open_store::DATABASE);
    assert!(std::process::Command::new("mkfifo").arg(&database).status().unwrap().success());
    let blobs = open(dir.path());
    let pipe = tokio::task::spawn_blocking(|| fs::File::options().write(true).open(database));
    // This marks the database as incomplete, so the store replaces it.
    std::io::Write::write_all(&mut pipe.await.unwrap().unwrap(), &[0]).unwrap();
    put(&blobs, "new", 1).await.unwrap();
}

#[tokio::test]
async fn store_that_cannot_reopen_reports_it_until_it_can() {
    let dir = tempfile::tempdir().unwrap();
    let (blobs, database) = (open(dir.path()), dir.path().join(open_store::DATABASE));
    put(&blobs, "old", 1).await.unwrap();
    stop_database(&blobs).await;
    let intact = fs::read(&database).unwrap();
    fs::write(&database, [7; 4096]).unwrap();
    blobs.sweep().await;
    assert_eq!(names(&blobs).await, Err(StoreError::Failed));
    assert!(blobs.channel().unwrap().1.starts_with("failed: "));
    fs::write(&database, intact).unwrap();
    assert_eq!(names(&blobs).await.unwrap(), ["old"]);
    assert_eq!(blobs.channel(), None);
}

#[tokio::test]
async fn upload_beyond_the_free_space_is_refused_before_its_data() {
    let dir = tempfile::tempdir().unwrap();
    let (blobs, hash) = (open(dir.path()), BlobHash([7; 32]));
    let size = Bytes::copy_from_slice(&(1_u64 << 60).to_le_bytes());
    assert_eq!(blobs.receive(hash, ChunkRanges::all(), size).await, Err(StoreError::NoRoom));
    assert!(!blobs.made().await.unwrap().index().may_have(&hash));
}

#[tokio::test]
async fn sweep_deletes_removed_and_discarded_blobs_but_not_interrupted_ones() {
    let dir = tempfile::tempdir().unwrap();
    let blobs = open(dir.path());
    put(&blobs, "removed", 1).await.unwrap();
    blobs.change(Change::Delete { name: "removed".parse().unwrap() }).await.unwrap();
    let (hash, encoded) = blob(2).await;
    let interrupted = blobs.receive(hash, ChunkRanges::all(), encoded.slice(..70_000)).await;
    assert_eq!(interrupted, Err(StoreError::NoBlob));
    blobs.sweep().await;
    assert_eq!(n_data_files(dir.path()), 1);
    blobs.made().await.unwrap().discard(hash);
    blobs.sweep().await;
    assert_eq!(n_data_files(dir.path()), 0);
    put(&blobs, "again", 2).await.unwrap();
}

#[tokio::test]
async fn only_waiting_uploads_exhaust_the_limit_of_unnamed_blobs() {
    let (blobs, writer) = Blobs::open(BlobStore::Memory);
    tokio::spawn(writer);
    let source = MemStore::new();
    let upload = async |n: usize| {
        let hash = source.add_bytes(n.to_string()).await.unwrap().hash;
        let encoded = source.export_bao(hash, ChunkRanges::all()).bao_to_vec().await.unwrap();
        let hash = BlobHash(*hash.as_bytes());
        blobs.receive(hash, ChunkRanges::all(), Bytes::from(encoded)).await.map(|()| hash)
    };
    let limit = name_index::MAX_UNNAMED;
    // Each file replaces the last, whose blob is unnamed until the next sweep.
    for n in 0..limit + 2 {
        let hash = upload(n).await.unwrap();
        blobs.put("file".parse().unwrap(), hash, None, IfTaken::Replace).await.unwrap();
    }
    for n in 0..limit {
        upload(2 * limit + n).await.unwrap();
    }
    assert_eq!(upload(4 * limit).await, Err(StoreError::TooMany));
}

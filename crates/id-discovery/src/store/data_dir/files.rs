//! Files that are whole or absent, and never larger than expected.

use std::{
    fs::{self, DirBuilder, File},
    io::{self, Read, Write},
    path::Path,
};

use id_proto::{NetworkTag, SignedAnnouncement, UnverifiedAnnouncement, limits::MAX_SIGNED_LEN};
use serde::Serialize;
use tracing::warn;

/// Creates a directory for its owner alone. One that exists keeps its mode.
pub(super) fn create_private_dir(path: &Path) -> io::Result<()> {
    let mut builder = DirBuilder::new();
    builder.recursive(true);
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
    builder.create(path)
}

/// Reads at most `max` bytes; `None` if there is no such file.
pub(super) fn read_bounded(path: &Path, max: u64) -> io::Result<Option<Vec<u8>>> {
    let file = match File::open(path) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error),
    };
    let mut bytes = Vec::new();
    file.take(max + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > max {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "larger than it can be"));
    }
    Ok(Some(bytes))
}

/// Replaces a file: readers see the old bytes or the new ones, also after a crash. Mode 0600.
pub(super) fn write_atomic(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let file = write_beside(path, bytes)?;
    file.persist(path).map_err(|error| error.error)?;
    sync_dir(parent(path))
}

/// Creates a file, whole; an existing one is an error and stays. Mode 0600.
pub(super) fn create_new_atomic(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let file = write_beside(path, bytes)?;
    file.persist_noclobber(path).map_err(|error| error.error)?;
    sync_dir(parent(path))
}

/// Renames a damaged file, so that nothing overwrites it and somebody can look at it.
pub(super) fn set_aside(path: &Path, why: &str) {
    let aside = (1..1000).map(|n| path.with_added_extension(format!("corrupt-{n}")));
    let Some(aside) = aside.into_iter().find(|aside| !aside.exists()) else {
        return warn!(file = %path.display(), why, "damaged, and set aside too often before");
    };
    match fs::rename(path, &aside) {
        Ok(()) => {
            warn!(file = %path.display(), aside = %aside.display(), why, "set a damaged file aside");
        }
        Err(error) => warn!(file = %path.display(), why, %error, "can't set a damaged file aside"),
    }
}

/// How the name of a file ends that is being written.
const UNFINISHED: &str = ".unfinished";

/// Removes what a process that was killed has not finished. Nobody else may write there.
pub(super) fn sweep(dir: &Path) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        if entry.file_name().to_string_lossy().ends_with(UNFINISHED) {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

// A temporary file of the `tempfile` crate has mode 0600 from its creation.
fn write_beside(path: &Path, bytes: &[u8]) -> io::Result<tempfile::NamedTempFile> {
    let mut file = tempfile::Builder::new().suffix(UNFINISHED).tempfile_in(parent(path))?;
    file.write_all(bytes)?;
    file.as_file().sync_all()?;
    Ok(file)
}

/// Brings the names in a directory to disk.
#[cfg(unix)]
pub(crate) fn sync_dir(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}

/// Other systems do so by themselves, and don't open directories.
#[cfg(not(unix))]
pub(crate) fn sync_dir(_: &Path) -> io::Result<()> {
    Ok(())
}

pub(super) fn parent(path: &Path) -> &Path {
    path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

// The peers of the last run: signed originals behind a checksum.

/// Most peers that are remembered. Origin: far more than are dialled; half a megabyte.
pub(crate) const MAX_PEERS: usize = 1024;
const MAX_LEN: u64 = (MAX_PEERS * (MAX_SIGNED_LEN + 2) + 64) as u64;
const CHECKSUM_LEN: usize = 32;

/// `checksum (BLAKE3 of the rest) ‖ postcard of this`. Append-only.
#[derive(Serialize)]
enum PeersFile<'a> {
    V1(Vec<&'a [u8]>),
}

pub(super) fn load(path: &Path) -> Vec<SignedAnnouncement> {
    let read = read_bounded(path, MAX_LEN).and_then(|bytes| match bytes {
        None => Ok(Vec::new()),
        Some(bytes) => decode(&bytes)
            .ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "checksum or content")),
    });
    read.unwrap_or_else(|error| {
        set_aside(path, &error.to_string());
        Vec::new()
    })
}

/// The network of the peers that a file remembers. `None` if there are none, or if the file is damaged, which is left as it is.
pub(super) fn network_tag(path: &Path) -> Option<NetworkTag> {
    let bytes = read_bounded(path, MAX_LEN).ok()??;
    let first = *originals(checked(&bytes)?)?.first()?;
    Some(UnverifiedAnnouncement::decode(first).ok()?.verify().ok()?.network_tag)
}

pub(crate) fn encode(announcements: &[SignedAnnouncement]) -> Vec<u8> {
    let originals = announcements.iter().take(MAX_PEERS).map(|a| a.bytes()).collect();
    let body = postcard::to_stdvec(&PeersFile::V1(originals)).expect("bytes encode into memory");
    with_checksum(&body)
}

pub(super) fn with_checksum(body: &[u8]) -> Vec<u8> {
    [blake3::hash(body).as_bytes(), body].concat()
}

/// The peers that a file remembers, but for those that nobody signed. `None` if it is damaged.
pub(crate) fn decode(bytes: &[u8]) -> Option<Vec<SignedAnnouncement>> {
    let verified = originals(checked(bytes)?)?
        .into_iter()
        .filter_map(|original| UnverifiedAnnouncement::decode(original).ok()?.verify().ok());
    Some(verified.collect())
}

/// What is behind the checksum, if that is right.
pub(super) fn checked(bytes: &[u8]) -> Option<&[u8]> {
    let (checksum, body) = bytes.split_at_checked(CHECKSUM_LEN)?;
    let checksum = <&[u8; CHECKSUM_LEN]>::try_from(checksum).ok()?;
    (blake3::hash(body) == *checksum).then_some(body)
}

/// Reads the items one by one: serde would make room for as many as the file says that there are.
fn originals(body: &[u8]) -> Option<Vec<&[u8]>> {
    let (version, rest) = postcard::take_from_bytes::<u32>(body).ok()?;
    let (n_originals, mut rest) = postcard::take_from_bytes::<u64>(rest).ok()?;
    if version != 0 || n_originals > MAX_PEERS as u64 {
        return None;
    }
    let mut originals = Vec::new();
    for _ in 0..n_originals {
        let (original, behind) = postcard::take_from_bytes::<&[u8]>(rest).ok()?;
        originals.push(original);
        rest = behind;
    }
    rest.is_empty().then_some(originals)
}

#[cfg(test)]
mod peers_tests {
    use super::*;

    fn file(body: &[u8]) -> Vec<u8> {
        [blake3::hash(body).as_bytes(), body].concat()
    }

    #[test]
    fn a_file_is_a_version_a_count_and_originals_with_their_lengths() {
        assert_eq!(originals(&[0, 2, 1, 7, 0]), Some(vec![&[7][..], &[]]));
        assert_eq!(encode(&[]), file(&[0, 0]));
    }

    #[test]
    fn a_count_that_the_file_does_not_hold_makes_no_room() {
        // 2^42 of them, and 1024, of which none follows.
        for body in [&[0, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 1][..], &[0, 0x80, 8]] {
            assert_eq!(decode(&file(body)), None);
        }
    }

    #[test]
    fn bytes_behind_the_last_peer_damage_the_file() {
        assert_eq!(decode(&file(&[0, 0])), Some(Vec::new()));
        assert_eq!(decode(&file(&[0, 0, 0])), None);
        assert_eq!(decode(&file(&[1, 0])), None, "of a later version");
    }
}

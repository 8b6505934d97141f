//! Detection of a data directory in a tar archive, as a backup or a move of a node leaves one.

use std::{
    fs::File,
    io::{self, BufReader, Read},
    path::Path,
};

use flate2::bufread::GzDecoder;

use super::secrets::{KEY_FILES, is_key};

/// Unpacked bytes of an archive that are searched, not counting stored blobs. Origin: a guess, well
/// above a data directory with a full table.
const MAX_SEARCHED_LEN: u64 = 64 << 20;
/// Bytes read of a key file. Origin: 64 hex digits, with room for white space.
const MAX_KEY_LEN: u64 = 128;
/// Size of an entry's header. Origin: the tar format.
const HEADER_LEN: u64 = 512;

/// Returns whether `file` is a tar archive, plain or compressed by gzip, with a node's key.
pub(super) fn has_data_dir(file: &Path) -> bool {
    let is_compressed = match file.extension().and_then(|it| it.to_str()) {
        Some("tar") => false,
        Some("tgz" | "gz") => true,
        _ => return false,
    };
    // Opening a pipe would block.
    if !file.is_file() {
        return false;
    }
    let found = File::open(file).map(BufReader::new).and_then(|reader| match is_compressed {
        true => has_key(GzDecoder::new(reader), MAX_SEARCHED_LEN),
        false => has_key(reader, MAX_SEARCHED_LEN),
    });
    found.unwrap_or(false)
}

fn has_key(archive: impl Read, max_len: u64) -> io::Result<bool> {
    let mut n_searched = 0_u64;
    for entry in tar::Archive::new(archive).entries()? {
        let entry = entry?;
        let path = entry.path()?.into_owned();
        // A node's files may precede its keys, and have any size.
        if !path.iter().any(|part| part == "blobs") {
            n_searched = n_searched.saturating_add(entry.size()).saturating_add(HEADER_LEN);
        }
        if n_searched > max_len {
            break;
        }
        if KEY_FILES.iter().any(|name| path.ends_with(name))
            && io::read_to_string(entry.take(MAX_KEY_LEN)).is_ok_and(|text| is_key(&text))
        {
            return Ok(true);
        }
    }
    Ok(false)
}

#[cfg(test)]
mod tests {
    use std::{fs, io::Write};

    use flate2::{Compression, write::GzEncoder};

    use super::*;

    fn archive(files: &[(&str, &str)]) -> Vec<u8> {
        let mut builder = tar::Builder::new(Vec::new());
        for (path, text) in files {
            let mut header = tar::Header::new_gnu();
            header.set_size(text.len() as u64);
            builder.append_data(&mut header, path, text.as_bytes()).unwrap();
        }
        builder.into_inner().unwrap()
    }

    fn gzip(bytes: &[u8]) -> Vec<u8> {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        encoder.write_all(bytes).unwrap();
        encoder.finish().unwrap()
    }

    #[test]
    fn only_archives_with_a_key_match() {
        let (dir, key) = (tempfile::tempdir().unwrap(), "ab".repeat(32) + "\n");
        let node = archive(&[("id-node/lock", ""), ("id-node/identity", &key)]);
        let essay = archive(&[("essays/identity", "an essay"), ("sha256", &key)]);
        for (name, bytes, matches) in [
            ("node.tar", node.clone(), true),
            ("node.tgz", gzip(&node), true),
            ("node.tar.gz", gzip(&node), true),
            ("essay.tgz", gzip(&essay), false),
            ("log.gz", gzip(b"not an archive"), false),
            ("damaged.tgz", b"not compressed".to_vec(), false),
        ] {
            fs::write(dir.path().join(name), bytes).unwrap();
            assert_eq!(has_data_dir(&dir.path().join(name)), matches, "{name}");
        }
    }

    #[test]
    fn blobs_do_not_count_towards_the_limit() {
        let (large, key) = ("x".repeat(5000), "ab".repeat(32));
        let finds_key_after =
            |path| has_key(&archive(&[(path, &large), ("identity", &key)])[..], 4000).unwrap();
        assert!(finds_key_after("blobs/data/a"));
        assert!(!finds_key_after("photos/a"));
    }
}

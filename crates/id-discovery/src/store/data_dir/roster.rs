//! The `roster` file: the roster's id and its signed records, with a checksum.

use std::{io, path::Path};

use id_core::roster::Roster;
use id_proto::limits::MAX_ROSTER_LEN;

use super::{
    DataDir, DataDirError,
    files::{quarantine, read_bounded, verify_checksum, with_checksum},
};

const ROSTER: &str = "roster";
/// Maximum length of the file. Origin: length prefixes add less than 1/32, because each record has
/// at least 100 bytes and a prefix of at most three.
const MAX_LEN: u64 = (MAX_ROSTER_LEN + MAX_ROSTER_LEN / 32 + 128) as u64;

impl DataDir {
    /// Loads the roster of an earlier run. A corrupt file is renamed; other members will send the
    /// records again.
    pub(crate) fn load_roster(&self, now: u64) -> Option<Roster> {
        let path = self.path.join(ROSTER);
        read(&path, now).unwrap_or_else(|error| {
            quarantine(&path, &error.to_string());
            None
        })
    }

    pub(crate) fn save_roster(&self, roster: &Roster) -> Result<(), DataDirError> {
        self.write(ROSTER, &encode(roster))
    }
}

/// Reads the roster in `data_dir`, if it has a readable one. `now` is the Unix time in seconds.
#[doc(hidden)]
pub fn roster(data_dir: &Path, now: u64) -> Option<Roster> {
    read(&data_dir.join(ROSTER), now).ok()?
}

/// Returns whether `data_dir` has a roster, without reading it.
#[doc(hidden)]
pub fn has_roster(data_dir: &Path) -> bool {
    data_dir.join(ROSTER).exists()
}

fn read(path: &Path, now: u64) -> io::Result<Option<Roster>> {
    let invalid = || io::Error::new(io::ErrorKind::InvalidData, "invalid checksum or content");
    read_bounded(path, MAX_LEN)?.map(|bytes| decode(&bytes, now).ok_or_else(invalid)).transpose()
}

pub(crate) fn encode(roster: &Roster) -> Vec<u8> {
    with_checksum(&roster.encode())
}

pub(crate) fn decode(bytes: &[u8], now: u64) -> Option<Roster> {
    Roster::decode(verify_checksum(bytes)?, now)
}

#[cfg(test)]
mod tests {
    use id_proto::{Network, iroh_base::SecretKey};

    use super::*;

    #[test]
    fn round_trip_and_corruption() {
        let (key, network) = (SecretKey::from_bytes(&[1; 32]), Network::derive("office", "s"));
        let roster = Roster::found(&network.unwrap(), key.public(), &key, 7).unwrap();
        let file = encode(&roster);
        assert_eq!(decode(&file, 7).unwrap().digest(), roster.digest());
        assert!(decode(&file[..file.len() - 1], 7).is_none());
        assert!(decode(&with_checksum(&[0; 33]), 7).is_none(), "it has no founding record");
    }
}

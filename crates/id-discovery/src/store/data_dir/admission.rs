//! The `admission` file: the id of the node's roster and the node's own signed join records, with a
//! checksum.
//!
//! It changes only with the network or the invitation. A power cut that damages `roster` and `keyring`
//! therefore leaves it intact.

use std::path::Path;

use id_core::keyring::Admission;
use id_proto::roster::{RosterId, SignedRecord};

use super::{
    DataDir, DataDirError,
    files::{read_bounded, verify_checksum, with_checksum},
};

pub(super) const ADMISSION: &str = "admission";
/// Maximum length of the file. Origin: this is four times the length of a topic and two join
/// records.
const MAX_LEN: u64 = 4096;
/// The format version, the first byte after the checksum.
const VERSION: u8 = 0;

/// The version, the roster's id, the topic, and two signed records, each of which may be empty.
type Body<'a> = (u8, [u8; 32], &'a str, &'a [u8], &'a [u8]);

impl DataDir {
    /// Writes the file, unless it has this content.
    pub(crate) fn save_admission(&self, new: &Admission) -> Result<(), DataDirError> {
        match read(&self.path).as_ref() == Some(new) {
            true => Ok(()),
            false => self.write(ADMISSION, &encode(new)),
        }
    }
}

/// Reads the file in `data_dir`. A corrupt file is treated as missing, and is later rewritten from
/// the roster.
pub(crate) fn read(data_dir: &Path) -> Option<Admission> {
    decode(&read_bounded(&data_dir.join(ADMISSION), MAX_LEN).ok()??)
}

pub(crate) fn encode(admission: &Admission) -> Vec<u8> {
    let Admission { roster, topic, lease, offered } = admission;
    let [lease, offered] =
        [lease, offered].map(|it| it.as_ref().map_or(&[][..], SignedRecord::bytes));
    let body: Body<'_> = (VERSION, roster.0, topic, lease, offered);
    with_checksum(&postcard::to_stdvec(&body).expect("it encodes into memory"))
}

pub(crate) fn decode(bytes: &[u8]) -> Option<Admission> {
    let (version, id, topic, lease, offered): Body<'_> =
        postcard::from_bytes(verify_checksum(bytes)?).ok()?;
    let (roster, topic) = (RosterId(id), topic.to_owned());
    let [lease, offered] = [lease, offered].map(|it| SignedRecord::decode(roster, it).ok());
    (version == VERSION).then_some(Admission { roster, topic, lease, offered })
}

#[cfg(test)]
mod tests {
    use id_proto::{iroh_base::SecretKey, roster::RosterInvitation};

    use super::*;

    #[test]
    fn round_trip_and_corruption() {
        let (roster, key) = (RosterId([1; 32]), SecretKey::from_bytes(&[2; 32]));
        let topic = "t".repeat(id_proto::limits::MAX_TOPIC_LEN);
        let mut admission = Admission { roster, topic, lease: None, offered: None };
        assert_eq!(decode(&encode(&admission)).as_ref(), Some(&admission));
        let invitation = RosterInvitation { roster, key: key.clone(), peers: Vec::new() };
        admission.offer(&invitation, &key, Some("n".repeat(64)));
        admission.lease = admission.offered.clone();
        let file = encode(&admission);
        assert!(admission.lease.is_some() && file.len() as u64 <= MAX_LEN);
        assert_eq!(decode(&file), Some(admission));
        assert_eq!(decode(&vec![0; file.len()]), None);
    }
}

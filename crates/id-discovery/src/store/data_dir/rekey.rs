//! The `rekey` file: an operator's plan for automatic changes of the secret, with a checksum. It
//! holds no secret.

use std::path::Path;

use id_core::trust::RekeyPlan;
use id_proto::NetworkTag;

use super::{
    DataDir, DataDirError,
    files::{read_bounded, verify_checksum, with_checksum},
};

const REKEY: &str = "rekey";
/// Maximum length of the file. Origin: this is four times the length for a full keyring.
const MAX_LEN: u64 = 1024;
/// The format version, the first byte after the checksum.
const VERSION: u8 = 0;

/// The version, the network tag and the date of each valid secret, and the date of the change.
type Body = (u8, Vec<([u8; 16], u64)>, Option<u64>);

impl DataDir {
    pub(crate) fn save_rekey_plan(&self, plan: &RekeyPlan) -> Result<(), DataDirError> {
        self.write(REKEY, &encode(plan))
    }
}

/// Reads the plan in `data_dir`. A missing or corrupt file gives an empty plan, so the node gives
/// notice again.
pub fn rekey_plan(data_dir: &Path) -> RekeyPlan {
    let bytes = read_bounded(&data_dir.join(REKEY), MAX_LEN).ok().flatten();
    bytes.and_then(|it| decode(&it)).unwrap_or_default()
}

fn encode(plan: &RekeyPlan) -> Vec<u8> {
    let secrets = plan.secrets.iter().map(|(tag, since)| (tag.0, *since)).collect();
    let body: Body = (VERSION, secrets, plan.due);
    with_checksum(&postcard::to_stdvec(&body).expect("it encodes into memory"))
}

fn decode(bytes: &[u8]) -> Option<RekeyPlan> {
    let (version, secrets, due): Body = postcard::from_bytes(verify_checksum(bytes)?).ok()?;
    let secrets = secrets.into_iter().map(|(tag, since)| (NetworkTag(tag), since)).collect();
    (version == VERSION).then_some(RekeyPlan { secrets, due })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn format_is_pinned() {
        let body = [
            &[0, 1][..],      // version, number of secrets
            &[7; 16],         // network tag
            &[0xac, 0x02],    // valid since 300
            &[1, 0x90, 0x03], // due at 400
        ];
        let file = with_checksum(&body.concat());
        let plan = RekeyPlan { secrets: vec![(NetworkTag([7; 16]), 300)], due: Some(400) };
        assert_eq!(encode(&plan), file);
        assert_eq!(decode(&file), Some(plan));
        assert_eq!(decode(&file[..file.len() - 1]), None);
    }
}

//! Messages between two neighbours that iroh-gossip's protocol lacks.
//!
//! A notice follows an empty `IHave` in the same frame. iroh-gossip ignores trailing bytes, and a
//! node ignores variants that it doesn't know.

use std::net::SocketAddr;

use id_proto::{MembershipProof, Nonce, iroh_base::PublicKey, limits::MAX_SECRETS};
use serde::{Deserialize, Serialize};

use super::wire::PING;
use crate::{
    membership::TableStatus,
    roll_call::MAX_RECEIPTS,
    trust::links::{MAX_RECORDS, RosterUpdate},
};

/// Maximum number of peers in a referral. Origin: a node needs three neighbours.
pub(super) const MAX_REFERRALS: usize = 3;
/// Maximum number of bytes that are decoded for a notice that cannot fill its frame. Origin: this is
/// the length of the longest referral.
const MAX_LEN: usize = 2 + MAX_REFERRALS * PublicKey::LENGTH;
/// The first byte of [`Notice::Roster`], which may fill its frame.
const ROSTER: u8 = 7;
/// The first byte of [`Notice::Secrets`], and its length with a proof for each secret of a keyring.
const SECRETS: u8 = 9;
const MAX_SECRETS_LEN: usize = 3 + MAX_SECRETS * size_of::<MembershipProof>();
/// The first byte of [`Notice::Receipts`], which may do so too.
const RECEIPTS: u8 = 11;
/// The rate-limit cost of a roll call's notices, which share a queue of their own. Origin: this cost
/// allows 200 notices a second, with the receipts of 6,400 peers.
const ROLL_CALL_COST: u32 = 20;
/// The rate-limit cost of a notice that goes into a queue shared by all neighbours. A neighbour
/// must not be able to fill that queue and so displace the news of its own revocation. Origin: this
/// cost allows 40 notices a second, twice the rate limit of `Sync`.
const SHARED_QUEUE_COST: u32 = 100;

/// A message for one neighbour. Append only.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Notice {
    /// How many neighbours the sender has.
    Degree(Degree),
    /// Well-connected neighbours of the sender, which probably accept connections.
    Referral(Vec<PublicKey>),
    /// The sender refuses a request because it is at its neighbour limit.
    Full,
    /// The address at which the sender sees the receiver, and whether the sender dialled it.
    Observed {
        /// The receiver's address.
        addr: SocketAddr,
        /// Whether the sender opened the connection.
        was_dialled: bool,
    },
    /// Whether another neighbour watches the sender, so that this link may be pinged less often.
    Pace {
        /// Whether fewer pings suffice.
        is_slow: bool,
    },
    /// The digest of the sender's table.
    Digest(TableStatus),
    /// The sender has forwarded the receiver's join in a large network, and may soon close this
    /// link.
    Forwarded,
    /// The sender's roster and keyrings.
    Roster(RosterUpdate),
    /// Never sent, and ignored.
    Entered(MembershipProof),
    /// The secrets that the sender accepts.
    Secrets {
        /// The sender's proof of each of them.
        proofs: Vec<MembershipProof>,
        /// Whether valid statements may have the tags of other secrets than the one in use.
        has_other_tags: bool,
    },
    /// The query of a [roll call](crate::roll_call).
    RollCall {
        /// The value that the signatures of the receipts must cover.
        nonce: Nonce,
        /// The tag of the secret that the nodes are to confirm.
        awaited: [u8; 16],
    },
    /// Responses to the query that the receiver has sent.
    Receipts {
        /// The query's nonce.
        nonce: Nonce,
        /// Encoded [`Receipt`](id_proto::Receipt)s.
        receipts: Vec<Vec<u8>>,
    },
}

/// The size of a neighbour set, coarse enough to change rarely. Append only.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Degree {
    /// Three or fewer: the node needs each of them.
    Few,
    /// Four or five.
    Enough,
    /// More than five.
    Hub,
}

impl Notice {
    /// Returns the cost for the link's rate limit, in messages.
    pub(super) fn cost(&self) -> u32 {
        match self {
            Self::Roster(_) | Self::Secrets { .. } => SHARED_QUEUE_COST,
            Self::RollCall { .. } | Self::Receipts { .. } => ROLL_CALL_COST,
            _ => 1,
        }
    }

    /// Encodes the notice as a gossip frame.
    pub fn to_frame(&self) -> Vec<u8> {
        postcard::to_extend(self, PING.to_vec()).expect("writing to a Vec cannot fail")
    }

    /// Decodes a frame. Returns `None` unless it contains a valid notice of a known kind.
    pub fn from_frame(frame: &[u8]) -> Option<Self> {
        let bytes = frame.strip_prefix(&PING)?;
        let len = match *bytes.first()? {
            ROSTER => bytes.len(),
            SECRETS => bytes.len().min(MAX_SECRETS_LEN),
            // The number of receipts follows the nonce.
            RECEIPTS if usize::from(*bytes.get(1 + size_of::<Nonce>())?) <= MAX_RECEIPTS => {
                bytes.len()
            }
            RECEIPTS => return None,
            _ => bytes.len().min(MAX_LEN),
        };
        let notice = postcard::from_bytes(&bytes[..len]).ok();
        notice.filter(|it| match it {
            Self::Roster(it) => it.records.len() <= MAX_RECORDS,
            // A padded variant number bypasses the check above.
            Self::Receipts { .. } => bytes[0] == RECEIPTS,
            _ => true,
        })
    }
}

#[cfg(test)]
mod tests {
    use id_proto::{
        iroh_base::SecretKey,
        limits::MAX_NAME_LEN,
        roster::{RecordAction, RosterId, SignedRecord, Summary, Voucher},
    };
    use proptest::prelude::*;

    use super::*;
    use crate::gossip::wire::{FrameRules, MAX_FRAME, Message, decode};
    use crate::trust::links::UpdateKind;

    fn update(kind: UpdateKind, records: Vec<Vec<u8>>) -> Notice {
        let summary =
            Summary { roster: Some(RosterId([4; 32])), records: [5; 8], keyrings: [6; 8] };
        Notice::Roster(RosterUpdate { kind, summary, n_records: 300, records })
    }

    fn secrets(n: usize) -> Notice {
        Notice::Secrets { proofs: vec![[3; 32]; n], has_other_tags: true }
    }

    #[test]
    fn proofs_are_limited_to_those_of_a_keyring() {
        assert!(Notice::from_frame(&secrets(MAX_SECRETS).to_frame()).is_some());
        assert_eq!(Notice::from_frame(&secrets(MAX_SECRETS + 1).to_frame()), None);
    }

    #[test]
    fn bytes_are_pinned_and_read_as_a_ping_by_iroh_gossip() {
        let peer = SecretKey::from_bytes(&[1; 32]).public();
        let observed = Notice::Observed { addr: ([10, 0, 0, 7], 4433).into(), was_dialled: true };
        let state = [&[1][..], &[4; 32], &[5; 8], &[6; 8], &[0xac, 2]].concat();
        for (notice, bytes) in [
            (Notice::Degree(Degree::Few), vec![0, 0]),
            (Notice::Degree(Degree::Enough), vec![0, 1]),
            (Notice::Degree(Degree::Hub), vec![0, 2]),
            (Notice::Referral(vec![peer]), [&[1, 1][..], peer.as_bytes()].concat()),
            (Notice::Full, vec![2]),
            (observed, vec![3, 0, 10, 0, 0, 7, 0xd1, 0x22, 1]),
            (Notice::Pace { is_slow: true }, vec![4, 1]),
            (Notice::Forwarded, vec![6]),
            (
                update(UpdateKind::Complete, vec![vec![9, 9]]),
                [&[7, 0][..], &state, &[1, 2, 9, 9]].concat(),
            ),
            (update(UpdateKind::Partial, Vec::new()), [&[7, 1][..], &state, &[0]].concat()),
            (update(UpdateKind::Greeting, Vec::new()), [&[7, 2][..], &state, &[0]].concat()),
            (Notice::Entered([3; 32]), [&[8][..], &[3; 32]].concat()),
            (secrets(1), [&[9, 1][..], &[3; 32], &[1]].concat()),
            (
                Notice::RollCall { nonce: [3; 16], awaited: [4; 16] },
                [&[10][..], &[3; 16], &[4; 16]].concat(),
            ),
            (
                Notice::Receipts { nonce: [3; 16], receipts: vec![vec![9, 9]] },
                [&[11][..], &[3; 16], &[1, 2, 9, 9]].concat(),
            ),
        ] {
            let frame = [&[1, 3, 0][..], &bytes].concat();
            assert_eq!(notice.to_frame(), frame);
            assert_eq!(Notice::from_frame(&frame), Some(notice));
            let stock: Message = postcard::from_bytes(&[&[0; 32][..], &frame].concat()).unwrap();
            assert_eq!(crate::gossip::wire::write(&stock).unwrap(), PING);
        }
    }

    #[test]
    fn digest_bytes_are_pinned() {
        for coverage in 0..3 {
            let frame = [1, 3, 0, 5, 7, 0xac, 2, 1, coverage];
            let notice = Notice::from_frame(&frame).unwrap();
            assert!(matches!(notice, Notice::Digest(_)));
            assert_eq!(notice.to_frame(), frame);
        }
    }

    #[test]
    fn unknown_variant_and_long_referral_are_ignored() {
        let referral = |n| Notice::Referral(vec![SecretKey::from_bytes(&[1; 32]).public(); n]);
        assert_eq!(Notice::from_frame(&[1, 3, 0, 99]), None);
        assert!(Notice::from_frame(&referral(MAX_REFERRALS).to_frame()).is_some());
        assert_eq!(Notice::from_frame(&referral(MAX_REFERRALS + 1).to_frame()), None);
    }

    #[test]
    fn full_update_fits_a_frame_and_longer_one_is_ignored() {
        let (key, roster) = (SecretKey::from_bytes(&[1; 32]), RosterId([4; 32]));
        let (voucher, name) =
            (Voucher::sign(&key, roster, &key.public()), "n".repeat(MAX_NAME_LEN));
        let join = RecordAction::Join { voucher, name: Some(name) };
        let join = SignedRecord::sign(roster, join, u64::MAX, &key).unwrap().bytes().to_vec();
        let frame = |n| update(UpdateKind::Complete, vec![join.clone(); n]).to_frame();
        assert!(frame(MAX_RECORDS).len() <= MAX_FRAME);
        let rules = FrameRules { topic: [7; 32].into(), max_len: 0 };
        assert_eq!(decode(rules, &frame(0)).unwrap().1, SHARED_QUEUE_COST);
        assert!(Notice::from_frame(&frame(MAX_RECORDS)).is_some());
        assert_eq!(Notice::from_frame(&frame(MAX_RECORDS + 1)), None);
    }

    #[test]
    fn long_batch_of_receipts_is_ignored() {
        let frame = |n| Notice::Receipts { nonce: [3; 16], receipts: vec![vec![]; n] }.to_frame();
        assert!(Notice::from_frame(&frame(MAX_RECEIPTS)).is_some());
        for n in [MAX_RECEIPTS + 1, 128, 4000] {
            assert_eq!(Notice::from_frame(&frame(n)), None);
        }
        let padded = [&PING[..], &[0x80 | RECEIPTS, 0], &frame(MAX_RECEIPTS + 1)[4..]].concat();
        assert_eq!(Notice::from_frame(&padded), None);
    }

    proptest! {
        #[test]
        fn decoded_notice_round_trips(tail in prop::collection::vec(0_u8..12, 0..200)) {
            if let Some(notice) = Notice::from_frame(&[&PING[..], &tail].concat()) {
                prop_assert_eq!(Notice::from_frame(&notice.to_frame()), Some(notice));
            }
        }
    }
}

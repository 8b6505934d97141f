//! Messages between two neighbours that iroh-gossip's protocol lacks.
//!
//! A notice follows an empty `IHave` in the same frame. iroh-gossip and earlier releases ignore
//! trailing bytes, and this release ignores variants that it doesn't know.

use std::net::SocketAddr;

use id_proto::iroh_base::PublicKey;
use serde::{Deserialize, Serialize};

use super::wire::PING;
use crate::core::membership::TableStatus;

/// Maximum number of peers in a referral. Origin: a node needs three neighbours.
pub(super) const MAX_REFERRALS: usize = 3;
/// Maximum number of bytes that are decoded. Origin: the longest referral.
const MAX_LEN: usize = 2 + MAX_REFERRALS * PublicKey::LENGTH;

/// A message for one neighbour. Append only.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Notice {
    /// How many neighbours the sender has.
    Degree(Degree),
    /// Well-connected neighbours of the sender, which probably accept connections.
    Referral(Vec<PublicKey>),
    /// The sender refuses a request because it is at its neighbour limit.
    Full,
    /// The address at which the sender sees the receiver, and whether the sender dialled it.
    Observed { addr: SocketAddr, was_dialled: bool },
    /// Whether another neighbour watches the sender, so that this link may be pinged less often.
    Pace { is_slow: bool },
    /// The digest of the sender's table.
    Digest(TableStatus),
    /// The sender passes the receiver's join on in a large network, and may soon close this link.
    Forwarded,
}

/// The size of a neighbour set, coarse enough to change rarely. Append only.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Degree {
    /// Three or fewer: the node needs each of them.
    Few,
    /// Four or five.
    Enough,
    /// More than five.
    Hub,
}

impl Notice {
    pub(crate) fn to_frame(&self) -> Vec<u8> {
        postcard::to_extend(self, PING.to_vec()).expect("writing to a Vec cannot fail")
    }

    pub(super) fn from_frame(frame: &[u8]) -> Option<Self> {
        let bytes = frame.strip_prefix(&PING)?;
        postcard::from_bytes(&bytes[..bytes.len().min(MAX_LEN)]).ok()
    }
}

#[cfg(test)]
mod tests {
    use id_proto::iroh_base::SecretKey;
    use proptest::prelude::*;

    use super::*;
    use crate::gossip::wire::Message;

    #[test]
    fn bytes_are_pinned_and_read_as_a_ping_by_iroh_gossip() {
        let peer = SecretKey::from_bytes(&[1; 32]).public();
        let observed = Notice::Observed { addr: ([10, 0, 0, 7], 4433).into(), was_dialled: true };
        for (notice, bytes) in [
            (Notice::Degree(Degree::Few), vec![0, 0]),
            (Notice::Degree(Degree::Enough), vec![0, 1]),
            (Notice::Degree(Degree::Hub), vec![0, 2]),
            (Notice::Referral(vec![peer]), [&[1, 1][..], peer.as_bytes()].concat()),
            (Notice::Full, vec![2]),
            (observed, vec![3, 0, 10, 0, 0, 7, 0xd1, 0x22, 1]),
            (Notice::Pace { is_slow: true }, vec![4, 1]),
            (Notice::Forwarded, vec![6]),
        ] {
            let frame = [&[1, 3, 0][..], &bytes].concat();
            assert_eq!(notice.to_frame(), frame);
            assert_eq!(Notice::from_frame(&frame), Some(notice));
            let stock: Message = postcard::from_bytes(&[&[0; 32][..], &frame].concat()).unwrap();
            assert_eq!(crate::gossip::wire::write(&stock).unwrap(), PING);
        }
    }

    #[test]
    fn unknown_variant_and_long_referral_are_ignored() {
        let referral = |n| Notice::Referral(vec![SecretKey::from_bytes(&[1; 32]).public(); n]);
        assert_eq!(Notice::from_frame(&[1, 3, 0, 99]), None);
        assert!(Notice::from_frame(&referral(MAX_REFERRALS).to_frame()).is_some());
        assert_eq!(Notice::from_frame(&referral(MAX_REFERRALS + 1).to_frame()), None);
    }

    proptest! {
        #[test]
        fn decoded_notice_round_trips(tail in prop::collection::vec(0_u8..5, 0..200)) {
            if let Some(notice) = Notice::from_frame(&[&PING[..], &tail].concat()) {
                prop_assert_eq!(Notice::from_frame(&notice.to_frame()), Some(notice));
            }
        }
    }
}

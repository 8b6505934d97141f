//! The frames of iroh's relay protocol, version 2, as far as the multiplexer reads them. Sans-IO.
//!
//! Packets pass through unchanged. iroh-relay's codec would decode and encode each one, and has its
//! server's half only with the dependencies of a whole server.

use bytes::Bytes;
use id_proto::iroh_base::SecretKey;

use super::Packet;

pub(super) const PROTOCOL: &str = "iroh-relay-v2";
/// Maximum length of a frame. Origin: iroh ends its connection at a longer one.
pub(super) const MAX_LEN: usize = 1 + (64 << 10);

const CHALLENGE: u8 = 0;
const AUTH: u8 = 1;
const ADMITTED: u8 = 2;
const REFUSED: u8 = 3;
const TO: u8 = 4;
const TO_BATCH: u8 = 5;
const FROM: u8 = 6;
const FROM_BATCH: u8 = 7;
const ABSENT: u8 = 8;
const PING: u8 = 9;
const PONG: u8 = 10;

/// The bit that marks a QUIC packet of a handshake (RFC 9000, section 17.2).
const LONG_HEADER: u8 = 0x80;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Frame<'a> {
    Challenge(&'a [u8; 16]),
    Admitted,
    Refused,
    To { peer: &'a [u8; 32], packet: Packet },
    From { peer: &'a [u8; 32], packet: Packet },
    Absent { peer: &'a [u8; 32] },
    Ping([u8; 8]),
    Pong([u8; 8]),
}

impl<'a> Frame<'a> {
    /// Returns `None` for a frame that is invalid, or of another type.
    pub(super) fn parse(bytes: &'a [u8]) -> Option<Self> {
        let (&kind, rest) = bytes.split_first().filter(|_| bytes.len() <= MAX_LEN)?;
        Some(match kind {
            CHALLENGE => Self::Challenge(rest.try_into().ok()?),
            ADMITTED => Self::Admitted,
            REFUSED => Self::Refused,
            TO | TO_BATCH | FROM | FROM_BATCH => {
                let (peer, rest) = rest.split_first_chunk()?;
                // The ECN bits come first, and then the segment size of a batch.
                let first = rest.get(if matches!(kind, TO | FROM) { 1 } else { 3 })?;
                let packet =
                    if first & LONG_HEADER == 0 { Packet::Data } else { Packet::Handshake };
                if kind < FROM { Self::To { peer, packet } } else { Self::From { peer, packet } }
            }
            ABSENT => Self::Absent { peer: rest.try_into().ok()? },
            PING => Self::Ping(rest.try_into().ok()?),
            PONG => Self::Pong(rest.try_into().ok()?),
            _ => return None,
        })
    }
}

/// Returns the response to a challenge: the public key, and a signature with its length.
pub(super) fn auth(key: &SecretKey, challenge: &[u8; 16]) -> Bytes {
    let message = blake3::derive_key("iroh-relay handshake v1 challenge signature", challenge);
    let signature = key.sign(&message).to_bytes();
    [&[AUTH][..], key.public().as_bytes(), &[signature.len() as u8], &signature].concat().into()
}

pub(super) fn login_accepted() -> Bytes {
    Bytes::from_static(&[ADMITTED])
}

pub(super) fn ping(data: [u8; 8]) -> Bytes {
    [&[PING][..], &data].concat().into()
}

pub(super) fn pong(data: [u8; 8]) -> Bytes {
    [&[PONG][..], &data].concat().into()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn packets_are_told_from_handshakes() {
        let peer = &[7; 32];
        let frame = |kind, rest: &[u8]| [&[kind][..], peer, rest].concat();
        for (bytes, expected) in [
            (frame(TO, &[0, 0xc0]), Some(Frame::To { peer, packet: Packet::Handshake })),
            (frame(TO, &[3, 0x7f]), Some(Frame::To { peer, packet: Packet::Data })),
            (frame(TO_BATCH, &[0, 0x84, 0xb0, 0]), Some(Frame::To { peer, packet: Packet::Data })),
            (frame(FROM_BATCH, &[0, 4, 0xb0, 0]), Some(Frame::From { peer, packet: Packet::Data })),
            (frame(FROM_BATCH, &[0, 4, 0xb0]), None),
            (frame(FROM, &[0; MAX_LEN]), None),
            (frame(ABSENT, &[]), Some(Frame::Absent { peer })),
        ] {
            assert_eq!(Frame::parse(&bytes), expected);
        }
    }

    proptest! {
        #[test]
        fn only_a_frame_with_a_packet_is_passed_on(
            kind in 0_u8..16,
            rest in prop::collection::vec(any::<u8>(), 0..48),
        ) {
            let is_passed = matches!(Frame::parse(&[&[kind], &rest[..]].concat()), Some(Frame::From { .. }));
            prop_assert_eq!(is_passed, kind == FROM && rest.len() > 33 || kind == FROM_BATCH && rest.len() > 35);
        }
    }
}

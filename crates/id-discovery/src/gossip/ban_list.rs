//! Temporary bans of gossip peers. Sans-IO.

use std::{collections::BTreeMap, time::Duration};

use id_core::make_room;
use id_proto::iroh_base::PublicKey;
use tokio::time::Instant;

/// Length of the first ban; each further offence doubles it. Origin: a node that was only slow is
/// excluded for a minute, and a deliberate offender costs one second in sixty.
const FIRST_BAN: Duration = Duration::from_secs(60);
/// Maximum number of doublings. Origin: an hour is long for an operator who has fixed the node.
const MAX_DOUBLINGS: u32 = 6;
/// How long after a ban has expired its length is reset. Origin: the longest ban.
const RESET_AFTER: Duration = Duration::from_secs(3600);
/// Capacity of the ban list. Origin: twice the new peers that an hour can bring.
const MAX_OFFENDERS: usize = 1024;

#[derive(Debug, Default)]
pub(super) struct BanList {
    offenders: BTreeMap<PublicKey, Ban>,
}

#[derive(Debug, Clone, Copy)]
struct Ban {
    until: Instant,
    doublings: u32,
}

impl BanList {
    /// Bans `peer`, for twice as long as last time if that was recent.
    pub(super) fn ban(&mut self, peer: PublicKey, now: Instant) {
        let before = self.offenders.get(&peer).filter(|ban| now < ban.until + RESET_AFTER);
        let doublings = before.map_or(0, |ban| (ban.doublings + 1).min(MAX_DOUBLINGS));
        let until = now + FIRST_BAN * 2_u32.pow(doublings);
        make_room(&mut self.offenders, MAX_OFFENDERS, &peer, |ban| ban.until);
        self.offenders.insert(peer, Ban { until, doublings });
    }

    /// Returns whether `peer` is banned at `now`.
    pub(super) fn is_banned(&self, peer: &PublicKey, now: Instant) -> bool {
        self.offenders.get(peer).is_some_and(|ban| now < ban.until)
    }
}

#[cfg(test)]
mod tests {
    use id_proto::iroh_base::SecretKey;

    use super::*;

    fn peer(n: u16) -> PublicKey {
        let mut seed = [0; 32];
        seed[..2].copy_from_slice(&n.to_le_bytes());
        SecretKey::from_bytes(&seed).public()
    }

    #[test]
    fn ban_doubles_up_to_64_minutes() {
        let (mut ban_list, mut now) = (BanList::default(), Instant::now());
        for minutes in [1, 2, 4, 8, 16, 32, 64, 64] {
            ban_list.ban(peer(1), now);
            now += Duration::from_secs(minutes * 60 - 1);
            assert!(ban_list.is_banned(&peer(1), now), "{minutes}");
            now += Duration::from_secs(1);
            assert!(!ban_list.is_banned(&peer(1), now), "{minutes}");
        }
        now += RESET_AFTER;
        ban_list.ban(peer(1), now);
        assert!(!ban_list.is_banned(&peer(1), now + FIRST_BAN), "forgiven");
    }

    #[test]
    fn full_list_evicts_earliest_expiry() {
        let (mut ban_list, now) = (BanList::default(), Instant::now());
        for n in 0..=MAX_OFFENDERS as u16 {
            let later = now + Duration::from_millis(n.into());
            ban_list.ban(peer(n), later);
        }
        assert_eq!(ban_list.offenders.len(), MAX_OFFENDERS);
        assert!(!ban_list.is_banned(&peer(0), now));
        assert!(ban_list.is_banned(&peer(1), now));
    }
}

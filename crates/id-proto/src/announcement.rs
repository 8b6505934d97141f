//! Announcements and leaves.

mod tags;

use std::time::Duration;

use ed25519_dalek::VerifyingKey;
use iroh_base::{EndpointAddr, PublicKey, SecretKey, TransportAddr};
use serde_bytes::Bytes;

use crate::{
    error::{DecodeError, SignError},
    limits::{
        self, DEFAULT_FAILURE_TIMEOUT, FAILURE_TIMEOUTS, INTERVAL_SECS, MAX_ADDRS, MAX_AGENT_LEN,
        MAX_NAME_LEN, MAX_SIGNED_LEN,
    },
    network::NetworkTag,
    signed::{SIGNATURE_LEN, Signed, Statement, Unverified, sealed::DecodeWithKey},
    tag_set::TagSet,
    tags::Tags,
    watchers::Watchers,
    wire::{self, AnnouncementBody, AnnouncementV1, LeaveBody, LeaveV1},
};

/// An announcement with its author's signature.
pub type SignedAnnouncement = Signed<PeerAnnouncement>;
/// An announcement whose signature is not yet checked.
pub type UnverifiedAnnouncement = Unverified<PeerAnnouncement>;
/// A leave with its author's signature.
pub type SignedLeave = Signed<Leave>;
/// A leave whose signature is not yet checked.
pub type UnverifiedLeave = Unverified<Leave>;

/// A node's description of itself, broadcast periodically and on every change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerAnnouncement {
    /// The author's endpoint id.
    pub node_id: PublicKey,
    /// The node's display name, at most [`MAX_NAME_LEN`] bytes. Untrusted UTF-8: sanitize it before
    /// printing.
    pub name: Option<String>,
    /// The number of blobs that the node stores.
    pub blob_count: u64,
    /// The creation time by the author's clock, in Unix seconds.
    pub timestamp_secs: u64,
    /// The sequence number, strictly increasing for each author, even across restarts and clock
    /// steps. After each start of the node, it begins near the start time in Unix milliseconds.
    pub seq: u64,
    /// The tag of the author's network.
    pub network_tag: NetworkTag,
    /// The maximum time until the next announcement, in seconds, within [`INTERVAL_SECS`].
    pub interval_secs: u32,
    /// The author's addresses, at most [`MAX_ADDRS`], relays first.
    pub addrs: Vec<TransportAddr>,
    /// The author's program and version, at most [`MAX_AGENT_LEN`] bytes.
    pub agent: String,
}

impl PeerAnnouncement {
    /// Returns whether `addr` can be announced: its kind is known and it is not too long.
    pub fn can_hold(addr: &TransportAddr) -> bool {
        wire::encode_addr(addr).is_some()
    }

    /// Returns the author's id and addresses in the form that an endpoint dials.
    pub fn endpoint_addr(&self) -> EndpointAddr {
        EndpointAddr::from_parts(self.node_id, self.addrs.iter().cloned())
    }
}

impl Statement for PeerAnnouncement {
    const DOMAIN: &'static [u8] = b"id-announcement-v1:";

    fn author(&self) -> PublicKey {
        self.node_id
    }

    fn seq(&self) -> u64 {
        self.seq
    }

    fn network_tag(&self) -> NetworkTag {
        self.network_tag
    }

    fn timestamp_secs(&self) -> u64 {
        self.timestamp_secs
    }

    fn lifetime(&self) -> Duration {
        limits::stale_after(self.interval_secs)
    }

    fn encode_body(&self) -> Result<Vec<u8>, SignError> {
        self.encode_with(Vec::new())
    }
}

impl PeerAnnouncement {
    /// Encodes the body with extension items appended to the address list. A reader skips the
    /// kinds that it does not know.
    fn encode_with(&self, items: Vec<Vec<u8>>) -> Result<Vec<u8>, SignError> {
        let out_of_bounds = |field| SignError::OutOfBounds { field };
        check_bounds(self).map_err(out_of_bounds)?;
        let addrs = self.addrs.iter().map(wire::encode_addr).collect::<Option<Vec<_>>>();
        let mut addrs = addrs.ok_or(out_of_bounds("addrs"))?;
        addrs.extend(items);
        if addrs.len() > MAX_ADDRS {
            return Err(out_of_bounds("addrs"));
        }
        Ok(wire::encode(&AnnouncementBody::V1(AnnouncementV1 {
            node_id: *self.node_id.as_bytes(),
            name: self.name.as_deref(),
            blob_count: self.blob_count,
            timestamp_secs: self.timestamp_secs,
            seq: self.seq,
            network_tag: self.network_tag.0,
            interval_secs: self.interval_secs,
            addrs: addrs.iter().map(|addr| Bytes::new(addr)).collect(),
            agent: &self.agent,
        })))
    }
}

/// The optional contents of an announcement. They are items of its address list, and count towards
/// [`MAX_ADDRS`].
#[derive(Debug, Clone, Copy)]
pub struct Extensions<'a> {
    /// The author's tags. If they are too large to be [inline](Tags::is_inline), the announcement
    /// contains only their digest and a few short tags, and the full
    /// [set](SignedAnnouncement::tag_set) is attached to it.
    pub tags: &'a Tags,
    /// The version of the author's [`Keyring`](crate::Keyring).
    pub keyring: Option<u64>,
    /// The author's failure timeout, within [`FAILURE_TIMEOUTS`].
    ///
    /// Above the default, the announcement omits the capability bit for refuting suspicions. A
    /// reader that skips the timeout then removes the author only when its announcement is stale.
    pub failure_timeout: Duration,
    /// The neighbours that would notice the author's failure. An author that names watchers must
    /// keep them current. It must also respond to recalls, which are requests for a new
    /// announcement.
    pub watchers: Option<Watchers>,
}

impl<'a> Extensions<'a> {
    /// Returns extensions with `tags` and the default failure timeout.
    pub fn new(tags: &'a Tags) -> Self {
        Self { tags, keyring: None, failure_timeout: DEFAULT_FAILURE_TIMEOUT, watchers: None }
    }
}

impl SignedAnnouncement {
    /// Signs an announcement that carries `extensions` and advertises refutation of
    /// [suspicions](crate::Suspicion).
    pub fn sign_with(
        announcement: PeerAnnouncement,
        extensions: Extensions<'_>,
        key: &SecretKey,
    ) -> Result<Self, SignError> {
        let Extensions { tags, keyring, failure_timeout, watchers } = extensions;
        if announcement.node_id != key.public() {
            return Err(SignError::NotTheAuthor);
        }
        if !FAILURE_TIMEOUTS.contains(&failure_timeout) {
            return Err(SignError::OutOfBounds { field: "failure_timeout" });
        }
        let refutes = if failure_timeout <= DEFAULT_FAILURE_TIMEOUT { wire::REFUTES } else { 0 };
        let bits = refutes | watchers.map_or(0, Watchers::to_capabilities);
        let capabilities = (bits != 0).then(|| wire::capabilities(bits));
        let timeout = (failure_timeout != DEFAULT_FAILURE_TIMEOUT)
            .then(|| wire::failure_timeout(failure_timeout.as_millis() as u32));
        let set = (!tags.is_inline()).then(|| TagSet::from(tags));
        let digest = set.as_ref().map(|set| wire::tag_digest(set.digest()));
        let items = capabilities.into_iter().chain(wire::tags(tags.inline().into_iter()));
        let items = items.chain(keyring.map(wire::keyring)).chain(timeout).chain(digest);
        let body = announcement.encode_with(items.collect())?;
        let mut signed = Self::sign_body(announcement, &body, key)?;
        signed.tag_set = set;
        Ok(signed)
    }

    /// Returns the version of the author's [`Keyring`](crate::Keyring), if it has one.
    pub fn keyring(&self) -> Option<u64> {
        self.items().into_iter().find_map(wire::decode_keyring)
    }

    /// Returns whether the author refutes suspicions. Only then is a missing refutation evidence of
    /// failure.
    pub fn refutes(&self) -> bool {
        let refutes = |it| {
            wire::decode_capabilities(it) & wire::REFUTES != 0
                || wire::decode_failure_timeout(it).is_some()
        };
        self.items().into_iter().any(refutes)
    }

    /// Returns the author's watchers, or `None` if its release does not announce watchers.
    pub fn watchers(&self) -> Option<Watchers> {
        self.items()
            .into_iter()
            .map(wire::decode_capabilities)
            .find_map(Watchers::from_capabilities)
    }

    /// Returns the author's failure timeout, clamped to [`FAILURE_TIMEOUTS`]: about how long it may
    /// be unresponsive before its peers report it lost.
    pub fn failure_timeout(&self) -> Duration {
        let millis = self.items().into_iter().find_map(wire::decode_failure_timeout);
        let timeout = millis.map_or(DEFAULT_FAILURE_TIMEOUT, |it| Duration::from_millis(it.into()));
        timeout.clamp(*FAILURE_TIMEOUTS.start(), *FAILURE_TIMEOUTS.end())
    }

    /// Returns the encoded items of the address list, extensions included.
    fn items(&self) -> Vec<&[u8]> {
        let body = self.bytes().get(SIGNATURE_LEN..).unwrap_or_default();
        match wire::decode(body, MAX_SIGNED_LEN, 1) {
            Ok(AnnouncementBody::V1(v1)) => v1.addrs.iter().map(|addr| &***addr).collect(),
            Err(_) => Vec::new(),
        }
    }
}

impl DecodeWithKey for PeerAnnouncement {
    fn decode_with_key(body: &[u8]) -> Result<(Self, VerifyingKey), DecodeError> {
        let AnnouncementBody::V1(v1) = wire::decode(body, MAX_SIGNED_LEN, 1)?;
        if v1.addrs.len() > MAX_ADDRS {
            return Err(DecodeError::OutOfBounds { field: "addrs" });
        }
        // Unusable addresses are skipped here, but remain in the signed bytes.
        let addrs = v1.addrs.iter().filter_map(|addr| wire::decode_addr(addr).transpose());
        let mut addrs = addrs.collect::<Result<Vec<_>, _>>()?;
        // Tables hold many announcements, so move the addresses into an allocation of the exact
        // size. Shrinking in place would leave a gap in the heap after each one.
        let mut exact = Vec::with_capacity(addrs.len());
        exact.append(&mut addrs);
        let (node_id, key) = decode_author(&v1.node_id)?;
        let announcement = Self {
            node_id,
            name: v1.name.map(str::to_owned),
            blob_count: v1.blob_count,
            timestamp_secs: v1.timestamp_secs,
            seq: v1.seq,
            network_tag: NetworkTag(v1.network_tag),
            interval_secs: v1.interval_secs,
            addrs: exact,
            agent: v1.agent.to_owned(),
        };
        check_bounds(&announcement).map_err(|field| DecodeError::OutOfBounds { field })?;
        Ok((announcement, key))
    }
}

/// Returns the name of the first field that is out of bounds as an error.
fn check_bounds(announcement: &PeerAnnouncement) -> Result<(), &'static str> {
    let name_len = announcement.name.as_ref().map_or(0, String::len);
    match announcement {
        _ if name_len > MAX_NAME_LEN => Err("name"),
        a if a.agent.len() > MAX_AGENT_LEN => Err("agent"),
        a if a.addrs.len() > MAX_ADDRS => Err("addrs"),
        a if !INTERVAL_SECS.contains(&a.interval_secs) => Err("interval_secs"),
        _ => Ok(()),
    }
}

/// A node's notice of departure, which removes it from every table immediately.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Leave {
    /// The departing node.
    pub node_id: PublicKey,
    /// The creation time by the author's clock, in Unix seconds.
    pub timestamp_secs: u64,
    /// The sequence number. Invalidates the author's announcements up to this number.
    pub seq: u64,
    /// The tag of the network that the node leaves.
    pub network_tag: NetworkTag,
}

impl Statement for Leave {
    const DOMAIN: &'static [u8] = b"id-leave-v1:";

    fn author(&self) -> PublicKey {
        self.node_id
    }

    fn seq(&self) -> u64 {
        self.seq
    }

    fn network_tag(&self) -> NetworkTag {
        self.network_tag
    }

    fn timestamp_secs(&self) -> u64 {
        self.timestamp_secs
    }

    fn lifetime(&self) -> Duration {
        limits::LEAVE_LIFETIME
    }

    fn encode_body(&self) -> Result<Vec<u8>, SignError> {
        Ok(wire::encode(&LeaveBody::V1(LeaveV1 {
            node_id: *self.node_id.as_bytes(),
            timestamp_secs: self.timestamp_secs,
            seq: self.seq,
            network_tag: self.network_tag.0,
        })))
    }
}

impl DecodeWithKey for Leave {
    fn decode_with_key(body: &[u8]) -> Result<(Self, VerifyingKey), DecodeError> {
        let LeaveBody::V1(v1) = wire::decode(body, MAX_SIGNED_LEN, 1)?;
        let (node_id, key) = decode_author(&v1.node_id)?;
        let leave = Self {
            node_id,
            timestamp_secs: v1.timestamp_secs,
            seq: v1.seq,
            network_tag: NetworkTag(v1.network_tag),
        };
        Ok((leave, key))
    }
}

pub(crate) fn decode_key(bytes: &[u8; 32], field: &'static str) -> Result<PublicKey, DecodeError> {
    PublicKey::from_bytes(bytes).map_err(|_| DecodeError::OutOfBounds { field })
}

/// Returns the claimed author of any signed statement, without decoding the rest.
pub(crate) fn claimed_author(signed: &[u8]) -> Option<[u8; 32]> {
    let body = signed.get(SIGNATURE_LEN..)?;
    let (wire::Head::V1(author), _) = postcard::take_from_bytes(body).ok()?;
    Some(author)
}

impl UnverifiedAnnouncement {
    /// Returns the network tag in the bytes of a signed announcement, without decoding the rest.
    pub fn claimed_tag(signed: &[u8]) -> Option<NetworkTag> {
        let body = signed.get(SIGNATURE_LEN..)?;
        let (wire::AnnouncementHead::V1(_before, tag), _) =
            crate::portable::take_from_bytes(body).ok()?;
        Some(NetworkTag(tag))
    }
}

/// Returns an author's id and decompressed key. Uses a `#[doc(hidden)]` conversion of iroh-base to
/// avoid decompressing the key twice.
pub(crate) fn decode_author(bytes: &[u8; 32]) -> Result<(PublicKey, VerifyingKey), DecodeError> {
    let key = VerifyingKey::from_bytes(bytes)
        .map_err(|_| DecodeError::OutOfBounds { field: "node_id" })?;
    Ok((PublicKey::from_verifying_key(key), key))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Network;

    fn key() -> SecretKey {
        SecretKey::from_bytes(&[1; 32])
    }

    fn draft() -> PeerAnnouncement {
        PeerAnnouncement {
            node_id: key().public(),
            name: None,
            blob_count: 0,
            timestamp_secs: 0,
            seq: 0,
            network_tag: Network::public().tag(),
            interval_secs: 30,
            addrs: Vec::new(),
            agent: String::new(),
        }
    }

    #[test]
    fn announced_failure_timeout_is_clamped() {
        let secs = |millis| {
            let body = draft().encode_with(vec![wire::failure_timeout(millis)]).unwrap();
            let signed = SignedAnnouncement::sign_body(draft(), &body, &key()).unwrap();
            signed.failure_timeout().as_secs()
        };
        assert_eq!([0, 20_000, u32::MAX].map(secs), [1, 20, 600]);
    }

    #[test]
    fn earlier_releases_suspect_only_peers_that_tolerate_their_timers() {
        let items = |secs| {
            let (timeout, tags) = (Duration::from_secs(secs), Tags::default());
            let extensions = Extensions { failure_timeout: timeout, ..Extensions::new(&tags) };
            let signed = SignedAnnouncement::sign_with(draft(), extensions, &key()).ok()?;
            assert!(signed.refutes() && signed.failure_timeout() == timeout);
            Some((
                signed.items().len(),
                signed
                    .items()
                    .into_iter()
                    .any(|it| wire::decode_capabilities(it) & wire::REFUTES != 0),
            ))
        };
        let expected = [None, Some((2, true)), Some((1, true)), Some((1, false)), None];
        assert_eq!([0, 1, 5, 6, 601].map(items), expected);
    }
}

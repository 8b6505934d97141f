//! The protocol's limits, each with its unit and the origin of its value.
//!
//! Together they bound the work and memory that a remote peer can cause.

use std::time::Duration;

/// Longest signed statement (body and signature), in bytes.
///
/// Origin: our decision. Everything but the addresses takes 246 bytes at worst, which leaves room
/// for eight IPv6 addresses or a relay URL and several IPv4 ones. An ENR of Ethereum has 300.
pub const MAX_SIGNED_LEN: usize = 512;

/// Longest gossip message, in bytes, sent or accepted.
///
/// Origin: iroh-gossip 0.101 stops sending to a neighbour, without an error, when a message with
/// its framing passes 4096 bytes. A quarter of that leaves room for later variants.
pub const MAX_GOSSIP_LEN: usize = 1024;

/// Longest name of a node, in bytes of UTF-8. Origin: a DNS label has 63.
pub const MAX_NAME_LEN: usize = 64;

/// Longest agent string, in bytes of UTF-8. Origin: a guess; `id-node/0.1.1+05d117e` has 21.
pub const MAX_AGENT_LEN: usize = 32;

/// Longest key of a tag, in bytes. Origin: the key of a Kubernetes label, with its prefix.
pub const MAX_TAG_KEY_LEN: usize = 317;

/// Longest value of a tag, in bytes of UTF-8. Origin: [`MAX_TAGS_LEN`], less the shortest key.
pub const MAX_TAG_VALUE_LEN: usize = MAX_TAGS_LEN - 1;

/// Maximum size of a node's tags, in bytes of keys and values. Origin: eight times Serf's.
pub const MAX_TAGS_LEN: usize = 4096;

/// Most tags of a node. Origin: a guess; four times Consul's limit for a node's metadata.
pub const MAX_TAGS: usize = 256;

/// Longest encoded tag set, in bytes. Origin: the largest tags, with two separators each.
pub const MAX_TAG_SET_LEN: usize = MAX_TAGS_LEN + 2 * MAX_TAGS;

/// Longest key of a tag inside an announcement, in bytes. Origin: release ec6c41b skips longer ones.
pub const MAX_INLINE_KEY_LEN: usize = 28;

/// Longest value of a tag inside an announcement, in bytes. Origin: [`MAX_NAME_LEN`].
pub const MAX_INLINE_VALUE_LEN: usize = 64;

/// Maximum size of the tags inside an announcement, in bytes: keys, values, and 2 for each tag.
///
/// Origin: always fits into two items of [`MAX_ADDR_LEN`], and leaves room for a relay URL of 90
/// bytes beside the longest name and agent.
pub const MAX_INLINE_TAGS_LEN: usize = 158;

/// Maximum size of the tags that an announcement repeats beside a digest, counted like
/// [`MAX_INLINE_TAGS_LEN`].
///
/// Origin: a role and an HTTP address. Each byte adds about 0.1 % to the traffic at rest.
pub const MAX_INLINE_SUBSET_LEN: usize = 48;

/// Most tag sets in one request. Origin: three quarters of [`MAX_REQUEST_LEN`].
pub const MAX_REQUESTED_SETS: usize = 64;

/// How long a server waits at most for requested tag sets. Origin: a few round trips, in which it
/// fetches them itself.
pub const MAX_TAGS_WAIT: Duration = Duration::from_secs(2);

/// Most ranges in one `Reconcile` request. Origin: their summaries fit into one page.
pub const MAX_RANGES: usize = 256;

/// Most network tags in one `ListAllPeers` request. Origin: twice [`MAX_SECRETS`].
pub const MAX_FORMER_TAGS: usize = 16;

/// Most addresses in an announcement. Origin: a home relay and seven interfaces, a guess.
pub const MAX_ADDRS: usize = 8;

/// Longest encoded address, in bytes. Origin: a relay URL of 126 bytes; fits [`MAX_SIGNED_LEN`].
pub const MAX_ADDR_LEN: usize = 128;

/// Shortest and longest announce interval that is accepted, in seconds.
///
/// Origin: a node that announces more often than every second floods; one that is silent for
/// longer than a day is not discoverable.
pub const INTERVAL_SECS: std::ops::RangeInclusive<u32> = 1..=86_400;

/// The failure timeout of a node that announces none. Origin: twice as fast as Serf's `lan`
/// profile, and longer than a pause of 4 s.
pub const DEFAULT_FAILURE_TIMEOUT: Duration = Duration::from_secs(5);

/// Shortest and longest failure timeout. An announced one is clamped to this range.
///
/// Origin: busy machines stall for hundreds of milliseconds; a peer should not be able to stay
/// listed for hours after its crash.
pub const FAILURE_TIMEOUTS: std::ops::RangeInclusive<Duration> =
    Duration::from_secs(1)..=Duration::from_secs(600);

/// How far a timestamp may be ahead of the receiver's clock.
///
/// Origin: Kerberos' default skew (RFC 4120), which machines without NTP usually stay within.
pub const MAX_CLOCK_SKEW: Duration = Duration::from_secs(5 * 60);

/// A peer is stale after this many of its own announce intervals. Origin: 120 s ÷ 30 s.
pub const STALE_INTERVALS: u32 = 4;

/// How long after its timestamp a leave remains valid. Origin: the time after which a node with
/// default settings is stale.
pub const LEAVE_LIFETIME: Duration = Duration::from_secs(120);

/// How long after its timestamp a suspicion remains valid. Origin: suspicions resolve within
/// seconds, and gossip does not deliver messages older than a minute.
pub const SUSPICION_LIFETIME: Duration = Duration::from_secs(60);

/// Longest request, in bytes without its length prefix. Origin: our decision (protocol.md).
pub const MAX_REQUEST_LEN: usize = 4 * 1024;

/// Longest response or page, in bytes without its length prefix. Origin: our decision.
pub const MAX_RESPONSE_LEN: usize = 64 * 1024;

/// Longest entry of a page, in bytes, in any version.
///
/// Origin: a signed announcement and 64 bytes of metadata; version 1 needs at most 57.
pub const MAX_ENTRY_LEN: usize = MAX_SIGNED_LEN + 64;

/// Longest item of a response to `States`, in bytes, in any version.
///
/// Origin: an entry and 32 bytes for its state; version 1 needs at most 26.
pub const MAX_STATED_LEN: usize = MAX_ENTRY_LEN + 32;

/// Longest `Explanation`, in bytes, in any version.
///
/// Origin: version 1 needs at most 962, including an entry; the rest is for later versions.
pub const MAX_EXPLANATION_LEN: usize = 2 * 1024;

/// Most introducers in a report.
///
/// Origin: about twelve times a node's number of neighbours. Introducers beyond the largest 64
/// account for few entries.
pub const MAX_INTRODUCERS: usize = 64;

/// Longest word of an explanation, such as the reason of a refusal, in bytes.
///
/// Origin: `refused_introducer_budget` has 25.
pub const MAX_WORD_LEN: usize = 32;

/// Longest message in an error response, in bytes of UTF-8. Origin: fits a terminal's line or two.
pub const MAX_ERROR_LEN: usize = 256;

/// Most items of a list in the responses to `Whoami`, `Status` and `Discover`: features,
/// neighbours, channels, counters, reasons.
///
/// Origin: a guess; our own lists have about forty. Decoded, such a list takes at most 48 KiB.
pub const MAX_LIST_LEN: usize = 1024;

/// Longest name of a blob, in bytes of UTF-8. Origin: the longest file name of common file systems.
pub const MAX_BLOB_NAME_LEN: usize = 255;

/// Longest `NamedBlob` or `NameChange`, in bytes, in any version.
///
/// Origin: version 1 needs at most 300; the rest is for later versions.
pub const MAX_BLOB_ENTRY_LEN: usize = 512;

/// Most peers in a ticket. Origin: a QR code and a command line still hold it.
pub const MAX_TICKET_PEERS: usize = 16;

/// Longest ticket, in bytes before base32. Origin: [`MAX_TICKET_PEERS`] with four addresses each.
pub const MAX_TICKET_LEN: usize = 4 * 1024;

/// Longest topic name or secret, in bytes. Origin: anything longer is a file, not a name.
pub const MAX_TOPIC_LEN: usize = 1024;

/// Most secrets in a keyring. Origin: a guess; a node that is offline for eight rotations needs a
/// new invitation.
pub const MAX_SECRETS: usize = 8;

/// Longest signed keyring, in bytes.
///
/// Origin: [`MAX_SECRETS`] of the longest secrets, and 8,000 node ids.
pub const MAX_KEYRING_LEN: usize = 265 * 1024;

/// Highest keyring version. Origin: the largest integer that JSON represents exactly; as Unix
/// milliseconds, the year 287396.
pub const MAX_KEYRING_VERSION: u64 = (1 << 53) - 1;

/// Most entries in the `kept` list of one roster record. Origin: half a response.
pub const MAX_KEPT: usize = 1000;

/// Longest signed roster record, in bytes. Origin: [`MAX_KEPT`] entries.
pub const MAX_RECORD_LEN: usize = 32 * 1024;

/// Largest roster, in bytes of signed records. Origin: 30,000 invited members, with a quarter left
/// for revocations.
pub const MAX_ROSTER_LEN: usize = 16 * 1024 * 1024;

/// Most bucket digests in a `Sync` request. Origin: half a request.
pub const MAX_BUCKETS: usize = 256;

/// Most keyrings in the response to `Sync`. Origin: the server's, and four that conflict with it.
pub const MAX_SYNC_KEYRINGS: usize = 5;

/// Returns the silence after which an author with this announce interval is stale:
/// [`STALE_INTERVALS`] intervals.
pub fn stale_after(interval_secs: u32) -> Duration {
    Duration::from_secs(u64::from(interval_secs) * u64::from(STALE_INTERVALS))
}

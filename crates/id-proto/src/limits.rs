//! The protocol's limits, each with its unit and the origin of its value.
//!
//! Together they bound the work and memory that a remote peer can cause.

use std::time::Duration;

/// Longest signed statement (body and signature), in bytes.
///
/// Origin: a design choice. All fields except the addresses take at most 246 bytes, which leaves
/// room for eight IPv6 addresses, or a relay URL and several IPv4 addresses. For comparison, an
/// Ethereum Node Record is limited to 300 bytes.
pub const MAX_SIGNED_LEN: usize = 512;

/// Longest gossip message, in bytes, sent or accepted.
///
/// Origin: iroh-gossip 0.101 stops sending to a neighbour, without an error, when a message with
/// its framing passes 4096 bytes. A quarter of that leaves room for later variants.
pub const MAX_GOSSIP_LEN: usize = 1024;

/// Longest name of a node, in bytes of UTF-8. Origin: a DNS label has up to 63 bytes.
pub const MAX_NAME_LEN: usize = 64;

/// Longest agent string, in bytes of UTF-8. Origin: a guess. For example, `id-node/0.1.1+05d117e`
/// has 21 bytes.
pub const MAX_AGENT_LEN: usize = 32;

/// Longest key of a tag, in bytes. Origin: this is the longest key of a Kubernetes label, including
/// its prefix.
pub const MAX_TAG_KEY_LEN: usize = 317;

/// Longest value of a tag, in bytes of UTF-8. Origin: this is what remains of [`MAX_TAGS_LEN`] with
/// a key of one byte.
pub const MAX_TAG_VALUE_LEN: usize = MAX_TAGS_LEN - 1;

/// Maximum size of a node's tags, in bytes of keys and values. Origin: this is eight times Serf's
/// limit for tags.
pub const MAX_TAGS_LEN: usize = 4096;

/// Most tags of a node. Origin: a guess; four times Consul's limit for a node's metadata.
pub const MAX_TAGS: usize = 256;

/// Longest encoded tag set, in bytes. Origin: it fits the largest allowed tags, with two separator
/// bytes for each tag.
pub const MAX_TAG_SET_LEN: usize = MAX_TAGS_LEN + 2 * MAX_TAGS;

/// Longest key of a tag inside an announcement, in bytes. Origin: release ec6c41b skips tags with
/// longer keys.
pub const MAX_INLINE_KEY_LEN: usize = 28;

/// Longest value of a tag inside an announcement, in bytes. Origin: it equals [`MAX_NAME_LEN`].
pub const MAX_INLINE_VALUE_LEN: usize = 64;

/// Maximum size of the tags inside an announcement, in bytes: keys, values, and 2 for each tag.
///
/// Origin: tags of this size always fit into two items of [`MAX_ADDR_LEN`]. They leave room for a
/// relay URL of 90 bytes, even with the longest name and agent.
pub const MAX_INLINE_TAGS_LEN: usize = 158;

/// Maximum size of the tags that an announcement repeats beside a digest, counted like
/// [`MAX_INLINE_TAGS_LEN`].
///
/// Origin: it fits a role tag and an HTTP address. Each byte adds about 0.1 % to the traffic of an
/// idle network.
pub const MAX_INLINE_SUBSET_LEN: usize = 48;

/// Most tag sets in one request. Origin: a request for this many takes three quarters of
/// [`MAX_REQUEST_LEN`].
pub const MAX_REQUESTED_SETS: usize = 64;

/// How long a server waits at most for requested tag sets. Origin: it allows for the few round
/// trips in which the server fetches the missing sets itself.
pub const MAX_TAGS_WAIT: Duration = Duration::from_secs(2);

/// Most ranges in one `Reconcile` request. Origin: their summaries fit into one page.
pub const MAX_RANGES: usize = 256;

/// Most network tags in one `ListAllPeers` request. Origin: this is twice [`MAX_SECRETS`].
pub const MAX_FORMER_TAGS: usize = 16;

/// Most addresses in an announcement. Origin: a guess, which allows for a home relay and seven
/// network interfaces.
pub const MAX_ADDRS: usize = 8;

/// Longest encoded address, in bytes. Origin: it allows a relay URL of 126 bytes, which still fits
/// into [`MAX_SIGNED_LEN`].
pub const MAX_ADDR_LEN: usize = 128;

/// Shortest and longest announce interval that is accepted, in seconds.
///
/// Origin: announcing more often than once a second would flood the network, and a node that is
/// silent for longer than a day is not discoverable.
pub const INTERVAL_SECS: std::ops::RangeInclusive<u32> = 1..=86_400;

/// The default time between a node's announcements, in seconds. Origin: a guess. Failures are
/// detected without announcements, so the interval mostly decides the traffic at rest.
pub const DEFAULT_INTERVAL_SECS: u32 = 30;

/// How long gone peers are listed by default. Origin: this covers a long weekend.
pub const DEFAULT_REMEMBER_GONE: Duration = Duration::from_secs(72 * 3600);

/// The failure timeout of a node that announces none. Origin: it detects a failure twice as fast as
/// Serf's `lan` profile, and still tolerates a pause of 4 s.
pub const DEFAULT_FAILURE_TIMEOUT: Duration = Duration::from_secs(5);

/// Shortest and longest failure timeout. An announced one is clamped to this range.
///
/// Origin: the minimum exceeds the stalls of busy machines, which last hundreds of milliseconds.
/// The maximum prevents a peer from staying listed for hours after its crash.
pub const FAILURE_TIMEOUTS: std::ops::RangeInclusive<Duration> =
    Duration::from_secs(1)..=Duration::from_secs(600);

/// How far a timestamp may be ahead of the receiver's clock.
///
/// Origin: Kerberos' default skew (RFC 4120), which machines without NTP usually stay within.
pub const MAX_CLOCK_SKEW: Duration = Duration::from_secs(5 * 60);

/// A peer is stale after this many of its own announce intervals. Origin: a node that announces
/// every 30 s is then stale after 120 s.
pub const STALE_INTERVALS: u32 = 4;

/// How long after its timestamp a leave remains valid. Origin: the time after which a node with
/// default settings is stale.
pub const LEAVE_LIFETIME: Duration = Duration::from_secs(120);

/// How long after its timestamp a suspicion remains valid. Origin: suspicions resolve within
/// seconds, and gossip does not deliver messages older than a minute.
pub const SUSPICION_LIFETIME: Duration = Duration::from_secs(60);

/// Longest request, in bytes without its length prefix. Origin: a design choice, specified in
/// protocol.md.
pub const MAX_REQUEST_LEN: usize = 4 * 1024;

/// Longest response or page, in bytes without its length prefix. Origin: a design choice.
pub const MAX_RESPONSE_LEN: usize = 64 * 1024;

/// Longest entry of a page, in bytes, in any version.
///
/// Origin: it fits a signed announcement and 64 bytes of metadata. The metadata of version 1 takes
/// at most 57 bytes.
pub const MAX_ENTRY_LEN: usize = MAX_SIGNED_LEN + 64;

/// Longest item of a response to `States`, in bytes, in any version.
///
/// Origin: it fits an entry and 32 bytes for its state. The state of version 1 takes at most 26
/// bytes.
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
/// Origin: it fits `refused_introducer_budget`, which has 25 bytes.
pub const MAX_REASON_CODE_LEN: usize = 32;

/// Longest message in an error response, in bytes of UTF-8. Origin: such a message fits into one or
/// two lines of a terminal.
pub const MAX_ERROR_LEN: usize = 256;

/// Most items of a list in the responses to `Whoami`, `Status` and `Discover`: features,
/// neighbours, channels, counters, reasons.
///
/// Origin: a guess. This implementation's lists have about forty items. A decoded list of the
/// maximum length takes at most 48 KiB.
pub const MAX_LIST_LEN: usize = 1024;

/// Longest name of a blob, in bytes of UTF-8. Origin: the longest file name of common file systems.
pub const MAX_BLOB_NAME_LEN: usize = 255;

/// Longest `NamedBlob` or `NameChange`, in bytes, in any version.
///
/// Origin: version 1 needs at most 300; the rest is for later versions.
pub const MAX_BLOB_ENTRY_LEN: usize = 512;

/// Most peers in a ticket. Origin: a ticket with this many still fits into a QR code and on a
/// command line.
pub const MAX_TICKET_PEERS: usize = 16;

/// Longest ticket, in bytes before base32. Origin: it fits [`MAX_TICKET_PEERS`] peers with four
/// addresses each.
pub const MAX_TICKET_LEN: usize = 4 * 1024;

/// Longest topic name or secret, in bytes. Origin: a longer value would be the content of a file
/// rather than a name.
pub const MAX_TOPIC_LEN: usize = 1024;

/// Most secrets in a keyring. Origin: a guess; a node that is offline for eight rotations needs a
/// new invitation.
pub const MAX_SECRETS: usize = 8;

/// Longest signed keyring, in bytes.
///
/// Origin: it fits [`MAX_SECRETS`] secrets of the maximum length, and 8,000 node ids.
pub const MAX_KEYRING_LEN: usize = 265 * 1024;

/// Highest keyring version. Origin: the largest integer that JSON represents exactly; as Unix
/// milliseconds, the year 287396.
pub const MAX_KEYRING_VERSION: u64 = (1 << 53) - 1;

/// Most entries in the `kept` list of one roster record. Origin: this many entries take half of the
/// longest response.
pub const MAX_KEPT: usize = 1000;

/// Longest signed roster record, in bytes. Origin: it fits a record with [`MAX_KEPT`] entries.
pub const MAX_RECORD_LEN: usize = 32 * 1024;

/// Largest roster, in bytes of signed records. Origin: it fits the records of 30,000 invited
/// members, and leaves a quarter for revocations.
pub const MAX_ROSTER_LEN: usize = 16 * 1024 * 1024;

/// Most bucket digests in a `Sync` request. Origin: this many digests take half of the longest
/// request.
pub const MAX_BUCKETS: usize = 256;

/// Most keyrings in the response to `Sync`. Origin: it allows for the server's own keyring, and
/// four that conflict with it.
pub const MAX_SYNC_KEYRINGS: usize = 5;

/// Returns the silence after which an author with this announce interval is stale:
/// [`STALE_INTERVALS`] intervals.
pub fn stale_after(interval_secs: u32) -> Duration {
    Duration::from_secs(u64::from(interval_secs) * u64::from(STALE_INTERVALS))
}

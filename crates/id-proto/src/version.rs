//! Protocol versions and the registry of variant numbers.
//!
//! A number is never reused. A removed variant stays in the registry, with the release that removed
//! it.

/// The ALPN of the RPC.
pub const META_ALPN: &[u8] = b"id/meta/1";

/// The stream error code with which a node refuses a blob for lack of disk space. It follows the
/// codes of iroh-blobs.
pub const BLOBS_NO_SPACE: u32 = 4;

/// A version of the RPC protocol, documented by the requests that it adds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum ProtocolVersion {
    /// Adds `Whoami`, `ListPeers`, `Status`.
    V1 = 1,
    /// Adds `Introducers`, `Explain`.
    V2 = 2,
    /// Adds `Discover`.
    V3 = 3,
    /// Adds `Put`, `Get`, `List`, `Delete`, `Rename`, `Copy`, `Find`.
    V4 = 4,
    /// Adds `States`, `Forget`.
    V5 = 5,
    /// Adds `Keyring`, `ChangeSecrets`.
    V6 = 6,
    /// Adds `Authenticate`.
    V7 = 7,
    /// Adds `Sync`, `Join`, `ChangeRoster`.
    V8 = 8,
    /// Adds `Tags`.
    V9 = 9,
    /// Adds `Reconcile`.
    V10 = 10,
    /// Adds `Paths`.
    V11 = 11,
    /// Adds `Routes`.
    V12 = 12,
    /// Adds `ListAllPeers`.
    V13 = 13,
    /// Adds `Snapshot`.
    V14 = 14,
    /// Adds `Beacon`, `Watch`, `RollCall`, `Receipt`.
    V15 = 15,
}

impl ProtocolVersion {
    /// All versions that this release supports, oldest first.
    pub const ALL: &[Self] = &[
        Self::V1,
        Self::V2,
        Self::V3,
        Self::V4,
        Self::V5,
        Self::V6,
        Self::V7,
        Self::V8,
        Self::V9,
        Self::V10,
        Self::V11,
        Self::V12,
        Self::V13,
        Self::V14,
        Self::V15,
    ];

    /// Returns the number used in the response to `Whoami`.
    pub const fn number(self) -> u16 {
        self as u16
    }
}

/// A wire enum and its variants by number: the index is the number.
#[derive(Debug, Clone, Copy)]
pub struct WireEnum {
    /// The enum's name in docs/internals/protocol.md.
    pub name: &'static str,
    /// The variants, in the order of their numbers.
    pub variants: &'static [&'static str],
}

/// Every wire enum of this release. docs/internals/protocol.md shows the same list; a test compares them.
pub const REGISTRY: &[WireEnum] = &[
    WireEnum { name: "GossipMessage", variants: &["Announce", "Leave", "Suspect", "Retract"] },
    WireEnum { name: "AnnouncementBody", variants: &["V1"] },
    WireEnum { name: "LeaveBody", variants: &["V1"] },
    WireEnum { name: "SuspicionBody", variants: &["V1"] },
    WireEnum {
        name: "Addr",
        variants: &[
            "Relay",
            "V4",
            "V6",
            "Capabilities",
            "Tags",
            "Keyring",
            "FailureTimeout",
            "TagDigest",
        ],
    },
    WireEnum {
        name: "MetaRequest",
        variants: &[
            "Whoami",
            "ListPeers",
            "Status",
            "Introducers",
            "Explain",
            "Discover",
            "Put",
            "Get",
            "List",
            "Delete",
            "Rename",
            "Copy",
            "Find",
            "States",
            "Forget",
            "Keyring",
            "ChangeSecrets",
            "Authenticate",
            "Sync",
            "Join",
            "ChangeRoster",
            "Tags",
            "Reconcile",
            "Paths",
            "Routes",
            "ListAllPeers",
            "Snapshot",
            "Beacon",
            "Watch",
            "RollCall",
            "Receipt",
        ],
    },
    WireEnum {
        name: "MetaResponse",
        variants: &[
            "Error",
            "Whoami",
            "Peers",
            "Status",
            "Introducers",
            "Explanation",
            "Discovered",
            "Blobs",
            "Blob",
            "Changed",
        ],
    },
    WireEnum { name: "About", variants: &["V1"] },
    WireEnum { name: "PeerEntry", variants: &["V1"] },
    WireEnum { name: "StatedPeer", variants: &["V1"] },
    WireEnum { name: "Source", variants: &["Own", "Gossip", "Told"] },
    WireEnum { name: "StatusReport", variants: &["V1"] },
    WireEnum { name: "IntroducersReport", variants: &["V1"] },
    WireEnum { name: "Introducer", variants: &["V1"] },
    WireEnum { name: "Explanation", variants: &["V1"] },
    WireEnum { name: "DiscoverReport", variants: &["V1"] },
    WireEnum { name: "BlobKey", variants: &["Name", "Hash"] },
    WireEnum { name: "NamedBlob", variants: &["V1"] },
    WireEnum { name: "NameChange", variants: &["V1"] },
    WireEnum { name: "KeyringBody", variants: &["V1"] },
    WireEnum { name: "SecretState", variants: &["Removed", "Accepted", "Used"] },
    WireEnum { name: "SecretChange", variants: &["Add", "Use", "Remove", "Exclude"] },
    WireEnum { name: "Ticket", variants: &["V1", "V2"] },
    WireEnum { name: "RecordBody", variants: &["V1"] },
    WireEnum {
        name: "RecordAction",
        variants: &["Found", "Admit", "AddOperator", "RemoveOperator", "Revoke", "Invite", "Join"],
    },
    WireEnum {
        name: "RosterChange",
        variants: &["Adopt", "Admit", "Invite", "Revoke", "AddOperator", "RemoveOperator"],
    },
    WireEnum { name: "SyncItem", variants: &["Header", "Record", "Keyring"] },
    WireEnum { name: "SnapshotItem", variants: &["Held", "Age", "Status", "State"] },
    WireEnum { name: "WatchItem", variants: &["Status", "Peer", "Missed"] },
    WireEnum { name: "ReceiptBody", variants: &["V1"] },
];

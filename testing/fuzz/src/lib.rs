//! Feeds arbitrary bytes to every parser of untrusted input, and checks the results.
//!
//! Each [`Target`] is one parser with the invariants that must hold for any input: the parser does
//! not panic, it rejects unusable input, accepted values are within the documented limits and
//! survive a round trip through the encoder, and no untrusted input makes it hold more than
//! [`MAX_HELD`] bytes.
//!
//! The script `run` drives the targets with cargo-fuzz; the test `corpus` replays each [`Corpus`].
//! Linking this crate replaces the global allocator by one that counts allocations, so no shipped
//! crate may depend on it.

mod answer;
mod check;
mod corpus;
mod dht;
mod files;
mod gossip;
mod mdns;
mod merge;
mod names;
mod portable;
mod roster;
mod services;
mod target;
mod wire;

pub use corpus::Corpus;
pub use target::{MAX_HELD, Memory, Outcome, Target};

/// A message of the gossip topic.
pub const GOSSIP_MESSAGE: Target =
    Target::new("gossip_message", id_proto::limits::MAX_GOSSIP_LEN, wire::gossip_message);
/// An announcement with its signature.
pub const ANNOUNCEMENT: Target =
    Target::new("announcement", id_proto::limits::MAX_SIGNED_LEN, wire::announcement);
/// A leave with its signature.
pub const LEAVE: Target = Target::new("leave", id_proto::limits::MAX_SIGNED_LEN, wire::leave);
/// An RPC request.
pub const REQUEST: Target =
    Target::new("request", id_proto::limits::MAX_REQUEST_LEN, wire::request);
/// An RPC response, including the pages, errors and reports that it contains.
pub const RESPONSE: Target =
    Target::new("response", id_proto::limits::MAX_RESPONSE_LEN, wire::response);
/// A node's description of itself, in the response to `Whoami`.
pub const ABOUT: Target = Target::new("about", id_proto::limits::MAX_RESPONSE_LEN, wire::about);
/// One entry in a page of a peer listing.
pub const PEER_ENTRY: Target =
    Target::new("peer_entry", id_proto::limits::MAX_ENTRY_LEN, wire::peer_entry);
/// A network's secrets, signed by an operator. The memory limit is raised because the checks hold
/// several copies.
pub const KEYRING: Target =
    Target::new("keyring", id_proto::limits::MAX_KEYRING_LEN, wire::keyring).holding(4 << 20);
/// A node's status report, in the response to `Status`.
pub const STATUS_REPORT: Target =
    Target::new("status_report", id_proto::limits::MAX_RESPONSE_LEN, wire::status_report);
/// The peers from which a node has learned its entries, in the response to `Introducers`.
pub const INTRODUCERS_REPORT: Target =
    Target::new("introducers_report", id_proto::limits::MAX_RESPONSE_LEN, wire::introducers_report);
/// A node's information about one peer, in the response to `Explain`.
pub const EXPLANATION: Target =
    Target::new("explanation", id_proto::limits::MAX_EXPLANATION_LEN, wire::explanation);
/// A ticket, in binary or text form.
pub const TICKET: Target = Target::new("ticket", id_proto::limits::MAX_TICKET_LEN, names::ticket);
/// A peer or a list of peers, in the syntax of the command line.
pub const PEER_ARGUMENT: Target = Target::new("peer_argument", 8 * 1024, names::peer_argument);
/// The TXT record of a name in the DNS.
pub const DNS_RECORD: Target = Target::new("dns_record", 8 * 1024, names::dns_record);
/// A message that opens a stream to a service.
pub const SERVICE_MESSAGE: Target =
    Target::new("service_message", id_proto::services::wire::MAX_MESSAGE_LEN, services::message);
/// The value of `--service`.
pub const SERVICE_DECLARATION: Target =
    Target::new("service_declaration", 4096, services::declaration);
/// A query to the node's DNS server.
pub const DNS_QUERY: Target = Target::new("dns_query", 1232, services::dns_query);
/// A packet of multicast DNS.
pub const MDNS_PACKET: Target =
    Target::new("mdns_packet", id_node::untrusted::MAX_MDNS_LEN, mdns::packet);
/// A datagram from a DHT node.
pub const DHT_REPLY: Target =
    Target::new("dht_reply", id_node::untrusted::MAX_DHT_MESSAGE_LEN, dht::reply);
/// The value stored in a DHT slot.
pub const DHT_RECORD: Target = Target::new("dht_record", 1000, dht::record);
/// The whole response stream of a request, which the client reads frame by frame.
pub const ANSWER: Target = Target::new("answer", 128 * 1024, answer::answer);
/// The file in which a node saves its peers for the next run.
pub const REMEMBERED_PEERS: Target =
    Target::new("remembered_peers", 600 * 1024, files::remembered_peers);
/// `node.json`.
pub const RUNTIME_FILE: Target = Target::new("runtime_file", 17 * 1024, files::runtime_file);
/// The configuration file. Its memory limit is much higher, which is acceptable because the node's
/// owner writes the file. The TOML parser makes a separate allocation of one or two kilobytes for
/// each table, and text as short as `a.b=0` creates a table.
pub const CONFIG: Target =
    Target::new("config", id_settings::MAX_CONFIG_LEN, files::config).holding(128 << 20);
/// The whole membership state machine, driven by a script of signed, forged and corrupted messages
/// from untrusted peers.
pub const GATE: Target = Target::new("gate", 1024, gossip::script);
/// A roster record with its signature.
pub const ROSTER_RECORD: Target =
    Target::new("roster_record", id_proto::limits::MAX_RECORD_LEN, roster::record);
/// The items of a response to `Sync`, `Join` or `ChangeRoster`.
pub const SYNC_RESPONSE: Target =
    Target::new("sync_response", id_proto::limits::MAX_RESPONSE_LEN, roster::sync_response);
/// An operator's change to the roster. The memory limit is raised because the checks hold several
/// copies.
pub const ROSTER_CHANGE: Target =
    Target::new("roster_change", id_proto::limits::MAX_KEYRING_LEN, roster::change)
        .holding(4 << 20);
/// An invitation, in binary or text form.
pub const ROSTER_INVITATION: Target =
    Target::new("roster_invitation", id_proto::limits::MAX_TICKET_LEN, roster::invitation);
/// The first 64 KiB of the `roster` file. The memory limit is raised because the checks hold three
/// copies.
pub const ROSTER_FILE: Target =
    Target::new("roster_file", 64 * 1024, roster::file).holding(4 << 20);
/// The `admission` file, without its checksum.
pub const ADMISSION_FILE: Target = Target::new("admission_file", 4096, roster::admission_file);
/// Three nodes' rosters of validly signed records, which are merged until they agree.
pub const ROSTER_MERGE: Target = Target::new("roster_merge", merge::MAX_LEN, merge::merge);
/// The first 64 KiB of the `targets` file.
pub const TARGETS_FILE: Target = Target::new("targets_file", 64 * 1024, files::targets_file);
/// A tag set that is sent separately from its announcement, which contains only the set's digest.
pub const TAG_SET: Target =
    Target::new("tag_set", id_proto::limits::MAX_TAG_SET_LEN, wire::tag_set);
/// An item of the response to `Reconcile`.
pub const RANGE_SUMMARY: Target = Target::new("range_summary", 16 * 13, wire::range_summary);
/// An item of the preface of a response to `Snapshot`.
pub const SNAPSHOT_ITEM: Target = Target::new("snapshot_item", 2048, wire::snapshot_item);
/// An item of a response to `Watch`.
pub const WATCH_ITEM: Target = Target::new("watch_item", 8192, wire::watch_item);
/// A node's signed list of its secrets, in a roll call.
pub const RECEIPT: Target = Target::new("receipt", id_proto::limits::MAX_SIGNED_LEN, wire::receipt);
/// A frame of HyParView or Plumtree, or a notice.
pub const GOSSIP_FRAME: Target = Target::new("gossip_frame", 4096, gossip::frame);
/// A value of nested types, for the decoder that 32-bit machines use in place of postcard's.
pub const PORTABLE_VALUE: Target = Target::new("portable_value", 1024, portable::value);

/// Every target.
pub const TARGETS: &[Target] = &[
    GOSSIP_MESSAGE,
    ANNOUNCEMENT,
    LEAVE,
    REQUEST,
    RESPONSE,
    ABOUT,
    PEER_ENTRY,
    KEYRING,
    STATUS_REPORT,
    INTRODUCERS_REPORT,
    EXPLANATION,
    TICKET,
    PEER_ARGUMENT,
    DNS_RECORD,
    MDNS_PACKET,
    SERVICE_MESSAGE,
    SERVICE_DECLARATION,
    DNS_QUERY,
    DHT_REPLY,
    DHT_RECORD,
    ANSWER,
    REMEMBERED_PEERS,
    RUNTIME_FILE,
    CONFIG,
    GATE,
    ROSTER_RECORD,
    SYNC_RESPONSE,
    ROSTER_CHANGE,
    ROSTER_INVITATION,
    ROSTER_FILE,
    ADMISSION_FILE,
    ROSTER_MERGE,
    TARGETS_FILE,
    TAG_SET,
    RANGE_SUMMARY,
    SNAPSHOT_ITEM,
    WATCH_ITEM,
    RECEIPT,
    GOSSIP_FRAME,
    PORTABLE_VALUE,
];

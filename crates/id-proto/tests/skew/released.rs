//! Frozen wire types of release ec6c41b (protocol versions 1 to 6), a superset of those of a7b9fe7
//! and 9d15a8b. A release appends variants and types; nothing else is edited.

use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Gossip {
    Announce(ByteBuf),
    Leave(ByteBuf),
    Suspect(ByteBuf),
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum AnnouncementBody {
    V1(Announcement),
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum LeaveBody {
    V1(Leave),
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum SuspicionBody {
    V1(Suspicion),
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Addr {
    Relay(String),
    V4([u8; 4], u16),
    V6([u8; 16], u16),
    Capabilities(u64),
    Tags(Vec<(String, String)>),
    Keyring(u64),
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Request {
    Whoami(Whoami),
    ListPeers(ListPeers),
    Status(Status),
    Introducers(Introducers),
    Explain(Explain),
    Discover(Discover),
    Put(Put),
    Get(Get),
    List(List),
    Delete(Delete),
    Rename(FromTo),
    Copy(FromTo),
    Find(Find),
    States(States),
    Forget(Forget),
    Keyring(Keyring),
    ChangeSecrets(ChangeSecrets),
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Response {
    Error(Error),
    Whoami(Iam),
    Peers(Page),
    Status(ByteBuf),
    Introducers(ByteBuf),
    Explanation(ByteBuf),
    Discovered(ByteBuf),
    Blobs(Page),
    Blob(ByteBuf),
    Changed(ByteBuf),
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum About {
    V1(AboutV1),
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Entry {
    V1(EntryV1),
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Source {
    Own,
    Gossip,
    Told([u8; 32]),
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Report {
    V1(ReportV1),
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Ticket {
    V1(TicketV1),
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum IntroducersReport {
    V1(IntroducersReportV1),
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Introducer {
    V1(IntroducerV1),
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Explanation {
    V1(ExplanationV1),
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum DiscoverReport {
    V1(DiscoverReportV1),
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Key {
    Name(String),
    Hash([u8; 32]),
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum NamedBlob {
    V1(NamedBlobV1),
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum NameChange {
    V1(NameChangeV1),
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Announcement {
    pub(crate) node_id: [u8; 32],
    pub(crate) name: Option<String>,
    pub(crate) blob_count: u64,
    pub(crate) timestamp_secs: u64,
    pub(crate) seq: u64,
    pub(crate) network_tag: [u8; 16],
    pub(crate) interval_secs: u32,
    pub(crate) addrs: Vec<ByteBuf>,
    pub(crate) agent: String,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Leave {
    node_id: [u8; 32],
    timestamp_secs: u64,
    seq: u64,
    network_tag: [u8; 16],
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Suspicion {
    node_id: [u8; 32],
    timestamp_secs: u64,
    seq: u64,
    network_tag: [u8; 16],
    suspect: [u8; 32],
    suspect_seq: u64,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Whoami {
    proof: Option<[u8; 32]>,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct ListPeers {
    proof: Option<[u8; 32]>,
    max_entries: u32,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Status {
    proof: Option<[u8; 32]>,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Error {
    code: u16,
    message: String,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Iam {
    protocol_versions: Vec<u16>,
    about: Option<ByteBuf>,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Page {
    pub(crate) items: ByteBuf,
    pub(crate) more: bool,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct AboutV1 {
    node_id: [u8; 32],
    agent: String,
    network_tag: [u8; 16],
    features: Vec<String>,
    table_size: u64,
    announcement: ByteBuf,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct EntryV1 {
    signed: ByteBuf,
    age_ms: u64,
    source: Source,
    verified_age_ms: Option<u64>,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct ReportV1 {
    uptime_secs: u64,
    table_size: u64,
    neighbours: Vec<ByteBuf>,
    isolated: bool,
    channels: Vec<(String, String)>,
    counters: Vec<(String, u64)>,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct TicketV1 {
    network_tag: [u8; 16],
    peers: Vec<TicketPeer>,
    invitation: Option<(String, String)>,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct TicketPeer {
    node_id: [u8; 32],
    addrs: Vec<ByteBuf>,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Introducers {
    proof: Option<[u8; 32]>,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Explain {
    proof: Option<[u8; 32]>,
    node_id: [u8; 32],
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct IntroducersReportV1 {
    table_size: u64,
    n_introducers: u64,
    introducers: Vec<ByteBuf>,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct IntroducerV1 {
    node_id: [u8; 32],
    neighbour: bool,
    n_entries: u64,
    n_unverified: u64,
    quota: u64,
    room: u32,
    squeeze: u32,
    dials: u32,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct ExplanationV1 {
    node_id: [u8; 32],
    listed: bool,
    entry: Option<ByteBuf>,
    neighbour: bool,
    configured: bool,
    introducer: Option<ByteBuf>,
    author_budget: Option<(u32, u64)>,
    last_dial: Option<(u64, String)>,
    next_dial: Option<(u64, String)>,
    last_refusal: Option<(u64, String, Option<[u8; 32]>)>,
    departed: Option<(u64, String, u64, u64)>,
    lost: Option<(u64, u64)>,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Discover {
    proof: Option<[u8; 32]>,
    items: ByteBuf,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct DiscoverReportV1 {
    n_new: u64,
    n_newer: u64,
    n_known: u64,
    refused: Vec<(String, u64)>,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Put {
    proof: Option<[u8; 32]>,
    name: String,
    hash: [u8; 32],
    replace: bool,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Get {
    proof: Option<[u8; 32]>,
    key: Key,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct List {
    proof: Option<[u8; 32]>,
    after: Option<String>,
    max_entries: u32,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Delete {
    proof: Option<[u8; 32]>,
    name: String,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct FromTo {
    proof: Option<[u8; 32]>,
    from: String,
    to: String,
    replace: bool,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Find {
    proof: Option<[u8; 32]>,
    query: String,
    max_entries: u32,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct NamedBlobV1 {
    name: String,
    hash: [u8; 32],
    size: u64,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct NameChangeV1 {
    hash: [u8; 32],
    size: u64,
    n_names: u64,
    replaced: Option<[u8; 32]>,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct States {
    proof: Option<[u8; 32]>,
    max_entries: u32,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Forget {
    proof: Option<[u8; 32]>,
    node_id: [u8; 32],
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum StatedPeer {
    V1(StatedPeerV1),
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct StatedPeerV1 {
    entry: ByteBuf,
    state: String,
    gone_for_ms: u64,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Keyring {
    proof: Option<[u8; 32]>,
    version: u64,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct ChangeSecrets {
    proof: Option<[u8; 32]>,
    change: SecretChange,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum SecretChange {
    Add(Option<String>),
    Use,
    Remove,
    Exclude(Exclusion),
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Exclusion {
    excluded: ByteBuf,
    members: ByteBuf,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum KeyringBody {
    V1(KeyringV1),
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct KeyringV1 {
    operator: [u8; 32],
    version: u64,
    topic: String,
    secrets: Vec<(String, SecretState)>,
    excluded: ByteBuf,
    members: ByteBuf,
    stolen: u64,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum SecretState {
    Removed,
    Accepted,
    Used,
}

//! Wire types of a hypothetical next release: each enum has one more variant at its end.

use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;

use super::released::{
    AboutV1, Announcement, ChangeSecrets, Delete, Discover, DiscoverReportV1, EntryV1, Error,
    Explain, ExplanationV1, Find, Forget, FromTo, Get, Iam, IntroducerV1, Introducers,
    IntroducersReportV1, Keyring, KeyringV1, Leave, List, ListPeers, NameChangeV1, NamedBlobV1,
    Page, Put, ReportV1, StatedPeerV1, States, Status, TicketV1, Whoami,
};

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Gossip {
    Announce(ByteBuf),
    Leave(ByteBuf),
    Suspect(ByteBuf),
    Retract(ByteBuf),
    Praise([u8; 32]),
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum AnnouncementBody {
    V1(Announcement),
    V2(Announcement, u64),
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum LeaveBody {
    V1(Leave),
    V2(Leave, String),
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Addr {
    Relay(String),
    V4([u8; 4], u16),
    V6([u8; 16], u16),
    Capabilities(u64),
    Tags(Vec<(String, String)>),
    Keyring(u64),
    Onion(String),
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
    Reboot(u8),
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
    Forgotten(u8),
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum IntroducersReport {
    V1(IntroducersReportV1),
    V2(IntroducersReportV1, u64),
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Introducer {
    V1(IntroducerV1),
    V2(IntroducerV1, u64),
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Explanation {
    V1(ExplanationV1),
    V2(ExplanationV1, u64),
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum DiscoverReport {
    V1(DiscoverReportV1),
    V2(DiscoverReportV1, u64),
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum NamedBlob {
    V1(NamedBlobV1),
    V2(NamedBlobV1, u64),
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum NameChange {
    V1(NameChangeV1),
    V2(NameChangeV1, u64),
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum About {
    V1(AboutV1),
    V2(AboutV1, bool),
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Entry {
    V1(EntryV1),
    V2(EntryV1, u32),
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Source {
    Own,
    Gossip,
    Told([u8; 32]),
    Mdns(u8),
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Report {
    V1(ReportV1),
    V2(ReportV1, u64),
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Ticket {
    V1(TicketV1),
    V2([u8; 32], [u8; 32], Vec<([u8; 32], Vec<ByteBuf>)>),
    V3(TicketV1, String),
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct LongerLeave {
    pub(crate) version: u8,
    pub(crate) leave: Leave,
    pub(crate) reason: u8,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum StatedPeer {
    V1(StatedPeerV1),
    V2(StatedPeerV1, u64),
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum KeyringBody {
    V1(KeyringV1),
    V2(KeyringV1, u64),
}

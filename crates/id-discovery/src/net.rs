//! Layer 2: the machine's network, and the state that the protocols of layer 3 share.

pub(crate) mod access;
pub(crate) mod address_book;
pub(crate) mod admission;
pub(crate) mod advertise;
pub(crate) mod announce;
pub(crate) mod arrivals;
pub(crate) mod canary;
pub(crate) mod clock;
pub(crate) mod closer;
pub(crate) mod context;
pub(crate) mod hosts;
pub(crate) mod http;
pub(crate) mod hubs;
pub(crate) mod interfaces;
pub(crate) mod joins;
pub(crate) mod knock;
pub(crate) mod peer_ip;
pub(crate) mod relay_preset;
pub(crate) mod relays;
pub(crate) mod resolver;
pub(crate) mod status;
pub(crate) mod supervisor;

pub(crate) use self::{
    access::Access,
    address_book::{AddressBook, Routes},
    admission::Evidence,
    advertise::Advertiser,
    announce::AnnounceAddrs,
    clock::Clock,
    context::{Context, KeyringHints},
    hosts::HostConfig,
    interfaces::Interfaces,
    status::GossipCount,
    supervisor::{Supervisor, contain, tracked},
};
pub(crate) use id_client::hosts::plain_quic;

use iroh::endpoint::{RecvStream, SendStream, VarInt};

/// Closes both halves of a stream with an error code.
pub(crate) fn refuse((mut send, mut recv): (SendStream, RecvStream), code: VarInt) {
    // An error means that the stream is closed already.
    let _ = send.reset(code);
    let _ = recv.stop(code);
}

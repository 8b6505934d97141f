//! Layer 2: the machine's network, and the state that the protocols of layer 3 share.

pub(crate) mod access;
pub(crate) mod address_book;
pub(crate) mod advertise;
pub(crate) mod announce;
pub(crate) mod clock;
pub(crate) mod context;
pub(crate) mod hosts;
pub(crate) mod interfaces;
mod peer_ip;
pub(crate) mod relay_preset;
pub(crate) mod relays;
mod resolver;
pub(crate) mod status;

pub(crate) use self::{
    access::Access,
    address_book::{AddressBook, Routes},
    advertise::{Advertised, Advertiser},
    announce::AnnounceAddrs,
    clock::Clock,
    context::{Context, KeyringHints},
    hosts::HostConfig,
    interfaces::Interfaces,
    status::GossipCount,
};

use iroh::endpoint::{RecvStream, SendStream, VarInt};

/// Closes both halves of a stream with an error code.
pub(crate) fn refuse((mut send, mut recv): (SendStream, RecvStream), code: VarInt) {
    // An error means that the stream is closed already.
    let _ = send.reset(code);
    let _ = recv.stop(code);
}

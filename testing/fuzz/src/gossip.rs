//! Frames of a gossip link, and the membership that receives their messages.

use id_node::untrusted::{gossip_frame, membership_script};

use crate::Outcome;

pub(crate) fn frame(bytes: &[u8]) -> Outcome {
    if gossip_frame(bytes) { Outcome::Understood } else { Outcome::Refused }
}

pub(crate) fn script(bytes: &[u8]) -> Outcome {
    Outcome::understood_if(membership_script(bytes))
}

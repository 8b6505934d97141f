//! Frames of a gossip link, and the notices among them.

use id_node::untrusted::gossip_frame;

use crate::Outcome;

pub(crate) fn frame(bytes: &[u8]) -> Outcome {
    if gossip_frame(bytes) { Outcome::Understood } else { Outcome::Refused }
}

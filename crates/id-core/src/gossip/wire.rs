//! The frames of iroh-gossip 0.101: validation on receipt, and a length check before sending.
//!
//! iroh-gossip's network layer accepts frames that it cannot forward. It reads up to 4096 bytes but
//! writes at most 4095, and output can be longer than input: a hop count grows by a byte, a `Join`
//! becomes a `ForwardJoin`, or peers from two messages end up in one shuffle. After such a write
//! fails, it silently sends nothing more to that neighbour. This module admits nothing that could
//! produce an oversized frame.

use id_proto::{GossipMessage, NetworkTag, iroh_base::PublicKey};
use iroh_gossip::{
    TopicId,
    proto::{self, PeerData},
};
use serde::{Deserialize, Serialize};

use super::notice::Notice;
use crate::overlay::Priority;

/// Maximum length of a frame, in bytes. Origin: iroh-gossip's `write_frame` rejects longer frames.
pub const MAX_FRAME: usize = proto::DEFAULT_MAX_MESSAGE_SIZE - 1;
/// Maximum length of a message in an application topic, in bytes.
///
/// Origin: an iroh-gossip frame holds 4095 bytes, of which up to 40 are overhead.
pub const MAX_MESSAGE_LEN: usize = 4000;
/// Maximum length of a peer's encoded addresses; longer ones are dropped. Origin: nine of the
/// longest addresses and a relay take 440 bytes, and eight such peers fit into a frame.
pub const MAX_PEER_DATA: usize = 440;
/// Maximum number of peers in a message; the rest are dropped. Origin: iroh-gossip sends at most 8.
const MAX_NODES: usize = 8;
/// The hop count at which a message is dropped. Origin: iroh-gossip's counter would overflow.
const LAST_ROUND: u16 = u16::MAX;
/// The prefix of a `Disconnect`.
const DISCONNECT_PREFIX: [u8; 2] = [0, 5];
/// A `ShuffleReply` without peers.
pub(super) const EMPTY_SHUFFLE_REPLY: [u8; 3] = [0, 3, 0];

/// A message of iroh-gossip's state machine.
pub type Message = proto::Message<PublicKey>;

/// The parameters for decoding a topic's frames.
#[derive(Debug, Clone, Copy)]
pub struct FrameRules {
    /// The topic to which the frames belong.
    pub topic: TopicId,
    /// Maximum length of a payload that is forwarded, in bytes.
    pub max_len: usize,
}

/// A decoded and classified frame.
#[derive(Debug)]
pub enum InboundFrame {
    /// Any other message for the state machine.
    Message(Box<Message>),
    /// A broadcast, and its claimed author if it looks like a membership statement.
    Statement {
        /// The broadcast.
        message: Box<Message>,
        /// The claimed author, which is not verified yet.
        author: Option<[u8; 32]>,
        /// The claimed network tag.
        tag: Option<NetworkTag>,
        /// Whether the statement is an announcement.
        is_announcement: bool,
    },
    /// A `ShuffleReply`. A peer also sends one when it refuses a request.
    ShuffleReply(Box<Message>),
    /// A `Join` or a high-priority `Neighbor` request, which HyParView always accepts.
    Request(Box<Message>),
    /// A `Disconnect`.
    Disconnect(Box<Message>),
    /// One of this crate's protocol extensions.
    Notice(Notice),
    /// A payload longer than `max_len`. It is not forwarded.
    TooLong(Vec<u8>),
    /// A broadcast that has reached the hop limit.
    HopLimit,
}

/// The error for a frame that cannot be decoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("malformed gossip frame")]
pub struct Malformed;

/// Decodes and classifies a frame. Also returns its cost for rate limiting, in messages.
pub fn decode(rules: FrameRules, frame: &[u8]) -> Result<(InboundFrame, u32), Malformed> {
    let FrameRules { topic, max_len } = rules;
    let (wire, _) = postcard::take_from_bytes::<Wire<'_>>(frame).map_err(|_| Malformed)?;
    let mut cost = wire.cost();
    let inbound = match wire {
        Wire::Gossip(Broadcast::Gossip { content, .. }) if content.len() > max_len => {
            InboundFrame::TooLong(content.to_vec())
        }
        Wire::Gossip(Broadcast::Gossip { scope: Scope::Swarm(LAST_ROUND), .. }) => {
            InboundFrame::HopLimit
        }
        Wire::Gossip(Broadcast::Gossip { content, .. }) => {
            let author = GossipMessage::claimed_author(content);
            InboundFrame::Statement {
                message: read(topic, frame)?,
                author,
                tag: GossipMessage::claimed_tag(content),
                is_announcement: is_announcement(content),
            }
        }
        Wire::Gossip(_) => match Notice::from_frame(frame) {
            Some(notice) => {
                cost = notice.cost();
                InboundFrame::Notice(notice)
            }
            None => InboundFrame::Message(read(topic, frame)?),
        },
        Wire::Swarm(Swarm::Disconnect { .. }) => InboundFrame::Disconnect(read(topic, frame)?),
        Wire::Swarm(swarm) => {
            let (is_request, is_reply) =
                (swarm.is_request(), matches!(swarm, Swarm::ShuffleReply(_)));
            let bytes = postcard::to_stdvec(&Wire::Swarm(swarm.truncated()));
            let message = read(topic, &bytes.map_err(|_| Malformed)?)?;
            match (is_request, is_reply) {
                (true, _) => InboundFrame::Request(message),
                (_, true) => InboundFrame::ShuffleReply(message),
                _ => InboundFrame::Message(message),
            }
        }
    };
    Ok((inbound, cost))
}

/// Decodes a frame into iroh-gossip's message type, which has no public constructor.
pub(super) fn read(topic: TopicId, frame: &[u8]) -> Result<Box<Message>, Malformed> {
    let bytes = [topic.as_bytes(), frame].concat();
    postcard::from_bytes(&bytes).map(Box::new).map_err(|_| Malformed)
}

/// Encodes a message without the length prefix. Returns `None` if it exceeds [`MAX_FRAME`].
pub(super) fn write(message: &Message) -> Option<Vec<u8>> {
    let mut bytes = postcard::to_stdvec(message).ok()?;
    let frame = bytes.split_off(size_of::<TopicId>());
    (frame.len() <= MAX_FRAME).then_some(frame)
}

/// Returns whether `frame` is a Plumtree message, which only neighbours should get. iroh-gossip
/// remembers every sender of a broadcast, and would redial each of them for every later broadcast.
pub fn is_plumtree(frame: &[u8]) -> bool {
    frame.first() == Some(&1)
}

pub(super) fn is_broadcast(frame: &[u8]) -> bool {
    frame.starts_with(&[1, 0])
}

pub(super) fn is_graft(frame: &[u8]) -> bool {
    frame.starts_with(&[1, 2])
}

/// Returns whether a membership statement is a `GossipMessage::Announce`.
pub(super) fn is_announcement(content: &[u8]) -> bool {
    content.first() == Some(&0)
}

/// Returns whether a membership statement is a `GossipMessage::Announce` or `Leave`.
pub fn is_about_author(content: &[u8]) -> bool {
    matches!(content.first(), Some(0 | 1))
}

/// Liveness ping: an empty `IHave`. The QUIC ACK is the reply.
pub(crate) const PING: [u8; 3] = [1, 3, 0];

/// `Disconnect` by a node that stays in the topic.
pub(super) const DISCONNECT: [u8; 4] = [0, 5, 1, 0];

/// `Disconnect` by a node that leaves the topic.
pub(super) const QUIT: [u8; 4] = [0, 5, 0, 0];

/// `Neighbor` of low priority, without addresses.
pub(super) const LOW_PRIORITY_REQUEST: [u8; 4] = [0, 4, 1, 0];

/// A `Graft` without a message id, which only adds its sender to Plumtree's eager peers.
pub(super) const GRAFT: [u8; 4] = [1, 2, 0, 0];

/// `Prune`, the response to a duplicate.
pub(super) const PRUNE: [u8; 2] = [1, 1];

/// Plumtree's message id: the hash of the payload.
pub type MessageId = [u8; 32];

/// Returns the id of the broadcast in `frame`, unless it has none or is for neighbours only.
pub fn message_id(frame: &[u8]) -> Option<MessageId> {
    match postcard::from_bytes(frame) {
        Ok(Wire::Gossip(Broadcast::Gossip { id, scope: Scope::Swarm(_), .. })) => Some(id),
        _ => None,
    }
}

/// Encodes an `IHave`. It claims the maximum hop count, so that Plumtree's optimisation never
/// prefers this node to a faster sender.
pub fn ihave(contents: &[MessageId]) -> Option<Vec<u8>> {
    let contents = contents.iter().map(|id| (*id, LAST_ROUND)).collect();
    postcard::to_stdvec(&Wire::Gossip(Broadcast::IHave(contents))).ok()
}

/// Encodes a `Neighbor` request with this node's addresses.
pub(super) fn neighbour_request(priority: Priority, data: &PeerData) -> Option<Vec<u8>> {
    let priority = match priority {
        Priority::High => WirePriority::High,
        Priority::Low => WirePriority::Low,
    };
    let addrs = Some(data.as_bytes()).filter(|addrs| !addrs.is_empty());
    postcard::to_stdvec(&Wire::Swarm(Swarm::Neighbor { priority, addrs })).ok()
}

/// Returns the payload of a broadcast.
pub(super) fn content(message: &Message) -> Vec<u8> {
    match postcard::from_bytes(&write(message).unwrap_or_default()) {
        Ok(Wire::Gossip(Broadcast::Gossip { content, .. })) => content.to_vec(),
        _ => Vec::new(),
    }
}

/// Returns the ids of the broadcasts that `message` carries or advertises.
pub(super) fn offered(message: &Message) -> Vec<MessageId> {
    match postcard::from_bytes(&write(message).unwrap_or_default()) {
        Ok(Wire::Gossip(Broadcast::Gossip { id, .. })) => vec![id],
        Ok(Wire::Gossip(Broadcast::IHave(ids))) => ids.into_iter().map(|(id, _)| id).collect(),
        _ => Vec::new(),
    }
}

pub(super) fn is_forward_join(frame: &[u8]) -> bool {
    frame.starts_with(&[0, 1])
}

pub(super) fn is_join(message: &Message) -> bool {
    write(message).is_some_and(|frame| frame.starts_with(&[0, 0]))
}

/// Returns whether `frame` is a `Neighbor` message.
pub(super) fn is_neighbour_request(frame: &[u8]) -> bool {
    frame.starts_with(&[0, 4])
}

/// Returns whether `frame` is a `Disconnect`, which ends its stream.
pub fn is_last(frame: &[u8]) -> bool {
    frame.starts_with(&DISCONNECT_PREFIX)
}

#[derive(Debug, Serialize, Deserialize)]
enum Wire<'a> {
    #[serde(borrow)]
    Swarm(Swarm<'a>),
    #[serde(borrow)]
    Gossip(Broadcast<'a>),
}

#[derive(Debug, Serialize, Deserialize)]
enum Swarm<'a> {
    Join(#[serde(borrow)] AddrBytes<'a>),
    ForwardJoin {
        #[serde(borrow)]
        node: Node<'a>,
        ttl: u16,
    },
    Shuffle {
        origin: [u8; 32],
        #[serde(borrow)]
        nodes: Vec<Node<'a>>,
        ttl: u16,
    },
    ShuffleReply(#[serde(borrow)] Vec<Node<'a>>),
    Neighbor {
        priority: WirePriority,
        #[serde(borrow)]
        addrs: AddrBytes<'a>,
    },
    Disconnect {
        alive: bool,
        respond: bool,
    },
}

/// A peer's encoded addresses (`PeerData`), opaque to the state machine.
type AddrBytes<'a> = Option<&'a [u8]>;

#[derive(Debug, Serialize, Deserialize)]
struct Node<'a> {
    id: [u8; 32],
    #[serde(borrow)]
    addrs: AddrBytes<'a>,
}

#[derive(Debug, Serialize, Deserialize)]
enum WirePriority {
    High,
    Low,
}

#[derive(Debug, Serialize, Deserialize)]
enum Broadcast<'a> {
    Gossip { id: MessageId, content: &'a [u8], scope: Scope },
    Prune,
    Graft { id: Option<MessageId>, round: u16 },
    IHave(Vec<(MessageId, u16)>),
}

#[derive(Debug, Serialize, Deserialize)]
enum Scope {
    Swarm(u16),
    Neighbors,
}

impl Wire<'_> {
    fn cost(&self) -> u32 {
        let n_parts = match self {
            Self::Swarm(Swarm::Shuffle { nodes, .. } | Swarm::ShuffleReply(nodes)) => nodes.len(),
            Self::Gossip(Broadcast::IHave(ids)) => ids.len(),
            _ => 1,
        };
        n_parts.max(1) as u32
    }
}

impl Swarm<'_> {
    fn is_request(&self) -> bool {
        matches!(self, Self::Join(_) | Self::Neighbor { priority: WirePriority::High, .. })
    }

    /// Truncates the message, so that every message derived from it fits into a frame.
    fn truncated(mut self) -> Self {
        match &mut self {
            Self::Join(addrs) | Self::Neighbor { addrs, .. } => drop_unusable(addrs),
            Self::ForwardJoin { node, .. } => drop_unusable(&mut node.addrs),
            Self::Shuffle { nodes, .. } | Self::ShuffleReply(nodes) => {
                nodes.truncate(MAX_NODES);
                nodes.iter_mut().for_each(|node| drop_unusable(&mut node.addrs));
            }
            Self::Disconnect { .. } => {}
        }
        self
    }
}

/// Drops oversized addresses, and empty ones, which the state machine would store too.
fn drop_unusable(addrs: &mut AddrBytes<'_>) {
    *addrs = addrs.filter(|addrs| (1..=MAX_PEER_DATA).contains(&addrs.len()));
}

#[cfg(test)]
mod tests;

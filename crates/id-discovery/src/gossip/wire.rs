//! The frames of iroh-gossip 0.101, judged before its state sees them, and measured before they leave.
//!
//! iroh-gossip's own network code reads frames that it can't write again. It reads 4096 bytes and writes
//! one less; and what it writes can be longer than what it read: a message one hop further on, a newcomer
//! who is introduced to others, the peers of two messages together in a third. Writing such a frame fails,
//! and it then sends nothing more to that neighbour, without a word. Here nothing gets in that would make
//! too long a frame on its way out.

use id_proto::{GossipMessage, iroh_base::PublicKey};
use iroh_gossip::{
    TopicId,
    proto::{self, PeerData},
};
use serde::{Deserialize, Serialize};

use super::notice::Notice;
use crate::core::overlay::Priority;

/// Longest frame that any member can have written, in bytes. Origin: iroh-gossip's `write_frame`.
pub(super) const MAX_FRAME: usize = proto::DEFAULT_MAX_MESSAGE_SIZE - 1;
/// Most bytes that say where a peer is; longer ones are left out. Origin: nine of the longest addresses
/// and a relay take 440, and eight peers with as much fit into a frame.
pub(super) const MAX_PLACES: usize = 440;
/// Most peers in a message; the rest is left out. Origin: iroh-gossip sends at most 8.
const MAX_NODES: usize = 8;
/// The hop after which a message is not sent on. Origin: iroh-gossip counts no further.
const LAST_ROUND: u16 = u16::MAX;
/// `Swarm`, `Disconnect`.
const DISCONNECT: [u8; 2] = [0, 5];
/// `Swarm`, `ShuffleReply`, no peers.
pub(super) const SHUFFLE_REPLY_OF_NOBODY: [u8; 3] = [0, 3, 0];

pub(crate) type Message = proto::Message<PublicKey>;

/// What is said in a topic.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Rules {
    pub(crate) topic: TopicId,
    /// Longest content that is sent on, in bytes.
    pub(crate) max_len: usize,
}

/// What a frame turned out to be.
#[derive(Debug)]
pub(crate) enum InboundFrame {
    /// For the state of gossip.
    Message(Box<Message>),
    /// A content that may be a statement, and whose it claims to be.
    Statement { message: Box<Message>, author: Option<[u8; 32]> },
    /// A message that names others, such as who refuses somebody a place sends.
    Introduction(Box<Message>),
    /// A message from somebody who asks to be a neighbour and can't be denied.
    Request(Box<Message>),
    /// A `Disconnect`.
    Goodbye(Box<Message>),
    /// An extension of ours.
    Notice(Notice),
    /// A content that is none of ours: not sent on.
    TooLong(Vec<u8>),
    /// Nothing that anybody needs.
    Nothing,
}

/// A frame that can't be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a frame that can't be read")]
pub(crate) struct Malformed;

/// Judges a frame, and says what it costs, in messages.
pub(crate) fn judge(rules: Rules, frame: &[u8]) -> Result<(InboundFrame, u32), Malformed> {
    let Rules { topic, max_len } = rules;
    let (wire, _) = postcard::take_from_bytes::<Wire<'_>>(frame).map_err(|_| Malformed)?;
    let cost = wire.cost();
    let heard = match wire {
        Wire::Gossip(Broadcast::Gossip { content, .. }) if content.len() > max_len => {
            InboundFrame::TooLong(content.to_vec())
        }
        Wire::Gossip(Broadcast::Gossip { scope: Scope::Swarm(LAST_ROUND), .. }) => {
            InboundFrame::Nothing
        }
        Wire::Gossip(Broadcast::Gossip { content, .. }) => {
            let author = GossipMessage::claimed_author(content);
            InboundFrame::Statement { message: read(topic, frame)?, author }
        }
        Wire::Gossip(_) => match Notice::from_frame(frame) {
            Some(notice) => InboundFrame::Notice(notice),
            None => InboundFrame::Message(read(topic, frame)?),
        },
        Wire::Swarm(Swarm::Disconnect { .. }) => InboundFrame::Goodbye(read(topic, frame)?),
        Wire::Swarm(swarm) => {
            let (is_request, is_reply) =
                (swarm.is_request(), matches!(swarm, Swarm::ShuffleReply(_)));
            let bytes = postcard::to_stdvec(&Wire::Swarm(swarm.shortened()));
            let message = read(topic, &bytes.map_err(|_| Malformed)?)?;
            match (is_request, is_reply) {
                (true, _) => InboundFrame::Request(message),
                (_, true) => InboundFrame::Introduction(message),
                _ => InboundFrame::Message(message),
            }
        }
    };
    Ok((heard, cost))
}

/// The real crate's message; it can only be made of bytes.
pub(super) fn read(topic: TopicId, frame: &[u8]) -> Result<Box<Message>, Malformed> {
    let bytes = [topic.as_bytes(), frame].concat();
    postcard::from_bytes(&bytes).map(Box::new).map_err(|_| Malformed)
}

/// The frame of a message, without its length; none if it is longer than others read and write.
pub(super) fn write(message: &Message) -> Option<Vec<u8>> {
    let mut bytes = postcard::to_stdvec(message).ok()?;
    let frame = bytes.split_off(size_of::<TopicId>());
    (frame.len() <= MAX_FRAME).then_some(frame)
}

/// Whether a frame is for neighbours alone. iroh-gossip's state remembers everybody who sent it a content, and would have each dialled
/// for every later one.
pub(crate) fn is_for_neighbours(frame: &[u8]) -> bool {
    frame.first() == Some(&1)
}

/// What a neighbour is sent for a sign of life, which is QUIC's to give: `Gossip`, `IHave`, nothing.
pub(super) const PING: [u8; 3] = [1, 3, 0];

/// What a neighbour is told that is one no more: `Disconnect` by somebody who lives.
pub(super) const GOODBYE: [u8; 4] = [0, 5, 1, 0];

/// `Disconnect` by a node that leaves the topic.
pub(super) const QUIT: [u8; 4] = [0, 5, 0, 0];

/// `Neighbor` of low priority, without addresses.
pub(super) const LOW_PRIORITY_REQUEST: [u8; 4] = [0, 4, 1, 0];

/// `Graft` of no content, which adds its sender to Plumtree's eager peers.
pub(super) const GRAFT: [u8; 4] = [1, 2, 0, 0];

/// The hash of a content, which neighbours ask for it by.
pub(super) type ContentId = [u8; 32];

/// Which content a frame brings; none if it brings none that is sent on.
pub(super) fn content_of(frame: &[u8]) -> Option<ContentId> {
    match postcard::from_bytes(frame) {
        Ok(Wire::Gossip(Broadcast::Gossip { id, scope: Scope::Swarm(_), .. })) => Some(id),
        _ => None,
    }
}

/// The frame that tells a neighbour of contents. It says that they come from far away, so that nobody prefers us for
/// them to whoever was faster.
pub(super) fn ihave(contents: &[ContentId]) -> Option<Vec<u8>> {
    let contents = contents.iter().map(|id| (*id, LAST_ROUND)).collect();
    postcard::to_stdvec(&Wire::Gossip(Broadcast::IHave(contents))).ok()
}

/// What asks for a place among somebody's neighbours, and says where we are.
pub(super) fn neighbour_request(priority: Priority, data: &PeerData) -> Option<Vec<u8>> {
    let priority = match priority {
        Priority::High => WirePriority::High,
        Priority::Low => WirePriority::Low,
    };
    let places = Some(data.as_bytes()).filter(|places| !places.is_empty());
    postcard::to_stdvec(&Wire::Swarm(Swarm::Neighbor { priority, places })).ok()
}

/// Returns the contents that the sender of `message` shows it has.
pub(super) fn offered(message: &Message) -> Vec<ContentId> {
    match postcard::from_bytes(&write(message).unwrap_or_default()) {
        Ok(Wire::Gossip(Broadcast::Gossip { id, .. })) => vec![id],
        Ok(Wire::Gossip(Broadcast::IHave(ids))) => ids.into_iter().map(|(id, _)| id).collect(),
        _ => Vec::new(),
    }
}

/// Returns whether `frame` is a `Neighbor` message.
pub(super) fn is_neighbour_request(frame: &[u8]) -> bool {
    frame.starts_with(&[0, 4])
}

/// Whether `frame` is the last one of its stream.
pub(super) fn is_last(frame: &[u8]) -> bool {
    frame.starts_with(&DISCONNECT)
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
        places: AddrBytes<'a>,
    },
    Disconnect {
        alive: bool,
        respond: bool,
    },
}

/// Where a peer is, in words that only iroh-gossip's network code knows.
type AddrBytes<'a> = Option<&'a [u8]>;

#[derive(Debug, Serialize, Deserialize)]
struct Node<'a> {
    id: [u8; 32],
    #[serde(borrow)]
    places: AddrBytes<'a>,
}

#[derive(Debug, Serialize, Deserialize)]
enum WirePriority {
    High,
    Low,
}

#[derive(Debug, Serialize, Deserialize)]
enum Broadcast<'a> {
    Gossip { id: ContentId, content: &'a [u8], scope: Scope },
    Prune,
    Graft { id: Option<ContentId>, round: u16 },
    IHave(Vec<(ContentId, u16)>),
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

    /// The same, so short that whatever is made of it fits into a frame.
    fn shortened(mut self) -> Self {
        match &mut self {
            Self::Join(places) | Self::Neighbor { places, .. } => shorten(places),
            Self::ForwardJoin { node, .. } => shorten(&mut node.places),
            Self::Shuffle { nodes, .. } | Self::ShuffleReply(nodes) => {
                nodes.truncate(MAX_NODES);
                nodes.iter_mut().for_each(|node| shorten(&mut node.places));
            }
            Self::Disconnect { .. } => {}
        }
        self
    }
}

/// Gossip remembers even that a peer says nothing of its place, so that is left out as well.
fn shorten(places: &mut AddrBytes<'_>) {
    *places = places.filter(|places| (1..=MAX_PLACES).contains(&places.len()));
}

#[cfg(test)]
mod tests;

//! A gossip link to one real node. It implements the section "A minimal gossip member" of
//! docs/internals/protocol.md.

use anyhow::Result;
use id_proto::{GossipMessage, Network, iroh_base::EndpointAddr};
use iroh::{
    Endpoint,
    endpoint::{Connection, SendStream},
};

use super::Shared;

/// An encoded HyParView `Neighbor` request with high priority and no addresses.
const NEIGHBOUR: &[u8] = &[0, 4, 0, 0];
/// An encoded HyParView `Disconnect` from a member that is leaving.
const DISCONNECT: &[u8] = &[0, 5, 0, 0];
/// The two enum discriminants with which a broadcast frame starts.
const BROADCAST: [u8; 2] = [1, 0];

#[derive(Debug)]
pub(super) struct Link(SendStream);

impl Link {
    /// Becomes a neighbour of `node`, and passes the broadcasts of the real nodes to `all`.
    pub(super) async fn open(endpoint: &Endpoint, node: EndpointAddr, all: Shared) -> Result<Self> {
        let connection = endpoint.connect(node, iroh_gossip::ALPN).await?;
        let mut link = Self(connection.open_uni().await?);
        link.send(&Network::public().gossip_topic()).await?;
        link.send(NEIGHBOUR).await?;
        tokio::spawn(read(connection, all));
        Ok(link)
    }

    pub(super) async fn broadcast(&mut self, content: Vec<u8>) -> Result<()> {
        let (id, first_round) = (*blake3::hash(&content).as_bytes(), [0_u8, 0]);
        self.send(&postcard::to_stdvec(&(BROADCAST, id, content, first_round))?).await
    }

    pub(super) async fn close(mut self) -> Result<()> {
        self.send(DISCONNECT).await?;
        self.0.finish()?;
        // The node may close the connection first.
        let _ = self.0.stopped().await;
        Ok(())
    }

    async fn send(&mut self, frame: &[u8]) -> Result<()> {
        Ok(self.0.write_all(&[&(frame.len() as u32).to_be_bytes(), frame].concat()).await?)
    }
}

async fn read(connection: Connection, members: Shared) -> Result<()> {
    let mut stream = connection.accept_uni().await?;
    loop {
        let mut len = [0; 4];
        stream.read_exact(&mut len).await?;
        let mut frame = vec![0; usize::from(u16::try_from(u32::from_be_bytes(len))?)];
        stream.read_exact(&mut frame).await?;
        let Ok((BROADCAST, _, content)) = postcard::from_bytes::<(_, [u8; 32], &[u8])>(&frame)
        else {
            continue;
        };
        match GossipMessage::decode(content)? {
            GossipMessage::Announce(it) => members.lock().on_announcement(it.verify()?),
            GossipMessage::Suspect(it) => members.lock().on_suspected(it.verify()?.suspect),
            _ => {}
        }
    }
}

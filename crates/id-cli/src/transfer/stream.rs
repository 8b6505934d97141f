//! From a node to whoever takes bytes in order.

use std::io::Write;

use anyhow::Result;
use bao_tree::io::BaoContentItem;
use id_client::{id_proto::BlobHash, iroh::endpoint::Connection};
use iroh_blobs::{
    Hash,
    get::{
        GetError,
        fsm::{self, AtBlobContent, BlobContentNext, ConnectedNext, EndBlobNext},
    },
    protocol::{ChunkRanges, ChunkRangesExt, GetRequest},
};

use super::{Meter, Peer};

/// What a node sends, and proves, at once. Origin: iroh-blobs' groups of chunks.
pub(super) const GROUP: u64 = 16 << 10;

/// Writes a blob to `out` as it comes, from this byte on, which must be the first of a [`GROUP`]. Each part is
/// checked before it is written, so that what was written is the blob, or its beginning if this ends in an error.
/// Returns how many bytes that were.
pub(crate) async fn stream(
    peer: &Peer,
    hash: BlobHash,
    from: u64,
    out: &mut impl Write,
    meter: &mut Meter,
) -> Result<u64> {
    meter.begin_at(from);
    let connection = peer.connection().await?;
    let failed = |error: GetError| peer.failed("aborted the download", &format!("{error:#}"));
    let asked = peer.patiently(ask(connection, hash, from)).await?;
    let mut content = asked.map_err(failed)?;
    let mut n_bytes = 0;
    let end = loop {
        match peer.patiently(content.next()).await? {
            BlobContentNext::More((next, item)) => {
                if let BaoContentItem::Leaf(leaf) = item.map_err(|error| failed(error.into()))? {
                    out.write_all(&leaf.data)?;
                    n_bytes += leaf.data.len() as u64;
                    meter.at(from + n_bytes);
                }
                content = next;
            }
            BlobContentNext::Done(end) => break end,
        }
    };
    if let EndBlobNext::Closing(closing) = end.next() {
        peer.patiently(closing.next()).await?.map_err(|error| failed(error.into()))?;
    }
    out.flush()?;
    Ok(n_bytes)
}

/// Asks for all behind `from`, and returns what reads the answer.
async fn ask(connection: Connection, hash: BlobHash, from: u64) -> Result<AtBlobContent, GetError> {
    let request = GetRequest::blob_ranges(Hash::from(hash.0), ChunkRanges::bytes(from..));
    let asked = fsm::start(connection, request, Default::default()).next().await?;
    match asked.next().await? {
        ConnectedNext::StartRoot(start) => Ok(start.next().next().await?.0),
        _ => unreachable!("it is a blob that was asked for, and all of it or its end"),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use id_client::iroh::{Endpoint, EndpointAddr};
    use id_node::endpoint::{self, EndpointOptions};

    use super::*;
    use crate::progress::ProgressMode;

    async fn endpoint() -> Endpoint {
        let bind = Some("127.0.0.1:0".parse().unwrap());
        endpoint::bind(EndpointOptions { bind, ..Default::default() }).await.unwrap()
    }

    async fn answer(node: Endpoint, answer: Vec<u8>) {
        let connection = node.accept().await.unwrap().await.unwrap();
        let (mut send, mut recv) = connection.accept_bi().await.unwrap();
        recv.read_to_end(1024).await.unwrap();
        send.write_all(&answer).await.unwrap();
        send.finish().unwrap();
        connection.closed().await;
    }

    /// What is written of a blob that holds `abc`, if somebody answers so who asks for it.
    async fn written(said: Vec<u8>) -> (bool, Vec<u8>) {
        let (node, endpoint) = (endpoint().await, endpoint().await);
        node.set_alpns(vec![iroh_blobs::ALPN.to_vec()]);
        let addr = EndpointAddr::new(node.id()).with_ip_addr(node.bound_sockets()[0]);
        let answering = tokio::spawn(answer(node.clone(), said));
        let peer = Peer::new(endpoint.clone(), addr, Duration::from_secs(20));
        let hash = BlobHash(*Hash::new(b"abc").as_bytes());
        let (mut out, mut meter) = (Vec::new(), Meter::new(ProgressMode::None, "abc", 3));
        let streamed = stream(&peer, hash, 0, &mut out, &mut meter).await;
        endpoint.close().await;
        answering.await.unwrap();
        node.close().await;
        (streamed.is_ok(), out)
    }

    #[tokio::test]
    async fn neither_a_length_nor_a_byte_is_believed_that_the_hash_does_not_prove() {
        let said = |size: u64, data: &[u8]| [&size.to_le_bytes(), data].concat();
        assert_eq!(written(said(3, b"abc")).await, (true, b"abc".to_vec()));
        for lie in [said(0, b""), said(2, b"ab"), said(3, b"abd"), said(4, b"abcd"), said(3, b"ab")]
        {
            assert_eq!(written(lie.clone()).await, (false, vec![]), "{lie:?}");
        }
    }
}

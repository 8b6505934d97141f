//! Verified streaming downloads.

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

/// The unit of verification. Origin: iroh-blobs' chunk groups.
pub(super) const GROUP: u64 = 16 << 10;

/// Streams a blob to `out`, starting at `from`, which must be a multiple of [`GROUP`]. Returns the
/// number of bytes written. Each group is verified before it is written, so after an error `out`
/// holds a valid prefix.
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
    let asked = peer.with_timeout(ask(connection, hash, from)).await?;
    let mut content = asked.map_err(failed)?;
    let mut n_bytes = 0;
    let end = loop {
        match peer.with_timeout(content.next()).await? {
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
        peer.with_timeout(closing.next()).await?.map_err(|error| failed(error.into()))?;
    }
    out.flush()?;
    Ok(n_bytes)
}

/// Requests the bytes starting at `from`, and returns the response reader.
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
    use id_discovery::daemon::endpoint::{self, EndpointOptions};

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

    /// Downloads the blob `abc` from a server that responds with `said`. Returns success and
    /// output.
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
    async fn unverified_data_is_never_written() {
        let said = |size: u64, data: &[u8]| [&size.to_le_bytes(), data].concat();
        assert_eq!(written(said(3, b"abc")).await, (true, b"abc".to_vec()));
        for lie in [said(0, b""), said(2, b"ab"), said(3, b"abd"), said(4, b"abcd"), said(3, b"ab")]
        {
            assert_eq!(written(lie.clone()).await, (false, vec![]), "{lie:?}");
        }
    }
}

//! Receives a pushed blob, within the free space.

use std::io::{self, ErrorKind};

use bytes::Bytes;
use id_proto::BlobHash;
use iroh::endpoint::VarInt;
use iroh_blobs::{Hash, api, protocol::ChunkRanges, store::IROH_BLOCK_SIZE, util::RecvStream};
use tracing::{debug, error};

use super::{Blobs, StoreError, disk::Reservation, open_store::OpenStore};

impl Blobs {
    /// Stores the `ranges` of a blob from `stream`, which starts with the blob's size.
    ///
    /// If the sender fails, the error is [`StoreError::NoBlob`], and the data stays for a resumed
    /// upload. If a write fails, the data is deleted.
    pub(crate) async fn receive(
        &self,
        hash: BlobHash,
        ranges: ChunkRanges,
        mut stream: impl RecvStream,
    ) -> Result<(), StoreError> {
        // Registered first, because a `Put` waits for the upload.
        let begin =
            || async { OpenStore::begin_upload(self.made().await?, hash, self.epoch).await };
        let upload = self.with_room(begin).await?;
        let open_store = upload.open_store().clone();
        let mut header = [0; 8];
        stream.recv_exact(&mut header).await.map_err(|_| StoreError::NoBlob)?;
        let len = match u64::from_le_bytes(header) {
            0 if Hash::from(hash.0) == Hash::EMPTY => return Ok(()),
            0 => return Err(StoreError::NoBlob),
            size => len_of(&ranges, size),
        };
        let reservation = match self.with_room(|| self.disk.reserve(hash, len)).await {
            Ok(reservation) => reservation,
            Err(error) => {
                // Refused uploads must not count towards the limit of unnamed blobs.
                drop(upload);
                let _ = open_store.size_of(&hash).await;
                return Err(error);
            }
        };
        let mut metered = Metered { stream, header: Some(header), reservation, end: None };
        let importing = open_store.store().import_bao_reader(hash.0.into(), ranges, &mut metered);
        let fault = tokio::select! {
            imported = importing => imported.err().map(api::Error::from),
            cause = open_store.failed() => return Err(cause),
        };
        let Some(api::Error::Io(fault)) = fault else { return Ok(()) };
        let (end, kind) = (metered.end, fault.kind());
        drop((metered, upload));
        let cause = match (end, kind) {
            (_, ErrorKind::StorageFull | ErrorKind::QuotaExceeded) => StoreError::Io(kind),
            (Some(StoreError::NoBlob), _) | (None, ErrorKind::InvalidData) => {
                debug!(error = %fault, "an upload was interrupted");
                self.check();
                return Err(StoreError::NoBlob);
            }
            (Some(cause), _) => cause,
            (None, _) => self.disk.diagnose().await,
        };
        error!(error = %fault, %cause, "cannot store a blob; deleting its partial data");
        open_store.discard(hash);
        self.sweep().await;
        Err(cause)
    }
}

/// Returns at least the number of bytes that `ranges` of a blob of `size` bytes write.
fn len_of(ranges: &ChunkRanges, size: u64) -> u64 {
    let offset = |chunk: u64| chunk.saturating_mul(1024).min(size);
    let lens = ranges.boundaries().chunks(2).map(|pair| {
        let end = pair.get(1).map_or(size, |end| offset(end.0));
        // A range may end within a chunk group, or beyond the blob, which selects the last chunk.
        (end - offset(pair[0].0)).saturating_add(IROH_BLOCK_SIZE.bytes() as u64)
    });
    lens.fold(0, u64::saturating_add).min(size)
}

/// The stream of an upload, which fails if the rest no longer fits.
struct Metered<R> {
    stream: R,
    /// The blob's size, which was read ahead.
    header: Option<[u8; 8]>,
    reservation: Reservation,
    /// The reason why the stream has failed.
    end: Option<StoreError>,
}

impl<R> Metered<R> {
    async fn record<T>(&mut self, received: io::Result<T>, len: usize) -> io::Result<T> {
        let received = received.inspect_err(|_| self.end = Some(StoreError::NoBlob))?;
        let room = self.reservation.receive(len as u64).await;
        self.end = room.err();
        room.map(|()| received).map_err(io::Error::other)
    }
}

impl<R: RecvStream> RecvStream for Metered<R> {
    async fn recv_bytes(&mut self, len: usize) -> io::Result<Bytes> {
        let received = self.stream.recv_bytes(len).await;
        let len = received.as_ref().map_or(0, Bytes::len);
        self.record(received, len).await
    }

    async fn recv_bytes_exact(&mut self, len: usize) -> io::Result<Bytes> {
        let received = self.stream.recv_bytes_exact(len).await;
        self.record(received, len).await
    }

    /// Reads the size or a pair of hashes, which do not count as data.
    async fn recv_exact(&mut self, target: &mut [u8]) -> io::Result<()> {
        if let Some(header) = self.header.take_if(|it| it.len() == target.len()) {
            target.copy_from_slice(&header);
            return Ok(());
        }
        let received = self.stream.recv_exact(target).await;
        self.record(received, 0).await
    }

    fn stop(&mut self, code: VarInt) -> io::Result<()> {
        self.stream.stop(code)
    }

    fn id(&self) -> u64 {
        self.stream.id()
    }
}

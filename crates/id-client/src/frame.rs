//! Length-prefixed frames, and their bounded reading.
//!
//! irpc's receiver allocates the claimed length, up to 16 MiB. This reader rejects a length above
//! its limit before allocating, and grows its buffer only as bytes arrive.

use std::io;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// Initial buffer size, in bytes. Origin: fits most requests and small responses; the buffer then
/// doubles as bytes arrive.
const FIRST_ALLOCATION: u64 = 4 * 1024;

/// An error reading a frame. The stream is unusable afterwards.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum FrameError {
    /// The sender claimed a length above the limit. Nothing was allocated.
    #[error("frame too large: {claimed} bytes, the limit is {max}")]
    TooLarge {
        /// The claimed length.
        claimed: u64,
        /// The limit.
        max: usize,
    },
    /// The length prefix exceeds ten bytes or 64 bits.
    #[error("invalid frame length")]
    BadLength,
    /// The stream ended inside a frame.
    #[error("the stream ended inside a frame")]
    Cut,
    /// The stream failed.
    #[error("{0}")]
    Read(#[from] io::Error),
}

/// Reads one frame of at most `max` bytes. Returns its content, or `None` at the end of the stream.
///
/// The length is a postcard varint (LEB128). Not cancel safe: a partly read frame is lost.
pub async fn read_frame<R>(recv: &mut R, max: usize) -> Result<Option<Vec<u8>>, FrameError>
where
    R: AsyncRead + Unpin,
{
    let Some(claimed) = read_length(recv).await? else {
        return Ok(None);
    };
    if claimed > max as u64 {
        return Err(FrameError::TooLarge { claimed, max });
    }
    let mut content = Vec::with_capacity(claimed.min(FIRST_ALLOCATION) as usize);
    recv.take(claimed).read_to_end(&mut content).await?;
    if (content.len() as u64) < claimed {
        return Err(FrameError::Cut);
    }
    Ok(Some(content))
}

/// Writes one frame. Not cancel safe.
pub async fn write_frame<W: AsyncWrite + Unpin>(send: &mut W, content: &[u8]) -> io::Result<()> {
    let mut frame = varint(content.len() as u64);
    frame.extend_from_slice(content);
    send.write_all(&frame).await
}

fn varint(mut value: u64) -> Vec<u8> {
    let mut bytes = Vec::new();
    while value >= 0x80 {
        bytes.push(value as u8 | 0x80);
        value >>= 7;
    }
    bytes.push(value as u8);
    bytes
}

async fn read_length<R: AsyncRead + Unpin>(recv: &mut R) -> Result<Option<u64>, FrameError> {
    let mut length = 0;
    for shift in (0..u64::BITS).step_by(7) {
        let Some(byte) = read_byte(recv).await? else {
            return if shift == 0 { Ok(None) } else { Err(FrameError::Cut) };
        };
        let bits = u64::from(byte & 0x7f);
        let shifted = bits << shift;
        if shifted >> shift != bits {
            return Err(FrameError::BadLength);
        }
        length |= shifted;
        if byte & 0x80 == 0 {
            return Ok(Some(length));
        }
    }
    Err(FrameError::BadLength)
}

async fn read_byte<R: AsyncRead + Unpin>(recv: &mut R) -> io::Result<Option<u8>> {
    let mut byte = [0];
    let n_read = recv.read(&mut byte).await?;
    Ok((n_read == 1).then_some(byte[0]))
}

#[cfg(test)]
mod tests {
    use std::{
        pin::Pin,
        task::{Context, Poll},
    };

    use proptest::prelude::*;
    use tokio::io::ReadBuf;

    use super::*;

    fn read(mut bytes: &[u8], max: usize) -> Result<Option<Vec<u8>>, FrameError> {
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        runtime.block_on(read_frame(&mut bytes, max))
    }

    #[test]
    fn reads_length_prefixed_frame() {
        assert_eq!(read(b"\x03abcrest", 3).unwrap().unwrap(), b"abc");
        assert_eq!(read(b"\x00", 3).unwrap().unwrap(), b"");
    }

    #[test]
    fn end_of_stream_returns_none() {
        assert!(read(b"", 3).unwrap().is_none());
    }

    #[test]
    fn truncated_frame_is_an_error() {
        for bytes in [&b"\x03ab"[..], b"\x03", b"\x80"] {
            assert!(matches!(read(bytes, 3), Err(FrameError::Cut)), "{bytes:?}");
        }
    }

    #[test]
    fn overlong_length_prefix_is_rejected() {
        let eleven_bytes = [[0x80; 10].as_slice(), &[0]].concat();
        let too_many_bits = [[0xff; 9].as_slice(), &[2]].concat();
        for bytes in [eleven_bytes, too_many_bits] {
            assert!(matches!(read(&bytes, 3), Err(FrameError::BadLength)), "{bytes:?}");
        }
    }

    /// A stream that yields a length prefix, and panics if the content is read.
    struct PrefixOnly(Vec<u8>);

    impl AsyncRead for PrefixOnly {
        fn poll_read(
            mut self: Pin<&mut Self>,
            _: &mut Context<'_>,
            buf: &mut ReadBuf<'_>,
        ) -> Poll<io::Result<()>> {
            assert!(buf.remaining() <= 1, "a buffer of {} bytes by claim", buf.remaining());
            buf.put_slice(&[self.0.remove(0)]);
            Poll::Ready(Ok(()))
        }
    }

    #[tokio::test]
    async fn oversized_frame_is_rejected_before_allocation() {
        for claimed in [4, 16 << 20, u64::MAX] {
            let error = read_frame(&mut PrefixOnly(varint(claimed)), 3).await.unwrap_err();
            assert!(matches!(error, FrameError::TooLarge { claimed: c, max: 3 } if c == claimed));
        }
    }

    #[tokio::test]
    async fn claimed_length_is_not_preallocated() {
        let mut bytes = varint(1 << 40);
        bytes.extend([0; 100]);
        let error = read_frame(&mut bytes.as_slice(), usize::MAX).await.unwrap_err();
        assert!(matches!(error, FrameError::Cut));
    }

    proptest! {
        #[test]
        fn arbitrary_input_respects_limit(
            bytes in proptest::collection::vec(any::<u8>(), 0..64),
            max in 0_usize..64,
        ) {
            if let Ok(Some(content)) = read(&bytes, max) {
                prop_assert!(content.len() <= max);
                let framed = [varint(content.len() as u64), content].concat();
                // The prefix may be padded, so the input may be longer than the re-encoded frame.
                prop_assert!(framed.len() <= bytes.len());
            }
        }

        #[test]
        fn frame_round_trips(content in proptest::collection::vec(any::<u8>(), 0..20_000)) {
            let framed = [varint(content.len() as u64), content.clone()].concat();
            prop_assert_eq!(read(&framed, 20_000).unwrap().unwrap(), content);
        }
    }
}

//! The frames that carry a TCP connection on a stream, if both nodes support them.
//!
//! A bare QUIC stream has a fixed window, and its reset discards undelivered data. Frames add a
//! window that the receiver adjusts, and a reset that arrives after the data.

/// Length of a frame's header: its kind, and a big-endian 24-bit value.
pub const HEADER_LEN: usize = 4;
/// The bytes that each side may send before it has received a [`Frame::Credit`].
pub const INITIAL_CREDIT: usize = 32 << 10;
/// Maximum value of a frame.
pub const MAX_VALUE: usize = (1 << 24) - 1;

/// A frame's header.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Frame {
    /// This many bytes of the connection follow, and use as much credit.
    Data(usize),
    /// The receiver of this frame may send this many more bytes.
    Credit(usize),
    /// The sender of this frame returns this much unused credit.
    Release(usize),
    /// No more data follows, as after a TCP FIN.
    Finish,
    /// The connection was reset after the data so far.
    Reset,
}

impl Frame {
    /// Encodes the header.
    ///
    /// # Panics
    ///
    /// Panics if the value exceeds [`MAX_VALUE`].
    pub fn encode(self) -> [u8; HEADER_LEN] {
        let (kind, value) = match self {
            Self::Data(len) => (0, len),
            Self::Credit(len) => (1, len),
            Self::Release(len) => (2, len),
            Self::Finish => (3, 0),
            Self::Reset => (4, 0),
        };
        assert!(value <= MAX_VALUE, "the value of a frame has 24 bits");
        ((kind << 24) | value as u32).to_be_bytes()
    }

    /// Decodes a header. Returns `None` if it is invalid.
    pub fn decode(header: [u8; HEADER_LEN]) -> Option<Self> {
        match (header[0], u32::from_be_bytes(header) as usize & MAX_VALUE) {
            (0, len) => Some(Self::Data(len)),
            (1, len) => Some(Self::Credit(len)),
            (2, len) => Some(Self::Release(len)),
            (3, 0) => Some(Self::Finish),
            (4, 0) => Some(Self::Reset),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_are_pinned() {
        for (frame, header) in [
            (Frame::Data(5), [0, 0, 0, 5]),
            (Frame::Credit(0x01_0203), [1, 1, 2, 3]),
            (Frame::Release(MAX_VALUE), [2, 255, 255, 255]),
            (Frame::Finish, [3, 0, 0, 0]),
            (Frame::Reset, [4, 0, 0, 0]),
        ] {
            assert_eq!((frame.encode(), Frame::decode(header)), (header, Some(frame)));
        }
        assert_eq!([[3, 0, 0, 1], [5, 0, 0, 0]].map(Frame::decode), [None; 2]);
    }
}

//! The QUIC connections that carry streams: their settings and windows.

use std::{future::pending, io, sync::Arc, time::Duration};

use id_proto::services::wire::MAX_MESSAGE_LEN;
use iroh::endpoint::{
    Connection, ConnectionError, ControllerFactory, QuicTransportConfig,
    QuicTransportConfigBuilder, VarInt,
};

use super::congestion;

/// Maximum bytes of a stream that are in transit or, without frames, unread. Origin: 25 MB/s over
/// 100 ms.
const STREAM_WINDOW: u32 = 5 << 19;
/// The same for a connection. Origin: a guess.
const CONNECTION_WINDOW: u32 = 4 * STREAM_WINDOW;
/// Maximum unacknowledged bytes of a connection. Origin: below the peer's window, which reopens only
/// in steps of an eighth. A small write beside bulk transfers would wait for such a step.
const SEND_WINDOW: u64 = 3 * STREAM_WINDOW as u64;
/// Time without a packet after which a connection between members ends. Origin: an outage of two
/// minutes, and the time to find a path again.
const IDLE_TIMEOUT_MILLIS: u32 = 180_000;

/// Returns the settings of an outgoing connection.
pub fn outgoing() -> QuicTransportConfigBuilder {
    QuicTransportConfig::builder()
        .max_concurrent_bidi_streams(0_u32.into())
        .max_concurrent_uni_streams(0_u32.into())
        .datagram_receive_buffer_size(None)
        .stream_receive_window(STREAM_WINDOW.into())
        .receive_window(CONNECTION_WINDOW.into())
        .send_window(SEND_WINDOW)
        .congestion_controller_factory(congestion_control())
}

/// Returns the congestion control of these connections.
pub fn congestion_control() -> Arc<dyn ControllerFactory + Send + Sync> {
    Arc::new(congestion::Factory)
}

/// Makes a connection send a small packet that needs an acknowledgement, and gives it its full
/// window. iroh has no ping, but announces a window that has grown.
pub fn ping(connection: &Connection) {
    connection.set_receive_window((CONNECTION_WINDOW - 1).into());
    connection.set_receive_window(CONNECTION_WINDOW.into());
}

/// Returns the settings of an incoming connection, which has room for one request until
/// [`Carrier::admit`].
pub fn unadmitted() -> QuicTransportConfigBuilder {
    let window = 4 * MAX_MESSAGE_LEN as u32;
    outgoing().max_concurrent_bidi_streams(1_u32.into()).receive_window(window.into())
}

/// Lets a connection survive an outage. Its peer must set the same, and must be watched for
/// failures.
pub fn lasting(transport: QuicTransportConfigBuilder) -> QuicTransportConfigBuilder {
    transport.max_idle_timeout(Some(VarInt::from_u32(IDLE_TIMEOUT_MILLIS).into()))
}

/// A connection, shared by its streams.
#[derive(Debug)]
pub struct Carrier {
    /// The QUIC connection.
    pub connection: Connection,
}

impl Carrier {
    /// Wraps a connection.
    pub fn new(connection: Connection) -> Arc<Self> {
        Arc::new(Self { connection })
    }

    /// Gives an incoming connection its full window.
    pub fn admit(&self) {
        self.connection.set_receive_window(CONNECTION_WINDOW.into());
    }

    pub(super) fn rtt(&self) -> Duration {
        let paths = self.connection.paths();
        let path = paths.iter().find(|it| it.is_selected()).or_else(|| paths.iter().next());
        path.map(|it| it.rtt()).unwrap_or_default()
    }

    /// Waits until the connection fails or its peer is expelled. After an orderly close, buffered
    /// bytes are still delivered.
    pub(super) async fn broken(&self) -> io::Error {
        match self.connection.closed().await {
            error if close_code(&error) == Some(0) => pending().await,
            error => error.into(),
        }
    }
}

/// Returns the code with which the peer has closed a connection.
pub fn close_code(error: &ConnectionError) -> Option<u64> {
    match error {
        ConnectionError::ApplicationClosed(close) => Some(close.error_code.into_inner()),
        _ => None,
    }
}

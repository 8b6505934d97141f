//! The way to this machine's node: a Unix socket, or a named pipe on Windows.
//!
//! A connection carries one request. The node sends its id, and the caller sends one byte: [`RPC`]
//! and a framed request of `id/meta/1`, [`SERVICES`], or [`LINES`] and a frame. The node responds, and
//! closes the connection. The caller cancels the request by closing it.

#[cfg(unix)]
#[path = "socket/unix.rs"]
mod platform;
#[cfg(windows)]
#[path = "socket/windows.rs"]
mod platform;

use std::{
    io,
    path::{Path, PathBuf},
    sync::{Arc, LazyLock},
    time::Duration,
};

use id_proto::{MetaRequest, iroh_base::PublicKey};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWriteExt},
    time::sleep,
};

use self::platform::Stream;
use super::RuntimeFile;
use crate::{AskError, FailKind, frame::write_frame};

/// Precedes a request of `id/meta/1`.
pub const RPC: u8 = 0;
/// Requests the list of services. The response is that of their `List` request.
pub const SERVICES: u8 = 1;
/// Precedes the owner's request to measure the node's lines. The response is one frame.
pub const LINES: u8 = 2;

/// Delay before another attempt while the listener's queue is full. Origin: a guess.
const BUSY_DELAY: Duration = Duration::from_millis(20);

/// The users that a socket serves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Audience {
    /// The data directory's owner, and root.
    Owner,
    /// The users who may not read the network's secret.
    Guests,
}

impl Audience {
    /// Returns the address of the socket beside the `node.json` in `dir`, which names `node` and `pid`.
    pub fn address(self, dir: &Path, node: PublicKey, pid: u32) -> PathBuf {
        let name = match self {
            Self::Owner => "node.sock",
            Self::Guests => "guest.sock",
        };
        if cfg!(windows) {
            format!(r"\\.\pipe\id-{node}-{pid}-{name}").into()
        } else {
            dir.join(name)
        }
    }

    /// Returns the id by which the node's handlers know these callers. It is a hash, so nobody has
    /// its secret key, and no endpoint can pose as them.
    pub fn id(self) -> PublicKey {
        static IDS: LazyLock<[PublicKey; 2]> = LazyLock::new(|| {
            let hashes = (0..=u8::MAX).map(|n| blake3::derive_key("id local callers", &[n]));
            let mut ids = hashes.filter_map(|hash| PublicKey::from_bytes(&hash).ok());
            [(); 2].map(|()| ids.next().expect("half of all hashes are points"))
        });
        IDS[self as usize]
    }

    /// Returns the audience that `caller` stands for, if any.
    pub fn of(caller: &PublicKey) -> Option<Self> {
        [Self::Owner, Self::Guests].into_iter().find(|it| it.id() == *caller)
    }
}

/// A socket of this machine's node. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Socket(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    /// The directory of `node.json`, whose owner the listener must be.
    dir: PathBuf,
    address: PathBuf,
    node: PublicKey,
    audience: Audience,
}

impl Socket {
    pub(super) async fn find(
        dir: PathBuf,
        runtime: &RuntimeFile,
        audience: Audience,
    ) -> Result<Self, AskError> {
        let address = audience.address(&dir, runtime.node_id, runtime.pid);
        let socket = Self(Arc::new(Inner { dir, address, node: runtime.node_id, audience }));
        match socket.try_connect().await {
            Err(error) if error.kind == FailKind::Lost => {
                Err(AskError { kind: FailKind::NoAddress, ..error })
            }
            connected => connected.map(|_| socket),
        }
    }

    pub(crate) fn node(&self) -> PublicKey {
        self.0.node
    }

    pub(crate) fn caller(&self) -> PublicKey {
        self.0.audience.id()
    }

    pub(crate) fn is_guest(&self) -> bool {
        self.0.audience == Audience::Guests
    }

    /// Waits until the node responds.
    pub(crate) async fn greet(&self) -> Result<(), AskError> {
        self.connect().await.map(drop)
    }

    /// Sends `request`, and returns the stream of its response.
    pub(crate) async fn send(&self, request: &MetaRequest) -> Result<Stream, AskError> {
        let mut stream = self.open(RPC).await?;
        write_frame(&mut stream, &request.encode()).await.map_err(|it| self.lost(&it))?;
        Ok(stream)
    }

    /// Requests the list of services, and returns the stream of its messages. Has no timeout.
    pub async fn services(&self) -> Result<impl AsyncRead + Send + Unpin + use<>, AskError> {
        self.open(SERVICES).await
    }

    /// Sends an encoded request to measure lines, and returns the stream of its response. Has no
    /// timeout.
    pub async fn lines(
        &self,
        request: &[u8],
    ) -> Result<impl AsyncRead + Send + Unpin + use<>, AskError> {
        let mut stream = self.open(LINES).await?;
        write_frame(&mut stream, request).await.map_err(|it| self.lost(&it))?;
        Ok(stream)
    }

    async fn open(&self, kind: u8) -> Result<Stream, AskError> {
        let mut stream = self.connect().await?;
        stream.write_u8(kind).await.map_err(|it| self.lost(&it))?;
        Ok(stream)
    }

    async fn connect(&self) -> Result<Stream, AskError> {
        let mut stream = loop {
            match self.try_connect().await? {
                Some(stream) => break stream,
                None => sleep(BUSY_DELAY).await,
            }
        };
        let mut id = [0; PublicKey::LENGTH];
        stream.read_exact(&mut id).await.map_err(|it| self.lost(&it))?;
        if id != *self.0.node.as_bytes() {
            return Err(self.error(FailKind::Handshake, "another node listens there"));
        }
        Ok(stream)
    }

    /// Connects, and checks who listens. Returns `None` if the listener's queue is full.
    async fn try_connect(&self) -> Result<Option<Stream>, AskError> {
        let stream = match platform::connect(&self.0.address).await {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(None),
            stream => stream.map_err(|it| self.lost(&it))?,
        };
        if !platform::is_trusted(&stream, &self.0.dir).map_err(|it| self.lost(&it))? {
            return Err(self.error(FailKind::Handshake, "another user may be listening there"));
        }
        Ok(Some(stream))
    }

    fn lost(&self, error: &io::Error) -> AskError {
        self.error(FailKind::Lost, &error.to_string())
    }

    fn error(&self, kind: FailKind, why: &str) -> AskError {
        AskError::new(kind, format_args!("{}: {why}", self.0.address.display()))
    }
}

//! The TCP connection to a hub, on a line that silently drops large packets.
//!
//! Linux does not probe for such a line by default, so the connection stays stuck behind its first
//! full segment. A new connection announces a smaller segment size, which binds both ends.

use std::{io, net::SocketAddr, time::Duration};

use id_proto::hub::Hub;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpSocket, TcpStream},
};

/// The segment size after a connection was stuck. Origin: tunnels leave more, and it adds only 2 %
/// of headers, so a connection that was stuck for another reason loses little.
const REDUCED: u16 = 1024;
/// The size if that does not help. Origin: TCP's default, which every line carries.
const MINIMAL: u16 = 536;
/// The time within which a connection with reduced segments must be stuck for these to be the
/// cause. Origin: a guess; QUIC repeats the lost packets within seconds.
const RELAPSE_TIME: Duration = Duration::from_secs(60);

/// Returns the segment size that follows a connection which was stuck at this `age`.
pub(super) fn after_stuck(size: Option<u16>, age: Duration) -> u16 {
    if size.is_some() && age < RELAPSE_TIME { MINIMAL } else { REDUCED }
}

/// Connects with at most this segment size, if the system has that option.
pub(super) async fn connect(addr: SocketAddr, size: Option<u16>) -> io::Result<TcpStream> {
    let addr = SocketAddr::new(addr.ip().to_canonical(), addr.port());
    let socket = if addr.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    socket.set_nodelay(true)?;
    #[cfg(unix)]
    if let Some(size) = size {
        // macOS refuses the option before a connection exists, but probes by itself, as does Windows.
        _ = socket2::SockRef::from(&socket).set_tcp_mss(size.into());
    }
    #[cfg(not(unix))]
    let _ = size;
    socket.connect(addr).await
}

/// Makes the connection fail with [`io::ErrorKind::TimedOut`] if its own segments do not arrive.
/// Pings do not show that while the hub's frames still do.
pub(super) fn limit_retransmissions(stream: &TcpStream) {
    #[cfg(any(target_os = "linux", target_os = "android"))]
    {
        /// Origin: four retransmissions on a usual line.
        const TIMEOUT: Duration = Duration::from_secs(6);
        _ = socket2::SockRef::from(stream).set_tcp_user_timeout(Some(TIMEOUT));
    }
    #[cfg(not(any(target_os = "linux", target_os = "android")))]
    let _ = stream;
}

/// Returns whether the hub responds to a small request on a new connection.
pub(super) async fn responds(hub: Hub) -> bool {
    let host = SocketAddr::new(hub.addr.ip(), hub.addr.port());
    let request = format!("GET {} HTTP/1.1\r\nHost: {host}\r\n\r\n", Hub::path(&hub.id));
    let exchange = async {
        let mut stream = connect(hub.addr, Some(MINIMAL)).await?;
        stream.write_all(request.as_bytes()).await?;
        stream.read_u8().await
    };
    exchange.await.is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_prompt_relapse_leads_to_the_minimum() {
        let [soon, late] = [5, 3600].map(Duration::from_secs);
        assert_eq!([soon, late].map(|age| after_stuck(None, age)), [REDUCED; 2]);
        assert_eq!([soon, late].map(|age| after_stuck(Some(REDUCED), age)), [MINIMAL, REDUCED]);
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn segment_size_binds_the_hub_too() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        for (size, is_bound) in [(None, false), (Some(REDUCED), true)] {
            let _client = connect(listener.local_addr().unwrap(), size).await.unwrap();
            let (server, _) = listener.accept().await.unwrap();
            let of_hub = socket2::SockRef::from(&server).tcp_mss().unwrap();
            assert_eq!(of_hub <= REDUCED.into(), is_bound, "{of_hub}");
        }
    }
}

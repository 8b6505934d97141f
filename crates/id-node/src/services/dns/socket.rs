//! A UDP socket that responds from the address to which a query was sent (RFC 2181, section 4.1).

use std::{
    io::{self, IoSliceMut},
    net::{IpAddr, SocketAddr},
};

use noq::udp::{RecvMeta, Transmit, UdpSocketState};
use tokio::{io::Interest, net::UdpSocket};

/// The length of the buffer for [`Socket::receive`], into which the kernel may put several datagrams.
pub(super) const BUFFER_LEN: usize = 1 << 16;

#[derive(Debug)]
pub(super) struct Socket {
    socket: UdpSocket,
    state: UdpSocketState,
    is_wildcard: bool,
}

/// The two addresses of a query.
#[derive(Debug, Clone, Copy)]
pub(super) struct Route {
    pub(super) client: SocketAddr,
    local: Option<IpAddr>,
}

impl Socket {
    pub(super) async fn bind(addr: SocketAddr) -> io::Result<Self> {
        let socket = UdpSocket::bind(addr).await?;
        let state = UdpSocketState::new((&socket).into())?;
        Ok(Self { socket, state, is_wildcard: addr.ip().is_unspecified() })
    }

    /// Receives one or more datagrams of a client. Cancel safe.
    pub(super) async fn receive(&self, buffer: &mut [u8]) -> io::Result<(Vec<Vec<u8>>, Route)> {
        let mut meta = [RecvMeta::default()];
        let receive =
            || self.state.recv((&self.socket).into(), &mut [IoSliceMut::new(buffer)], &mut meta);
        self.socket.async_io(Interest::READABLE, receive).await?;
        let [meta] = meta;
        let datagrams = buffer[..meta.len].chunks(meta.stride.max(1));
        let queries =
            datagrams.filter(|it| it.len() <= super::MAX_DATAGRAM_LEN).map(<[u8]>::to_vec);
        let local = meta.dst_ip.filter(|_| self.is_wildcard);
        Ok((queries.collect(), Route { client: meta.addr, local }))
    }

    pub(super) async fn send(&self, contents: &[u8], route: Route) -> io::Result<()> {
        let (destination, src_ip) = (route.client, route.local);
        let transmit = Transmit { destination, ecn: None, contents, segment_size: None, src_ip };
        let send = || self.state.try_send((&self.socket).into(), &transmit);
        self.socket.async_io(Interest::WRITABLE, send).await
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[tokio::test]
    async fn wildcard_responds_from_the_queried_address() {
        // Binding the second address fails on a machine without IPv6.
        for wildcard in ["0.0.0.0:0", "[::]:0"] {
            let Ok(server) = Socket::bind(wildcard.parse().unwrap()).await else { continue };
            let queried =
                SocketAddr::from(([127, 0, 0, 2], server.socket.local_addr().unwrap().port()));
            let client = UdpSocket::bind("127.0.0.1:0").await.unwrap();
            client.send_to(b"query", queried).await.unwrap();
            let (queries, route) = server.receive(&mut vec![0; BUFFER_LEN]).await.unwrap();
            server.send(&queries[0], route).await.unwrap();
            assert_eq!(client.recv_from(&mut [0; 9]).await.unwrap(), (5, queried), "{wildcard}");
        }
    }
}

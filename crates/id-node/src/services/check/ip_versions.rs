//! Finds the IP versions on which a backend accepts at this node's own addresses, as DNS clients use
//! them.

use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket},
    time::Duration,
};

use id_proto::services::IpVersions;
use tokio::{
    net::{TcpSocket, TcpStream},
    time::timeout,
};

/// How long the probes may delay the result of a check. Origin: a guess; the kernel refuses a local
/// connection at once.
const TIMEOUT: Duration = Duration::from_millis(250);
/// How long a probe from loopback may go unanswered. Origin: a guess; the kernel accepts at once.
const LOOPBACK_TIMEOUT: Duration = Duration::from_millis(10);

/// Probes `port` at those of `ips` that belong to this machine. Only refusals exclude a version, so
/// a busy backend keeps its records.
pub(super) async fn probe(ips: impl Iterator<Item = IpAddr>, port: u16) -> IpVersions {
    let own = ips.map(|ip| ip.to_canonical()).filter(|ip| UdpSocket::bind((*ip, 0)).is_ok());
    let (v4, v6): (Vec<_>, Vec<_>) = own.partition(IpAddr::is_ipv4);
    let refuses = async |ips: &[IpAddr]| timeout(TIMEOUT, all_refuse(ips, port)).await == Ok(true);
    match tokio::join!(refuses(&v4), refuses(&v6)) {
        (false, false) => IpVersions::Both,
        (false, true) if !v4.is_empty() => IpVersions::V4,
        (true, false) if !v6.is_empty() => IpVersions::V6,
        _ => IpVersions::None,
    }
}

/// Stops at the first address that accepts, so the backend gets at most one connection.
async fn all_refuse(ips: &[IpAddr], port: u16) -> bool {
    for ip in ips {
        let result = connect((*ip, port).into()).await;
        if !result.is_err_and(|it| it.kind() == io::ErrorKind::ConnectionRefused) {
            return false;
        }
    }
    !ips.is_empty()
}

async fn connect(addr: SocketAddr) -> io::Result<()> {
    let (socket, loopback): (_, IpAddr) = match addr {
        SocketAddr::V4(_) => (TcpSocket::new_v4()?, Ipv4Addr::LOCALHOST.into()),
        SocketAddr::V6(_) => (TcpSocket::new_v6()?, Ipv6Addr::LOCALHOST.into()),
    };
    // MySQL blocks an address after many empty connections, unless it is on loopback. Not every
    // system routes from there to its other addresses.
    if cfg!(target_os = "linux") {
        socket.bind((loopback, 0).into())?;
        // Linux sends no refusal from another IPv6 address to loopback.
        if let Ok(result) = timeout(LOOPBACK_TIMEOUT, socket.connect(addr)).await {
            return result.map(drop);
        }
    }
    TcpStream::connect(addr).await.map(drop)
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn version_is_excluded_if_all_its_addresses_refuse() {
        let listener = TcpListener::bind("127.0.0.2:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let probe =
            async |ips: &[&str]| probe(ips.iter().map(|it| it.parse().unwrap()), port).await;
        assert_eq!(probe(&[]).await, IpVersions::Both);
        assert_eq!(probe(&["127.0.0.3"]).await, IpVersions::None);
        assert_eq!(probe(&["127.0.0.3", "127.0.0.2"]).await, IpVersions::Both);
        assert_eq!(listener.accept().await.unwrap().1.ip(), Ipv4Addr::LOCALHOST);
        if let Ok(listener) = TcpListener::bind("[::1]:0").await {
            let ips = [Ipv4Addr::new(127, 0, 0, 3).into(), Ipv6Addr::LOCALHOST.into()];
            let port = listener.local_addr().unwrap().port();
            assert_eq!(super::probe(ips.into_iter(), port).await, IpVersions::V6);
            assert_eq!(probe(&["127.0.0.2", "::1"]).await, IpVersions::V4);
            assert_eq!(probe(&["127.0.0.3", "::1"]).await, IpVersions::None);
        }
    }
}

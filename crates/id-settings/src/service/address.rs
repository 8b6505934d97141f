//! The address of a service's backend.

use std::{
    fmt,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
};

/// Maximum length of a host name. Origin: RFC 1035.
const MAX_NAME_LEN: usize = 253;

/// The address that an operator has declared.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Address {
    pub host: Host,
    pub port: u16,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Host {
    /// 127.0.0.1, or else `::1`.
    Localhost,
    Ip(IpAddr),
    Name(String),
}

impl Address {
    /// Parses `PORT` or `HOST:PORT`.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (host, port) = match (text.parse::<SocketAddr>(), text.rsplit_once(':')) {
            (Ok(SocketAddr::V6(addr)), _) if addr.scope_id() != 0 => return None,
            (Ok(addr), _) => (Host::of_ip(addr.ip().to_canonical())?, addr.port()),
            (_, Some((name, port))) => (Host::of_name(name)?, port.parse().ok()?),
            (_, None) => (Host::Localhost, text.parse().ok()?),
        };
        (port != 0).then_some(Self { host, port })
    }

    /// Returns whether the backend is on this machine's loopback.
    pub fn is_local(&self) -> bool {
        self.ips().first().is_some_and(IpAddr::is_loopback)
    }

    /// Returns whether the declaration names `addr`.
    pub fn covers(&self, addr: SocketAddr) -> bool {
        self.port == addr.port() && self.ips().contains(&addr.ip())
    }

    /// Returns the addresses that need no lookup.
    pub fn ips(&self) -> Vec<IpAddr> {
        match self.host {
            Host::Localhost => vec![Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()],
            Host::Ip(ip) => vec![ip],
            Host::Name(_) => Vec::new(),
        }
    }
}

impl Host {
    fn of_ip(ip: IpAddr) -> Option<Self> {
        (!ip.is_unspecified() && !ip.is_multicast()).then_some(Self::Ip(ip))
    }

    fn of_name(name: &str) -> Option<Self> {
        if name.eq_ignore_ascii_case("localhost") {
            return Some(Self::Localhost);
        }
        let is_label = |label: &str| {
            !label.is_empty()
                && label.bytes().all(|it| it.is_ascii_alphanumeric() || b"-_".contains(&it))
        };
        let mut labels = name.strip_suffix('.').unwrap_or(name).rsplit('.');
        // The resolver would read `10.1` as an address.
        let is_number = labels.clone().next()?.bytes().all(|it| it.is_ascii_digit());
        (name.len() <= MAX_NAME_LEN && !is_number && labels.all(is_label))
            .then(|| Self::Name(name.to_owned()))
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.host {
            Host::Localhost => write!(f, "localhost:{}", self.port),
            Host::Ip(ip) => SocketAddr::new(*ip, self.port).fmt(f),
            Host::Name(name) => write!(f, "{name}:{}", self.port),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_loopback_is_local() {
        for (text, shown, is_local) in [
            ("80", "localhost:80", true),
            ("LocalHost:80", "localhost:80", true),
            ("127.0.0.2:80", "127.0.0.2:80", true),
            ("[::1]:80", "[::1]:80", true),
            ("172.17.0.2:80", "172.17.0.2:80", false),
            ("my_db.lan.:80", "my_db.lan.:80", false),
        ] {
            let address = Address::parse(text).unwrap();
            assert_eq!((address.to_string().as_str(), address.is_local()), (shown, is_local));
        }
        for text in [
            "",
            "0",
            "db",
            "db:0",
            ":80",
            "0.0.0.0:80",
            "[::]:80",
            "::1:80",
            "10.1:80",
            "a b:80",
            "http://db:80",
            "[fe80::1%2]:80",
        ] {
            assert_eq!(Address::parse(text), None, "{text}");
        }
    }
}

//! Network addresses in the form `HOST[:PORT]`.

use std::{
    fmt,
    net::{IpAddr, Ipv6Addr, SocketAddr},
    num::NonZeroU16,
    str::FromStr,
};

use iroh_tickets::Ticket as _;

use crate::{ParsePeerError, Ticket};

/// A DNS name or unicast IP address with an optional port: `seed.example.org`, `10.0.0.1:4433`,
/// `[fd00::1]:4433`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct HostPort {
    host: String,
    port: Option<NonZeroU16>,
}

impl HostPort {
    /// Returns the name or IP address, without brackets.
    pub fn host(&self) -> &str {
        &self.host
    }

    /// Returns the host if it is an IP address.
    pub fn ip(&self) -> Option<IpAddr> {
        self.host.parse().ok()
    }

    /// Returns the port if one was given. It is never zero.
    pub fn port(&self) -> Option<u16> {
        self.port.map(NonZeroU16::get)
    }

    /// Parses a comma-separated list, ignoring blanks around items and empty items.
    pub fn parse_list(list: &str) -> Result<Vec<Self>, ParsePeerError> {
        list.split(',').map(str::trim).filter(|item| !item.is_empty()).map(str::parse).collect()
    }
}

impl FromStr for HostPort {
    type Err = ParsePeerError;

    fn from_str(s: &str) -> Result<Self, Self::Err> {
        // A ticket may contain a secret, which must reach neither an error message nor a name
        // server.
        if s.to_ascii_lowercase().contains(Ticket::KIND) {
            let (host, reason) =
                (format!("{}…", Ticket::KIND), "expected HOST[:PORT], not a ticket");
            return Err(ParsePeerError::BadHost { host, reason });
        }
        parse(s).map_err(|reason| ParsePeerError::BadHost { host: s.to_owned(), reason })
    }
}

impl fmt::Display for HostPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.ip(), self.port()) {
            (_, None) => f.write_str(&self.host),
            (Some(ip), Some(port)) => SocketAddr::new(ip, port).fmt(f),
            (None, Some(port)) => write!(f, "{}:{port}", self.host),
        }
    }
}

fn parse(s: &str) -> Result<HostPort, &'static str> {
    const EXPECTED: &str = "expected a DNS name or IP address, with an optional :PORT";
    let is_ipv6 = s.ends_with(']') || s.parse::<Ipv6Addr>().is_ok();
    let (host, port) = match s.rsplit_once(':').filter(|_| !is_ipv6) {
        Some((host, port)) => (host, Some(port)),
        None => (s, None),
    };
    let ip = match host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
        Some(inner) => inner.parse().map(IpAddr::V6),
        None => host.parse(),
    };
    let host = match ip.map(|ip| ip.to_canonical()) {
        Ok(ip) if ip.is_unspecified() || ip.is_multicast() || ip == IpAddr::from([255; 4]) => {
            return Err("expected the address of a single host");
        }
        Ok(ip) => ip.to_string(),
        Err(_) if is_host_name(host) && !s.contains('/') => host.to_ascii_lowercase(),
        Err(_) => return Err(EXPECTED),
    };
    let port = port.map(str::parse).transpose().map_err(|_| "expected a port from 1 to 65535")?;
    Ok(HostPort { host, port })
}

/// Checks the lengths of RFC 1035. A numeric last label marks a mistyped IP address (RFC 1123,
/// section 2.1).
fn is_host_name(name: &str) -> bool {
    let is_label = |label: &str| {
        let is_allowed = |c: u8| c.is_ascii_alphanumeric() || c == b'-' || c == b'_';
        (1..=63).contains(&label.len()) && label.bytes().all(is_allowed)
    };
    let name = name.strip_suffix('.').unwrap_or(name);
    let last = name.rsplit('.').next().unwrap_or(name);
    name.len() <= 253 && name.split('.').all(is_label) && !last.bytes().all(|c| c.is_ascii_digit())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn valid_forms_round_trip() {
        for (text, host, port) in [
            ("seed", "seed", None),
            ("Seed.Example.org.:1", "seed.example.org.", Some(1)),
            ("_id._udp.example.org", "_id._udp.example.org", None),
            ("10.0.0.1:4433", "10.0.0.1", Some(4433)),
            ("fd00::1", "fd00::1", None),
            ("[fd00::1]", "fd00::1", None),
            ("[fd00::1]:65535", "fd00::1", Some(65535)),
        ] {
            let parsed: HostPort = text.parse().unwrap();
            assert_eq!((parsed.host(), parsed.port()), (host, port));
            assert_eq!(parsed.to_string().parse(), Ok(parsed));
        }
    }

    #[test]
    fn invalid_forms_are_rejected() {
        let hosts = ["", ":1", "a b", "a..b", "[a]", "http://a", "10.0.0.256", "4433"];
        let others = ["a:", "a:0", "a:65536", "0.0.0.0:1", "::", "224.0.0.1", "255.255.255.255"];
        for text in hosts.into_iter().chain(others) {
            assert!(text.parse::<HostPort>().is_err(), "{text:?}");
        }
    }

    #[test]
    fn error_omits_tickets() {
        let error = "idticketsecret".parse::<HostPort>().unwrap_err();
        assert!(!format!("{error} {error:?}").contains("secret"));
    }
}

//! Where the HTTP server listens, and which host names it accepts.

use std::{collections::BTreeSet, fmt, net::SocketAddr, str::FromStr};

use anyhow::{Context, bail};

/// The listen address of the HTTP server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Listen {
    /// No server.
    Off,
    /// This address only.
    At(SocketAddr),
}

impl FromStr for Listen {
    type Err = String;

    fn from_str(s: &str) -> Result<Self, Self::Err> {
        match s {
            "off" => Ok(Self::Off),
            addr => addr.parse().map(Self::At).map_err(|_| {
                format!(
                    "invalid address {addr:?}: expected IP:PORT, such as 127.0.0.1:8080, or off"
                )
            }),
        }
    }
}

impl fmt::Display for Listen {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Off => f.write_str("off"),
            Self::At(addr) => addr.fmt(f),
        }
    }
}

/// Maximum number of configured names. Origin: a guess; a machine has one, its proxy another.
const MAX_HOST_NAMES: usize = 8;

/// The host names that the server accepts, besides IP addresses and `localhost`.
///
/// This prevents DNS rebinding: a foreign page can point its own name at this server, but the
/// browser then sends that name in the `Host` header.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HostNames(BTreeSet<String>);

/// Parses a comma-separated list.
impl FromStr for HostNames {
    type Err = anyhow::Error;

    fn from_str(list: &str) -> Result<Self, Self::Err> {
        let names = list.split(',').map(str::trim).filter(|name| !name.is_empty());
        let names = names.map(|name| {
            let canonical = Some(canonical(name)).filter(|name| is_name(name));
            canonical.with_context(|| {
                format!("invalid host name {name:?}: expected letters, digits, `-` and dots")
            })
        });
        let names = names.collect::<Result<BTreeSet<_>, _>>()?;
        match names.len() {
            0..=MAX_HOST_NAMES => Ok(Self(names)),
            n => bail!("too many host names ({n}): expected at most {MAX_HOST_NAMES}"),
        }
    }
}

impl HostNames {
    /// Returns whether `host` is accepted. The port is not checked, because it may be a proxy's.
    pub fn accepts(&self, host: &str) -> bool {
        let address = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
        if address.is_some_and(|address| address.parse::<std::net::Ipv6Addr>().is_ok()) {
            return true;
        }
        let host = canonical(host);
        host.parse::<std::net::Ipv4Addr>().is_ok()
            || host == "localhost"
            || host.ends_with(".localhost")
            || self.0.contains(&host)
    }
}

fn is_name(name: &str) -> bool {
    let is_label = |label: &str| {
        let of_label = |c: u8| c.is_ascii_alphanumeric() || c == b'-' || c == b'_';
        (1..=63).contains(&label.len()) && label.bytes().all(of_label)
    };
    name.len() <= 253 && name.split('.').all(is_label)
}

fn canonical(name: &str) -> String {
    name.strip_suffix('.').unwrap_or(name).to_ascii_lowercase()
}

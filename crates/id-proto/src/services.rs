//! Services: named TCP ports that members of a private network offer to each other.
//!
//! A node announces each [`Offer`] as two tags, such as `svc.web=up` and `svc.web.port=8080`. An
//! optional third tag has its [`IpVersions`].

pub mod frame;
mod ip_versions;
pub mod unchecked;
pub mod wire;

use std::{fmt, str::FromStr};

use iroh_base::PublicKey;
use serde::{Deserialize, Serialize};

pub use self::ip_versions::IpVersions;
use crate::PeerState;

const TAG_PREFIX: &str = "svc.";
/// The value of the port tag if the backend has its own address, instead of a port on the member's
/// machine. It is no number, so that no reader directs DNS clients to the member's address.
const NO_PORT: &str = "none";
/// Maximum length of a service's name. Origin: a DNS label has up to 63 bytes, and an SRV name
/// needs one of them for its leading underscore.
const MAX_NAME_LEN: usize = 62;
/// Number of hex digits to which the tables of `id-cli` shorten a node id.
const SHORT_ID_LEN: usize = 10;
/// Maximum length of a member's name that consists only of hex digits. Origin: a container's
/// default host name has 12 hex digits.
const MAX_HEX_NAME_LEN: usize = 12;
/// Maximum number of consecutive hex digits within a member's name. Origin: a machine id has 32, so
/// a longer run is taken for a part of a node id.
const MAX_HEX_RUN: usize = 32;

/// An invalid [`ServiceName`] or [`Principal`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum NameError {
    /// The name is not a DNS label.
    #[error("a service name has 1 to {MAX_NAME_LEN} ASCII letters, digits or inner hyphens")]
    Service,
    /// The name is empty.
    #[error("expected a member's name, a node id, or @ and an invitation's name")]
    Principal,
    /// The text is a part of a node id, or contains one. It is not treated as a name, because any
    /// member could choose that name for itself.
    #[error(
        "this looks like an incomplete node id: give the member's name, or its whole id from \
         `id-cli members --json`"
    )]
    PartialId,
    /// The text has a character that suggests a list or an option.
    #[error("expected a single name, without quotes, `=`, `;` or `,`")]
    Punctuation,
}

/// The name of a service: a DNS label, converted to lower case.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub struct ServiceName(String);

impl TryFrom<String> for ServiceName {
    type Error = NameError;

    fn try_from(name: String) -> Result<Self, NameError> {
        name.parse()
    }
}

impl FromStr for ServiceName {
    type Err = NameError;

    fn from_str(name: &str) -> Result<Self, NameError> {
        let is_valid = (1..=MAX_NAME_LEN).contains(&name.len())
            && name.bytes().all(|it| it.is_ascii_alphanumeric() || it == b'-')
            && name.trim_matches('-') == name;
        is_valid.then(|| Self(name.to_ascii_lowercase())).ok_or(NameError::Service)
    }
}

impl fmt::Display for ServiceName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The state of a service on one node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Health {
    /// It passes its check, and takes new connections.
    Up,
    /// It fails its check, or has not passed it yet.
    Failing,
    /// It takes no new connections, and keeps the open ones.
    Draining,
    /// Its host is gone, so its last announced health no longer holds. No node announces this.
    Unreachable,
}

impl Health {
    /// Returns the value of the tag.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Up => "up",
            Self::Failing => "failing",
            Self::Draining => "draining",
            Self::Unreachable => "unreachable",
        }
    }

    /// Returns the health of a service that was last announced as `self` by a host in this state.
    pub fn on_host(self, host: PeerState) -> Self {
        if host.is_present() { self } else { Self::Unreachable }
    }
}

/// A service as a node announces it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Offer {
    /// The name, which any member can claim.
    pub name: ServiceName,
    /// The TCP port on the node's machine, or 0 if the backend has an address of its own.
    pub port: u16,
    /// The state, by the node's own check.
    pub health: Health,
}

impl Offer {
    /// Returns the tags that announce this offer.
    pub fn tags(&self) -> [(String, String); 2] {
        let [health, port] = keys(&self.name);
        let number = if self.port == 0 { NO_PORT.to_owned() } else { self.port.to_string() };
        [(health, self.health.as_str().to_owned()), (port, number)]
    }

    /// Returns a node's offer of the service `name`, using `tag` to look up the node's tags. An
    /// unknown health value is treated as failing.
    pub fn find<'a>(name: &ServiceName, tag: impl Fn(&str) -> Option<&'a str>) -> Option<Self> {
        let [health, port] = keys(name);
        let state = tag(&health)?;
        let health = [Health::Up, Health::Draining].into_iter().find(|it| it.as_str() == state);
        let port = match tag(&port)? {
            NO_PORT => 0,
            number => number.parse().ok().filter(|port| *port != 0)?,
        };
        Some(Self { name: name.clone(), port, health: health.unwrap_or(Health::Failing) })
    }

    /// Returns all offers among a node's tags.
    pub fn all(tags: &[(&str, &str)]) -> Vec<Self> {
        let tag = |key: &str| tags.iter().find(|it| it.0 == key).map(|it| it.1);
        let offer = |key: &str| {
            let label = key.strip_prefix(TAG_PREFIX)?;
            Self::find(&label.parse().ok().filter(|it: &ServiceName| it.0 == label)?, tag)
        };
        tags.iter().filter_map(|(key, _)| offer(key)).collect()
    }
}

/// Returns whether `key` is one of the tags that announce the `offers`.
pub fn is_offer_tag(key: &str, offers: &[Offer]) -> bool {
    let name = key.strip_prefix(TAG_PREFIX).map(|it| {
        it.strip_suffix(".port").or(it.strip_suffix(ip_versions::TAG_SUFFIX)).unwrap_or(it)
    });
    offers.iter().any(|it| key == unchecked::TAG || Some(&*it.name.0) == name)
}

fn keys(name: &ServiceName) -> [String; 2] {
    [format!("{TAG_PREFIX}{name}"), format!("{TAG_PREFIX}{name}.port")]
}

/// A member or a group of members, identified by a key or by a name that is recorded in the roster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Principal {
    /// The node with this id.
    Node(PublicKey),
    /// The member with this name.
    Member(String),
    /// The members that joined by an invitation with this name. Written as `@NAME`.
    Invitation(String),
    /// The current members of the roster. Written as `@*`.
    Roster,
    /// Every holder of the network's secret, whether or not it is on the roster. Written as `*`.
    SecretHolder,
}

impl FromStr for Principal {
    type Err = NameError;

    fn from_str(text: &str) -> Result<Self, NameError> {
        if let Ok(id) = text.parse().or_else(|_| text.to_ascii_lowercase().parse()) {
            return Ok(Self::Node(id));
        }
        let invitation = text.strip_prefix('@');
        match invitation.unwrap_or(text) {
            "" => Err(NameError::Principal),
            "*" if invitation.is_some() => Ok(Self::Roster),
            "*" => Ok(Self::SecretHolder),
            name if name.contains(['=', ';', ',']) || name.starts_with(['"', '\'']) => {
                Err(NameError::Punctuation)
            }
            name if invitation.is_some() => Ok(Self::Invitation(name.to_owned())),
            name if is_partial_id(name) => Err(NameError::PartialId),
            name => Ok(Self::Member(name.to_owned())),
        }
    }
}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node(id) => write!(f, "{id}"),
            Self::Member(name) => f.write_str(name),
            Self::Invitation(name) => write!(f, "@{name}"),
            Self::Roster => f.write_str("@*"),
            Self::SecretHolder => f.write_str("*"),
        }
    }
}

/// Returns whether `text` is evidently meant as a node id. A prefix of an id cannot identify a node
/// securely, because an attacker can generate keys until one has that prefix.
fn is_partial_id(text: &str) -> bool {
    let is_hex = |c: char| c.is_ascii_hexdigit();
    let bare = text.trim_matches(|c: char| !c.is_alphanumeric());
    let has_id_length = bare.len() == SHORT_ID_LEN || bare.len() > MAX_HEX_NAME_LEN;
    has_id_length && bare.chars().all(is_hex)
        || text.split(|c| !is_hex(c)).any(|run| run.len() > MAX_HEX_RUN)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_complete_pairs_of_tags_are_offers() {
        let tags: crate::Tags = "svc.web=up,svc.web.port=80,svc.WEB=up,svc.db=warm,svc.db.port=1,\
                                 svc.a=up,svc.b.port=1,svc.c=up,svc.c.port=0,svc.d=up,svc.d.port=65536"
            .parse()
            .unwrap();
        let offers = Offer::all(&tags.iter().collect::<Vec<_>>());
        let again = crate::Tags::new(offers.iter().flat_map(Offer::tags)).unwrap();
        assert_eq!(again.to_string(), "svc.db=failing,svc.db.port=1,svc.web=up,svc.web.port=80");
    }

    #[test]
    fn backend_elsewhere_has_no_port() {
        let tags = [("svc.ipp", "up"), ("svc.ipp.port", "none")];
        let [offer] = &Offer::all(&tags)[..] else { panic!() };
        assert_eq!((offer.port, offer.tags()), (0, tags.map(|(a, b)| (a.into(), b.into()))));
    }

    #[test]
    fn part_of_an_id_is_not_a_name() {
        let id = iroh_base::SecretKey::from_bytes(&[1; 32]).public();
        let (whole, parse) = (id.to_string(), |text: &str| text.parse::<Principal>());
        for text in [whole.clone(), whole.to_uppercase()] {
            assert_eq!(parse(&text), Ok(Principal::Node(id)));
        }
        let short = id.fmt_short().to_string();
        let decorated = [format!("{short}…"), format!("({short})"), format!("{whole}@10.0.0.1:1")];
        let prefixes = (MAX_HEX_NAME_LEN + 1..whole.len()).map(|len| whole[..len].to_owned());
        for text in prefixes.chain(decorated).chain([short.to_uppercase(), short]) {
            assert_eq!(parse(&text), Err(NameError::PartialId), "{text}");
        }
        for name in ["db1", "cafe", "dc0001", "web-8a88e3dd", "3f4e5d6c7b8a", "Ash's laptop"] {
            assert_eq!(parse(name), Ok(Principal::Member(name.to_owned())));
        }
    }

    #[test]
    fn names_are_dns_labels() {
        assert_eq!("Web-1".parse::<ServiceName>().unwrap().to_string(), "web-1");
        for name in ["", "-a", "a-", "a.b", "a_b", "ä", "a\n", &"a".repeat(63)] {
            assert_eq!(name.parse::<ServiceName>(), Err(NameError::Service), "{name}");
        }
    }
}

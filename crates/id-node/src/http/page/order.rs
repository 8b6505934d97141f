//! The table's columns and sort order.

use std::{cmp::Ordering, fmt, net::IpAddr, str::FromStr};

use id_proto::services::Health;
use id_render::Row;

use super::machine::{name, release};

/// Width to which numbers in names are padded for comparison. Origin: a date has 8 digits, a Unix
/// time 10.
const N_DIGITS: usize = 10;

/// A column of the table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Column {
    Name,
    Address,
    Status,
    Seen,
    Services,
    Tags,
    Version,
    Node,
    Blobs,
    Path,
    Rtt,
    From,
}

/// A sort direction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Direction {
    Ascending,
    Descending,
}

/// A sort order. In a query it is the column's name, prefixed by `-` if descending.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Sort {
    pub(super) column: Column,
    pub(super) direction: Direction,
}

/// A peer's sort key for one column.
#[derive(Debug, PartialEq, PartialOrd)]
enum Key {
    Number(f64),
    Ip(IpAddr),
    Text(String),
}

impl Column {
    /// The columns from left to right.
    pub(super) const ALL: [Self; 12] = [
        Self::Name,
        Self::Address,
        Self::Status,
        Self::Seen,
        Self::Services,
        Self::Tags,
        Self::Blobs,
        Self::Version,
        Self::Node,
        Self::Path,
        Self::Rtt,
        Self::From,
    ];

    /// Returns the stable lower-case name.
    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::Name => "name",
            Self::Address => "address",
            Self::Status => "status",
            Self::Seen => "seen",
            Self::Services => "services",
            Self::Version => "version",
            Self::Tags => "tags",
            Self::Node => "node",
            Self::Blobs => "blobs",
            Self::Path => "path",
            Self::Rtt => "rtt",
            Self::From => "from",
        }
    }

    fn key(self, peer: &Row) -> Option<Key> {
        match self {
            Self::Name => name(peer.name.as_deref()).map(|name| natural(&name)),
            Self::Address => peer.address().map(address),
            // Peers that are up sort first.
            Self::Status if peer.is_up() => Some(Key::Text(String::new())),
            Self::Status => Some(Key::Text(peer.presence().into_owned())),
            Self::Seen if peer.is_up() => Some(Key::Number(0.0)),
            Self::Seen => {
                let secs = [peer.silent_secs.or(peer.age_secs), peer.gone_secs];
                secs.into_iter().flatten().reduce(f64::max).map(Key::Number)
            }
            // Machines with a service that is not up sort first.
            Self::Services => peer
                .services()
                .first()
                .map(|worst| Key::Text(format!("{} {}", worst.health == Health::Up, worst.name))),
            Self::Version => peer.shown_version().map(release).map(natural),
            Self::Tags => peer.tags_summary().map(Key::Text),
            Self::Node => Some(Key::Text(peer.node_id.clone())),
            Self::Blobs => peer.blob_count.map(|n_blobs| Key::Number(n_blobs as f64)),
            Self::Path => peer.path.map(|path| Key::Text(path.as_str().to_owned())),
            Self::Rtt => peer.rtt_ms.map(Key::Number),
            Self::From => peer.via.first().cloned().map(Key::Text),
        }
    }
}

impl Direction {
    /// Returns the value for `aria-sort`.
    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::Ascending => "ascending",
            Self::Descending => "descending",
        }
    }
}

impl Default for Sort {
    /// Sorts by name.
    fn default() -> Self {
        Self { column: Column::Name, direction: Direction::Ascending }
    }
}

impl Sort {
    /// Returns the order after a click on `column`: ascending, or reversed if already sorted by it.
    pub(super) fn click(self, column: Column) -> Self {
        let direction = match self {
            Self { column: now, direction: Direction::Ascending } if now == column => {
                Direction::Descending
            }
            _ => Direction::Ascending,
        };
        Self { column, direction }
    }

    /// Sorts the peers. Unknown values come last in both directions; the name breaks ties, and
    /// then the node id.
    pub(super) fn sorted<'a>(self, peers: impl IntoIterator<Item = &'a Row>) -> Vec<&'a Row> {
        let by_name = Self::default();
        let keys = |peer: &Row| (self.column.key(peer), by_name.column.key(peer));
        let mut keyed: Vec<_> = peers.into_iter().map(|peer| (keys(peer), peer)).collect();
        keyed.sort_by(|(a, peer), (b, other)| {
            self.known_first(a.0.as_ref(), b.0.as_ref())
                .then_with(|| by_name.known_first(a.1.as_ref(), b.1.as_ref()))
                .then_with(|| peer.node_id.cmp(&other.node_id))
        });
        keyed.into_iter().map(|(_, peer)| peer).collect()
    }

    fn known_first(self, a: Option<&Key>, b: Option<&Key>) -> Ordering {
        match (a, b) {
            (Some(a), Some(b)) => self.directed(a.partial_cmp(b).unwrap_or(Ordering::Equal)),
            (a, b) => b.is_some().cmp(&a.is_some()),
        }
    }

    fn directed(self, ordering: Ordering) -> Ordering {
        match self.direction {
            Direction::Ascending => ordering,
            Direction::Descending => ordering.reverse(),
        }
    }
}

impl FromStr for Sort {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let (direction, name) = match text.strip_prefix('-') {
            Some(name) => (Direction::Descending, name),
            None => (Direction::Ascending, text),
        };
        let column = Column::ALL.into_iter().find(|column| column.as_str() == name).ok_or(())?;
        Ok(Self { column, direction })
    }
}

impl fmt::Display for Sort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sign = if self.direction == Direction::Descending { "-" } else { "" };
        write!(f, "{sign}{}", self.column.as_str())
    }
}

fn address(address: String) -> Key {
    address.parse().map_or_else(|_| Key::Text(address), Key::Ip)
}

/// Returns a case-insensitive natural sort key: `web-9` comes before `Web-10`.
fn natural(text: &str) -> Key {
    let text = text.to_lowercase();
    let (mut key, mut rest) = (String::with_capacity(text.len() + N_DIGITS), &*text);
    while let Some(at) = rest.find(|c: char| c.is_ascii_digit()) {
        let (before, number) = rest.split_at(at);
        let end = number.find(|c: char| !c.is_ascii_digit()).unwrap_or(number.len());
        let (number, after) = number.split_at(end);
        key.push_str(before);
        key.push_str(&format!("{number:0>N_DIGITS$}"));
        rest = after;
    }
    Key::Text(key + rest)
}

#[cfg(test)]
mod tests {
    use id_render::samples;

    use super::*;

    fn sort(text: &str) -> Sort {
        text.parse().unwrap()
    }

    #[test]
    fn unknown_values_sort_last_in_both_directions() {
        let document = samples::detailed(samples::partial());
        for column in Column::ALL {
            let ascending = Sort { column, direction: Direction::Ascending };
            let descending = ascending.click(column);
            assert_eq!(descending.direction, Direction::Descending);
            assert_eq!(descending.click(column), ascending);
            for sort in [ascending, descending] {
                assert_eq!(sort.to_string().parse(), Ok(sort));
                assert_eq!(sort.sorted(&document.peers).len(), document.peers.len());
            }
        }
        let rtts = |sort: Sort| -> Vec<_> {
            sort.sorted(&document.peers).iter().map(|peer| peer.rtt_ms).collect()
        };
        let (up, down) = (rtts(sort("rtt")), rtts(sort("-rtt")));
        assert!(up.first().unwrap().is_some() && up.last().unwrap().is_none(), "{up:?}");
        assert!(down.first().unwrap().is_some() && down.last().unwrap().is_none(), "{down:?}");
        assert!(["", "-", "age", "Node", "--node"].iter().all(|odd| odd.parse::<Sort>().is_err()));
    }

    #[test]
    fn names_and_addresses_sort_naturally() {
        let template = samples::complete().peers.remove(0);
        let peer = |(name, ip, n): (&str, &str, u32)| Row {
            node_id: samples::id(n as usize),
            name: Some(name.to_owned()),
            addrs: Some(vec![format!("{ip}:1")]),
            dialled: Vec::new(),
            ip: None,
            ..template.clone()
        };
        let peers = [
            ("web-10", "10.0.0.9", 1),
            ("Web-9", "10.0.0.10", 2),
            ("ash", "9.0.0.1", 3),
            (" ", "fd77::1", 4),
        ];
        let peers = peers.map(peer);
        let names = |sort: Sort| -> Vec<&str> {
            let sorted = sort.sorted(&peers);
            sorted.iter().filter_map(|peer| peer.name.as_deref()).collect()
        };
        assert_eq!(names(Sort::default()), ["ash", "Web-9", "web-10", " "]);
        assert_eq!(names(sort("-name")), ["web-10", "Web-9", "ash", " "]);
        for tied in ["status", "-status", "version"] {
            assert_eq!(names(sort(tied)), names(Sort::default()), "{tied}");
        }
        assert_eq!(names(sort("address")), ["ash", "web-10", "Web-9", " "]);
    }
}

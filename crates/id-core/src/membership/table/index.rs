//! Orders of shared entries. An index stores one pointer per entry, and reads the keys through it.

use std::{borrow::Borrow, cmp::Ordering, sync::Arc};

use super::Entry;

/// Defines a handle to an entry that is ordered by `$field`, if given, and then by id.
macro_rules! order {
    ($(#[$doc:meta])* $vis:vis $name:ident $(by $field:ident)?) => {
        $(#[$doc])*
        #[derive(Debug)]
        $vis struct $name(Arc<Entry>);

        impl $name {
            /// Wraps `entry`.
            $vis fn new(entry: &Arc<Entry>) -> Self {
                Self(entry.clone())
            }

            /// Returns the entry.
            $vis fn entry(&self) -> &Arc<Entry> {
                &self.0
            }
        }

        impl Ord for $name {
            fn cmp(&self, other: &Self) -> Ordering {
                Ordering::Equal
                    $(.then(self.0.$field.cmp(&other.0.$field)))?
                    .then_with(|| id(&self.0).cmp(id(&other.0)))
            }
        }

        impl PartialOrd for $name {
            fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
                Some(self.cmp(other))
            }
        }

        impl PartialEq for $name {
            fn eq(&self, other: &Self) -> bool {
                self.cmp(other).is_eq()
            }
        }

        impl Eq for $name {}
    };
}

order! {
    /// An entry that is ordered and looked up by the bytes of its id.
    pub ById
}

order! {
    /// An entry that is ordered by when it was last heard.
    pub(super) ByAge by heard
}

order! {
    /// An entry that is ordered by its earliest time of verification.
    pub(super) ByTurn by verify_at
}

impl Borrow<[u8; 32]> for ById {
    fn borrow(&self) -> &[u8; 32] {
        id(&self.0)
    }
}

fn id(entry: &Entry) -> &[u8; 32] {
    entry.announcement.node_id.as_bytes()
}

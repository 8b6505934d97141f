//! The topics of a node whose secret changes.

mod switch;

pub(crate) use self::switch::Switch;
pub use self::switch::{Follow, opens_link};

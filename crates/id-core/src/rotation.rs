//! The topics of a node whose secret changes.

mod switch;

pub(crate) use self::switch::{Follow, Switch, opens_link};

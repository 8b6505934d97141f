//! Differences between crawls: `diff` compares documents, `watch` compares rounds.

mod difference;
mod document;

use std::borrow::Cow;

pub(crate) use id_render::MAX_EDGES;
use id_render::Row;
use serde::{Deserialize, Serialize};

pub(crate) use self::{
    difference::{Change, Difference, EdgeDifference, FIELDS, doubts},
    document::read,
};

/// A change to report.
#[derive(Debug, Clone)]
pub(crate) enum News {
    /// Known in the first round.
    Known(Box<Row>),
    /// A new or returning peer.
    Came(Box<Row>),
    Went {
        /// Its last known state.
        peer: Row,
        /// The error of its query; `None` if no node lists it any more.
        error: Option<Cow<'static, str>>,
    },
    Changed {
        /// Its current state.
        peer: Row,
        changes: Vec<Change>,
    },
    Service(ServiceHealth),
}

/// The new health of a service, with the fields of a node's `service` event.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct ServiceHealth {
    pub(crate) node_id: String,
    /// The name of its host.
    pub(crate) name: Option<String>,
    pub(crate) service: String,
    pub(crate) health: String,
}

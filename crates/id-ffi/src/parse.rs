//! Validates the values that the host language passes as text or numbers.

use std::{collections::BTreeSet, time::Duration};

use id_discovery::AccessList;
use iroh::EndpointId;

use crate::error::{Result, invalid};

/// Maximum length of a rejected id that an error quotes. Origin: an id has 64 characters; longer
/// text may be an invitation.
const MAX_QUOTED: usize = 70;

/// Parses a node id.
pub(crate) fn id(text: &str) -> Result<EndpointId> {
    text.parse().map_err(|_| match text.len() {
        ..=MAX_QUOTED => invalid(format!("invalid node id {text:?}: expected 64 hex digits")),
        len => invalid(format!("invalid node id of {len} bytes: expected 64 hex digits")),
    })
}

/// Parses a list of node ids.
pub(crate) fn ids(texts: &[String]) -> Result<BTreeSet<EndpointId>> {
    texts.iter().map(|text| id(text)).collect()
}

/// Parses allow and deny lists.
pub(crate) fn access(allow: Option<&[String]>, deny: &[String]) -> Result<AccessList> {
    Ok(AccessList { allow: allow.map(ids).transpose()?, deny: ids(deny)?, ..AccessList::default() })
}

/// Converts the seconds of the setting `what`.
pub(crate) fn duration(what: &str, secs: f64) -> Result<Duration> {
    Duration::try_from_secs_f64(secs).map_err(|_| {
        invalid(format!("invalid {what} {secs}: expected a finite time of at least 0 s"))
    })
}

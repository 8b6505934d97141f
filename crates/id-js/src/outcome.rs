//! Results as plain objects, from which `lib/errors.ts` builds its error classes.

use id_ffi::error::DiscoveryError;
use napi::{
    Env, Result,
    bindgen_prelude::{Object, ToNapiValue},
};

use crate::peer::Standing;

/// Converts a result to `{ value }` or `{ failure }`.
pub(crate) fn outcome(
    env: &Env,
    result: std::result::Result<impl ToNapiValue, DiscoveryError>,
) -> Result<Object<'static>> {
    let mut outcome = Object::new(env)?;
    match result {
        Ok(value) => outcome.set("value", value)?,
        Err(error) => outcome.set("failure", failure(env, error)?)?,
    }
    Ok(outcome)
}

fn failure(env: &Env, error: DiscoveryError) -> Result<Object<'static>> {
    let mut failure = Object::new(env)?;
    failure.set("message", error.to_string())?;
    // QUIC's codes have 62 bits, and are rounded above 53. This package sends at most 32.
    let kind = match error {
        DiscoveryError::Invalid { .. } => "invalid",
        DiscoveryError::Failed { .. } | DiscoveryError::Ended { .. } => "failed",
        DiscoveryError::Closed { code, reason } => {
            failure.set("code", code.map(|code| code as f64))?;
            failure.set("reason", reason)?;
            "closed"
        }
        DiscoveryError::Reset { code } => {
            failure.set("code", code as f64)?;
            "reset"
        }
        DiscoveryError::NobodyMet { .. } | DiscoveryError::NoMatch { .. } => "timeout",
        DiscoveryError::Left => "left",
        DiscoveryError::NotMember => "not_member",
        DiscoveryError::PeerLost => "peer_lost",
        DiscoveryError::IncompleteList { standing } => {
            failure.set("standing", Standing::from(standing))?;
            "incomplete_list"
        }
    };
    failure.set("kind", kind)?;
    Ok(failure)
}

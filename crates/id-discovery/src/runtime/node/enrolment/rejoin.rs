//! Starts a current or former member even if no sponsor responds to its invitation.

use std::{sync::Arc, time::Duration};

use futures::FutureExt;
use id_proto::{Seed, roster::RosterInvitation};
use iroh::Endpoint;
use tracing::warn;

use super::{EnrolError, Enrolled, Search, Sponsor, Stored, off_thread, redeem};
use crate::store::data_dir::DataDir;

/// How long a former member looks for a sponsor before it starts without one. Origin: mDNS takes up
/// to 4 s.
const RETURN_TIMEOUT: Duration = Duration::from_secs(5);

/// Like [`join`](super::join), for a node that is about to start. A former member starts even if no
/// sponsor responds, and presents the invitation in the background.
///
/// # Errors
///
/// Fails like [`join`](super::join).
pub async fn join_before_start(
    endpoint: &Endpoint,
    dir: &Arc<DataDir>,
    invitation: (&RosterInvitation, &[Seed]),
    name: Option<String>,
    search: &Search,
) -> Result<Option<Sponsor>, EnrolError> {
    Ok(redeem_before_start(endpoint, Some(dir), invitation, name, search).await?.sponsor)
}

pub(in crate::runtime::node) async fn redeem_before_start(
    endpoint: &Endpoint,
    dir: Option<&Arc<DataDir>>,
    invitation: (&RosterInvitation, &[Seed]),
    name: Option<String>,
    search: &Search,
) -> Result<Enrolled, EnrolError> {
    let stored = dir.map(|dir| Stored::read(dir.path())).transpose()?;
    let stored = stored.map(|it| it.with_id(endpoint.id()));
    let stored = stored.filter(|it| it.is_home() && it.roster_id() == Some(invitation.0.roster));
    let timeout = stored.as_ref().map_or(search.timeout, |_| search.timeout.min(RETURN_TIMEOUT));
    let search = Search { timeout, ..search.clone() };
    // Erasing the type keeps the futures of programs within the compiler's recursion limit.
    let error = match redeem(endpoint, dir, invitation, name.clone(), &search).boxed().await {
        Ok(enrolled) => return Ok(enrolled),
        Err(error) => error,
    };
    let may_start = |stored: &Stored| match error {
        EnrolError::Unreachable(_) | EnrolError::Clock => true,
        // The node is still entitled to membership or has only lost its roster file, which it can
        // fetch without the invitation.
        EnrolError::Refused(_) => stored.has_lost_roster() || stored.is_entitled(),
        _ => false,
    };
    let Some(dir) = dir.filter(|_| stored.as_ref().is_some_and(may_start)) else {
        return Err(error);
    };
    warn!(event = "join_deferred", %error, "starting without a sponsor, and retrying in the background");
    stay(endpoint, dir, invitation, name).await?.ok_or(error)
}

/// Keeps the node in the directory's network, or returns `None` if there is none. Saves the hosts,
/// and a signed join record with which the node can redeem the invitation later.
pub(super) async fn stay(
    endpoint: &Endpoint,
    dir: &Arc<DataDir>,
    (invitation, hosts): (&RosterInvitation, &[Seed]),
    name: Option<String>,
) -> Result<Option<Enrolled>, EnrolError> {
    let Some(network) = dir.network()? else { return Ok(None) };
    let (invitation, identity) = (invitation.clone(), endpoint.secret_key().clone());
    let hosts = [hosts, &dir.load_hosts()].concat();
    let write = move |dir: &Arc<DataDir>| {
        let mut admission = Stored::read(dir.path())?.with_id(identity.public()).admission();
        admission.iter_mut().for_each(|it| it.offer(&invitation, &identity, name.clone()));
        // A full disk must not stop a member.
        if let Some(Err(error)) = admission.map(|it| dir.save_admission(&it)) {
            warn!(%error, "cannot save the invitation for a later return");
        }
        Ok(dir.save_hosts(&hosts)?)
    };
    off_thread(dir, write).await?;
    Ok(Some(Enrolled::saved(network, None, None)))
}

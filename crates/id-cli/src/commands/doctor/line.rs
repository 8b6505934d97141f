//! Measures the lines to the hubs, and to the named and the bootstrap peers.

use id_client::local::socket::Socket;
use id_discovery::daemon::line::{self, Port, Report, Target};

use super::{DoctorRun, local};
use crate::{doctor::facts::Key, relays::Relays};

/// Has the `node` measure from its own port. Without one, measures from this process.
pub(super) async fn measure(doctor: &DoctorRun, node: Option<&Socket>) -> Option<Report> {
    let settings = &doctor.settings;
    let peers = [&doctor.named[..], &settings.bootstrap].concat();
    if let Some(node) = node
        && let Some(lines) = line::request(node, &Target::all(&[], &peers)).await
    {
        return Report::of(&lines);
    }
    let hubs = Relays::of_node(settings).hubs.map(|it| it.hubs).unwrap_or_default();
    let mut targets = Target::all(&hubs, &peers);
    if let Key::Good(own) = local::key(settings) {
        targets.retain(|it| it.id() != own);
    }
    Report::of(&line::measure(&doctor.endpoint, Port::Temporary, targets).await)
}

//! The endpoint settings that hubs need, and warnings about settings that conflict with them.
//!
//! iroh exposes its settings only in debug output. If the format of that output changes, a warning
//! may be missed, but the hubs keep working.

use std::borrow::Cow;

use id_proto::{hub::is_hub, iroh_base::TransportAddr};
use iroh::{
    NetReportConfig, RelayMap, RelayMode,
    address_lookup::AddrFilter,
    endpoint::{
        AfterHandshakeOutcome, Builder, Connection, EndpointHooks, PortmapperConfig,
        presets::Preset,
    },
};
use tracing::{debug, warn};

use super::{Hubs, lookup::LookupBuilder, mux::Proxy};
use crate::quic::crypto_provider;

impl Preset for &Hubs {
    fn apply(self, mut builder: Builder) -> Builder {
        let settings = format!("{builder:?}");
        if has_relay(&settings) {
            warn_of("replaces the relays that were set before it: use either relays or hubs");
        }
        if settings.contains("proxy_url: Some") {
            warn_of("replaces the proxy that was set before it: set the proxy after the preset");
        }
        // Never replace the program's own filter, which may keep its addresses private.
        if settings.contains("addr_filter: None") {
            builder = builder.addr_filter(AddrFilter::new(|addrs| {
                Cow::Owned(addrs.iter().filter(|it| !is_hub_addr(it)).cloned().collect())
            }));
        }
        let (relays, mut probes) = (RelayMap::empty(), NetReportConfig::default());
        // That check would contact port 80.
        probes.captive_portal_check = false;
        let proxy =
            Proxy::bind().inspect_err(|error| debug!(%error, "cannot listen on loopback")).ok();
        let hubs = Hubs { state: self.state.clone(), lease: None };
        proxy
            .iter()
            .fold(builder, |builder, it| it.apply(builder))
            .relay_mode(RelayMode::Custom(relays.clone()))
            .net_report_config(probes)
            .portmapper_config(PortmapperConfig::Disabled)
            .address_lookup(LookupBuilder { hubs: hubs.clone(), relays, proxy })
            .hooks(ConnectionTracker(hubs))
            .crypto_provider(crypto_provider())
    }
}

/// Returns whether the debug output of a builder or an endpoint names a relay.
pub(super) fn has_relay(settings: &str) -> bool {
    settings.contains("RelayUrl(")
}

pub(super) fn is_hub_addr(addr: &TransportAddr) -> bool {
    matches!(addr, TransportAddr::Relay(url) if is_hub(url))
}

pub(super) fn warn_of(conflict: &str) {
    warn!(event = "preset_conflict", "the endpoint preset `&Hubs` {conflict}");
}

/// Records the open connections, without keeping them open.
#[derive(Debug)]
struct ConnectionTracker(Hubs);

impl EndpointHooks for ConnectionTracker {
    async fn after_handshake(&self, connection: &Connection) -> AfterHandshakeOutcome {
        let connections = &mut self.0.lock().connections;
        // A weak handle keeps its connection's memory allocated, so closed ones must be pruned.
        // Pruning only when the vector is full takes amortized constant time.
        if connections.len() == connections.capacity() {
            connections.retain(|it| it.1.upgrade().is_some_and(|it| it.close_reason().is_none()));
            connections.shrink_to(2 * connections.len());
            connections.reserve(connections.len());
        }
        connections.push((connection.remote_id(), connection.weak_handle()));
        AfterHandshakeOutcome::Accept
    }
}

//! The serialisation of a peer, for applications.

use std::collections::BTreeMap;

use serde::{Serialize, Serializer, ser::SerializeStruct};

use super::Peer;

/// A service with its health in lower case. The `Serialize` of `Offer` is meant for the wire, and
/// capitalises the health.
#[derive(Serialize)]
struct Service {
    name: String,
    port: Option<u16>,
    health: &'static str,
}

/// Serialises as `node_id`, `name`, `state`, [`gone_secs`](Peer::gone_for), `agent`, `blob_count`,
/// `tags`, `has_all_tags`, `services`, `addrs` and `relays`.
impl Serialize for Peer {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let services = self.services().into_iter().map(|it| Service {
            name: it.name.to_string(),
            port: (it.port != 0).then_some(it.port),
            health: it.health.as_str(),
        });
        let addr = self.addr();
        let mut fields = serializer.serialize_struct("Peer", 11)?;
        fields.serialize_field("node_id", &self.id.to_string())?;
        fields.serialize_field("name", &self.name)?;
        fields.serialize_field("state", self.state.as_str())?;
        fields.serialize_field("gone_secs", &self.gone_for().map(|it| it.as_secs_f64()))?;
        fields.serialize_field("agent", &self.agent)?;
        fields.serialize_field("blob_count", &self.blob_count)?;
        fields.serialize_field("tags", &BTreeMap::from_iter(self.tags.pairs()))?;
        fields.serialize_field("has_all_tags", &self.has_all_tags())?;
        fields.serialize_field("services", &Vec::from_iter(services))?;
        fields.serialize_field("addrs", &Vec::from_iter(addr.ip_addrs()))?;
        fields.serialize_field("relays", &Vec::from_iter(addr.relay_urls()))?;
        fields.end()
    }
}

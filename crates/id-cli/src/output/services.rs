//! The output of `services`.

use std::time::SystemTime;

use id_client::id_proto::services::wire::Instance;
use id_render::{model::generated_at, sanitize};
use serde_json::json;

use super::{TOOL, columns, short_id};

pub(crate) fn table(instances: &[Instance]) -> String {
    let text =
        |it: &Option<String>| it.as_deref().map_or("-".into(), |it| sanitize::text(it).to_string());
    let row = |Instance { offer, node, member, invitation }: &Instance| {
        let (health, id) = (offer.health.as_str().into(), short_id(&node.to_string()).into());
        vec![
            offer.name.to_string(),
            text(member),
            if offer.port == 0 { "-".to_owned() } else { offer.port.to_string() },
            health,
            text(invitation),
            id,
        ]
    };
    columns::table(
        &["SERVICE", "MEMBER", "PORT", "HEALTH", "INVITATION", "ID"],
        instances.iter().map(row),
    )
}

pub(crate) fn json(instances: &[Instance]) -> String {
    let item = |Instance { offer, node, member, invitation }: &Instance| {
        json!({
            "service": offer.name,
            "port": offer.port,
            "health": offer.health.as_str(),
            "node_id": node.to_string(),
            "member": member,
            "invitation": invitation,
        })
    };
    let document = json!({
        "format_version": "1.1",
        "tool": TOOL,
        "generated_at": generated_at(SystemTime::now()),
        "services": instances.iter().map(item).collect::<Vec<_>>(),
    });
    format!("{document:#}\n")
}

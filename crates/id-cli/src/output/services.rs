//! The output of `services`.

use std::time::SystemTime;

use id_client::id_proto::services::wire::Instance;
use id_render::{model::generated_at, sanitize};
use serde_json::json;

use super::{TOOL, columns::Grid, short_id};
use crate::wrap;

/// An instance, and the reason why it is not up, if the node knows one.
pub(crate) type Item = (Instance, Option<String>);

pub(crate) fn table(items: &[Item]) -> String {
    let text =
        |it: &Option<String>| it.as_deref().map_or("-".into(), |it| sanitize::text(it).to_string());
    let has_reasons = items.iter().any(|(_, reason)| reason.is_some());
    let row = |(Instance { offer, node, member, invitation }, reason): &Item| {
        let (health, id) = (offer.health.as_str().into(), short_id(&node.to_string()).into());
        let mut row = vec![
            offer.name.to_string(),
            text(member),
            if offer.port == 0 { "-".to_owned() } else { offer.port.to_string() },
            health,
            text(invitation),
            id,
        ];
        row.extend(has_reasons.then(|| text(reason)));
        row
    };
    let mut header = vec!["SERVICE", "MEMBER", "PORT", "HEALTH", "INVITATION", "ID"];
    header.extend(has_reasons.then_some("REASON"));
    Grid::new(&header, items.iter().map(row)).text(wrap::stdout_width())
}

pub(crate) fn json(items: &[Item]) -> String {
    let item = |(Instance { offer, node, member, invitation }, reason): &Item| {
        json!({
            "service": offer.name,
            "port": offer.port,
            "health": offer.health.as_str(),
            "node_id": node.to_string(),
            "member": member,
            "invitation": invitation,
            "reason": reason,
        })
    };
    let document = json!({
        "format_version": "1.2",
        "tool": TOOL,
        "generated_at": generated_at(SystemTime::now()),
        "services": items.iter().map(item).collect::<Vec<_>>(),
    });
    format!("{document:#}\n")
}

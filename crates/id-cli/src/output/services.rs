//! The output of `services`.

use std::time::SystemTime;

use id_client::id_proto::services::wire::Instance;
use id_render::{health_word, model::generated_at, sanitize};
use serde_json::json;

use super::{TOOL, columns::Grid, short_id};
use crate::wrap;

/// A row of the list.
#[derive(Debug)]
pub(crate) struct Item {
    pub(crate) instance: Instance,
    /// Why it is not up, or why its last connection failed, if the node knows that.
    pub(crate) reason: Option<String>,
    /// Whether it has no health check.
    pub(crate) is_unchecked: bool,
}

pub(crate) fn table(items: &[Item]) -> String {
    let text =
        |it: &Option<String>| it.as_deref().map_or("-".into(), |it| sanitize::text(it).to_string());
    let has_reasons = items.iter().any(|it| it.reason.is_some());
    let row = |Item { instance, reason, is_unchecked }: &Item| {
        let Instance { offer, node, member, invitation } = instance;
        let health = health_word(offer.health, *is_unchecked).into();
        let id = short_id(&node.to_string()).into();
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
    let item = |Item { instance, reason, is_unchecked }: &Item| {
        let Instance { offer, node, member, invitation } = instance;
        json!({
            "service": offer.name,
            "port": offer.port,
            "health": offer.health.as_str(),
            "node_id": node.to_string(),
            "member": member,
            "invitation": invitation,
            "reason": reason,
            "unchecked": is_unchecked,
        })
    };
    let document = json!({
        "format_version": "1.3",
        "tool": TOOL,
        "generated_at": generated_at(SystemTime::now()),
        "services": items.iter().map(item).collect::<Vec<_>>(),
    });
    format!("{document:#}\n")
}

//! The output of `secret status`.

use std::time::SystemTime;

use anyhow::Result;
use id_client::id_proto::{SecretState, iroh_base::PublicKey};
use id_render::model::{Tool, generated_at};
use serde::Serialize;

use super::Secrets;
use crate::output::TOOL;

const FORMAT_VERSION: &str = "1.1";

fn state(state: SecretState) -> &'static str {
    match state {
        SecretState::Removed => "removed",
        SecretState::Accepted => "accepted",
        SecretState::Used => "used",
    }
}

pub(super) fn to_text(secrets: &Secrets, lacking: &[(PublicKey, String)]) -> String {
    let n_live = secrets.members.values().filter(|it| it.is_live()).count();
    let mut text = format!("{:<12}{:<10}NODES\n", "SECRET OF", "STATE");
    for (network, of) in &secrets.networks {
        let tag = network.tag();
        let n = secrets.n_holders_of(tag);
        let short = &tag.to_string()[..10];
        text += &format!("{short:<12}{:<10}{n} of {n_live}\n", state(*of));
    }
    for (id, why) in lacking {
        text += &format!("{} lacks the newest: {why}\n", secrets.label(id));
    }
    text.extend(secrets.gone_notice().map(|notice| notice + "\n"));
    text.extend(secrets.old_secret_notice().map(|notice| notice + "\n"));
    text.extend(secrets.unseen_notice().map(|notice| notice + "\n"));
    let how = if secrets.is_compromised() { "is being revoked" } else { "is shut out" };
    for id in secrets.revoked() {
        text += &format!("{} {how}\n", secrets.label(&id));
    }
    for operator in &secrets.operators {
        text += &format!("trusted operator: {operator}\n");
    }
    text
}

#[derive(Serialize)]
struct Document<'a> {
    format_version: &'static str,
    generated_at: String,
    tool: Tool,
    topic: &'a str,
    secrets: Vec<SecretInfo>,
    nodes: Vec<NodeInfo<'a>>,
    excluded: Vec<String>,
    operators: Vec<String>,
    unfinished: Vec<&'static str>,
}

#[derive(Serialize)]
struct SecretInfo {
    network_tag: String,
    state: &'static str,
}

#[derive(Serialize)]
struct NodeInfo<'a> {
    node_id: String,
    name: Option<&'a str>,
    /// Empty if the node is gone, or has sent no receipt.
    network_tags: Vec<String>,
    /// The reason why it lacks the newest secret.
    lacks_newest: Option<&'a str>,
}

pub(super) fn to_json(secrets: &Secrets, lacking: &[(PublicKey, String)]) -> Result<String> {
    let reason = |id: &PublicKey| lacking.iter().find(|(it, _)| it == id).map(|(_, why)| &**why);
    let nodes = secrets.members.iter().map(|(id, member)| NodeInfo {
        node_id: id.to_string(),
        name: member.name.as_deref(),
        network_tags: member.networks().iter().map(ToString::to_string).collect(),
        lacks_newest: reason(id),
    });
    let infos = secrets.networks.iter();
    let document = Document {
        format_version: FORMAT_VERSION,
        generated_at: generated_at(SystemTime::now()),
        tool: TOOL,
        topic: secrets.newest().topic(),
        secrets: infos
            .map(|(it, of)| SecretInfo { network_tag: it.tag().to_string(), state: state(*of) })
            .collect(),
        nodes: nodes.collect(),
        excluded: secrets.revoked().iter().map(ToString::to_string).collect(),
        unfinished: secrets.unfinished.iter().map(|it| it.as_str()).collect(),
        operators: secrets.operators.iter().map(ToString::to_string).collect(),
    };
    let json = serde_json::to_string_pretty(&document)?;
    Ok(id_render::sanitize::json(&json).into_owned())
}

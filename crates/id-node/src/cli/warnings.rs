//! Warnings about the network and the settings.

use id_discovery::daemon::Member;
use id_proto::{DEFAULT_TOPIC, Invitation, Network, Tags};
use id_settings::{LanOnly, Settings, named_like_settings};
use tracing::warn;

/// Describes the network for the `network:` startup line, which scripts parse.
pub(crate) fn describe_network(network: &Network) -> &'static str {
    match network.is_private() {
        true => "private (who has the secret can join)",
        false if network.topic() == DEFAULT_TOPIC => "public",
        false => "public (the topic has no secret: who knows its name can join)",
    }
}

/// Warns if a custom topic has no secret.
pub(crate) fn warn_if_open(network: &Network) {
    if !network.is_private() && network.topic() != DEFAULT_TOPIC {
        warn!(
            event = "open_topic",
            topic = network.topic(),
            "the topic has no secret: anyone who knows its name can join"
        );
    }
}

/// Warns if the secret in use can be guessed.
pub(crate) fn warn_if_weak(network: &Network) {
    if network.is_private() && id_discovery::daemon::is_weak_secret(&network.invitation().secret) {
        warn!(
            event = "weak_secret",
            "the secret is weak: any ticket or mDNS packet lets an attacker guess it offline; \
             replace it with `id-cli secret add`"
        );
    }
}

/// Warns if the node can find peers only on its local network.
pub(crate) fn warn_if_lan_only(settings: &Settings) {
    if let Some(limit) = LanOnly::of(&settings.in_force(), &settings.network) {
        warn!(event = "lan_only", "{limit}");
    }
}

/// Warns of tags named like settings, which usually are keys misplaced below `[tag]`.
pub(crate) fn warn_of_misplaced(tags: &Tags) {
    let misplaced = named_like_settings(tags.iter().map(|(key, _)| key));
    if !misplaced.is_empty() {
        let tags = misplaced.join(", ");
        warn!(
            event = "setting_as_tag",
            tags,
            "tags named like settings are announced to all peers and configure nothing; move settings above [tag]"
        );
    }
}

/// Returns a warning for each pair of tag keys that differ only in case.
pub(super) fn case_warnings(tags: &Tags) -> Vec<String> {
    let mut seen = std::collections::BTreeMap::new();
    let warning = |(key, _): (&str, _)| {
        let other = seen.insert(key.to_ascii_lowercase(), key.to_owned())?;
        Some(format!(
            "the tags `{other}` and `{key}` differ only in case, so PowerShell's ConvertFrom-Json \
             refuses every list with this node"
        ))
    };
    tags.iter().filter_map(warning).collect()
}

/// Warns of settings that have no effect.
pub(crate) fn warn_of_ignored(settings: &Settings) {
    for warning in settings.layers.ignored() {
        warn!(event = "saved_settings_ignored", "{warning}");
    }
    for warning in settings.hidden() {
        warn!(event = "setting_hidden", "{warning}");
    }
}

/// Returns a warning if the roster gives the node another name than the settings do.
pub(crate) fn ignored_name(settings: &Settings, member: Option<&Member>) -> Option<String> {
    let actual = member?.name.as_deref();
    let (wanted, actual) =
        settings.layers.options.name.as_ref().and(settings.name.as_deref()).zip(actual)?;
    (wanted != actual).then(|| {
        format!(
            "the name {wanted} has no effect, because the roster calls this machine {actual}: an operator \
             renames it with `id-cli members admit {actual} --name {wanted}`"
        )
    })
}

/// Logs [`ignored_name`], except for an ephemeral member, whose name on the roster always differs
/// from its setting and cannot be changed.
pub(crate) fn warn_of_ignored_name(settings: &Settings, node: &crate::Node) {
    let roster = node.roster();
    let member = roster.as_ref().and_then(|it| it.member(&node.id(), 0));
    if let Some(warning) = ignored_name(settings, member.filter(|it| it.expires.is_none())) {
        warn!(event = "name_ignored", "{warning}");
    }
}

/// Warns that the network differs from that of the previous run.
pub(crate) fn warn_of_change(last: &Invitation, network: &Network) {
    let was_private = last.network().is_ok_and(|last| last.is_private());
    let kind = |is_private| if is_private { "private" } else { "public" };
    warn!(
        event = "network_changed",
        last_topic = last.topic,
        last = kind(was_private),
        topic = network.topic(),
        now = kind(network.is_private()),
        "joining a different network than in the previous run"
    );
}

/// Warns that the settings still contain a secret that was rotated out.
pub(crate) fn warn_of_replaced_secret(settings: &Settings) {
    let Some(what_to_do) = settings.how_to_replace_secret() else { return };
    warn!(
        event = "secret_replaced",
        "the secret was replaced, and this node uses the new one; {what_to_do}"
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_keys_that_differ_in_case_get_a_warning() {
        let warnings =
            |keys: &[&str]| case_warnings(&Tags::new(keys.iter().map(|it| (*it, "a"))).unwrap());
        assert!(warnings(&["role", "Site"]).is_empty());
        assert!(
            matches!(&warnings(&["role", "Role", "site"])[..], [it] if it.contains("`Role` and `role`"))
        );
    }
}

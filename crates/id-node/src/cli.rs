//! Support code for the binary: logging, signals, reloads and error hints.

pub(crate) mod change;
#[cfg(feature = "dht")]
pub(crate) mod dht_server;
pub(crate) mod enrolment;
pub(crate) mod heap;
pub(crate) mod logging;
pub(crate) mod owner;
pub(crate) mod reload;
pub(crate) mod runtime_files;
mod saved;
#[cfg(unix)]
pub(crate) mod service_manager;
pub(crate) mod show;
pub(crate) mod signals;
pub(crate) mod target;
#[cfg(windows)]
pub(crate) mod windows_service;

use std::{
    fs,
    io::{self, ErrorKind, Write, stdout},
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    path::Path,
};

use anyhow::{Context, Error, Result, anyhow};
use clap_complete::Shell;
#[cfg(feature = "blobs")]
use id_node::BlobStore;
use id_node::relay;
pub(crate) use id_node::settings::{Args, Command, Config, Given, Settings};
use id_node::{
    data_dir::{DataDir, DataDirError},
    http::Listen,
    services,
    settings::{named_like_settings, with_listener},
};
use id_proto::hub;
use id_proto::{DEFAULT_TOPIC, Invitation, Network, Tags};
use tokio::net::TcpListener;
use tracing::warn;

#[cfg(windows)]
pub(crate) use self::windows_service::status as service_manager;

/// Exit code for a runtime failure.
pub(crate) const EXIT_FAILURE: u8 = 1;
/// Exit code for invalid flags or configuration.
pub(crate) const EXIT_USAGE: u8 = 2;

/// Returns a blob store in the data directory, or in memory if there is none.
#[cfg(feature = "blobs")]
pub(crate) fn blob_store(data_dir: Option<&DataDir>) -> BlobStore {
    data_dir.map_or(BlobStore::Memory, |dir| BlobStore::Disk(dir.path().join("blobs")))
}

/// Returns the addresses at which local processes reach these bound sockets.
pub(crate) fn local_addrs(bound: &[SocketAddr]) -> Vec<SocketAddr> {
    bound.iter().copied().map(local_addr).collect()
}

pub(crate) fn local_addr(bound: SocketAddr) -> SocketAddr {
    match bound.ip() {
        IpAddr::V4(ip) if ip.is_unspecified() => (Ipv4Addr::LOCALHOST, bound.port()).into(),
        IpAddr::V6(ip) if ip.is_unspecified() => (Ipv6Addr::LOCALHOST, bound.port()).into(),
        _ => bound,
    }
}

/// Appends a hint to errors for which one is known.
pub(crate) fn with_hint(error: Error) -> Error {
    match hint(&error) {
        Some(advice) => anyhow!("{error:#}; {advice}"),
        None => error,
    }
}

fn hint(error: &Error) -> Option<String> {
    match error.downcast_ref() {
        Some(DataDirError::Io { .. }) => {
            return Some("use a --data-dir that this user can write to, or --ephemeral".to_owned());
        }
        Some(DataDirError::NoLocks { .. }) => {
            return Some("use a --data-dir on a local disk, or --ephemeral".to_owned());
        }
        _ => {}
    }
    // An error about a setting starts with its flag.
    let flag = error.chain().find_map(|error| {
        let text = error.to_string();
        text.starts_with("--").then(|| text.split(':').next().unwrap_or_default().to_owned())
    });
    error.chain().find_map(|error| bind_hint(error, flag.as_deref().unwrap_or("--bind")))
}

/// Returns the hint for a bind error. `flag` is the one that set the address.
fn bind_hint(error: &(dyn std::error::Error + 'static), flag: &str) -> Option<String> {
    match error.downcast_ref::<io::Error>()?.kind() {
        ErrorKind::AddrInUse => Some(format!(
            "the port is in use: set {flag} to another port, or to port 0 for a free one"
        )),
        ErrorKind::AddrNotAvailable => Some(format!(
            "this machine has no such address: set {flag} to a local address, or to 0.0.0.0 for all"
        )),
        _ => None,
    }
}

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
    if network.is_private() && id_node::config::is_weak_secret(&network.invitation().secret) {
        warn!(
            event = "weak_secret",
            "the secret is weak: any ticket or mDNS packet lets an attacker guess it offline; \
             replace it with `id-cli secret add`"
        );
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

/// Warns of saved settings that have no effect.
pub(crate) fn warn_of_ignored(settings: &Settings) {
    for warning in settings.layers.ignored() {
        warn!(event = "saved_settings_ignored", "{warning}");
    }
}

/// Returns a warning if the roster gives the node another name than the settings do.
pub(crate) fn ignored_name(settings: &Settings, actual: Option<&str>) -> Option<String> {
    let (wanted, actual) =
        settings.layers.options.name.as_ref().and(settings.live.name.as_deref()).zip(actual)?;
    (wanted != actual).then(|| {
        format!(
            "the name {wanted} has no effect, because the roster calls this machine {actual}: an operator \
             renames it with `id-cli members admit {actual} --name {wanted}`"
        )
    })
}

/// Logs [`ignored_name`].
pub(crate) fn warn_of_ignored_name(settings: &Settings, node: &id_node::Node) {
    let roster = node.roster();
    let name = roster.as_ref().and_then(|it| it.member(&node.id(), 0)?.name.as_deref());
    if let Some(warning) = ignored_name(settings, name) {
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

/// The servers that the node's tags announce.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Listening {
    pub(crate) http: Option<SocketAddr>,
    pub(crate) is_hub: bool,
}

/// Binds the relay's ports, if the node is to be a hub and they are free.
pub(crate) fn listen_relay(
    settings: &Settings,
    endpoint: &iroh::Endpoint,
) -> Option<relay::Listener> {
    let bound = relay::Listener::bind(endpoint, settings.relay_rate()?);
    bound
        .inspect_err(|error| {
            warn!(
                event = "relay_not_served",
                %error,
                "this node is no hub: free that port, or set --bind to another"
            );
        })
        .ok()
}

/// Returns the services and tags. These include the hub's tag, and the HTTP address for `/targets` if
/// the network is private and the server is not on loopback.
pub(crate) fn announced(settings: &Settings, listening: Listening) -> services::Config {
    let (mut config, Listening { http, is_hub }) = (settings.services(), listening);
    if is_hub {
        let others = config.tags.iter().filter(|(key, _)| *key != hub::TAG);
        let tags = Tags::new(others.chain([(hub::TAG, "")])).map_err(Error::from);
        match tags.and_then(|tags| services::check_room(&config.specs, &tags).map(|()| tags)) {
            Ok(tags) => config.tags = tags,
            Err(error) => {
                warn!(%error, "no room for the tag {}: members will not find this hub", hub::TAG)
            }
        }
    }
    let served = http.filter(|addr| settings.network.is_private() && !addr.ip().is_loopback());
    let Some(addr) = served else { return config };
    let tags = with_listener(&config.tags, addr).map_err(Error::from);
    match tags.and_then(|tags| services::check_room(&config.specs, &tags).map(|()| tags)) {
        Ok(tags) => config.tags = tags,
        Err(error) => {
            warn!(%error, "no room for the http-port tag: /targets will not list this node")
        }
    }
    config
}

/// Binds the sockets of the DNS server, if one is configured.
pub(crate) async fn listen_dns(settings: &Settings) -> Result<Option<services::dns::Sockets>> {
    let Some(addr) = settings.layers.dns() else { return Ok(None) };
    if !addr.ip().is_loopback() {
        warn!(%addr, "DNS isn't on loopback: any client can look up the addresses of members and services");
    }
    let sockets = services::dns::Sockets::bind(addr).await;
    sockets.map(Some).map_err(|error| anyhow!("--dns: can't listen on {addr}: {error}"))
}

/// Prints the completion script of `program` for `shell`.
pub(crate) fn completions(mut program: clap::Command, shell: Shell) -> Result<()> {
    let name = program.get_name().to_owned();
    // Buffered, because the generator panics if stdout is closed.
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut program, name, &mut script);
    let script = fix_bash_names(&String::from_utf8(script)?);
    stdout().write_all(script.as_bytes()).context("can't print the script")
}

/// Works around clap issue 6421: clap_complete 4.6 escapes a hyphen in the program's name in two
/// ways, so that its bash script completes nothing after a subcommand.
fn fix_bash_names(script: &str) -> String {
    script.replace("id__subcmd__node", "id__node")
}

/// Writes the manual pages of `program` into `dir`.
pub(crate) fn man(program: clap::Command, dir: &Path) -> Result<()> {
    let written = fs::create_dir_all(dir).and_then(|()| clap_mangen::generate_to(program, dir));
    written.with_context(|| format!("can't write to {}", dir.display()))
}

/// Binds the HTTP listener. Returns `None` if HTTP is off.
///
/// The default is loopback, on the port of the previous run or else a free one. With a fixed
/// default port, whichever local node starts first would get it, and a bookmark or a scraper could
/// silently reach another node after a restart.
pub(crate) async fn listen_http(
    wanted: Option<Listen>,
    dir: Option<&DataDir>,
) -> Result<Option<TcpListener>> {
    match wanted {
        Some(Listen::Off) => Ok(None),
        Some(Listen::At(addr)) => {
            if !addr.ip().is_loopback() {
                warn!(
                    %addr,
                    "HTTP isn't on loopback and has no authentication: any client can read this node's id, \
                     topic and metrics, and the names, ids and addresses of all peers"
                );
            }
            let listener = TcpListener::bind(addr).await;
            listener.map(Some).with_context(|| format!("--http: can't listen on {addr}"))
        }
        None => bind_loopback(dir)
            .await
            .map(Some)
            .context("can't listen on loopback for HTTP: try --http off"),
    }
}

/// Binds on loopback, preferring the port of the previous run.
async fn bind_loopback(dir: Option<&DataDir>) -> Result<TcpListener> {
    let at = |port: u16| SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    let last = dir.and_then(DataDir::last_http_port);
    if let Some(port) = last
        && let Ok(listener) = TcpListener::bind(at(port)).await
    {
        return Ok(listener);
    }
    let listener = TcpListener::bind(at(0)).await?;
    let port = listener.local_addr()?.port();
    if let Some(Err(error)) = dir.map(|dir| dir.save_http_port(port)) {
        warn!(%error, "can't save the HTTP port: it will change at the next start");
    }
    Ok(listener)
}

#[cfg(test)]
mod tests {
    use anyhow::Context;

    use super::*;

    #[test]
    fn bind_and_data_dir_errors_get_hints() {
        let failed = |kind| Err::<(), _>(io::Error::from(kind)).context("can't bind").unwrap_err();
        assert!(hint(&failed(ErrorKind::AddrInUse)).unwrap().contains("set --bind to another"));
        let http = failed(ErrorKind::AddrInUse).context("--http: can't listen on 127.0.0.1:80");
        assert!(hint(&http).unwrap().contains("set --http to another"));
        assert!(hint(&failed(ErrorKind::AddrNotAvailable)).unwrap().contains("no such address"));
        assert_eq!(hint(&failed(ErrorKind::OutOfMemory)), None);
        let why = io::Error::from(ErrorKind::PermissionDenied);
        let dir: Error = DataDirError::Io { path: "/var".into(), why }.into();
        assert!(hint(&dir).unwrap().contains("--data-dir"));
        let why = io::Error::from(ErrorKind::Unsupported);
        let remote: Error = DataDirError::NoLocks { path: "/mnt".into(), why }.into();
        assert!(hint(&remote).unwrap().contains("local disk"));
        let in_use: Error = DataDirError::InUse("/var".into()).into();
        assert_eq!(hint(&in_use), None, "the error contains its own hint");
    }

    #[test]
    fn commands_of_the_manual_parse() {
        id_harness::manual::check("id-node", |words| {
            Args::command_line().try_get_matches_from(words).err().filter(clap::Error::use_stderr)
        });
    }
}

//! The files of a node. Nobody but its owner writes them; but disks fail, and people edit.

use id_discovery::daemon::{check_name, data_dir::RuntimeFile, parse_dns_names, parse_ids};
use id_node::untrusted;
use id_proto::{BootstrapList, Network, UnverifiedAnnouncement};
use id_settings::{ConfigFileError, MAX_CONFIG_LEN, Options};

use crate::{
    Outcome::{self, Refused, Understood},
    check::is_fixed_point,
};

pub(crate) fn remembered_peers(bytes: &[u8]) -> Outcome {
    known_peers(bytes);
    kept_keyring(bytes);
    // As it is, which almost never has the right checksum, and with the right one in front.
    let as_it_is = untrusted::remembered_peers(bytes).is_some();
    let sealed = [blake3::hash(bytes).as_bytes(), bytes].concat();
    let Some(peers) = untrusted::remembered_peers(&sealed) else {
        return Outcome::understood_if(as_it_is);
    };
    assert!(peers.len() <= untrusted::MAX_REMEMBERED);
    for peer in &peers {
        let read = UnverifiedAnnouncement::decode(peer.bytes()).expect("it was decoded");
        assert!(read.verify().is_ok(), "a peer is remembered that nobody signed");
    }
    let written = untrusted::remembered_peers_file(&peers);
    assert_eq!(untrusted::remembered_peers(&written).as_ref(), Some(&peers));
    let longer = [bytes, &[0]].concat();
    let longer = [blake3::hash(&longer).as_bytes(), longer.as_slice()].concat();
    assert!(untrusted::remembered_peers(&longer).is_none(), "a byte too many is accepted");
    Outcome::understood_if(!peers.is_empty())
}

/// The file beside it, of those whom people know. Its items have a state and a time, too.
fn known_peers(bytes: &[u8]) {
    let sealed = [blake3::hash(bytes).as_bytes(), bytes].concat();
    if let Some(known) = untrusted::known_peers(&sealed) {
        let written = untrusted::known_peers_file(&known);
        assert_eq!(untrusted::known_peers(&written).as_ref(), Some(&known));
    }
}

/// The file of the secrets, behind the same checksum.
fn kept_keyring(bytes: &[u8]) {
    let sealed = [blake3::hash(bytes).as_bytes(), bytes].concat();
    if let Some(kept) = untrusted::kept_keyring(&sealed) {
        let written = untrusted::kept_keyring_file(&kept);
        assert_eq!(untrusted::kept_keyring(&written), Some(kept));
    }
}

pub(crate) fn targets_file(bytes: &[u8]) -> Outcome {
    let _ = untrusted::targets(bytes);
    let sealed = [blake3::hash(bytes).as_bytes(), bytes].concat();
    let Some(targets) = untrusted::targets(&sealed) else {
        return Refused;
    };
    assert_eq!(untrusted::targets(&untrusted::targets_file(&targets)), Some(targets));
    Understood
}

pub(crate) fn runtime_file(bytes: &[u8]) -> Outcome {
    let Ok(runtime) = RuntimeFile::parse(bytes) else {
        return Refused;
    };
    assert!(runtime.endpoint_addr().addrs.len() <= runtime.addrs.len());
    is_fixed_point(&runtime, RuntimeFile::to_json, RuntimeFile::parse);
    Understood
}

pub(crate) fn config(bytes: &[u8]) -> Outcome {
    let Ok(text) = std::str::from_utf8(bytes) else {
        return Refused;
    };
    let config = match Options::parse(text) {
        Ok(config) => config,
        Err(error) => {
            check_error(text, &error);
            return Refused;
        }
    };
    assert!(text.len() <= MAX_CONFIG_LEN);
    // Exactly the written options are set. An empty list of tags or services shows as unset.
    let table: toml::Table = text.parse().expect("what has been read is TOML");
    for (key, value) in config.values() {
        let is_renamed = key == "operator" && table.contains_key("admin");
        let is_written = table.contains_key(&key) || is_renamed;
        let may_be_empty = is_written && ["tag", "service"].contains(&key.as_str());
        assert!(may_be_empty || value.is_null() != is_written, "{key} in {text}");
    }
    check_values(&config);
    Outcome::understood_if(!table.is_empty())
}

fn check_error(text: &str, error: &ConfigFileError) {
    if let ConfigFileError::Wrong { line, .. } = error {
        assert!((1..=text.lines().count() + 1).contains(line), "line {line} of {text:?}");
    }
}

/// What the binary does with the values: each is accepted or refused, and none is a panic.
fn check_values(config: &Options) {
    let _ = config.name.as_deref().map(check_name);
    let _ = config.bootstrap.as_deref().map(str::parse::<BootstrapList>);
    let _ = config.deny.as_deref().map(parse_ids);
    let _ = config.allow.as_deref().map(parse_ids);
    let _ = config.operator.as_deref().map(parse_ids);
    let _ = config.bootstrap_dns.as_deref().map(parse_dns_names);
    if let (Some(topic), Some(secret)) = (&config.topic, &config.topic_secret) {
        let _ = Network::derive(topic, secret);
    }
}

//! Detection of the data directories and secret files that `put` must not publish.
//!
//! Both are recognised by content, so the spelling of a path, links and copies make no difference.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

use id_client::id_proto::{DEFAULT_SECRET, Network, Ticket, roster::RosterInvitation};
use id_discovery::daemon::{
    data_dir::{default_data_dir, keyring, last_network, running_settings},
    text,
};
use id_settings::{ACCEPT_SECRET_FILE, Given, MAX_CONFIG_LEN, Options};
use serde_json::Value;

use super::archive::has_data_dir;
use crate::{cli::StoreArgs, settings::variable};

/// Largest file that is inspected. Origin: the largest file that a node reads secrets from.
const MAX_LEN: u64 = MAX_CONFIG_LEN as u64;
/// Shortest secret that is searched for inside other text. A shorter one may be an ordinary word,
/// and matches only a whole file.
const MIN_SEARCHED_LEN: usize = 16;

/// The key files of a data directory. Every release writes `identity`.
pub(super) const KEY_FILES: [&str; 3] = ["identity", "operator-key", "cli-key"];
/// The settings whose value is a secret: a configuration key, then variables.
const SECRET_SETTINGS: [&str; 4] =
    ["topic-secret", "ID_NODE_TOPIC_SECRET", "ID_CLI_TOPIC_SECRET", "ID_RELAY_TOKEN"];
const SECRET_FILE_VARIABLES: [&str; 3] =
    ["ID_NODE_TOPIC_SECRET_FILE", "ID_NODE_ACCEPT_SECRET_FILE", "ID_CLI_TOPIC_SECRET_FILE"];

const KEY: &str = "a secret key";
const TOPIC_SECRET: &str = "a network's secret";
const RELAY_TOKEN: &str = "a relay token";

/// The secrets known on this machine, each with a description for messages.
#[derive(Default)]
pub(super) struct Secrets(BTreeMap<String, &'static str>);

impl Secrets {
    /// Collects the secrets in the arguments, the environment, and the settings of local nodes.
    pub(super) fn configured(args: &StoreArgs, network: &Network) -> Self {
        let mut secrets = Self::default();
        let path = |name: &str| variable(name).map(PathBuf::from);
        secrets.add(&network.invitation().secret, TOPIC_SECRET);
        secrets.add_files(&args.key, KEY);
        secrets.add_files(&args.network.topic_secret_file, TOPIC_SECRET);
        secrets.add_files(SECRET_FILE_VARIABLES.into_iter().filter_map(path), TOPIC_SECRET);
        for name in &SECRET_SETTINGS[1..] {
            let kind = if *name == "ID_RELAY_TOKEN" { RELAY_TOKEN } else { TOPIC_SECRET };
            secrets.add(&variable(name).unwrap_or_default().to_string_lossy(), kind);
        }
        if let Some(dir) = path("CREDENTIALS_DIRECTORY") {
            secrets.add_files(
                ["topic-secret", "credstore-secret"].map(|it| dir.join(it)),
                TOPIC_SECRET,
            );
            secrets.add_files([dir.join("relay-token")], RELAY_TOKEN);
        }
        let dirs = [
            path("ID_NODE_CONFIG").and_then(|file| secrets.add_config(file)),
            args.network.data_dir.clone(),
            path("ID_NODE_DATA_DIR"),
            default_data_dir(),
        ];
        id_settings::system_service::data_dirs().iter().for_each(|dir| secrets.add_data_dir(dir));
        dirs.iter().flatten().for_each(|dir| secrets.add_data_dir(dir));
        secrets
    }

    /// Adds the secrets in a data directory, and in the files that its running node has configured.
    pub(super) fn add_data_dir(&mut self, dir: &Path) {
        self.add_files(KEY_FILES.map(|name| dir.join(name)), KEY);
        self.add_files([dir.join("relay-token")], RELAY_TOKEN);
        self.add_files([dir.join("network"), dir.join("keyring")], TOPIC_SECRET);
        if let Ok(Some(network)) = last_network(dir) {
            self.add(&network.secret, TOPIC_SECRET);
        }
        if let Ok(Some(keyring)) = keyring(dir) {
            keyring.secrets.iter().for_each(|it| self.add(&it.secret, TOPIC_SECRET));
        }
        let running = running_settings(dir).and_then(|json| serde_json::from_str(&json).ok());
        let running: Value = running.unwrap_or_default();
        for key in ["topic-secret-file", ACCEPT_SECRET_FILE] {
            self.add_files(running["settings"][key]["value"].as_str(), TOPIC_SECRET);
        }
    }

    /// Adds the secrets that a configuration file refers to, and returns its data directory.
    fn add_config(&mut self, file: PathBuf) -> Option<PathBuf> {
        let file = Some(file).filter(|file| file.is_file());
        let layers = Given::of_options(file, Options::default()).with_file().ok()?;
        self.add(layers.options.topic_secret.as_deref().unwrap_or_default(), TOPIC_SECRET);
        self.add_files(&layers.options.topic_secret_file, TOPIC_SECRET);
        self.add_files(layers.accept_secret_file(), TOPIC_SECRET);
        layers.options.data_dir
    }

    fn add_files(&mut self, files: impl IntoIterator<Item: AsRef<Path>>, kind: &'static str) {
        for text in files.into_iter().filter_map(|file| read(file.as_ref())) {
            self.add(&text, kind);
        }
    }

    fn add(&mut self, secret: &str, kind: &'static str) {
        // The unit's credential holds "-" if its file does not exist.
        if !["", "-", DEFAULT_SECRET].contains(&secret.trim()) {
            self.0.insert(secret.trim().to_owned(), kind);
        }
    }

    /// Returns a description of the secret that `file` contains, if any.
    pub(super) fn find_in(&self, file: &Path) -> Option<&'static str> {
        if has_data_dir(file) {
            return Some("a node's data directory");
        }
        let text = read(file)?;
        let is_in_text = |secret: &str| match secret.len() {
            ..MIN_SEARCHED_LEN => text.trim() == secret,
            _ => text.contains(secret),
        };
        let known = self.0.iter().find(|(secret, _)| is_in_text(secret)).map(|(_, kind)| *kind);
        known
            .or_else(|| text.lines().any(sets_secret).then_some("a setting with a secret"))
            .or_else(|| has_invitation(&text).then_some("an invitation or a ticket with a secret"))
    }
}

/// Returns whether `dir` is the data directory of any node, running or not.
pub(super) fn is_data_dir(dir: &Path) -> bool {
    // Beside `lock`, a damaged or unreadable key counts too.
    let mut keys = KEY_FILES.iter().map(|name| dir.join(name)).filter(|file| file.is_file());
    keys.any(|file| dir.join("lock").is_file() || read(&file).is_some_and(|it| is_key(&it)))
}

/// Returns whether `text` is the content of a node's key file.
pub(super) fn is_key(text: &str) -> bool {
    let text = text.trim();
    text.len() == 64 && text.bytes().all(|it| it.is_ascii_hexdigit())
}

/// Returns the data directory that is `path` or contains it, after resolving symbolic links.
pub(super) fn enclosing_data_dir(path: &Path) -> Option<PathBuf> {
    let path = fs::canonicalize(path).ok()?;
    path.ancestors().find(|dir| is_data_dir(dir)).map(Path::to_owned)
}

/// Reads a small regular file. Pipes are left alone, since reading would drain them.
pub(super) fn read(file: &Path) -> Option<String> {
    fs::metadata(file).ok().filter(|it| it.is_file() && it.len() <= MAX_LEN)?;
    Some(text::decode_lossy(&fs::read(file).ok()?))
}

/// Returns whether a line of a configuration or environment file assigns a literal secret.
fn sets_secret(line: &str) -> bool {
    let unquoted = |text| str::trim_matches(text, [' ', '\t', '"', '\'']);
    let line = line.trim_start().trim_start_matches("export ").trim_start_matches("Environment=");
    line.split_once('=').is_some_and(|(key, value)| {
        let is_literal = !unquoted(value).is_empty() && !unquoted(value).starts_with("$(");
        SECRET_SETTINGS.contains(&unquoted(key)) && is_literal
    })
}

fn has_invitation(text: &str) -> bool {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric());
    let has_secret =
        |ticket: Ticket| ticket.invitation.is_some_and(|it| it.secret != DEFAULT_SECRET);
    let mut tickets = words.filter_map(|word| Some(&word[word.find("idticket")?..]));
    tickets.any(|it| it.parse().is_ok_and(has_secret) || it.parse::<RosterInvitation>().is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn roster_invitation_is_a_secret() {
        use id_client::id_proto::{iroh_base::SecretKey, roster::RosterId};
        let (roster, key) = (RosterId([1; 32]), SecretKey::from_bytes(&[2; 32]));
        let invitation = RosterInvitation { roster, key, peers: Vec::new() };
        assert!(has_invitation(&format!("ID_NODE_INVITATION={invitation}\n")));
    }

    #[test]
    fn data_dir_needs_a_key_or_a_lock() {
        let is_data_dir = |files: &[(&str, &str)]| {
            let dir = tempfile::tempdir().unwrap();
            files.iter().for_each(|(name, text)| fs::write(dir.path().join(name), text).unwrap());
            is_data_dir(dir.path())
        };
        let key = "ab".repeat(32) + "\n";
        assert!(is_data_dir(&[("identity", &key)]));
        assert!(is_data_dir(&[("operator-key", &key)]));
        assert!(is_data_dir(&[("identity", "damaged"), ("lock", "")]));
        assert!(!is_data_dir(&[("identity", "an essay")]));
        assert!(!is_data_dir(&[("lock", ""), ("sha256", &key)]));
    }

    #[test]
    fn short_secret_matches_only_a_whole_file() {
        let mut secrets = Secrets::default();
        for secret in ["", DEFAULT_SECRET, "office", "correct-horse-battery"] {
            secrets.add(secret, TOPIC_SECRET);
        }
        let file = tempfile::NamedTempFile::new().unwrap();
        for (text, is_secret) in [
            ("", false),
            (DEFAULT_SECRET, false),
            ("office\r\n", true),
            ("the office", false),
            ("id-node --topic-secret correct-horse-battery &", true),
        ] {
            fs::write(&file, text).unwrap();
            assert_eq!(secrets.find_in(file.path()).is_some(), is_secret, "{text}");
        }
    }

    #[test]
    fn only_literal_secret_settings_match() {
        let literal =
            ["topic-secret = 'x'", "export ID_RELAY_TOKEN=x", "ID_CLI_TOPIC_SECRET=\"x\""];
        assert!(literal.into_iter().all(sets_secret));
        for line in [
            "# topic-secret = 'x'",
            "topic-secret-file = 'x'",
            "ID_NODE_TOPIC_SECRET=",
            "ID_NODE_TOPIC_SECRET=\"$(cat secret)\"",
        ] {
            assert!(!sets_secret(line), "{line}");
        }
    }
}

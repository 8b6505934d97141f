//! Generated histories of `init`, `join`, `config set`, `unset`, file edits, reloads and restarts.
//!
//! The checker knows no merge rule. It compares `config show` before and after each step with the step's
//! exit code and messages. `SEED=7` replays one history.

use std::{collections::BTreeMap, fs, path::PathBuf};

use futures::future::join_all;
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use serde_json::Value;
use tempfile::TempDir;

use crate::{
    lab::{Ended, IdNode, Running, eventually, read},
    saved::{plain, with},
};

const N_HISTORIES: u64 = 8;
const N_STEPS: usize = 24;
/// Keeps the node on loopback.
const OFFLINE: &str = "--bind 127.0.0.1:0 --no-relay --no-dht";

/// The items of settings of each shape. No text is part of another's message by chance.
const ITEMS: [(&str, &[&str]); 5] = [
    ("tag", &["role=db", "role=web", "zone=eu"]),
    ("service", &["ssh=22,check=none", "ssh=23,check=none,allow=ash", "web=80,check=none"]),
    (
        "deny",
        &[
            "8a88e3dd7409f195fd52db2d3cba5d72ca6709bf1d94121bf3748801b40f6f5c",
            "ea4a6c63e29c520abef5507b132ec5f9954776aebebe7b92421eea691446d22c",
        ],
    ),
    ("http-host", &["a.example", "b.example"]),
    ("failure-timeout", &["17s", "19s"]),
];

/// A key and the text of one of its items.
type Item = (&'static str, String);
type Items = Vec<Item>;

/// Returns the part that identifies an item within its setting.
fn name((key, text): &Item) -> &str {
    match *key {
        "tag" | "service" => text.split('=').next().unwrap(),
        "failure-timeout" => "",
        _ => text,
    }
}

fn has_namesake(items: &Items, item: &Item) -> bool {
    items.iter().any(|it| it.0 == item.0 && name(it) == name(item))
}

/// Returns the items in the output of `config show --json`, without defaults.
fn items_in(shown: &Value) -> Items {
    let of_key = |key: &'static str| {
        let setting = &shown["settings"][key];
        let texts: Vec<_> = match &setting["value"] {
            _ if setting["origin"] == "default" => Vec::new(),
            Value::Array(items) => items.iter().map(|it| it.as_str().unwrap()).collect(),
            Value::String(text) => text.split(if key == "service" { ';' } else { ',' }).collect(),
            _ => Vec::new(),
        };
        texts.into_iter().map(move |text| (key, text.trim().to_owned())).collect::<Items>()
    };
    let mut items: Items = ITEMS.iter().flat_map(|(key, _)| of_key(key)).collect();
    items.sort();
    items
}

fn by_key(items: &Items) -> BTreeMap<&str, Vec<&str>> {
    let mut all = BTreeMap::<_, Vec<_>>::new();
    items.iter().for_each(|(key, text)| all.entry(*key).or_default().push(text.as_str()));
    all
}

struct Machine {
    rng: StdRng,
    home: TempDir,
    node: Option<Running>,
    /// The flags of the last `init` or `join`.
    flags: Items,
    /// The content of the configuration file.
    in_file: Items,
    saved: Items,
    /// The steps so far, for the message of a failure.
    log: String,
}

impl Machine {
    async fn new(seed: u64) -> Self {
        let (rng, home) = (StdRng::seed_from_u64(seed), tempfile::tempdir().unwrap());
        let (flags, in_file, saved) = Default::default();
        let log = format!("seed {seed}\n");
        let mut machine = Self { rng, home, node: None, flags, in_file, saved, log };
        fs::write(machine.file(), "").unwrap();
        machine.run(&format!("init office --no-start {OFFLINE}")).await.assert_code(0);
        machine
    }

    fn dir(&self) -> PathBuf {
        self.home.path().join("data")
    }

    fn file(&self) -> PathBuf {
        self.home.path().join("node.toml")
    }

    fn command(&self) -> IdNode {
        plain(&self.dir()).args(["--config", self.file().to_str().unwrap()])
    }

    async fn run(&mut self, words: &str) -> Ended {
        let ended = with(self.command(), words).run().await;
        self.log += &format!("$ id-node {words}\n{}({})\n", ended.stderr, ended.status);
        ended
    }

    fn item(&mut self) -> Item {
        let (key, texts) = ITEMS.choose(&mut self.rng).unwrap();
        (key, (*texts.choose(&mut self.rng).unwrap()).to_owned())
    }

    /// Returns `items` with one item added, replaced or removed.
    fn mutate(&mut self, mut items: Items) -> Items {
        let item = self.item();
        let was_there = items.contains(&item);
        items.retain(|it| !has_namesake(&vec![item.clone()], it));
        items.extend((!was_there).then_some(item));
        items
    }

    /// Returns `config show` of the running node, or else of the next start.
    async fn shown(&self) -> Value {
        if self.node.is_some() { plain(&self.dir()) } else { self.command() }.shown().await
    }

    /// Reads the saved settings, and checks that `said` names each item that they have lost.
    async fn check_losses(&mut self, said: &str) -> Items {
        // With a flag, the command describes a start, and not the running node.
        let now = items_in(&plain(&self.dir()).arg("--no-gossip").shown().await);
        for (key, text) in self.saved.iter().filter(|it| !now.contains(it)) {
            let names = |line: &str| line.starts_with(key) && line.contains(text.as_str());
            assert!(said.lines().any(names), "rule 2: {text} is gone in silence\n{}", self.log);
        }
        std::mem::replace(&mut self.saved, now)
    }

    /// Checks that each saved item is in force, or named as hidden.
    async fn check_hidden(&self) -> Value {
        let shown = self.shown().await;
        let (in_force, warnings) = (items_in(&shown), shown["warnings"].to_string());
        for (_, text) in self.saved.iter().filter(|it| !in_force.contains(it)) {
            assert!(warnings.contains(text), "rule 2: {text} is hidden in silence\n{}", self.log);
        }
        shown
    }

    async fn stop(&mut self) {
        if let Some(node) = self.node.take() {
            node.terminate().await.assert_code(0);
        }
    }

    async fn enrol(&mut self) {
        let previous = self.flags.clone();
        if self.rng.random_bool(0.5) {
            self.flags = self.mutate(previous.clone());
        }
        let mut words = ["init office", "join"].choose(&mut self.rng).unwrap().to_string();
        for (key, texts) in by_key(&self.flags) {
            let values = if key == "service" { texts.join(" --service ") } else { texts.join(",") };
            words += &format!(" --{key} {values}");
        }
        let words = format!("{words} {OFFLINE}");
        let said = match self.rng.random_bool(0.3) {
            true => self.start_and_stop(&words).await,
            false => self.run(&format!("{words} --no-start")).await.assert_code(0).stderr.clone(),
        };
        let before = self.check_losses(&said).await;
        let is_changed = |it: &&Item| previous.contains(it) != self.flags.contains(it);
        let changed: Items =
            previous.iter().chain(&self.flags).filter(is_changed).cloned().collect();
        let others = |items: &Items| -> Items {
            items.iter().filter(|it| !has_namesake(&changed, it)).cloned().collect()
        };
        assert_eq!(others(&self.saved), others(&before), "rule 1\n{}", self.log);
        for item in &changed {
            let is_applied = match self.flags.contains(item) {
                true => self.saved.iter().any(|it| it.0 == item.0 && it.1.starts_with(&item.1)),
                false => has_namesake(&self.flags, item) || !has_namesake(&self.saved, item),
            };
            assert!(is_applied, "rule 1: the change of {item:?} is not applied\n{}", self.log);
        }
    }

    async fn start_and_stop(&mut self, words: &str) -> String {
        self.stop().await;
        let said = with(self.command(), words).start().await.terminate().await.stderr;
        self.log += &format!("$ id-node {words}\n{said}");
        said
    }

    async fn set(&mut self) {
        let mut items = vec![self.item()];
        if self.rng.random_bool(0.4) {
            let texts = ITEMS.iter().find(|it| it.0 == items[0].0).unwrap().1;
            items.push((items[0].0, (*texts.choose(&mut self.rng).unwrap()).to_owned()));
        }
        let is_list = ["deny", "http-host"].contains(&items[0].0);
        let operator = if is_list && self.rng.random_bool(0.5) { "+=" } else { "=" };
        let words: String =
            items.iter().map(|(key, text)| format!(" {key}{operator}{text}")).collect();
        let ended = self.run(&format!("config set{words}")).await;
        let before = self.check_losses(&ended.stderr).await;
        if ended.status.code() == Some(2) {
            assert!(items.len() == 2 && items[0] != items[1], "refused\n{}", self.log);
            return assert_eq!(self.saved, before, "a refusal has an effect\n{}", self.log);
        }
        // A service keeps its saved restriction.
        let restriction = ",allow=ash";
        for item in items.iter_mut().filter(|it| !it.1.ends_with(restriction)) {
            if before.iter().any(|it| name(it) == name(item) && it.1.ends_with(restriction)) {
                item.1 += restriction;
            }
        }
        let are_saved = items.iter().all(|it| self.saved.contains(it));
        assert!(are_saved, "rule 5: one of two values has won\n{}", self.log);
        let in_force = items_in(&self.check_hidden().await);
        let has_all = items.iter().all(|it| in_force.contains(it));
        assert!(has_all || !ended.status.success(), "rule 3\n{}", self.log);
        assert!(ended.status.success() || ended.stderr.contains("overridden"), "{}", self.log);
    }

    async fn unset(&mut self) {
        let item = self.item();
        let is_whole = name(&item).is_empty() || self.rng.random_bool(0.2);
        let words = format!("config unset {} {}", item.0, if is_whole { "" } else { name(&item) });
        let ended = self.run(words.trim_end()).await;
        let before = self.check_losses(&ended.stderr).await;
        let is_meant = |it: &Item| it.0 == item.0 && (is_whole || name(it) == name(&item));
        let (meant, rest): (Items, Items) = before.into_iter().partition(is_meant);
        assert_eq!(self.saved, rest, "{}", self.log);
        let in_force = items_in(&self.check_hidden().await);
        let stays = |it: &Item| if is_whole { meant.contains(it) } else { is_meant(it) };
        assert!(!in_force.iter().any(stays) || !ended.status.success(), "rule 3\n{}", self.log);
    }

    /// Edits the configuration file, and has a running node reload it.
    async fn edit_file(&mut self) {
        let before = items_in(&self.shown().await);
        let is_cleared = self.rng.random_bool(0.3);
        self.in_file = if is_cleared { Vec::new() } else { self.mutate(self.in_file.clone()) };
        let line = |(key, texts): (&str, Vec<&str>)| match key {
            "failure-timeout" => format!("{key} = {:?}\n", texts[0]),
            _ => format!("{key} = {texts:?}\n"),
        };
        let text: String = by_key(&self.in_file).into_iter().map(line).collect();
        self.log += &format!("the file is now:\n{text}");
        fs::write(self.file(), text).unwrap();
        let Some(node) = &self.node else { return drop(self.check_hidden().await) };
        let (n_logged, recorded) = (node.log().len(), read(&self.dir(), "settings.json"));
        node.signal("HUP");
        eventually("it reloads", async || read(&self.dir(), "settings.json") != recorded).await;
        let now = items_in(&self.check_hidden().await);
        for (_, text) in before.iter().filter(|it| !now.contains(it)) {
            let what = format!("rule 2: the reload names {text}\n{}", self.log);
            eventually(&what, async || node.log()[n_logged..].contains(text)).await;
        }
    }

    async fn restart(&mut self) {
        let before = items_in(&self.shown().await);
        self.stop().await;
        self.node = Some(self.command().start().await);
        self.log += "restart\n";
        self.check_losses("").await;
        let in_force = items_in(&self.check_hidden().await);
        assert_eq!(in_force, before, "rule 3: the start has other values\n{}", self.log);
        for (_, text) in self.saved.iter().filter(|it| !in_force.contains(it)) {
            self.node.as_ref().unwrap().logged(text).await;
        }
    }
}

async fn run_history(seed: u64) {
    let mut machine = Machine::new(seed).await;
    for _ in 0..N_STEPS {
        match machine.rng.random_range(0..12) {
            0..=3 => machine.enrol().await,
            4..=7 => machine.set().await,
            8 => machine.unset().await,
            9 | 10 => machine.edit_file().await,
            _ => machine.restart().await,
        }
    }
    machine.stop().await;
}

/// Rule 1: an unchanged flag changes nothing. Rule 2: nothing is dropped or hidden without being named.
/// Rule 3: success means that the node has the value. Rule 5: conflicting values are refused.
#[tokio::test]
async fn no_history_changes_a_setting_in_silence() {
    let seed = std::env::var("SEED").ok().map(|it| it.parse().unwrap());
    join_all(seed.map_or(0..N_HISTORIES, |it| it..it + 1).map(run_history)).await;
}

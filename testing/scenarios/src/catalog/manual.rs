//! Extracts the manual's shell commands, and checks that each is either executed by a scenario or
//! listed as exempt.

use anyhow::{Context, Result};

/// Labels of code blocks that hold no commands. Blocks with any other label, or none, do.
const NOT_SHELL: [&str; 8] = ["ini", "json", "python", "rust", "text", "toml", "xml", "yaml"];

/// Commands that no scenario executes: page, heading, prefix of the command, and reason.
#[rustfmt::skip]
const EXEMPT: &[[&str; 4]] = &[
    ["guides/install",       "From source",        "",                        "builds for minutes; `cargo xtask package` installs from source"],
    ["guides/install",       "From a release",     "",                        "executed by `cargo xtask package`"],
    ["guides/deployment",    "Debian package",     "",                        "executed by `cargo xtask package`"],
    ["guides/deployment",    "Several networks",   "",                        "likewise"],
    ["guides/containers",    "Docker",             "",                        "executed by testing/containers/run"],
    ["guides/containers",    "A bridge network",   "",                        "likewise"],
    ["guides/containers",    "Kubernetes",         "",                        "needs Kubernetes; testing/containers/run plays the manifest"],
    ["guides/windows-macos", "Windows",            "",                        "needs Windows"],
    ["guides/windows-macos", "macOS",              "",                        "needs macOS"],
    ["guides/backup",        RESTORE,              "sudo systemctl",          "needs systemd; see the test service::systemd"],
    ["guides/monitoring",    "Run the handler as a service", "",              "needs systemd; see the test service::systemd"],
    ["guides/relays",        "Run your own relay", "cargo install",           "needs the internet"],
    ["guides/relays",        "Run your own relay", "IROH_RELAY_ACCESS_TOKEN", "needs iroh-relay; the lab's relay replaces it"],
    ["guides/libraries",     JOIN,                 "cargo run",               "the tests of the examples run this program"],
];
const RESTORE: &str = "Restore, or move to another machine";
const JOIN: &str = "Join an operator's network";

/// Declares a constant for each page that scenarios execute, with its number of commands. The
/// compiler warns about a constant that no scenario uses.
macro_rules! executed {
    ($($name:ident: $page:literal, $n:literal;)*) => {
        $(pub(super) const $name: Section<$n> = Section {
            page: $page,
            text: include_str!(concat!("../../../../docs/", $page, ".md")),
            heading: None,
        };)*
        #[cfg(test)]
        const EXECUTED: &[(&str, usize)] = &[$(($page, $n)),*];
    };
}

executed! {
    BACKUP:          "guides/backup",               6;
    CLUSTER:         "guides/cluster",              9;
    CONTAINERS:      "guides/containers",           0;
    DNS:             "guides/dns",                  3;
    FILES:           "guides/files",                6;
    INSTALL:         "guides/install",              3;
    LIBRARIES:       "guides/libraries",            1;
    MACHINES:        "guides/machines",             24;
    MONITORING:      "guides/monitoring",           9;
    NETWORKING:      "guides/networking",           7;
    PEERS:           "guides/peers",                6;
    ROSTER:          "guides/private-network",      6;
    PROMETHEUS:      "guides/prometheus",           3;
    RELAYS:          "guides/relays",               6;
    REVOCATION:      "guides/revocation",           5;
    SCRIPTS:         "guides/scripts",              9;
    SERVICES:        "guides/services",             10;
    SETTINGS:        "guides/settings",             4;
    NO_ROSTER:       "guides/shared-secret",        6;
    TROUBLESHOOTING: "guides/troubleshooting",      8;
    TUTORIAL:        "guides/tutorial",             29;
    ACCESS:          "reference/access",            2;
    FAILURE_TIMEOUT: "reference/failure-detection", 1;
}

/// A page, or its part between a heading and the next one, with `N` commands that are not exempt.
pub(super) struct Section<const N: usize> {
    pub(super) page: &'static str,
    /// The whole page.
    pub(super) text: &'static str,
    pub(super) heading: Option<&'static str>,
}

impl<const N: usize> Section<N> {
    /// Returns the commands. Fails unless there are `N`, so that none goes untested.
    pub(super) fn commands(&self) -> Result<[String; N]> {
        let Self { page, text, heading } = *self;
        let all = commands(page, text).into_iter();
        let found = all.filter(|it| heading.is_none_or(|heading| it.0 == heading));
        let found = found.map(|it| it.1).collect::<Vec<_>>().try_into().ok();
        found.with_context(|| format!("expected {N} commands in {page}.md, heading {heading:?}"))
    }

    /// Returns each command of the page's `console` blocks, with the output that follows it.
    pub(super) fn transcript(&self) -> Result<[(&'static str, &'static str); N]> {
        let bodies = blocks(self.text).filter(|it| it[1] == "console").map(|[.., body]| body);
        let steps = bodies.flat_map(|body| body.trim_start_matches("$ ").split("\n$ "));
        let steps: Vec<_> = steps.map(|it| it.split_once('\n').unwrap_or((it, ""))).collect();
        steps.try_into().ok().with_context(|| format!("expected {N} steps in {}.md", self.page))
    }

    /// Returns the page's code block that starts with `first`.
    pub(super) fn recipe(&self, first: &str) -> Result<&'static str> {
        let mut bodies = blocks(self.text).map(|[.., body]| body);
        let found = bodies.find(|it| it.starts_with(first));
        found.with_context(|| format!("no block of {}.md starts with {first:?}", self.page))
    }
}

/// Returns the heading, label and body of each code block.
fn blocks(text: &str) -> impl Iterator<Item = [&str; 3]> {
    let (mut parts, mut heading) = (text.split("```"), "");
    std::iter::from_fn(move || {
        let last = parts.next()?.lines().rfind(|line| line.starts_with('#'));
        heading = last.map_or(heading, |line| line.trim_start_matches(['#', ' ']));
        let (label, body) = parts.next()?.split_once('\n').unwrap_or_default();
        Some([heading, label, body])
    })
}

/// Returns each command that is not exempt, together with its heading. Prompts and comments are
/// removed.
fn commands<'a>(page: &str, text: &'a str) -> Vec<(&'a str, String)> {
    let mut found: Vec<(_, String)> = Vec::new();
    for [heading, label, body] in blocks(text).filter(|it| !NOT_SHELL.contains(&it[1])) {
        let mut is_continued = false;
        for line in body.lines() {
            let line = match label {
                "console" if !is_continued => line.split_once("$ ").map_or("", |it| it.1),
                _ => line,
            };
            let line = line.split_once("  #").map_or(line, |it| it.0).trim();
            match found.last_mut() {
                _ if line.is_empty() || line.starts_with('#') => continue,
                Some((_, command)) if is_continued => command.extend(["\n", line]),
                _ => found.push((heading, line.to_owned())),
            }
            let is_loop = found.last().is_some_and(|it| it.1.starts_with("for "));
            is_continued = line.ends_with('\\') || (is_loop && !line.ends_with("done"));
        }
    }
    found.retain(|(heading, command)| {
        !EXEMPT.iter().any(|it| it[..2] == [page, heading] && command.starts_with(it[2]))
    });
    found
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeMap, fs, path::Path};

    use super::*;

    #[test]
    fn each_command_of_the_guides_is_executed_or_exempt() {
        let mut counts = BTreeMap::new();
        for (page, n) in EXECUTED {
            counts.insert((*page).to_owned(), (0, *n));
        }
        let docs = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs");
        let list = |folder| fs::read_dir(docs.join(folder)).unwrap();
        for entry in ["guides", "reference"].into_iter().flat_map(list) {
            let path = entry.unwrap().path();
            let page = path.strip_prefix(&docs).unwrap().to_str().unwrap().trim_end_matches(".md");
            let n_written = commands(page, &fs::read_to_string(&path).unwrap()).len();
            counts.entry(page.to_owned()).or_default().0 = n_written;
        }
        counts.retain(|_, (written, executed)| written != executed);
        assert!(
            counts.is_empty(),
            "commands (written, executed): {counts:?}; update a `guide-*` scenario or EXEMPT"
        );
    }

    #[test]
    fn transcript_pairs_commands_with_their_output() {
        let text = "```console\n$ a\n$ b\n1\n2\n$ c\n```\n```sh\nno\n```\n";
        let steps = Section { page: "page", text, heading: None }.transcript().unwrap();
        assert_eq!(steps, [("a", ""), ("b", "1\n2"), ("c", "")]);
    }

    #[test]
    fn commands_are_separated_from_output_and_comments() {
        let text = "# A\n```console\nattic$  a \\\n  b  # why\noutput\n```\n```text\nno\n```\n\
                    ## B\n```\n# comment\nfor i in 1; do\n  c\ndone\n\nd\n```\n";
        let expected = [("A", "a \\\nb"), ("B", "for i in 1; do\nc\ndone"), ("B", "d")];
        assert_eq!(commands("page", text), expected.map(|(at, it)| (at, it.to_owned())));
    }
}

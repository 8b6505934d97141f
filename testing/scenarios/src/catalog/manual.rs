//! Extracts the shell commands of the manual, and accounts for each one in the guides.

use anyhow::{Context, Result};

/// Labels of code blocks that hold no commands. Blocks with any other label, or none, do.
const NOT_SHELL: [&str; 8] = ["ini", "json", "python", "rust", "text", "toml", "xml", "yaml"];

/// Commands that no scenario executes: page, heading, prefix of the command, and reason.
#[rustfmt::skip]
const EXEMPT: &[[&str; 4]] = &[
    ["guides/deployment", "Install",            "",                        "executed by `cargo xtask package`"],
    ["guides/deployment", "Debian package",     "",                        "executed by `cargo xtask package`"],
    ["guides/deployment", "Container",          "",                        "needs Docker; `guide-containers` runs its command lines"],
    ["guides/deployment", "Kubernetes",         "",                        "needs Kubernetes; likewise"],
    ["guides/deployment", "Windows",            "",                        "needs Windows"],
    ["guides/deployment", "macOS",              "",                        "needs macOS"],
    ["guides/deployment", RESTORE.heading,      "sudo systemctl",          "needs systemd; see the test service::systemd"],
    ["guides/networking", RELAY.heading,        "cargo install",           "needs the internet"],
    ["guides/networking", RELAY.heading,        "IROH_RELAY_ACCESS_TOKEN", "needs iroh-relay; the lab's relay replaces it"],
    ["guides/upgrades",   "Downgrade",          "",                        "executed by the test compat::network"],
];

/// Declares the executed sections. The compiler warns of one that no scenario uses.
macro_rules! executed {
    ($($name:ident: $page:literal, $heading:literal, $n:literal;)*) => {
        $(pub(super) const $name: Section<$n> = Section {
            page: $page,
            text: include_str!(concat!("../../../../docs/", $page, ".md")),
            heading: $heading,
        };)*
        #[cfg(test)]
        const EXECUTED: &[(&str, &str, usize)] = &[$(($page, $heading, $n)),*];
    };
}

executed! {
    SCRIPTS:         "guides/cli",               "Scripts",                             6;
    FILES:           "guides/cli",               "Files",                               6;
    BACK_UP:         "guides/deployment",        "Back up",                             1;
    RESTORE:         "guides/deployment",        "Restore, or move to another machine", 5;
    CONTAINER:       "guides/deployment",        "Container",                           0;
    FAILURE_TIMEOUT: "reference/failure-detection", "The failure timeout",                 1;
    CRONTAB:         "guides/monitoring",        "Report a missing machine",            2;
    WATCH:           "guides/monitoring",        "Run a command for each event",        1;
    HTTP:            "guides/monitoring",        "Address",                             1;
    EVENTS:          "guides/monitoring",        "Events",                              1;
    HUB:             "guides/networking",        "Forward a port",                      2;
    RELAY:           "guides/networking",        "Run your own relay",                  5;
    PROXY:           "guides/networking",        "HTTP proxies",                        1;
    OFFLINE:         "guides/networking",        "Offline and isolated networks",       2;
    ROSTER:          "guides/private-network",   "Private networks",                    4;
    OPERATORS:       "guides/private-network",   "Operators",                           1;
    REVOKE:          "guides/private-network",   "A lost or stolen machine",            1;
    SECRET:          "guides/private-network",   "Change the secret",                   3;
    NO_ROSTER:       "guides/shared-secret",     "Networks without a roster",           4;
    RIGHTS:          "guides/private-network",   "Rights",                              2;
    SERVICES:        "guides/services",          "Services",                            4;
    SERVICE_USER:    "guides/services",          "As another user",                     3;
    DRAIN:           "guides/services",          "Drain",                               2;
    SAVED:           "reference/configuration",          "Saved settings",                      3;
    SETTINGS:        "reference/configuration",          "Show settings",                       1;
    DOCTOR:          "guides/troubleshooting",   "A node has no peers",                 3;
}

/// The part of a page between a heading and the next one, with `N` commands that are not exempt.
pub(super) struct Section<const N: usize> {
    pub(super) page: &'static str,
    /// The whole page.
    pub(super) text: &'static str,
    pub(super) heading: &'static str,
}

impl<const N: usize> Section<N> {
    /// Returns the commands. Fails unless there are `N`, so that none goes untested.
    pub(super) fn commands(&self) -> Result<[String; N]> {
        let Self { page, text, heading } = *self;
        let all = commands(page, text).into_iter();
        let found: Vec<_> = all.filter(|it| it.0 == heading).map(|it| it.1).collect();
        let found = found.try_into().ok();
        found.with_context(|| format!("expected {N} commands under {heading:?} in {page}.md"))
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

/// Returns the commands that are not exempt with their headings, without prompts and comments.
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
        for (page, heading, n) in EXECUTED {
            counts.insert(format!("{page}.md, {heading}"), (0, *n));
        }
        let docs = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs");
        let list = |folder| fs::read_dir(docs.join(folder)).unwrap();
        for entry in ["guides", "reference"].into_iter().flat_map(list) {
            let path = entry.unwrap().path();
            let page = path.strip_prefix(&docs).unwrap().to_str().unwrap().trim_end_matches(".md");
            for (heading, _) in commands(page, &fs::read_to_string(&path).unwrap()) {
                counts.entry(format!("{page}.md, {heading}")).or_default().0 += 1;
            }
        }
        counts.retain(|_, (written, executed)| written != executed);
        assert!(
            counts.is_empty(),
            "commands (written, executed): {counts:?}; update a `guide-*` scenario or EXEMPT"
        );
    }

    #[test]
    fn commands_are_separated_from_output_and_comments() {
        let text = "# A\n```console\nattic$  a \\\n  b  # why\noutput\n```\n```text\nno\n```\n\
                    ## B\n```\n# comment\nfor i in 1; do\n  c\ndone\n\nd\n```\n";
        let expected = [("A", "a \\\nb"), ("B", "for i in 1; do\nc\ndone"), ("B", "d")];
        assert_eq!(commands("page", text), expected.map(|(at, it)| (at, it.to_owned())));
    }
}

//! Checks the rules of docs/internals/architecture.md.
//!
//! A rule about a path that does not exist fails, so that renaming a file cannot disable its rule.

mod layers;

use std::{collections::BTreeSet, fs, path::Path};

use anyhow::{Context, Result, bail};
use clap::Args;
use id_harness::project::{Project, capture};

use crate::{documents, source};

/// Checks only the rules of docs/internals/architecture.md that a program can check.
#[derive(Debug, Args)]
pub(crate) struct Architecture {}

impl Architecture {
    /// Prints each rule and its violations.
    pub(crate) fn run(&self, project: &Project) -> Result<()> {
        check(project)
    }
}

/// Words that are banned from the code of some paths.
struct Ban {
    rule: &'static str,
    paths: &'static [&'static str],
    except: &'static [&'static str],
    words: &'static [&'static str],
}

const CLOCKS: &[&str] = &["Instant::now", "SystemTime::now"];

const BANS: &[Ban] = &[
    Ban {
        rule: "id-proto does no I/O and reads no clock",
        paths: &["crates/id-proto/src"],
        except: &[],
        words: &["Instant::now", "SystemTime::now", "fs", "UdpSocket", "TcpStream", "tokio"],
    },
    Ban {
        rule: "id-core does no I/O, and uses no clock or global randomness",
        paths: &["crates/id-core/src"],
        // Test code. iroh-gossip's state machine needs one `Instant` as the origin of virtual time.
        except: &[
            "crates/id-core/src/gossip/mesh/upstream.rs",
            "crates/id-core/src/simulation",
            "crates/id-core/src/testing.rs",
        ],
        words: &["fs", "UdpSocket", "TcpStream", CLOCKS[0], CLOCKS[1], "rand::rng", "rand::random"],
    },
    Ban {
        rule: "id-core takes only the type of the time from an async runtime",
        paths: &["crates/id-core/src"],
        except: &["crates/id-core/src/gossip/mesh.rs", "crates/id-core/src/simulation/node.rs"],
        words: &["n0_future"],
    },
    Ban {
        rule: "other state machines use no tokio, clock or global randomness",
        paths: &[
            "crates/id-discovery/src/bootstrap/dns/schedule.rs",
            "crates/id-discovery/src/bootstrap/dht/search.rs",
            "crates/id-discovery/src/bootstrap/dht/poll.rs",
            "crates/id-discovery/src/bootstrap/dht/line.rs",
            "crates/id-discovery/src/bootstrap/dht/standby.rs",
            "crates/id-discovery/src/bootstrap/dht/walk.rs",
            "crates/id-discovery/src/store/blobs/name_index.rs",
            "crates/id-client/src/crawl/state.rs",
            "crates/id-client/src/crawl/state",
        ],
        except: &[],
        words: &["tokio", "n0_future", CLOCKS[0], CLOCKS[1], "rand::rng", "rand::random"],
    },
    Ban {
        rule: "a document is a function of what is known",
        paths: &["crates/id-render/src"],
        except: &[],
        words: &["tokio", "fs", CLOCKS[0], CLOCKS[1], "stdout", "stderr"],
    },
    Ban {
        rule: "only the binaries create an endpoint",
        paths: &[
            "crates/id-proto/src",
            "crates/id-client/src",
            "crates/id-discovery/src",
            "crates/id-settings/src",
            "crates/id-streams/src",
            "crates/id-terminal/src",
            "crates/id-node/src",
        ],
        except: &["crates/id-discovery/src/testing.rs", "crates/id-discovery/src/api/endpoint.rs"],
        words: &["Endpoint::builder", "Endpoint::bind"],
    },
    Ban {
        rule: "ACK frequency is off: noq-proto 1.6 panics with it when a connection has no path",
        paths: &["crates"],
        except: &[],
        words: &["ack_frequency_config"],
    },
    Ban {
        rule: "no channel is unbounded",
        paths: &["crates"],
        except: &[],
        words: &["unbounded_channel", "unbounded"],
    },
    Ban {
        rule: "hostile roles use neither our client nor our node",
        paths: &["testing/lab/src/bin/id-adversary"],
        except: &[],
        words: &["id_client", "id_discovery", "id_node", "id_cli"],
    },
    Ban {
        rule: "hostile roles dial through the guard",
        paths: &["testing/lab/src/bin/id-adversary"],
        except: &["testing/lab/src/bin/id-adversary/persona.rs"],
        words: &["Endpoint::builder", "Endpoint::bind"],
    },
    Ban {
        rule: "libraries don't print",
        paths: &[
            "crates/id-proto/src",
            "crates/id-core/src",
            "crates/id-client/src",
            "crates/id-render/src",
            "crates/id-discovery/src",
            "crates/id-settings/src",
            "crates/id-streams/src",
            "crates/id-terminal/src",
            "crates/id-node/src",
        ],
        except: &[],
        words: &["println!", "print!", "eprintln!", "eprint!", "dbg!"],
    },
];

/// Crates that a package must not depend on.
struct DependencyBan {
    rule: &'static str,
    package: &'static str,
    features: &'static [&'static str],
    banned: &'static [&'static str],
}

const DEPENDENCY_BANS: &[DependencyBan] = &[
    DependencyBan {
        rule: "id-proto is small",
        package: "id-proto",
        features: &["--no-default-features"],
        banned: &["iroh", "tokio", "quinn", "noq", "irpc"],
    },
    DependencyBan {
        rule: "id-core has no endpoint",
        package: "id-core",
        features: &["--all-features"],
        banned: &["id-client", "iroh", "iroh-relay"],
    },
    DependencyBan {
        rule: "discovery for programs pulls neither settings nor web server",
        package: "id-discovery",
        features: &[],
        banned: &["id-node", "clap", "axum", "maud", "sd-notify", "toml", "iroh-blobs"],
    },
    DependencyBan {
        rule: "id-client pulls neither daemon nor DHT nor web server",
        package: "id-client",
        features: &[],
        banned: &[
            "id-node",
            "distributed-topic-tracker",
            "mainline",
            "iroh-gossip",
            "axum",
            "clap",
        ],
    },
    DependencyBan {
        rule: "documents need neither a node nor a terminal",
        package: "id-render",
        features: &["--all-features"],
        banned: &["id-node", "id-cli", "axum", "clap", "comfy-table"],
    },
    DependencyBan {
        rule: "id-cli contains neither the daemon nor its servers",
        package: "id-cli",
        features: &["--all-features"],
        // Only the server of iroh-relay needs the last one.
        banned: &["id-node", "axum", "maud", "sd-notify", "tokio-rustls-acme"],
    },
    DependencyBan {
        rule: "no program that is shipped counts its allocations for the fuzzer",
        package: "id-cli",
        features: &["--all-features"],
        banned: &["id-fuzz", "allocation-counter"],
    },
];

/// Crates of which Cargo.lock must hold exactly one version. Two versions would bring incompatible
/// types, protocols or signature rules.
const SINGLE_VERSION_CRATES: &[&str] = &["iroh", "iroh-base", "irpc", "ed25519-dalek"];

/// Prints each rule and its violations; fails if any is broken.
pub(crate) fn check(project: &Project) -> Result<()> {
    let mut n_broken = 0;
    let mut verdict = |rule: &str, broken_by: Result<Vec<String>>| {
        let broken_by = broken_by.unwrap_or_else(|error| vec![format!("{error:#}")]);
        println!("{:<7} {rule}", if broken_by.is_empty() { "holds" } else { "BROKEN" });
        broken_by.iter().for_each(|violation| println!("          {violation}"));
        n_broken += usize::from(!broken_by.is_empty());
    };
    for ban in BANS {
        verdict(ban.rule, uses_of_banned_words(project, ban));
    }
    for (name, layers) in [("id-discovery", layers::DISCOVERY), ("id-cli", layers::CLI)] {
        let found = layers::violations(&project.root.join(format!("crates/{name}/src")), layers);
        verdict(&format!("{name}'s layers import only downwards"), found);
    }
    for ban in DEPENDENCY_BANS {
        verdict(ban.rule, banned_dependencies(project, ban));
    }
    verdict(
        "one version of each crate whose types or rules we share",
        wrong_version_counts(project),
    );
    verdict("all builds share their dependencies (testing/features/Cargo.toml)", features(project));
    verdict("docs/internals/protocol.md exists", missing(project, "docs/internals/protocol.md"));
    verdict("README names the Rust that Cargo.toml promises", documents::rust_version(project));
    verdict("README shows a library example that compiles", documents::example(project));
    verdict("README leads to every document", documents::unlisted(project));
    verdict("the documents that the code names are written", documents::unwritten(project));
    match n_broken {
        0 => Ok(()),
        _ => bail!("{n_broken} rules are broken"),
    }
}

fn uses_of_banned_words(project: &Project, ban: &Ban) -> Result<Vec<String>> {
    let mut broken_by = Vec::new();
    for dir in ban.paths {
        for path in source::rust_files(&project.root.join(dir)).context(*dir)? {
            let name = path.strip_prefix(&project.root)?.display().to_string();
            if ban.except.iter().any(|it| Path::new(&name).starts_with(it)) || is_outside_src(&name)
            {
                continue;
            }
            broken_by.extend(banned_words(&name, &fs::read_to_string(&path)?, ban.words));
        }
    }
    Ok(broken_by)
}

/// Returns whether a file is outside `src`. A crate's tests, examples and benchmarks are separate
/// programs, to which the bans do not apply.
fn is_outside_src(name: &str) -> bool {
    !name.split('/').any(|part| part == "src")
}

fn banned_words(name: &str, text: &str, words: &[&str]) -> Vec<String> {
    let found = |word: &&str| {
        let word = (*word).to_owned();
        source::lines_with(text, &word)
            .into_iter()
            .map(move |number| format!("{name}:{number} says {word}"))
    };
    words.iter().flat_map(found).collect()
}

fn banned_dependencies(project: &Project, ban: &DependencyBan) -> Result<Vec<String>> {
    let mut tree = project.cargo(["tree", "--edges", "normal", "--prefix", "none"]);
    tree.args(["--format", "{p}", "--package", ban.package]).args(ban.features);
    let below = first_words(&capture(&mut tree)?);
    let banned = ban.banned.iter().filter(|name| below.contains(**name));
    Ok(banned.map(|name| format!("{} depends on {name}", ban.package)).collect())
}

fn first_words(text: &str) -> BTreeSet<String> {
    text.lines().filter_map(|line| line.split_whitespace().next()).map(str::to_owned).collect()
}

fn wrong_version_counts(project: &Project) -> Result<Vec<String>> {
    let lock = fs::read_to_string(project.root.join("Cargo.lock")).context("no Cargo.lock")?;
    let wrong = SINGLE_VERSION_CRATES
        .iter()
        .map(|name| (name, n_versions(&lock, name)))
        .filter(|(_, n)| *n != 1);
    Ok(wrong.map(|(name, n)| format!("Cargo.lock holds {n} versions of {name}")).collect())
}

fn n_versions(lock: &str, name: &str) -> usize {
    let line_of_package = format!("name = \"{name}\"");
    lock.lines().filter(|line| *line == line_of_package).count()
}

/// Returns the dependencies whose features differ between the whole workspace's tests and either
/// its programs or plain `cargo test`.
fn features(project: &Project) -> Result<Vec<String>> {
    let packages = |mut tree: std::process::Command, edges: &str| -> Result<BTreeSet<String>> {
        tree.args(["--prefix", "none", "--format", "{p} with {f}", "--edges", edges]);
        let tree = capture(&mut tree)?;
        Ok(tree.lines().map(|line| line.trim_end_matches(" (*)").to_owned()).collect())
    };
    let mut differing = BTreeSet::new();
    // A crate that procedural macros also use appears twice in the tree, which can hide a
    // difference. The second pass therefore leaves the macros out.
    for edges in ["normal,build", "normal,no-proc-macro"] {
        let programs = packages(project.workspace("tree"), edges)?;
        let tests = packages(project.cargo(["tree"]), &format!("{edges},dev"))?;
        let all = packages(project.workspace("tree"), &format!("{edges},dev"))?;
        differing.extend((&programs | &tests).difference(&all).cloned());
    }
    Ok(differing.into_iter().collect())
}

fn missing(project: &Project, path: &str) -> Result<Vec<String>> {
    let is_missing = !project.root.join(path).is_file();
    Ok(is_missing.then(|| format!("there is no {path}")).into_iter().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn banned_word_is_named_with_its_place() {
        let found = banned_words("a.rs", "fn f() {\n    let now = Instant::now();\n}", CLOCKS);
        assert_eq!(found, ["a.rs:2 says Instant::now"]);
    }

    #[test]
    fn tests_and_examples_are_programs_of_their_own() {
        assert!(is_outside_src("crates/id-client/examples/list_peers.rs"));
        assert!(!is_outside_src("crates/id-client/src/lib.rs"));
    }

    #[test]
    fn versions_are_counted_by_the_whole_name() {
        let lock = "[[package]]\nname = \"iroh\"\n[[package]]\nname = \"iroh-base\"\n";
        assert_eq!(n_versions(lock, "iroh"), 1);
        assert_eq!(n_versions(lock, "irpc"), 0);
    }

    #[test]
    fn tree_is_read_by_package_name() {
        let names = first_words("id-proto v0.1.0 (/somewhere)\niroh-base v1.4.1\n");
        assert!(names.contains("iroh-base") && !names.contains("iroh"));
    }
}

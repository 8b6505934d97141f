//! Types docs/guides/tutorial.md into one shell, and compares each command's output with the page.

use anyhow::{Context, Result, ensure};
use id_harness::Program;

use super::machines;
use crate::{
    catalog::{manual, roster::until},
    report::Finding,
    world::World,
};

/// Prefixes of the read-only commands. These are retried until their output matches, because a
/// person who reads the page gives the network time to converge. Any other command runs once.
const QUERIES: [&str; 4] = ["id-cli peers", "id-cli members", "id-cli services", "curl"];

pub(crate) fn replay(world: &mut World) -> Result<Finding> {
    let [laptop] = machines(world, ["laptop"]);
    let mut shell = world.start_dialogue(laptop.host, &laptop.script("exec sh"))?;
    for (command, shown) in manual::TUTORIAL.transcript()? {
        let mut check = || {
            let (code, output) = execute(&mut shell, command)?;
            ensure!(
                code == "0" && mask(&output) == mask(shown),
                "$ {command}\nexits with {code}, and prints:\n{output}\nThe page shows:\n{shown}"
            );
            Ok(())
        };
        let mut last = check();
        if last.is_err() && QUERIES.iter().any(|it| command.starts_with(it)) {
            // Ignore a timeout: the last mismatch, in `last`, is the more useful error.
            let _ = until(command, || {
                last = check();
                Ok(last.is_ok())
            });
        }
        last?;
    }
    let left = laptop.run("find . -mindepth 1")?;
    ensure!(left.is_empty(), "the tutorial leaves files behind:\n{left}");
    Ok(Finding::count(0))
}

/// Runs `command` in `shell`, and returns its exit code and its output.
fn execute(shell: &mut Program, command: &str) -> Result<(String, String)> {
    // The page shows a terminal, on which `peers` also prints its counts.
    let command = command.replace("id-cli peers", "id-cli peers --progress plain");
    let start = shell.said().len();
    let marker = format!("end-of-output-{start}");
    shell.write(&format!("{{ {command}\n}} </dev/null; echo \"{marker}: $?\""))?;
    let code = shell.value(&marker)?;
    let said = shell.said();
    let (_, output) = said[start..].split_last().context("the marker is missing")?;
    Ok((code, output.join("\n")))
}

/// Returns the words of `output`, with placeholders for ids, versions and durations.
fn mask(output: &str) -> Vec<&str> {
    let is_digits = |text: &str| !text.is_empty() && text.bytes().all(|it| it.is_ascii_digit());
    let mut words = Vec::new();
    for word in output.split_whitespace().map(|it| it.trim_matches(['(', ')'])) {
        let word = match word {
            // A unit, whose number is the previous word.
            "s" | "ms" => {
                words.pop();
                "TIME"
            }
            "now" => "TIME",
            _ if word.ends_with(['s', 'm']) && word.split_terminator(['s', 'm']).all(is_digits) => {
                "TIME"
            }
            _ if word.len() == 10 && word.bytes().all(|it| it.is_ascii_hexdigit()) => "ID",
            _ if word.split(['.', '+']).take_while(|it| is_digits(it)).count() >= 3
                && word.matches('.').count() == 2 =>
            {
                "VERSION"
            }
            _ => word,
        };
        words.push(word);
    }
    words
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mask_hides_only_ids_versions_and_durations() {
        let output = "attic (571461f175) 127.0.0.1 up now 1m5s 0.1.5+1e2d144 5.2 ms\n3 up (0.0 s)";
        let expected = "attic ID 127.0.0.1 up TIME TIME VERSION TIME 3 up TIME";
        assert_eq!(mask(output).join(" "), expected);
    }
}

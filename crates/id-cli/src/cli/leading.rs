//! Options in front of the subcommand.
//!
//! They are moved after it before parsing, so defaults, conflicts and precedence over variables are
//! the same in both positions. clap's global arguments can't do that: `doctor` and `--timeout`
//! differ between subcommands, and conflicts aren't checked across levels.

use std::ffi::OsString;

use clap::{Arg, Command};

/// Moves the options that precede a subcommand directly after the innermost subcommand.
///
/// Returns `words` unchanged if they have no complete subcommand, so that clap reports that.
pub(crate) fn move_after_subcommand(root: &Command, words: Vec<OsString>) -> Vec<OsString> {
    let mut rest = words.iter().cloned().peekable();
    let mut kept: Vec<_> = rest.next().into_iter().collect();
    let (mut command, mut moved) = (root, Vec::new());
    while command.has_subcommands() {
        let word = match rest.next() {
            Some(word) => word,
            None if command.is_subcommand_required_set() => return words,
            None => break,
        };
        match &*word.to_string_lossy() {
            "--" | "-h" | "--help" | "-V" | "--version" => return words,
            flag if flag.starts_with('-') => {
                moved.push(word.clone());
                moved.extend(rest.next_if(|next| is_value(root, flag, &next.to_string_lossy())));
            }
            name => {
                let Some(subcommand) = command.find_subcommand(name) else { return words };
                command = subcommand;
                kept.push(word.clone());
            }
        }
    }
    kept.into_iter().chain(moved).chain(rest).collect()
}

/// Returns whether `next` is the value of `flag`.
fn is_value(root: &Command, flag: &str, next: &str) -> bool {
    let has_value = |arg: &Arg| {
        arg.get_action().takes_values() && arg.get_num_args().is_none_or(|n| n == 1.into())
    };
    // `--wait` is a switch of `peers`, and has a value for `drain`.
    let may_be_switch = is_option(root, flag, &|arg| !has_value(arg));
    let looks_like_value = !next.starts_with('-') && root.find_subcommand(next).is_none();
    is_option(root, flag, &has_value) && (looks_like_value || !may_be_switch)
}

/// Returns whether `flag` is such an option in any subcommand.
fn is_option(command: &Command, flag: &str, is_such: &dyn Fn(&Arg) -> bool) -> bool {
    let is_flag = |arg: &&Arg| {
        arg.get_long().is_some_and(|long| flag == format!("--{long}"))
            || arg.get_short().is_some_and(|short| flag == format!("-{short}"))
    };
    command.get_arguments().filter(is_flag).any(is_such)
        || command.get_subcommands().any(|subcommand| is_option(subcommand, flag, is_such))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::{
        command,
        tests::{ID, subcommand_paths},
    };

    fn parse(root: &Command, words: &[&str]) -> Result<clap::ArgMatches, clap::Error> {
        let words = ["id-cli"].iter().chain(words).map(OsString::from).collect();
        root.clone().try_get_matches_from(move_after_subcommand(root, words))
    }

    /// Returns a valid value for `arg`, if it takes one.
    fn value(arg: &Arg) -> Option<String> {
        let takes_value = arg.get_action().takes_values() && !arg.is_require_equals_set();
        let name = arg.get_value_names().map_or("", |names| names[0].as_str());
        let value = match arg.get_possible_values().first() {
            Some(first) => first.get_name().to_owned(),
            None if arg.get_id() == "node" || arg.get_id() == "operator" => ID.to_owned(),
            None if name.starts_with("NODE") || name.starts_with("PEER") => ID.to_owned(),
            None if arg.get_id() == "relay" => "disabled".to_owned(),
            None if arg.get_id() == "bootstrap_dns" => "a.example".to_owned(),
            None => "7".to_owned(),
        };
        takes_value.then_some(value)
    }

    #[test]
    fn shared_options_mean_the_same_in_every_position() {
        let root = command();
        let find =
            |path: &[String]| path.iter().fold(&root, |it, name| it.find_subcommand(name).unwrap());
        let mut paths = subcommand_paths(&root);
        paths.retain(|path| !find(path).has_subcommands());
        let n_commands_with = |long| {
            paths
                .iter()
                .filter(|path| find(path).get_arguments().any(|it| it.get_long() == long))
                .count()
        };
        let mut n_checked = 0;
        for path in &paths {
            // `revoke` requires its nodes unless another option is given.
            let is_required = |arg: &&Arg| arg.is_required_set() || path[0] == "revoke";
            let required = find(path).get_positionals().filter(is_required);
            let required: Vec<_> = required.filter_map(value).collect();
            let options = find(path)
                .get_arguments()
                .chain(root.get_arguments().filter(|it| it.is_global_set()));
            for arg in options.filter(|arg| !arg.is_positional()) {
                if n_commands_with(arg.get_long()) < 2 && !arg.is_global_set() {
                    continue;
                }
                let option: Vec<_> = [format!("--{}", arg.get_long().unwrap())]
                    .into_iter()
                    .chain(value(arg))
                    .collect();
                let mut required = required.clone();
                if path[0] == "peers" && arg.get_long() == Some("key") {
                    required.push(format!("--discover-to={ID}"));
                }
                if path[0] == "revoke" && arg.get_long() == Some("force") {
                    required.push("--invitation=web".to_owned());
                }
                let parse_at = |at: usize| {
                    let words = [&path[..at], &option, &path[at..], &required].concat();
                    let words: Vec<_> = words.iter().map(String::as_str).collect();
                    parse(&root, &words).unwrap_or_else(|error| panic!("{words:?}: {error}"))
                };
                let after = parse_at(path.len());
                assert!((0..path.len()).all(|at| parse_at(at) == after), "{path:?} {option:?}");
                n_checked += 1;
            }
        }
        assert!(n_checked > 50, "{n_checked}");
    }

    #[test]
    fn value_may_be_a_subcommand_name() {
        let matches =
            parse(&command(), &["--data-dir", "peers", "--topic=ping", "status"]).unwrap();
        assert_eq!(matches.subcommand_name(), Some("status"));
    }

    #[test]
    fn conflicts_apply_across_the_subcommand() {
        let error = parse(&command(), &["--no-relay", "peers", "--relay", "default"]).unwrap_err();
        assert_eq!(error.kind(), clap::error::ErrorKind::ArgumentConflict);
    }

    #[test]
    fn switches_still_take_a_value() {
        for words in [["--no-dht=false", "doctor"], ["doctor", "--no-dht=false"]] {
            let matches = parse(&command(), &words).unwrap();
            assert_eq!(matches.subcommand().unwrap().1.get_one("no_dht"), Some(&false));
        }
    }
}

//! Help layout: `-h` fits one screen, and `--help` has the rest.

use std::ffi::OsString;

use clap::{Arg, ArgAction, ArgMatches, Command, error::ErrorKind};

/// The options under a heading that a subcommand's `-h` shows.
const COMMON: [&str; 3] = ["data_dir", "topic", "topic_secret_file"];

/// Hides the less common options under a heading, such as "Network", from each `-h`.
pub(super) fn shorten(command: Command) -> Command {
    let hide = |arg: Arg| {
        let is_common = COMMON.contains(&arg.get_id().as_str());
        if arg.get_help_heading().is_some() { arg.hide_short_help(!is_common) } else { arg }
    };
    command.mut_subcommands(|subcommand| shorten(subcommand.mut_args(hide)))
}

/// Returns `command` for display, with each `--flag[=true|false]` as a plain `--flag`.
pub(crate) fn with_plain_switches(command: Command) -> Command {
    let plain = |arg: Arg| match arg.is_require_equals_set() {
        true => {
            let arg =
                arg.require_equals(false).hide_possible_values(false).hide_default_value(false);
            arg.num_args(0).action(ArgAction::SetTrue).value_name(None)
        }
        false => arg,
    };
    command.mut_args(plain).mut_subcommands(with_plain_switches)
}

/// The root's commands by task.
const GROUPS: [(&str, &[&str]); 4] = [
    ("Peers", &["peers", "watch"]),
    ("Private network", &["invite", "members", "revoke"]),
    ("Services", &["services", "connect", "forward", "drain"]),
    ("Diagnosis", &["status", "doctor", "ping", "explain"]),
];
const FILES: [&str; 8] = ["put", "get", "cat", "ls", "rm", "mv", "cp", "find"];

/// Groups the root's commands by task. The rarer ones are only named, so that its `-h` fits.
fn summary(root: Command) -> Command {
    let style = *root.get_styles().get_header();
    let mut text = "{about}\n{usage-heading} {usage}\n\n".to_owned();
    for (heading, names) in GROUPS {
        text += &format!("{style}{heading}:{style:#}\n");
        for it in names.iter().filter_map(|name| root.find_subcommand(name)) {
            text += &format!("  {:<10}{}\n", it.get_name(), it.get_about().unwrap_or_default());
        }
    }
    let names = root.get_subcommands().filter(|it| !it.is_hide_set()).map(Command::get_name);
    let rest = names.filter(|name| GROUPS.iter().all(|(_, names)| !names.contains(name)));
    let (files, more): (Vec<_>, Vec<_>) = rest.partition(|name| FILES.contains(name));
    for (heading, names) in [("Files", files), ("More", more)].iter().filter(|it| !it.1.is_empty())
    {
        text += &format!("{style}{heading}:{style:#} {}\n", names.join(", "));
    }
    root.help_template(format!("{text}\n{style}Options:{style:#}\n{{options}}"))
}

/// Parses `words`. If they request help, that help shows plain switches.
pub(crate) fn matches(command: Command, words: &[OsString]) -> Result<ArgMatches, clap::Error> {
    let is_help = |error: &clap::Error| error.kind() == ErrorKind::DisplayHelp;
    command.clone().try_get_matches_from(words).map_err(|error| {
        let command = if words.len() == 2 && words[1] == "-h" { summary(command) } else { command };
        let plain = || with_plain_switches(command).try_get_matches_from(words).err();
        is_help(&error).then(plain).flatten().filter(is_help).unwrap_or(error)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::{command, tests::subcommand_paths};

    fn help(path: &[String], flag: &str) -> String {
        let words = ["id-cli"].into_iter().chain(path.iter().map(String::as_str)).chain([flag]);
        let words: Vec<_> = words.map(OsString::from).collect();
        matches(command().term_width(100), &words).unwrap_err().to_string()
    }

    #[test]
    fn short_help_fits_one_screen() {
        for path in subcommand_paths(&command()).into_iter().chain([vec![]]) {
            let help = help(&path, "-h");
            assert!(help.lines().count() <= 30, "{path:?}:\n{help}");
            assert!(help.lines().all(|line| line.chars().count() <= 100), "{path:?}:\n{help}");
        }
    }

    #[test]
    fn long_help_shows_every_option_and_plain_switches() {
        let root = command();
        for path in subcommand_paths(&root).into_iter().chain([vec![]]) {
            let help = help(&path, "--help");
            let command = path.iter().fold(&root, |it, name| it.find_subcommand(name).unwrap());
            for long in command.get_arguments().filter_map(Arg::get_long) {
                assert!(help.contains(&format!("--{long}")), "{path:?} lacks --{long}");
            }
            assert!(!help.contains("[=") && !help.contains("true, false"), "{path:?}:\n{help}");
        }
    }
}

//! Help layout: `-h` fits one screen, and `--help` has the rest.

use std::ffi::OsString;

use clap::{Arg, ArgAction, ArgMatches, Command, error::ErrorKind};

/// The options that a subcommand's `-h` shows even though they are grouped under a help heading.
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

/// The root's commands by task: first the common commands, then the ones only `--help` describes.
pub(super) const GROUPS: [(&str, &[&str], &[&str]); 6] = [
    ("Peers", &["peers", "watch"], &["diff", "forget"]),
    ("Private network", &["invite", "members", "revoke"], &["operators", "secret", "ticket"]),
    ("Services", &["services", "connect", "forward", "drain"], &[]),
    ("Diagnosis", &["status", "doctor", "ping", "explain"], &[]),
    ("Files", &[], &["put", "get", "cat", "ls", "rm", "mv", "cp", "find"]),
    ("More", &[], &["repl", "completions"]),
];

/// Groups the root's commands by task. The short help only names the rarer ones, so that it fits.
fn grouped(root: Command, is_long: bool) -> Command {
    let style = *root.get_styles().get_header();
    let find = |names: &[&str]| -> Vec<_> {
        names.iter().filter_map(|name| root.find_subcommand(name)).collect()
    };
    let (mut text, mut more) = ("{about}\n{usage-heading} {usage}\n\n".to_owned(), Vec::new());
    for (heading, common, rare) in GROUPS {
        let (mut described, mut named) = (find(common), find(rare));
        match (is_long, heading) {
            (true, _) => described.append(&mut named),
            (false, "Files") => {}
            (false, "More") => named = [more.split_off(0), named].concat(),
            (false, _) => more.append(&mut named),
        }
        if !(described.is_empty() && named.is_empty()) {
            let names: Vec<_> = named.iter().map(|it| format!(" {}", it.get_name())).collect();
            text += &format!("{style}{heading}:{style:#}{}\n", names.join(","));
        }
        let width = if is_long { 13 } else { 10 };
        for it in described {
            text += &format!("  {:<width$}{}\n", it.get_name(), it.get_about().unwrap_or_default());
        }
    }
    let end = if is_long { "{after-help}" } else { "" };
    root.help_template(format!("{text}\n{style}Options:{style:#}\n{{options}}{end}"))
}

/// Parses `words` with `command`. If they request help, the help shows each `--flag[=true|false]`
/// as `--flag`. It is built by `define`, because a copy of `command` would slow down every run.
pub(crate) fn matches(
    command: Command,
    define: impl FnOnce() -> Command,
    words: &[OsString],
) -> Result<ArgMatches, clap::Error> {
    let is_help = |error: &clap::Error| error.kind() == ErrorKind::DisplayHelp;
    command.try_get_matches_from(words).map_err(|error| {
        let command = define();
        let command = match words {
            [_, word] if word == "-h" => grouped(command, false),
            [_, word] if word == "--help" || word == "help" => grouped(command, true),
            _ => command,
        };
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
        matches(command(), || command().term_width(100), &words).unwrap_err().to_string()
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
    fn every_command_is_in_one_group() {
        let (root, help) = (command(), help(&[], "--help"));
        for command in root.get_subcommands().filter(|it| !it.is_hide_set()) {
            let name = command.get_name();
            assert_eq!(help.matches(&format!("\n  {name} ")).count(), 1, "{name}:\n{help}");
        }
        assert!(help.contains("Private network:") && !help.contains("Commands:"), "{help}");
    }

    #[test]
    fn doctor_lists_only_the_settings_that_it_examines() {
        let help = help(&["doctor".to_owned()], "--help");
        assert!(help.contains("--bootstrap ") && !help.contains("--log-level"), "{help}");
    }

    #[test]
    fn long_help_shows_every_option_and_plain_switches() {
        let root = command();
        for path in subcommand_paths(&root).into_iter().chain([vec![]]) {
            let help = help(&path, "--help");
            let command = path.iter().fold(&root, |it, name| it.find_subcommand(name).unwrap());
            for long in
                command.get_arguments().filter(|it| !it.is_hide_set()).filter_map(Arg::get_long)
            {
                assert!(help.contains(&format!("--{long}")), "{path:?} lacks --{long}");
            }
            assert!(!help.contains("[=") && !help.contains("true, false"), "{path:?}:\n{help}");
        }
    }
}

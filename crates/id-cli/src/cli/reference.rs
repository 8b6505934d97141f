//! Generates docs/reference/id-cli.md and docs/reference/id-node.md from the programs' definitions.

use clap::{Arg, Command};
use id_harness::manual::{Help, check_generated, escape};

use super::help::{GROUPS, with_plain_switches};

/// Returns `root` with its usage lines and inherited options, and without the `help` commands.
fn built(root: Command) -> Command {
    let mut root = with_plain_switches(root).disable_help_subcommand(true);
    root.build();
    root
}

fn subcommands(command: &Command) -> Vec<&Command> {
    let mut all: Vec<_> = command.get_subcommands().filter(|it| !it.is_hide_set()).collect();
    all.sort_by_key(|it| it.get_display_order());
    all
}

fn arguments(command: &Command) -> impl Iterator<Item = &Arg> {
    command.get_arguments().filter(|it| !it.is_hide_set() && it.get_id() != "help")
}

fn help(arg: &Arg) -> String {
    arg.get_long_help().or(arg.get_help()).map(ToString::to_string).unwrap_or_default()
}

/// Returns the row of an option or a positional argument.
fn row(arg: &Arg) -> String {
    let Help { mut text, mut default, variable } = Help::parse(&help(arg));
    if arg.get_action().takes_values() {
        let declared = arg.get_default_values().first();
        default = default.or(declared.map(|it| it.to_string_lossy().into_owned()));
        for value in arg.get_possible_values().iter().filter(|it| !it.is_hide_set()) {
            text += &format!("<br>`{}`", value.get_name());
            text.extend(value.get_help().map(|it| format!(": {}", escape(&it.to_string()))));
        }
    }
    let variable = variable.or(arg.get_env().map(|it| it.to_string_lossy().into_owned()));
    text.extend(variable.map(|name| format!("<br>Variable: `{name}`")));
    let short = arg.get_short().map(|it| format!("-{it}, ")).unwrap_or_default();
    let name = escape(&format!("`{short}{arg}`"));
    format!("| {name} | {} | {text} |\n", default.unwrap_or_default())
}

fn table<'a>(args: impl Iterator<Item = &'a Arg>) -> String {
    let rows: String = args.map(row).collect();
    if rows.is_empty() {
        return rows;
    }
    format!("\n| argument | default | description |\n|---|---|---|\n{rows}")
}

fn after_help(command: &Command) -> String {
    command.get_after_long_help().map(|it| format!("\n```text\n{it}\n```\n")).unwrap_or_default()
}

/// Returns the sections of `command` and its subcommands. Options shared with `root` are not
/// repeated; a link to the common options replaces them.
fn sections(root: &Command, parent: &Command, command: &Command) -> String {
    let name = command.get_bin_name().expect("the command is built");
    let about = command.get_long_about().or(command.get_about()).expect("a command has help");
    let level = "#".repeat(name.split(' ').count());
    let mut page = format!("\n{level} {name}\n\n{}", Help::parse(&about.to_string()).text);
    page.extend(command.get_visible_aliases().map(|alias| format!(" Alias: `{alias}`.")));
    page += &format!("\n\n```text\n{}\n```\n", command.clone().render_usage());

    let is_common =
        |arg: &&Arg| arguments(root).any(|it| it.get_id() == arg.get_id() && help(it) == help(arg));
    let (common, own): (Vec<_>, Vec<_>) = arguments(command).partition(is_common);
    page += &table(own.into_iter());
    if common.iter().any(|it| !it.is_global_set()) {
        page += "\nIt also takes the [common options](#common-options).\n";
    }
    if command.get_after_long_help() != parent.get_after_long_help() {
        page += &after_help(command);
    }
    page.extend(subcommands(command).into_iter().map(|it| sections(root, command, it)));
    page
}

fn index(title: &str, commands: &[&Command]) -> String {
    let mut page = format!("\n| {title} | |\n|---|---|\n");
    for command in commands {
        let anchor = command.get_bin_name().expect("the command is built").replace(' ', "-");
        let about = command.get_about().expect("a command has help");
        page += &format!("| [`{}`](#{anchor}) | {about} |\n", command.get_name());
    }
    page
}

#[test]
fn cli_page_is_current() {
    let root = built(super::command());
    let (mut page, mut details) = (String::new(), String::new());
    for (title, common, rare) in GROUPS {
        let find = |name| root.find_subcommand(name).expect("the group names a command");
        let commands: Vec<_> = common.iter().chain(rare).map(find).collect();
        page += &index(title, &commands);
        details.extend(commands.iter().map(|it| sections(&root, &root, it)));
    }
    page += &format!("\n## Common options\n{}{details}", table(arguments(&root)));
    check_generated("id-cli.md", &page);
}

#[test]
fn node_page_is_current() {
    let root = built(id_settings::Args::for_help().name("id-node"));
    let commands = subcommands(&root);
    // The settings have a page of their own.
    let others = arguments(&root)
        .filter(|it| ["config", "verbose", "version"].contains(&it.get_id().as_str()));
    let mut page = index("command", &commands);
    page += &format!("\n## Common options\n{}{}", table(others), after_help(&root));
    page.extend(commands.iter().map(|it| sections(&root, &root, it)));
    check_generated("id-node.md", &page);
}

//! Shell completions and manual pages.

use std::{
    fs,
    io::{Write, stdout},
    path::Path,
};

use anyhow::{Context, Result};
use clap_complete::Shell;

/// Prints the completion script of `program` for `shell`.
pub(crate) fn completions(mut program: clap::Command, shell: Shell) -> Result<()> {
    let name = program.get_name().to_owned();
    // Buffered, because the generator panics if stdout is closed.
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut program, name, &mut script);
    let script = fix_bash_names(&String::from_utf8(script)?);
    stdout().write_all(script.as_bytes()).context("can't print the script")
}

/// Works around clap issue 6421: clap_complete 4.6 escapes a hyphen in the program's name in two
/// ways, so that its bash script completes nothing after a subcommand.
fn fix_bash_names(script: &str) -> String {
    script.replace("id__subcmd__node", "id__node")
}

/// Writes the manual pages of `program` into `dir`.
pub(crate) fn man(program: clap::Command, dir: &Path) -> Result<()> {
    let written = fs::create_dir_all(dir).and_then(|()| clap_mangen::generate_to(program, dir));
    written.with_context(|| format!("can't write to {}", dir.display()))
}

//! `completions`: a script that completes this program's arguments in a shell.

use std::io::{Write, stdout};

use anyhow::Result;

use crate::{
    cli::{CompletionsArgs, command, help::with_plain_switches},
    exit::Exit,
};

pub(crate) fn run(args: &CompletionsArgs) -> Result<Exit> {
    // Buffered, because the generator panics on a closed pipe.
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut with_plain_switches(command()), "id-cli", &mut script);
    stdout().write_all(consistent(&String::from_utf8(script)?).as_bytes())?;
    Ok(Exit::Ok)
}

/// Works around clap issue 6421: clap_complete 4.6 encodes a hyphen in the program's name in two
/// ways for bash, which breaks completion after a subcommand. Other scripts are unchanged.
fn consistent(script: &str) -> String {
    script.replace("id__subcmd__cli", "id__cli")
}

//! `man`: writes a manual page for each subcommand, for packaging.

use std::fs;

use anyhow::{Context, Result};

use crate::{
    cli::{ManArgs, command, help::with_plain_switches},
    exit::Exit,
};

pub(crate) fn run(args: &ManArgs) -> Result<Exit> {
    let dir = &args.dir;
    let written = fs::create_dir_all(dir)
        .and_then(|()| clap_mangen::generate_to(with_plain_switches(command()), dir));
    written.with_context(|| format!("can't write to {}", dir.display()))?;
    Ok(Exit::Ok)
}

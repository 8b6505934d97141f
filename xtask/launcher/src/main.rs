//! `cargo xtask`: builds the package `xtask`, for the demo with the programs that it shows, and starts it. On Windows, where
//! `xtask` can't be built, it shows the demo itself.
//!
//! This package has no dependencies, and says within a second how long the rest will take.

mod demo;

use std::{
    env,
    ffi::OsString,
    io,
    path::{Path, PathBuf},
    process::{Command, ExitCode},
};

/// The whole workspace decides which features dependencies have. So each is compiled once, whatever is built first.
const BUILD: [&str; 6] =
    ["build", "--quiet", "--workspace", "--exclude=id", "--all-features", "--locked"];
const SHOWN: [&str; 4] = ["--bin", "id-node", "--bin", "id-cli"];

fn main() -> ExitCode {
    launch(env::args_os().skip(1).collect()).unwrap_or_else(|error| {
        eprintln!("error: {error}");
        ExitCode::FAILURE
    })
}

fn launch(args: Vec<OsString>) -> io::Result<ExitCode> {
    let is_demo = args.first().is_some_and(|command| command == "demo") && args.len() == 1;
    if cfg!(windows) && !is_demo {
        return Err(io::Error::other("on Windows, there is only `cargo xtask demo`"));
    }
    let programs = programs()?;
    let mut build = Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    launcher::remove_package_variables(&mut build);
    build.args(BUILD);
    if !cfg!(windows) {
        build.args(["--bin", "xtask"]);
    }
    if is_demo {
        build.args(SHOWN);
        if !programs.join("id-cli").with_extension(env::consts::EXE_EXTENSION).exists() {
            println!(
                "Building id-node and id-cli: six minutes on two cores, and only the first time."
            );
        }
    }
    if !build.status()?.success() {
        return Ok(ExitCode::FAILURE);
    }
    if cfg!(windows) {
        return demo::run(&programs).map(|()| ExitCode::SUCCESS);
    }
    become_xtask(&programs, &args)
}

#[cfg(unix)]
fn become_xtask(programs: &Path, args: &[OsString]) -> io::Result<ExitCode> {
    use std::os::unix::process::CommandExt;
    Err(Command::new(programs.join("xtask")).args(args).exec())
}

#[cfg(not(unix))]
fn become_xtask(_: &Path, _: &[OsString]) -> io::Result<ExitCode> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Where this program is, and all others.
fn programs() -> io::Result<PathBuf> {
    let program = env::current_exe()?;
    let dir = program.parent();
    dir.map(PathBuf::from).ok_or_else(|| io::Error::other("this program is in no directory"))
}

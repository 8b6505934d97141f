//! `id-browser`: looks at the peers page of real nodes in a real browser, as an operator would.
//!
//! Each of the [`stories`] starts what it needs, looks, and says what it saw; the browser is Chromium, without
//! a window. After each of them nothing may be in its console, and nothing may have been stopped by the
//! page's content security policy. `cargo xtask page` starts it.

mod browser;
mod crowd;
mod driver;
mod figures;
mod nginx;
mod nodes;
mod servers;
mod stories;

use std::{path::PathBuf, process::ExitCode};

use clap::Parser;

/// Looks at the peers page in Chromium. Needs `chromium` and `chromedriver`.
#[derive(Debug, Parser)]
#[command(name = "id-browser")]
struct Cli {
    /// The node to look at
    #[arg(long)]
    node: PathBuf,
    /// Where pictures of what was seen are left
    #[arg(long)]
    shots: PathBuf,
    /// axe-core's `axe.min.js`, for the story `all`
    #[arg(long)]
    axe: Option<PathBuf>,
    /// Where the example page of `id-client` was built; without it, its story is skipped
    #[arg(long)]
    crawler: Option<PathBuf>,
    /// The nginx program, for the stories `outages` and `events`
    #[arg(long)]
    nginx: Option<PathBuf>,
    /// Length of the quiet period in the story `events`
    #[arg(long, default_value_t = 0)]
    quiet_secs: u64,
    /// Tell this story only
    #[arg(long)]
    only: Option<String>,
}

#[tokio::main]
async fn main() -> ExitCode {
    let cli = Cli::parse();
    match stories::tell(&cli).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

//! `cargo xtask page`: the peers page of real nodes, and the example page of `id-client`, looked at in a real browser.

use std::{fs, path::PathBuf, process::Command};

use anyhow::{Result, ensure};
use clap::Args;
use id_harness::project::{Project, WASM, nginx, pass};

/// Looks at the peers page of real nodes in Chromium: who comes, goes and is missing, hostile names, the
/// keyboard, no scripts, and how long thousands of rows take.
///
/// Leaves pictures of what was seen. Needs the tools of `.ci/install`.
#[derive(Debug, Default, Args)]
pub struct Page {
    /// Where the pictures are left, instead of target/page
    #[arg(long)]
    shots: Option<PathBuf>,

    /// Run one story: alone, comings, missing, departures, stale, steady, fleet, names, hostile, keyboard, outages, plain, all,
    /// crowds or events; or crawler, which needs clang, wasm-bindgen and the target wasm32-unknown-unknown
    #[arg(long, value_name = "STORY")]
    only: Option<String>,
}

impl Page {
    /// Builds the programs and looks.
    pub fn run(&self, project: &Project) -> Result<()> {
        project.build_binaries()?;
        self.look(project)
    }

    /// Runs the stories with programs that are already built.
    pub fn look(&self, project: &Project) -> Result<()> {
        let node = project.built_binaries()?.node;
        let shots = self.shots.clone().unwrap_or_else(|| project.target_dir().join("page"));
        let axe = project.target_dir().join("axe/node_modules/axe-core/axe.min.js");
        ensure!(axe.exists(), "axe-core is missing; run .ci/install");
        let mut command = Command::new(node.with_file_name("id-browser"));
        command.arg("--node").arg(&node).arg("--shots").arg(&shots).arg("--axe").arg(axe);
        command.args(["--nginx", nginx()?]);
        if self.only.as_deref() == Some("crawler") {
            command.arg("--crawler").arg(build_crawler(project)?);
        }
        pass(command.args(self.only.iter().flat_map(|only| ["--only", only])))?;
        println!("pictures are in {}", shots.display());
        Ok(())
    }
}

/// Builds the example page of `id-client` as its README says, and returns its directory.
fn build_crawler(project: &Project) -> Result<PathBuf> {
    let package = ["build", "--locked", "--package", "id-client-browser", "--target", WASM];
    pass(&mut project.cargo(package))?;
    let dir = project.target_dir().join("crawler");
    let mut bindgen = Command::new("wasm-bindgen");
    bindgen.args(["--target", "web", "--out-dir"]).arg(dir.join("pkg"));
    pass(bindgen.arg(project.target_dir().join(WASM).join("debug/peers.wasm")))?;
    let page = project.root.join("crates/id-client/examples/browser/index.html");
    fs::copy(page, dir.join("index.html"))?;
    Ok(dir)
}

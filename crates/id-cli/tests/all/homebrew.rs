//! `id-cli` in the directory layout of packaging/homebrew/id.rb. Homebrew itself does not run.
#![cfg(unix)]

use std::{fs, os::unix::fs::symlink, process::Command};

use id_discovery::{DataDir, daemon::data_dir::RuntimeFile};
use id_proto::Network;

use crate::{nodes::Nodes, support};

/// Returns the data directory of the formula's service, relative to Homebrew's prefix.
fn formula_data_dir() -> String {
    let formula = concat!(env!("CARGO_MANIFEST_DIR"), "/../../packaging/homebrew/id.rb");
    let formula = fs::read_to_string(formula).unwrap();
    let (_, rest) = formula.split_once(r#""--data-dir", var/""#).unwrap();
    format!("var/{}", rest.split('"').next().unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn installed_cli_finds_the_service() {
    let nodes = Nodes::start(1, &Network::public()).await;
    // On the file system of the program, for a hard link.
    let prefix = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let (keg, bin) = (prefix.path().join("Cellar/id/1.0/bin"), prefix.path().join("bin"));
    [&keg, &bin].into_iter().try_for_each(fs::create_dir_all).unwrap();
    fs::hard_link(env!("CARGO_BIN_EXE_id-cli"), keg.join("id-cli")).unwrap();
    symlink(keg.join("id-cli"), bin.join("id-cli")).unwrap();
    let status = || {
        let mut command = Command::new(bin.join("id-cli"));
        support::isolate(&mut command, &prefix.path().join("home"));
        command.arg("status").env("ID_CLI_RELAY", "disabled");
        support::run(command)
    };
    let missing = status();
    assert!(missing.err.contains("no node runs on this machine"), "{}", missing.err);

    let service = DataDir::open(prefix.path().join(formula_data_dir())).unwrap();
    let runtime = RuntimeFile::read(nodes.data_dir.path()).unwrap().unwrap();
    service.write_runtime_file(&runtime).unwrap();
    let found = status();
    assert_eq!(found.code, Some(0), "{}", found.err);
    assert!(found.out.contains(&runtime.node_id.to_string()), "{}", found.out);
    nodes.stop().await;
}

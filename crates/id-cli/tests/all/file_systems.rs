//! `get` on file systems that lack operations. strace makes the system calls of `id-cli` fail.
#![cfg(target_os = "linux")]

use std::{fs, process::Command};

use crate::{
    blobs::{document, file, large, ok, one},
    file_modes::write,
    nodes::Nodes,
    support::{Ended, isolate, run},
};

/// Runs `id-cli` in the home folder. Each fault is a list of system calls, and their error.
fn failing(nodes: &Nodes, faults: &[(&str, &str)], args: &[&str]) -> Ended {
    let log = nodes.home.path().join("strace.log");
    let calls: Vec<_> = faults.iter().map(|(calls, _)| *calls).collect();
    let mut command = Command::new("strace");
    command
        .args(["-f", "--seccomp-bpf", "-e", &format!("trace={}", calls.join(",")), "-o"])
        .arg(&log);
    for (calls, error) in faults {
        command.args(["-e", &format!("inject={calls}:error={error}")]);
    }
    command.arg(env!("CARGO_BIN_EXE_id-cli")).args(args);
    isolate(&mut command, nodes.home.path());
    command.current_dir(nodes.home.path()).env("ID_CLI_RELAY", "disabled");
    let ended = run(command);
    let log = fs::read_to_string(log).unwrap();
    assert!(faults.iter().all(|(_, error)| log.contains(&format!("-1 {error} "))), "{log}");
    ended
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs strace"]
async fn get_tolerates_unsupported_operations() {
    let nodes = one().await;
    let home = nodes.home.path();
    let put = document(&ok(nodes.id_cli(&["put", "--json", &file(&nodes, "big", &large())])));
    let part = format!(".back.part-{}", &put["blobs"][0]["hash"].as_str().unwrap()[..16]);
    let no_locks = &[("flock", "ENOLCK")][..];
    for (faults, left, n_fetched) in [
        (&[("fsync", "EINVAL"), ("flock", "ENOSYS")][..], &[][..], 160_000),
        (&[("fsync,flock", "EOPNOTSUPP")], &[], 160_000),
        (no_locks, &large()[..100_000], 61_696),
        (no_locks, &[7; 170_000], 256 + 160_000),
        // On other architectures, a plain rename may be renameat2 as well.
        #[cfg(target_arch = "x86_64")]
        (&[("renameat2", "EINVAL"), ("link,linkat", "EPERM")], &[], 160_000),
    ] {
        file(&nodes, &part, left);
        let got = document(&ok(failing(&nodes, faults, &["get", "--json", "big:back"])));
        assert_eq!(got["blobs"][0]["fetched_bytes"], n_fetched, "{faults:?}");
        assert!(fs::read(home.join("back")).unwrap() == large(), "{faults:?}");
        assert!(!home.join(&part).exists(), "{faults:?}");
        fs::remove_file(home.join("back")).unwrap();
    }

    write(&nodes, "private", "private", 0o600);
    let put = document(&ok(nodes.id_cli(&["put", "--json", "~/private"])));
    let hash = &put["blobs"][0]["hash"].as_str().unwrap()[..16];
    // A file system without modes shows every file as readable.
    write(&nodes, &format!(".back.part-{hash}"), "", 0o755);
    let got = failing(&nodes, &[("fchmod", "EPERM")], &["get", "private:back"]);
    assert!(got.err.contains("can't set the mode of back"), "{}", got.err);
    ok(got);
    nodes.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs strace"]
async fn get_reports_io_errors_as_such() {
    let nodes = one().await;
    ok(nodes.id_cli(&["put", &file(&nodes, "a", b"a")]));
    for (fault, message) in
        [(("fsync", "ENOSPC"), "can't write back"), (("flock", "EIO"), "can't lock")]
    {
        let failed = failing(&nodes, &[fault], &["get", "a:back"]);
        assert!(failed.code == Some(1) && failed.err.contains(message), "{}", failed.err);
        assert!(!nodes.home.path().join("back").exists());
    }
    nodes.stop().await;
}

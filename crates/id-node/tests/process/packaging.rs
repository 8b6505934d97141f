//! Package contents: completions, manual pages and licence texts.

use std::{fs, path::Path, process::Command};

use crate::lab::id_node;

#[tokio::test]
#[ignore = "needs bash"]
async fn completions_cover_all_shells_and_work_in_bash() {
    let home = tempfile::tempdir().unwrap();
    for shell in ["elvish", "fish", "powershell", "zsh", "bash"] {
        let ended = id_node().args(["completions", shell]).run().await;
        ended.assert_code(0);
        assert!(ended.stdout.contains("announce-interval") && ended.stderr.is_empty(), "{ended}");
        fs::write(home.path().join("script"), ended.stdout).unwrap();
    }
    let mut bash = Command::new("bash");
    let complete = r#"
        source ./script && complete -p id-node || exit 1
        COMP_WORDS=(id-node completions fi) COMP_CWORD=2
        "$(complete -p id-node | sed 's/.*-F \([^ ]*\).*/\1/')" id-node fi completions && echo "${COMPREPLY[@]}"
    "#;
    bash.args(["--norc", "-c", complete]).current_dir(home.path());
    let ended = bash.output().unwrap();
    assert!(ended.stdout.ends_with(b"id-node\nfish\n"), "{ended:?}");
}

#[tokio::test]
async fn manual_page_lists_all_flags_and_no_secret() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path().join("made/man1");
    let man = id_node().args(["man", dir.to_str().unwrap()]);
    man.env("ID_NODE_TOPIC_SECRET", "hunter2").run().await.assert_code(0);
    let page = fs::read_to_string(dir.join("id-node.1")).unwrap();
    let help = id_node().arg("--help").run().await.stdout;
    let flags = help.split_whitespace().filter(|word| word.starts_with("--") && word.len() > 3);
    for flag in flags {
        let name = flag.trim_start_matches('-').split(|c: char| !(c.is_alphanumeric() || c == '-'));
        // As a manual page writes a hyphen.
        let name = name.into_iter().next().unwrap().replace('-', "\\-");
        assert!(page.contains(&name), "{flag}: {page}");
    }
    assert!(!page.contains("hunter2"));
}

/// `cargo xtask package` checks the built packages; this checks their manifests.
#[test]
fn debian_packages_and_wheel_list_both_licence_texts() {
    let read = |path: &Path| fs::read_to_string(path).unwrap();
    let manifest = |path: &str| read(&Path::new("..").join(path)).parse::<toml::Table>().unwrap();
    let debian = |package: &str| {
        let manifest = manifest(&format!("{package}/Cargo.toml"));
        let assets = manifest["package"]["metadata"]["deb"]["assets"].as_array().unwrap();
        assets.iter().map(|asset| asset[0].clone()).collect()
    };
    let wheel = manifest("id-ffi/pyproject.toml")["project"]["license-files"].clone();
    let packages: [(_, Vec<toml::Value>); 3] = [
        ("id-node", debian("id-node")),
        ("id-cli", debian("id-cli")),
        ("id-ffi", wheel.try_into().unwrap()),
    ];
    for (package, files) in packages {
        for licence in ["LICENSE-APACHE", "LICENSE-MIT"] {
            let file = files.iter().filter_map(|it| it.as_str()).find(|it| it.ends_with(licence));
            let file = file.unwrap_or_else(|| panic!("{package} lacks {licence}"));
            let text = read(&Path::new("..").join(package).join(file));
            assert_eq!(text, read(&Path::new("../..").join(licence)), "{package}");
        }
    }
}

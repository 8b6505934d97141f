//! `-h`, `--help` and `--version`.

use crate::lab::id_node;

#[tokio::test]
async fn short_help_fits_one_screen() {
    let help = id_node().env("COLUMNS", "100").arg("-h").run().await;
    help.assert_code(0);
    assert!(help.stdout.lines().count() <= 35, "{help}");
    for expected in
        ["--bootstrap <", "--tag <", "--service <", "public network", "--no-dht  ", "--help"]
    {
        assert!(help.stdout.contains(expected), "{expected}: {help}");
    }
}

#[tokio::test]
async fn help_has_plain_switches_and_no_orphaned_words() {
    for flag in ["-h", "--help"] {
        let help = id_node().env("COLUMNS", "100").arg(flag).run().await.stdout;
        assert!(!help.contains("[=") && !help.contains("true, false"), "{help}");
        for line in help.lines().map(str::trim).filter(|line| !line.is_empty()) {
            let is_heading = line.starts_with('-') || line.ends_with(':');
            assert!(is_heading || line.contains(' '), "{line}: {help}");
        }
    }
}

#[tokio::test]
async fn command_without_a_node_lists_only_the_options_that_select_one() {
    for command in ["leave", "config", "config set", "config unset", "config show"] {
        let help =
            command.split(' ').fold(id_node().env("COLUMNS", "100"), |it, word| it.arg(word));
        let help = help.arg("--help").run().await;
        help.assert_code(0);
        assert!(help.stdout.lines().count() <= 50, "{help}");
        assert!(
            help.stdout.contains("--data-dir <") && !help.stdout.contains("--no-mdns"),
            "{help}"
        );
    }
    assert!(id_node().args(["join", "--help"]).run().await.stdout.contains("--no-mdns"));
}

#[tokio::test]
async fn version_matches_the_announced_one() {
    let version = id_node().arg("--version").run().await.stdout;
    assert_eq!(version, format!("id-node {}\n", id_settings::VERSION));
}

#[tokio::test]
async fn command_of_the_cli_names_that_program() {
    for name in ["peers", "status", "invite"] {
        let ended = id_node().args([name, "--json"]).run().await;
        ended.assert_code(2).assert_one_line(&[&format!("run `id-cli {name}`")]);
    }
}

//! Runs the manual's installation commands in a minimal Debian without Rust or the internet.

use std::{fs, path::Path, process::Command};

use anyhow::{Context, Result, ensure};
use id_harness::{
    between,
    project::{capture, pass},
};

const UNIT: &str = "[Unit]
Requires=dbus.socket
[Service]
Type=oneshot
User=root
WorkingDirectory=/root
Environment=EDITOR=true
TimeoutStartSec=120
StandardOutput=file:/log
ExecStart=bash -ex -o pipefail /script
ExecStart=touch /passed
ExecStopPost=systemctl --no-block exit 0
";

/// Adds a dummy LAN with a default route, since `doctor` fails without a route.
const LAN: &str = "
echo 10.77.0.1 $HOSTNAME >>/etc/hosts
ip link add lan up type veth peer name other
ip link set other up
ip address add 10.77.0.1/24 dev lan
ip route add default dev lan
";

/// Founds a network, and writes an invitation for the node under test.
const FOUND: &str = "
systemd-run --service-type notify id-node init office --name cellar --data-dir /cellar
id-cli --data-dir /cellar invite --name attic >invitation
";

const INSTALL: &str = include_str!("../../../docs/guides/install.md");
const DEPLOYMENT: &str = include_str!("../../../docs/guides/deployment.md");

/// Waits until the node under test lists the founder.
const LIST: &str = "
until id-cli peers --expect cellar,attic; do :; done
";

pub(super) fn install_archive(packages: &Path) -> Result<()> {
    let install = commands(INSTALL, "## From a release")?;
    let is_static = "for it in /usr/local/bin/id-*; do ldd $it | grep 'statically linked'; done";
    let join =
        "systemd-run --service-type notify --uid root --same-dir id-node join --file invitation";
    boot(packages, &[install, is_static, FOUND, join, LIST])
}

pub(super) fn install_packages(packages: &Path) -> Result<()> {
    let (install, set_up) = commands(DEPLOYMENT, "## Debian package")?
        .split_once("\n\n")
        .context("expected two groups of commands")?;
    let purge = "dpkg --purge id-node id-cli; test ! -e /var/lib/private/id-node";
    let instance = commands(DEPLOYMENT, "## Several networks")?;
    let invite = "id-cli --data-dir /cellar invite --name laptop >work.invitation";
    let is_purged = "test ! -e /var/lib/private/id-node@work; test ! -e /run/id-node@work";
    boot(packages, &[install, FOUND, set_up, LIST, invite, instance, purge, is_purged])
}

/// Returns the first shell block under a heading.
fn commands(page: &'static str, heading: &str) -> Result<&'static str> {
    let section = between(page, heading, "\n## ");
    section
        .and_then(|it| between(it, "```sh\n", "```"))
        .with_context(|| format!("{heading} has no commands"))
}

/// Boots a new system, and runs the parts of `script` beside a copy of the packages.
fn boot(packages: &Path, script: &[&str]) -> Result<()> {
    let dir = tempfile::tempdir()?;
    let root = dir.path().join("root");
    let mut bootstrap = Command::new("mmdebstrap");
    bootstrap.args([
        "--quiet",
        "--variant=essential",
        "--include=dbus,iproute2,sudo,systemd",
        "bookworm",
    ]);
    pass(bootstrap.arg(&root))?;
    pass(Command::new("cp").arg("-RT").arg(packages).arg(root.join("root")))?;
    fs::write(root.join("script"), LAN.to_owned() + &script.join("\n"))?;
    fs::write(root.join("etc/systemd/system/check.service"), UNIT)?;

    let mut nspawn = Command::new("systemd-nspawn");
    nspawn.args([
        "--quiet",
        "--register=no",
        "--keep-unit",
        "--private-network",
        "--link-journal=no",
    ]);
    let console = capture(
        nspawn.arg("--directory").arg(&root).args(["--boot", "systemd.unit=check.service"]),
    )?;
    print!("{}", fs::read_to_string(root.join("log")).context(console)?);
    ensure!(root.join("passed").exists(), "the last command has failed or timed out");
    Ok(())
}

//! OpenSSH and rsync through `id-cli connect`, with the manual's configuration.

use std::time::Instant;

use anyhow::{Result, ensure};
use id_harness::project::capture;

use super::{await_up, office, write_recipe};
use crate::{
    network::{DHT_HOST, Nat},
    report::Finding,
    world::World,
};

/// As root, sshd would switch to a user that the sandbox lacks.
pub(crate) const SSHD: &str = r#"
echo "lab:*:1000:1000::$PWD:/bin/sh" >passwd
mount --bind passwd /etc/passwd
exec unshare --map-user=1000 --map-group=1000 "$(command -v sshd)" -D -E sshd.log -f /dev/null \
    -p 2222 -h "$PWD/key" -o ListenAddress=127.0.0.1 -o PidFile=none -o StrictModes=no \
    -o AuthorizedKeysFile="$PWD/key.pub"
"#;
const SSH_CONFIG: &str = include_str!("../../../../../examples/script/ssh-config.sh");
pub(crate) const SSH: &str = "ssh -F ssh_config -l lab -i key -o BatchMode=yes -o UserKnownHostsFile=known \
                   -o StrictHostKeyChecking=accept-new";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Path {
    Lan,
    /// A relay helps to punch holes.
    Nats,
    Relay,
}

pub(crate) fn copy(world: &mut World, path: Path, megabytes: u64) -> Result<Finding> {
    let mut relay = String::new();
    if path != Path::Lan {
        [1, 2].into_iter().try_for_each(|host| world.move_home(host, Nat::Usual))?;
        // Without UDP there is no DNS, so that relay has an address for its name.
        let url = if path == Path::Relay { world.start_relay() } else { world.start_own_relay() }?;
        relay = format!("relay = '{url}'\n");
    }
    if path == Path::Relay {
        world.network().block_udp(2)?;
    }
    let prepare =
        format!("ssh-keygen -q -t ed25519 -N '' -f key; head -c {megabytes}MB /dev/urandom >sent");
    capture(&mut world.shell(1, &prepare))?;
    write_recipe(world, "ssh_config", "Host ")?;
    capture(&mut world.shell(1, "sed -i s/cellar/n02/ ssh_config"))?;
    let _sshd = world.start_shell(2, SSHD)?;
    office(world, &[&relay, &format!("{relay}service = 'ssh=2222,interval=1s'")])?;
    await_up(world, 1, 1)?;
    let counted =
        capture(&mut world.shell(1, &format!("echo abc | {SSH} n02 'wc -c; exit 7' || echo $?")))?;
    ensure!(counted.trim() == "4\n7", "{counted}");
    std::fs::write(world.file("ssh-config.sh"), SSH_CONFIG)?;
    capture(&mut world.shell(1, "sh ssh-config.sh --services >>ssh_config"))?;
    let (start, before) = (Instant::now(), world.network().bytes_carried(DHT_HOST)?);
    capture(&mut world.shell(1, &format!("rsync -e '{SSH}' sent n02.id:received")))?;
    let took = start.elapsed();
    capture(&mut world.shell(1, "cmp sent received"))?;
    let relayed = (world.network().bytes_carried(DHT_HOST)? - before) / 2_000_000;
    ensure!(path != Path::Relay || relayed >= megabytes, "only {relayed} MB were relayed");
    // No connection outlives its ssh.
    world.expect(2, &["drain", "ssh", "--wait", "20"], 0)?;
    ensure!(super::costs::n_removed(world)? == 0, "a peer was lost");
    Ok(Finding::took(took).noting(format!("{relayed} MB through the relay")))
}

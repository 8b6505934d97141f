//! The guides to private networks with and without a roster, and to revocations.

use anyhow::{Result, ensure};
use id_harness::Signal;

use super::{Machine, machines};
use crate::{catalog::manual, report::Finding, world::World};

pub(crate) fn roster(world: &mut World) -> Result<Finding> {
    let [cellar, attic, laptop] = machines(world, ["cellar", "attic", "laptop"]);
    let [init, invite, join, members, promote, reusable] = manual::ROSTER.commands()?;
    let [revoke, keep, add, switch, remove] = manual::REVOCATION.commands()?;
    let founder = cellar.start_node(&init)?;
    founder.hear(&["founded office as cellar"])?;
    cellar.run(&invite)?;
    cellar.ensure_private("invitation")?;
    attic.run("cp ../cellar/invitation .")?;
    let member = attic.start_node(&join)?;
    member.hear(&["joined office as attic"])?;
    attic.eventually(&members, &["cellar", " up ", "operator"])?;
    attic.eventually(&members, &["attic", " up ", "member", "by cellar"])?;

    cellar.await_peers("attic")?;
    cellar.run(&promote)?;
    attic.eventually(&members, &["attic", "operator"])?;
    let _stolen = attic.invite(laptop)?;
    cellar.eventually(&members, &["laptop", " up "])?;

    cellar.at_terminal(&revoke, "y", &["revoked: laptop"])?;
    laptop.eventually("id-cli status || true", &["standing", "revoked"])?;
    cellar.run("id-cli invite --name guest")?;
    cellar.expect("id-cli revoke guest", 2, &["`id-cli revoke --invitation guest`"])?;
    let show = "id-cli secret show 2>/dev/null";
    let old = cellar.run(show)?;
    attic.eventually(show, &[&old])?;
    cellar.eventually("id-cli secret status", &[])?;

    let node = format!("{}@{}", founder.value("node id")?, world.network().outer_addr(1));
    let list =
        |secret| format!("id-cli peers {node} --depth 0 --topic office --topic-secret {secret}");
    cellar.run(&add)?;
    ensure!(cellar.run(show)? == old, "`add` has switched the secret");
    cellar.run(&switch)?;
    let new = cellar.run(show)?;
    attic.eventually(show, &[&new])?;
    let outsider = Machine { name: "outsider", ..laptop };
    outsider.expect(&list(&old), 0, &["attic"])?;
    cellar.run(&remove)?;
    outsider.expect(&list(&new), 0, &["attic"])?;
    ensure!(outsider.attempt(&list(&old))?.0 != Some(0), "the old secret still admits callers");

    let [for_program] = manual::LIBRARIES.commands()?;
    cellar.run(&for_program)?;
    cellar.eventually(&members, &["greeter", "open"])?;
    cellar.run(&reusable)?;
    let _web = outsider.start_node("id-node join --file ../cellar/web.invitation")?;
    cellar.eventually(&members, &["web-", " up ", "ephemeral"])?;
    cellar.run(&keep)?;
    cellar.eventually("id-node config show", &["keep-secret", "true"])?;
    Ok(Finding::count(0))
}

pub(crate) fn shared_secret(world: &mut World) -> Result<Finding> {
    world.mute_mdns()?;
    let [cellar, attic, garage] = machines(world, ["cellar", "attic", "garage"]);
    let [secret, start, ticket, join, peers, adopt] = manual::NO_ROSTER.commands()?;
    cellar.run(&secret)?;
    let _first = cellar.start_node(&start)?;
    cellar.run(&ticket)?;
    attic.run("cp ../cellar/ticket .")?;
    let second = attic.start_node(&join)?;
    second.hear(&["network: ", "private"])?;
    cellar.await_peers("attic")?;
    attic.eventually(&peers, &["cellar", " up "])?;

    // This node has the secret, but knows no peer until the import.
    let [key, import] = manual::ACCESS.commands()?;
    garage.run("cp ../cellar/secret .")?;
    let mut alone = garage.start_node(&start)?;
    let import = import.replace("NODE", &alone.value("ticket")?);
    cellar.run(&key)?;
    let id = cellar.refused_id(&import)?;
    alone.stop(Signal::SIGTERM)?;
    let mut third = garage.start_node(&format!("ID_NODE_OPERATOR={id} {start}"))?;
    cellar.run(&import)?;
    garage.await_peers("cellar,attic")?;
    ["secret", "ticket", "crawler.key"].into_iter().try_for_each(|it| cellar.ensure_private(it))?;

    // garage does not trust cellar as an operator, and would not accept its roster. Stop garage
    // before the roster is adopted.
    cellar.await_peers("garage")?;
    third.stop(Signal::SIGTERM)?;
    cellar.eventually(&peers, &["garage", " left "])?;
    cellar.at_terminal(&adopt, "y", &["this machine is its operator"])?;
    attic.eventually("id-cli members", &["cellar", " up ", "operator"])?;
    Ok(Finding::count(0))
}

//! Executes the guides to listing peers, to scripts and to files, and installs the shell
//! completions.

use anyhow::{Result, ensure};

use super::machines;
use crate::{catalog::manual, network::Nat, report::Finding, world::World};

pub(crate) fn peers(world: &mut World) -> Result<Finding> {
    let [cellar, attic, garage] = machines(world, ["cellar", "attic", "garage"]);
    let [list, filter, crawl, ping, watch, repl] = manual::PEERS.commands()?;
    let _nodes = [cellar.start_node("id-node init office")?, cellar.invite(attic)?];
    let mut victim = cellar.invite(garage)?;
    attic.run("id-node config set tag.role=db")?;
    cellar.eventually(&list, &["attic", " up ", "role=db"])?;
    let selected = cellar.at_terminal(&filter, "", &["1 up, selected from 3"])?;
    ensure!(selected.contains("attic") && !selected.contains("garage"), "{selected}");
    cellar.eventually(&crawl, &["garage", " up ", "direct"])?;
    cellar.eventually(&ping, &["answered in", "direct path"])?;
    cellar.expect(&format!("printf 'peers\\nping @attic\\n' | {repl}"), 0, &["answered in"])?;
    let watcher = cellar.start(&watch, "watching for changes")?;
    victim.kill();
    watcher.hear(&[" - ", "garage", "lost"])?;

    cellar.run(&manual::INSTALL.commands()?.join(" && "))?;
    let load = "for it in ~/.local/share/bash-completion/completions/*; do . $it; done";
    for program in ["id-node", "id-cli"] {
        cellar.expect(&format!("bash -c '{load}; complete -p {program}'"), 0, &[program])?;
    }
    Ok(Finding::count(0))
}

pub(crate) fn scripts(world: &mut World) -> Result<Finding> {
    world.move_home(7, Nat::Strict)?;
    let [cellar, others @ .., laptop] =
        machines(world, ["cellar", "db-1", "db-2", "db-3", "db-4", "db-5", "laptop"]);
    let [five, wait, own, live, failed, forgers, sheet, diff, resume] =
        manual::SCRIPTS.commands()?;
    // Without a hub, the laptop is an example of a peer that cannot be dialled.
    let _founder = cellar.start_node("id-node init office --serve-relay=false")?;
    cellar.expect(&five, 3, &[])?;
    cellar.run("id-cli peers --depth -1 --json >yesterday.json")?;
    cellar.run(&diff)?;

    let _members = others.iter().map(|it| cellar.invite(*it)).collect::<Result<Vec<_>>>()?;
    cellar.expect(&format!("{wait} && cat peers.json"), 0, &["db-1"])?;
    cellar.eventually(&five, &[])?;
    let name = cellar.run(&own)?;
    ensure!(name == "cellar", "this machine is called {name}");
    cellar.expect(&diff, 1, &["db-5"])?;
    cellar.run(&format!("{forgers} >forgers && ! grep . forgers"))?;
    cellar.expect(&format!("{sheet} && cat machines.csv"), 0, &[r#""db-5","here","10."#])?;
    cellar.run(&resume)?;
    let n_peers = cellar.run("test -s crawl.jsonl && jq '.peers | length' all.json")?;
    ensure!(n_peers == "6", "the crawl lists {n_peers} peers");

    let behind_nat = cellar.invite(laptop)?;
    cellar.eventually(&live, &["laptop"])?;
    cellar.expect(&failed, 0, &[&format!("{}\t", behind_nat.value("node id")?)])?;
    Ok(Finding::count(0))
}

pub(crate) fn files(world: &mut World) -> Result<Finding> {
    let [cellar, attic] = machines(world, ["cellar", "attic"]);
    let [put, get, put_folder, list, get_folder, remove] = manual::FILES.commands()?;
    let _nodes = [cellar.start_node("id-node init office")?, cellar.invite(attic)?];
    for name in ["report.pdf", "photos/a.jpg", "photos/trip/b.jpg"] {
        cellar.write(name, name)?;
    }
    cellar.run(&put)?;
    attic.run(&get)?;
    attic.run("cmp report.pdf ../cellar/report.pdf")?;
    cellar.run(&put_folder)?;
    let listed = cellar.expect(&list, 0, &["old/photos/a.jpg"])?;
    ensure!(!listed.contains("report.pdf"), "the prefix is ignored:\n{listed}");
    cellar.run(&get_folder)?;
    cellar.run("diff -r photos ~/restored")?;
    cellar.run(&remove)?;
    let left = cellar.expect("id-cli ls", 0, &["report.pdf"])?;
    ensure!(!left.contains("old/"), "names remain:\n{left}");
    Ok(Finding::count(0))
}

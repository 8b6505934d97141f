//! A network with a roster and services, in which several things are broken at once.

mod searches;

use std::{fs::File, net::TcpListener, process::Command};

use anyhow::{Context, Result, ensure};
use id_harness::{Program, Watchdog};
use tempfile::TempDir;

use super::{N_ROWS, Stage, all, stale};
use crate::browser::{Browser, Window};

/// Each machine's name, tags and services. The first is the operator, and the last is revoked.
const MACHINES: [(&str, &[&str], &[&str]); 13] = [
    ("cellar", &["site=office"], &["ssh"]),
    ("web-1", &["role=web", "rack=a"], &["ssh", "web", "api"]),
    ("web-2", &["role=web", "rack=b"], &["ssh", "web", "api"]),
    ("web-3", &["role=web", "rack=b"], &["ssh", "web"]),
    ("db-1", &["role=db", "rack=a"], &["ssh", "postgres", "redis"]),
    ("db-2", &["role=db", "rack=b"], &["ssh", "postgres"]),
    ("cache", &["role=cache"], &["redis"]),
    ("builder", &["arch=arm64"], &["ssh"]),
    ("attic", &[], &["ssh", "web", "api", "postgres", "redis"]),
    ("printer", &["site=office"], &[]),
    ("laptop-1", &[], &[]),
    ("laptop-2", &[], &[]),
    ("stolen", &[], &[]),
];

const HEALTH: &str = "document.querySelector('#health').innerText";

struct Fleet<'a> {
    nodes: Vec<Program>,
    /// The backends, by machine and service.
    backends: Vec<((&'a str, &'a str), TcpListener)>,
    watchdog: Watchdog,
    dir: TempDir,
    stage: &'a Stage,
}

impl<'a> Fleet<'a> {
    fn start(&mut self, name: &'a str, tags: &[&str], services: &[&'a str]) -> Result<()> {
        let mut command = Command::new(&self.stage.node);
        match self.nodes.len() {
            0 => command.args(["init", "office", "--name", name]),
            _ => command.args(["join", self.cli("cellar", &["invite", "--name", name])?.trim()]),
        };
        // An address of its own, as on a real network.
        let bind = format!("127.0.0.{}:0", self.nodes.len() + 1);
        command.args(["--bind", &bind, "--http", "127.0.0.1:0", "--data-dir"]);
        command.arg(self.dir.path().join(name));
        command.args(tags.iter().flat_map(|tag| ["--tag", tag]));
        for service in services {
            let backend = TcpListener::bind("127.0.0.1:0")?;
            let port = backend.local_addr()?.port();
            // The default interval would fill the backlog of a backend that never accepts.
            let interval = if name == "web-2" { ",interval=1s" } else { ",interval=60s" };
            command.args(["--service", &format!("{service}={port}{interval}")]);
            self.backends.push(((name, service), backend));
        }
        command.stderr(File::create(self.dir.path().join(format!("{name}.log")))?);
        self.nodes.push(Program::start(&self.watchdog, &mut command)?);
        self.nodes[self.nodes.len() - 1].value("http").map(drop)
    }

    fn cli(&self, machine: &str, args: &[&str]) -> Result<String> {
        let mut command = Command::new(self.stage.node.with_file_name("id-cli"));
        let output =
            command.args(args).env("ID_CLI_DATA_DIR", self.dir.path().join(machine)).output()?;
        ensure!(output.status.success(), "{args:?}: {}", String::from_utf8_lossy(&output.stderr));
        Ok(String::from_utf8(output.stdout)?)
    }
}

pub(super) async fn tell(stage: &Stage) -> Result<String> {
    let (browser, dir) = (&stage.browser, TempDir::new()?);
    let watchdog = Watchdog::start(dir.path())?;
    let mut fleet = Fleet { nodes: Vec::new(), backends: Vec::new(), watchdog, dir, stage };
    for (name, tags, services) in MACHINES {
        fleet.start(name, tags, services)?;
    }
    let url = fleet.nodes[0].value("http")?;
    browser.open(&url).await?;
    let is_well = format!("{HEALTH} === 'All is well: 13 machines and 5 services up.'");
    browser.until("all is well", &is_well).await?;

    fleet.backends.retain(|(which, _)| *which != ("web-2", "web"));
    let failed =
        browser.until("a check fails", &format!("{HEALTH}.includes('web 3/4 up')")).await?;
    fleet.cli("cellar", &["revoke", "stolen", "--yes"])?;
    fleet.cli("web-1", &["drain", "api"])?;
    let invitation = fleet.cli("cellar", &["invite", "--name", "web-4", "--expires", "100m"])?;
    let id = fleet.nodes[6].value("node id")?;
    browser.open(&format!("{url}/node/{id}")).await?;
    stale::check_pause(browser).await?;
    fleet.nodes[6].kill();
    let is_lost = "document.title === '✕ cache lost · cellar' \
        && !/\\b(up|now)\\b/.test([...document.querySelectorAll('#details dl')].slice(0, 2).map((it) => it.innerText).join())";
    browser.until("a machine's page shows its crash", is_lost).await?;
    browser.resize(Window::Narrow).await?;
    browser.expect("it fits a phone", "document.documentElement.scrollWidth <= innerWidth").await?;
    all::look(browser, stage.axe.as_ref().context("--axe is missing")?).await?;
    browser.picture_all("machine").await?;
    browser.open(&url).await?;
    let is_broken = format!(
        "{N_ROWS} === 11 && {HEALTH}.replace(/\\s+/g, ' ') === '1 machine missing: cache (lost). \
         3 services degraded: ○ redis 2/3 up, ✕ web 3/4 up (failing on web-2), \
         ◐ api 2/3 up (draining on web-1).'"
    );
    browser.until("the first line names all trouble", &is_broken).await?;
    browser.resize(Window::Narrow).await?;
    let row = "document.querySelector('#present tbody tr')";
    let is_first = &format!(
        "{row}.innerText.startsWith('web-2') && {row}.getBoundingClientRect().bottom < innerHeight"
    );
    browser.expect("a phone's first screen has the failing host", is_first).await?;
    browser.resize(Window::Wide).await?;
    let is_compact = "[...document.querySelectorAll('tbody tr')].every((row) => row.offsetHeight < 30 \
        && row.getBoundingClientRect().bottom < innerHeight) && !document.body.innerText.includes('svc.')";
    browser.expect("each machine takes one line of the first screen", is_compact).await?;

    let views = [
        ("machines", &["cellar self hub", "11 up, 1 gone, 1 revoked"][..]),
        ("services", &["3 of 4", "failing", "unreachable", "id-cli forward"]),
        (
            "members",
            &["stolen - revoked", "web-4 single-use open invitation in 1h", "cellar operator up"],
        ),
    ];
    for (view, texts) in views {
        browser.open(&format!("{url}?view={view}")).await?;
        let shown: String = browser.ask(r"document.body.innerText.replace(/\s+/g, ' ')").await?;
        ensure!(
            texts.iter().all(|it| shown.contains(it)),
            "{view} lacks one of {texts:?}: {shown}"
        );
        let html: String = browser.ask("document.documentElement.outerHTML").await?;
        ensure!(
            !html.contains(&invitation.trim()[invitation.len() - 24..]),
            "{view} shows an invitation"
        );
        fits_a_phone(browser).await.context(view)?;
        all::look(browser, stage.axe.as_ref().context("--axe is missing")?).await.context(view)?;
        browser.picture_all(view).await?;
    }
    let redis = fleet.backends.iter().find(|it| it.0 == ("cache", "redis")).context("no redis")?;
    searches::check(browser, &url, redis.1.local_addr()?.port(), &id).await?;
    browser.leave().await?;
    Ok(format!("three views show all trouble; a dead backend was seen after {failed:.1?}"))
}

async fn fits_a_phone(browser: &Browser) -> Result<()> {
    browser.resize(Window::Narrow).await?;
    let fits = "document.documentElement.scrollWidth <= innerWidth && \
        [...document.querySelectorAll('tbody tr > *')].every((it) => it.scrollWidth <= it.clientWidth)";
    browser.expect("nothing overflows", fits).await?;
    let are_whole = r"(() => { const texts = document.createTreeWalker(document.querySelector('main'), 4);
        while (texts.nextNode()) for (const { 0: number, index } of texts.currentNode.data.matchAll(/\d[\d./]*/g)) {
          const range = new Range(); range.setStart(texts.currentNode, index); range.setEnd(texts.currentNode, index + number.length);
          if (new Set([...range.getClientRects()].map(({ top }) => top)).size > 1) return false; }
        return true; })()";
    browser.expect("no number breaks", are_whole).await?;
    browser.resize(Window::Wide).await
}

//! The page claims no health while its node hangs or is isolated, or while it is paused.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use id_harness::{Signal, signal};

use super::{N_ROWS, Stage, all, search};
use crate::{
    browser::{Browser, Window},
    nodes::Nodes,
};

/// The time after the last good response within which the page must look stale.
const DEADLINE: Duration = Duration::from_secs(10);

/// Whether any text has the colour of health, in either scheme.
pub(super) const HAS_GREEN: &str = "[...document.querySelectorAll('main *')].some((it) => \
    ['rgb(10, 114, 80)', 'rgb(63, 199, 147)'].includes(getComputedStyle(it).color))";

/// Sorts and searches twice a second, as an impatient reader does.
const FIDGET: &str = "window.fidget = setInterval(() => { \
    document.querySelector('#to-node').click(); document.querySelector('#search').requestSubmit(); }, 500);";

pub(super) async fn tell(stage: &Stage) -> Result<String> {
    let (browser, mut nodes) = (&stage.browser, Nodes::new(&stage.node)?);
    let node = nodes.start("lookout")?;
    let (url, pid) = (node.url()?, node.pid());
    nodes.start("ash")?;
    nodes.start("birch")?;
    browser.open(&url).await?;
    browser.until("three are up", "document.title === '3 up · lookout'").await?;
    check_pause(browser).await?;
    check_isolation(browser, &mut nodes).await?;
    let took = check_hang(stage, pid).await?;
    browser.leave().await?;
    Ok(format!("a hang was shown after {took:.1?}; nothing was green while paused or isolated"))
}

/// Checks that the open page, of any view, is green only while it is not paused.
pub(super) async fn check_pause(browser: &Browser) -> Result<()> {
    let (pause, is_live) = ("document.querySelector('#pause')", is_live());
    browser.until("the page is live", &is_live).await?;
    browser.run(&format!("{pause}.click()")).await?;
    let is_paused = format!("{} && {pause}.innerText === 'resume'", is_stale("paused"));
    browser.expect("a paused page looks stale", &is_paused).await?;
    browser.run(&format!("{pause}.click()")).await?;
    browser.until("the page is live again", &is_live).await.map(drop)
}

/// Checks each update between the crash of all peers and the first line's report of the isolation.
async fn check_isolation(browser: &Browser, nodes: &mut Nodes) -> Result<()> {
    let watch = "new MutationObserver(() => { \
        if (document.querySelector('#health').textContent.includes('This node is isolated')) \
        window.counted ??= document.querySelector('#summary').textContent; \
        }).observe(document.body, { subtree: true, childList: true, characterData: true });";
    browser.run(watch).await?;
    nodes.kill_last()?;
    nodes.kill_last()?;
    browser.until("the node is isolated", "'counted' in window").await?;
    let counts: String = browser.ask("window.counted").await?;
    ensure!(counts == "1 up, 2 gone", "an isolated node counts {counts}");
    Ok(())
}

async fn check_hang(stage: &Stage, pid: u32) -> Result<Duration> {
    let browser = &stage.browser;
    browser.expect("its own row is green", HAS_GREEN).await?;
    signal(Signal::SIGSTOP, &[pid])?;
    let stopped = Instant::now();
    browser.run(FIDGET).await?;
    browser.until("the hang is shown", &is_stale("no response")).await?;
    let took = stopped.elapsed();
    ensure!(took < DEADLINE, "the page looked current for {took:?}");
    browser.run("clearInterval(window.fidget)").await?;
    let is_shown = "['#silence', '#age'].map((it) => document.querySelector(it)).every((it) => \
        /\\d+s ago/.test(it.innerText) && it.checkVisibility() && it.getBoundingClientRect().right <= innerWidth) \
        && !/\\bnow\\b/.test(document.querySelector('#present').innerText) \
        && /\\d+s/.test(getComputedStyle(document.querySelector('.now'), '::before').content)";
    for window in Window::ALL {
        browser.resize(window).await?;
        browser.expect("the page and its rows show their age", is_shown).await?;
    }
    if let Some(axe) = &stage.axe {
        all::look(browser, axe).await?;
    }
    browser.picture_all("stale").await?;

    search(browser, "lookout").await?;
    signal(Signal::SIGCONT, &[pid])?;
    let is_found = format!("{} && {N_ROWS} === 1 && !document.querySelector('#gone')", is_live());
    browser.until("the page recovers, with the last search", &is_found).await?;
    Ok(took)
}

fn is_live() -> String {
    format!("{HAS_GREEN} && document.querySelector('#age').innerText === 'now'")
}

/// Returns a test that nothing is green, and that the title has only the reason, an age and a name.
pub(super) fn is_stale(why: &str) -> String {
    format!(r"!{HAS_GREEN} && /^{why} · \d+s old · [\w-]+$/.test(document.title)")
}

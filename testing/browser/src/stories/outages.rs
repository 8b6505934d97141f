//! Behind a proxy, the page keeps its last table while it gets no response, and recovers by itself.

use anyhow::{Context, Result};

use super::{N_ROWS, Stage, stale::is_stale};
use crate::{browser::Browser, nginx::Nginx, nodes::Nodes};

const IS_SILENT: &str = "document.body.classList.contains('silent')";
const SORT: &str = "(document.querySelector('#to-node').click(), true)";
const IS_SORTED: &str =
    "document.querySelector('th.node')?.getAttribute('aria-sort') === 'ascending'";

pub(super) async fn tell(stage: &Stage) -> Result<String> {
    let program = stage.nginx.as_ref().context("--nginx is missing")?;
    let (browser, mut nodes) = (&stage.browser, Nodes::new(&stage.node)?);
    let mut nginx = Nginx::start(program, nodes.start("lookout")?.http_addr()?.parse()?).await?;
    // A wall display logs in to its proxy by such a URL.
    browser.open(&format!("http://user:password@{}/peers", nginx.addr)).await?;
    nodes.start("ash")?;
    browser.until("a new peer is shown", &format!("{N_ROWS} === 2")).await?;
    check_back_button(browser).await?;
    browser.expect_peace().await?;

    nginx.stop().await?;
    browser.until("a refused connection is reported", IS_SILENT).await?;
    nodes.stop_last()?;
    nginx.restart().await?;
    browser.until("the page recovers", &format!("!{IS_SILENT} && {N_ROWS} === 1")).await?;

    nodes.kill_last()?;
    check_error_responses(browser).await?;
    browser.open("about:blank").await?;
    browser.clear_console().await?;
    Ok("went back; kept its table without a proxy and without a node; recovered".into())
}

async fn check_back_button(browser: &Browser) -> Result<()> {
    browser.ask::<bool>(SORT).await?;
    browser.until("the table is sorted", IS_SORTED).await?;
    browser.back().await?;
    let is_restored = format!(
        "document.readyState === 'complete' && location.search === '' && !({IS_SORTED}) && {N_ROWS} === 2"
    );
    browser.until("the first order is back", &is_restored).await.map(drop)
}

/// Checks that the proxy's error page changes neither the table nor the address.
async fn check_error_responses(browser: &Browser) -> Result<()> {
    browser.until("an error response is reported", &is_stale("no response")).await?;
    browser.ask::<bool>(SORT).await?;
    let has_failed = "performance.getEntriesByType('resource')\
        .some((it) => it.name.includes('sort=node') && it.responseStatus === 502)";
    browser.until("the link has failed", has_failed).await?;
    let is_kept = format!("{IS_SILENT} && {N_ROWS} === 1 && location.search === ''");
    browser.expect("the last table stays", &is_kept).await
}

//! The example page of `id-client` lists and crawls a private network, through a relay server.

use anyhow::{Context, Result, ensure};
use serde_json::json;

use super::Stage;
use crate::{
    browser::Browser,
    nodes::Nodes,
    servers::{Files, Relay},
};

/// The second would run a script if it were HTML.
const NAMES: [&str; 2] = ["ash", "<img src=x onerror=alert(1)>"];

/// Fills in the form, and presses a button: `it` has the ticket, the relay's URL and the button's value.
const PRESS: &str = "(() => { const form = document.querySelector('form'); \
    [form.elements.ticket.value, form.elements.relay.value] = it; \
    form.querySelector(`button[value=${it[2]}]`).click(); return true; })()";
const STATUS: &str = "document.querySelector('[role=status]').textContent";
/// The text of all cells, row by row.
const ROWS: &str = "[...document.querySelectorAll('tbody tr')].map((row) => \
    [...row.cells].map((cell) => cell.textContent)).sort()";

pub(super) async fn tell(stage: &Stage) -> Result<String> {
    let dir = stage.crawler.as_ref().context("--crawler is missing")?;
    let (browser, relay, files) = (&stage.browser, Relay::start().await?, Files::serve(dir).await?);
    let mut nodes = Nodes::new(&stage.node)?.with_relay(&relay.url);
    let (mut peers, mut url) = (Vec::new(), String::new());
    for name in NAMES {
        let node = nodes.start(name)?;
        peers.push([node.id.clone(), name.to_owned(), "verified".to_owned()]);
        url = node.url()?;
    }
    peers.sort();
    browser.open(&url).await?;
    let two = "(await (await fetch('/peers.json')).json()).peers.length === 2";
    browser.until("the nodes know each other", two).await?;

    browser.open(&files.url).await?;
    let invitation = nodes.invitation()?;
    let listed = press(browser, [&invitation, &relay.url, "list"], &peers).await?;
    let crawled = press(browser, [&invitation, &relay.url, "crawl"], &peers).await?;
    browser.picture("crawler").await?;
    browser.expect_peace().await?;
    relay.stop().await?;
    Ok(format!("two nodes were listed in {listed:.1} s and crawled in {crawled:.1} s"))
}

/// Has the page ask, and checks that it shows `peers`. Says how many seconds it took.
async fn press(browser: &Browser, input: [&str; 3], peers: &[[String; 3]]) -> Result<f64> {
    browser.ask_with::<bool>(PRESS, json!(input)).await?;
    let took = browser.until("the page is done", &format!("{STATUS} !== 'Asking …'")).await?;
    let (status, rows): (String, Vec<[String; 3]>) =
        browser.ask(&format!("[{STATUS}, {ROWS}]")).await?;
    ensure!(rows == peers, "{}: it says `{status}` and shows {rows:?}", input[2]);
    Ok(took.as_secs_f64())
}

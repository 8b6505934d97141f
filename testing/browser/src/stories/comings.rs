//! Whoever comes or goes is seen without doing anything; unless the page is paused.

use anyhow::Result;

use super::{N_ROWS, Stage};
use crate::{browser::Browser, nodes::Nodes};

const NAMES: [&str; 6] = ["ash", "birch", "cedar", "elm", "oak", "rowan"];

pub(super) async fn tell(stage: &Stage) -> Result<String> {
    let (browser, mut nodes) = (&stage.browser, Nodes::new(&stage.node)?);
    let mut url = String::new();
    for name in NAMES {
        let node = nodes.start(name)?;
        if url.is_empty() {
            url = node.url()?;
        }
    }
    browser.open(&url).await?;
    browser.until("six are known", &format!("{N_ROWS} === 6")).await?;
    browser.picture_all("5").await?;
    let came = comes(browser, &mut nodes).await?;
    let went = goes(browser, &mut nodes).await?;
    pauses(browser, &mut nodes).await?;
    browser.leave().await?;
    Ok(format!(
        "a seventh was seen {came:.1} s after its start, its end after {went:.1} s; paused and went on"
    ))
}

async fn comes(browser: &Browser, nodes: &mut Nodes) -> Result<f64> {
    nodes.start("yew")?;
    let came = browser.until("the seventh is seen", &format!("{N_ROWS} === 7")).await?;
    browser
        .expect(
            "it is said aloud",
            "document.querySelector('#news').textContent.startsWith('7 up')",
        )
        .await?;
    Ok(came.as_secs_f64())
}

async fn goes(browser: &Browser, nodes: &mut Nodes) -> Result<f64> {
    nodes.stop_last()?;
    let went = browser.until("the seventh is gone", &format!("{N_ROWS} === 6")).await?;
    Ok(went.as_secs_f64())
}

async fn pauses(browser: &Browser, nodes: &mut Nodes) -> Result<()> {
    browser.expect("it can be paused", "(document.querySelector('#pause').click(), true)").await?;
    let label = "document.querySelector('#pause').innerText";
    browser.expect("it is paused", &format!("{label} === 'resume'")).await?;
    nodes.start("zelkova")?;
    let served = "(await (await fetch('/peers.json')).json()).peers.length === 7";
    browser.until("the node knows it", served).await?;
    let has_aged = "parseInt(document.querySelector('#age').innerText) >= 3";
    browser.until("two polls were due", has_aged).await?;
    browser.expect("the table is unchanged", &format!("{N_ROWS} === 6")).await?;
    browser.expect("it can go on", "(document.querySelector('#pause').click(), true)").await?;
    browser.until("it shows all again", &format!("{N_ROWS} === 7")).await?;
    browser.expect("it isn't paused", &format!("{label} === 'pause'")).await
}

//! Who has no mouse can sort, copy and stay where they are while the table is fetched again.

use anyhow::{Result, ensure};

use super::{POLL, Stage};
use crate::{
    browser::{Browser, Key},
    crowd::Crowd,
};

/// What has the focus, in words.
const FOCUSED: &str = "(() => { const at = document.activeElement; \
    return at.getAttribute('aria-label') ?? (at.labels?.[0] ?? at).textContent; })()";

pub(super) async fn tell(stage: &Stage) -> Result<String> {
    let (browser, crowd) = (&stage.browser, Crowd::gather(5).await?);
    browser.open(&crowd.url).await?;
    let n_stops = order(browser).await?;
    sorts(browser).await?;
    copies(browser, &crowd.url).await?;
    stays(browser).await?;
    details(browser).await?;
    browser.leave().await?;
    crowd.close().await;
    Ok(format!("{n_stops} stops in order; sorted, copied and stayed where it was"))
}

/// From the top: first what leads past the rest, then what is seen from left to right.
async fn order(browser: &Browser) -> Result<usize> {
    const ORDER: [&str; 11] = [
        "skip to the content",
        "machines",
        "search",
        "pause",
        "name",
        "address",
        "status",
        "seen",
        // No machine has a service or a tag, so these columns are omitted.
        "blobs",
        "version",
        "node",
    ];
    for expected in ORDER {
        browser.press(Key::Tab).await?;
        let focused: String = browser.ask(FOCUSED).await?;
        ensure!(focused.starts_with(expected), "the focus is on {focused:?}, not on {expected:?}");
    }
    Ok(ORDER.len())
}

async fn sorts(browser: &Browser) -> Result<()> {
    browser.ask::<bool>("(document.querySelector('#to-node').focus(), true)").await?;
    for (direction, url) in [("ascending", "?sort=node"), ("descending", "?sort=-node")] {
        browser.press(Key::Enter).await?;
        let sorted = format!(
            "document.querySelector('th.node').getAttribute('aria-sort') === '{direction}' && \
             location.search === '{url}'"
        );
        browser.until("it is sorted", &sorted).await?;
        browser.until("the focus stayed", "document.activeElement.id === 'to-node'").await?;
    }
    let ids: Vec<String> = browser
        .ask("[...document.querySelectorAll('tbody code')].map((cell) => cell.textContent)")
        .await?;
    ensure!(ids.len() == 6 && ids.is_sorted_by(|a, b| a >= b), "{ids:?}");
    browser.reload().await?;
    let kept = "document.querySelector('th.node')?.getAttribute('aria-sort') === 'descending'";
    browser.expect("the same after a reload", kept).await
}

async fn copies(browser: &Browser, url: &str) -> Result<()> {
    browser.let_read_clipboard(url).await?;
    browser.ask::<bool>("(document.querySelectorAll('tbody .copy')[1].focus(), true)").await?;
    browser.press(Key::Enter).await?;
    browser
        .until(
            "it is said aloud",
            "document.querySelector('#news').textContent.startsWith('copied ')",
        )
        .await?;
    let copied: String = browser.ask("await navigator.clipboard.readText()").await?;
    let shown: String =
        browser.ask("document.querySelectorAll('tbody code')[1].textContent").await?;
    ensure!(copied == shown && copied.len() == 64, "copied {copied:?} of {shown:?}");
    Ok(())
}

/// The row that has the focus keeps it, though it is another element now.
async fn stays(browser: &Browser) -> Result<()> {
    let before: String = browser.ask(FOCUSED).await?;
    browser.ask::<bool>("(window.old = document.activeElement, true)").await?;
    browser.ask::<bool>(POLL).await?;
    browser.until("the table is another", "!window.old.isConnected").await?;
    let after: String = browser.ask(FOCUSED).await?;
    ensure!(before.starts_with("copy node id ") && before == after, "{before:?}, then {after:?}");
    Ok(())
}

/// A name leads to the machine's page, where an address can be copied.
async fn details(browser: &Browser) -> Result<()> {
    browser.ask::<bool>("(document.querySelector('tr.own a').focus(), true)").await?;
    browser.press(Key::Enter).await?;
    let is_loaded = "document.readyState === 'complete' && !!document.querySelector('#details')";
    browser.until("the machine's page is shown", is_loaded).await?;
    browser.ask::<bool>("([...document.querySelectorAll('.copy')].pop().focus(), true)").await?;
    browser.press(Key::Enter).await?;
    browser.until("it is copied", "!!document.querySelector('#news').textContent").await?;
    let copied: String = browser.ask("await navigator.clipboard.readText()").await?;
    let shown: String =
        browser.ask("[...document.querySelectorAll('code')].pop().textContent").await?;
    ensure!(copied == shown, "copied {copied:?} of {shown:?}");
    Ok(())
}

//! Checks that a keyboard user can sort and copy, and keeps the focus when the table is refreshed.

use anyhow::{Result, ensure};

use super::{Stage, UPDATE};
use crate::{
    browser::{Browser, Key},
    crowd::Crowd,
};

/// A script that returns the label or text of the focused element.
const FOCUSED: &str = "(() => { const at = document.activeElement; \
    return at.getAttribute('aria-label') ?? (at.labels?.[0] ?? at).textContent; })()";

pub(super) async fn tell(stage: &Stage) -> Result<String> {
    let (browser, crowd) = (&stage.browser, Crowd::gather(5).await?);
    browser.open(&crowd.url).await?;
    let n_stops = check_tab_order(browser).await?;
    check_sorting(browser).await?;
    check_new_tab(browser).await?;
    check_copying(browser, &crowd.url).await?;
    check_focus_after_refresh(browser).await?;
    check_details_page(browser).await?;
    browser.leave().await?;
    crowd.close().await;
    Ok(format!("{n_stops} stops in order; sorted, copied and stayed where it was"))
}

/// Checks the tab order: first the skip link, then the visible controls from left to right. Returns
/// the number of tab stops checked.
async fn check_tab_order(browser: &Browser) -> Result<usize> {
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

async fn check_sorting(browser: &Browser) -> Result<()> {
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

/// Checks that Ctrl-Enter opens the focused link in a new tab, as Ctrl-click does.
async fn check_new_tab(browser: &Browser) -> Result<()> {
    browser.ask::<bool>("(document.querySelector('#to-name').focus(), true)").await?;
    browser.press(Key::ControlEnter).await?;
    browser.close_new_tab().await
}

async fn check_copying(browser: &Browser, url: &str) -> Result<()> {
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

/// Checks that the focus stays on the same row during an update.
async fn check_focus_after_refresh(browser: &Browser) -> Result<()> {
    let before: String = browser.ask(FOCUSED).await?;
    browser.expect("the page is updated", UPDATE).await?;
    let after: String = browser.ask(FOCUSED).await?;
    ensure!(before.starts_with("copy node id ") && before == after, "{before:?}, then {after:?}");
    Ok(())
}

/// Checks that a machine's name links to its page, and that an address can be copied there.
async fn check_details_page(browser: &Browser) -> Result<()> {
    browser.ask::<bool>("(document.querySelector('tr.own a').focus(), true)").await?;
    browser.press(Key::Enter).await?;
    let is_loaded = "document.readyState === 'complete' && !!document.querySelector('#details')";
    browser.until("the machine's page is shown", is_loaded).await?;
    browser.ask::<bool>("([...document.querySelectorAll('.copy')].pop().focus(), true)").await?;
    browser.press(Key::Enter).await?;
    browser
        .until("it is copied", "document.querySelector('#news').textContent.startsWith('copied')")
        .await?;
    let copied: String = browser.ask("await navigator.clipboard.readText()").await?;
    let shown: String =
        browser.ask("[...document.querySelectorAll('code')].pop().textContent").await?;
    ensure!(copied == shown, "copied {copied:?} of {shown:?}");
    Ok(())
}

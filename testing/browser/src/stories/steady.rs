//! An update disturbs no selection, focus or click, even if it moves their row.

use anyhow::{Result, ensure};

use super::{N_ROWS, Stage};
use crate::{
    browser::{Browser, Button},
    nodes::Nodes,
};

const PAUSE: &str = "document.querySelector('#pause').click()";

pub(super) async fn tell(stage: &Stage) -> Result<String> {
    let (browser, mut nodes) = (&stage.browser, Nodes::new(&stage.node)?);
    let url = nodes.start_with(&[])?.url()?;
    nodes.configure(0, &["name=oak", "service", "web=1,check=none"])?;
    browser.let_read_clipboard(&url).await?;
    browser.open(&format!("{url}?view=services")).await?;
    check_selection(browser, &nodes).await?;
    browser.open(&url).await?;
    check_click(browser, &mut nodes).await?;
    browser.leave().await?;
    Ok("a selection, the focus and a click survived updates that moved their rows".to_owned())
}

async fn check_selection(browser: &Browser, nodes: &Nodes) -> Result<()> {
    browser.until("the service is listed", "!!document.querySelector('#s-web')").await?;
    let select = "window.button = document.querySelector('#s-web .copy'); window.button.focus(); \
        getSelection().selectAllChildren(document.querySelector('#s-web code'));";
    browser.run(select).await?;
    let command: String = browser.ask("getSelection().toString()").await?;
    ensure!(command.starts_with("id-cli forward 10001 web --on "), "{command}");
    // A new row comes above it, and its failure then takes it to the top.
    let changes = [("api=1,check=none", "s-api"), ("web=1,check=/", "s-web")];
    for (service, first) in changes {
        nodes.configure(0, &["service", service])?;
        let is_first = format!("document.querySelector('tbody tr').id === '{first}'");
        browser.until("the rows have moved", &is_first).await?;
        let selected: String = browser.ask("getSelection().toString()").await?;
        ensure!(selected == command, "after {service}, {selected:?} is selected");
        browser.expect("the focus stays", "document.activeElement === window.button").await?;
    }
    let is_whole = "document.querySelector('#s-web code').offsetHeight < 30";
    browser.expect("the command takes one line", is_whole).await?;

    nodes.configure(0, &["name=rowan", "service", "web=1,check=none"])?;
    let is_renamed = "document.querySelector('h1').innerText.endsWith('peers of rowan') \
        && document.title === '1 up · rowan'";
    browser.until("the heading has the new name", is_renamed).await.map(drop)
}

/// Presses a row's button, lets an update arrive that moves the row, and releases the button.
async fn check_click(browser: &Browser, nodes: &mut Nodes) -> Result<()> {
    browser.run(PAUSE).await?;
    nodes.start("ash")?;
    let is_known = "(await (await fetch('/peers.json')).json()).peers.length === 2";
    browser.until("the node knows another", is_known).await?;
    let centre = "(({ x, y, width, height }) => [x + width / 2, y + height / 2])\
        (document.querySelector('.own .copy').getBoundingClientRect())";
    let at = browser.ask(centre).await?;
    browser.mouse(Button::Down, at).await?;
    let resume = format!(
        "await new Promise((done) => {{ {PAUSE}; new PerformanceObserver(() => \
         requestAnimationFrame(() => requestAnimationFrame(() => done(true)))).observe({{ type: 'resource' }}); }})"
    );
    browser.expect("the update has arrived", &resume).await?;
    browser.mouse(Button::Up, at).await?;
    let is_copied =
        "await navigator.clipboard.readText() === document.querySelector('.own code').textContent";
    browser.until("the click has copied the id", is_copied).await?;
    let has_moved = format!("{N_ROWS} === 2 && document.querySelector('.own').rowIndex === 2");
    browser.until("the update follows", &has_moved).await.map(drop)
}

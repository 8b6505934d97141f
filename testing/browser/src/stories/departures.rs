//! If the only host of a service leaves, its row shows the service, and the page says what to do.

use anyhow::{Context, Result};

use super::{N_ROWS, Stage};
use crate::nodes::Nodes;

const TAGS: [&str; 3] = ["role=backup", "zone=us", "owner=storage-team"];

pub(super) async fn tell(stage: &Stage) -> Result<String> {
    let (browser, mut nodes) = (&stage.browser, Nodes::new(&stage.node)?);
    let url = nodes.start("lookout")?.url()?;
    let mut flags = vec!["--name", "vault", "--service", "pg=5432,check=none"];
    flags.extend(TAGS.iter().flat_map(|tag| ["--tag", tag]));
    nodes.start_with(&flags)?;
    browser.open(&format!("{url}/")).await?;
    browser.until("a final slash leads to the page", &format!("{N_ROWS} === 2")).await?;
    let fit = "[...document.querySelectorAll('td.tags')].some((it) => it.innerText.includes('zone=us') \
        && it.scrollWidth <= it.clientWidth && it.offsetHeight < 30)";
    browser.until("the tags take the room that the services leave", fit).await?;

    nodes.stop_last()?;
    let is_shown = "document.querySelector('#gone td.services')?.innerText.trim() === '○ pg' \
        && document.querySelector('#health').innerText.startsWith('1 service down')";
    browser.until("the row shows the service that is down", is_shown).await?;
    browser.picture_all("departures").await?;
    let advice: String = browser.ask("document.querySelector('#health code').innerText").await?;
    let args = advice.strip_prefix("id-cli ").context("the advice is no command")?;
    nodes.cli(0, &args.split(' ').collect::<Vec<_>>())?;
    browser.until("the advice clears the fault", "document.title === '1 up · lookout'").await?;
    browser.leave().await?;
    Ok("a host that has left shows its service; the advised command cleared it".to_owned())
}

//! Who runs no scripts sees as much, sorts by links, and reads whole node ids.

use anyhow::Result;

use super::{N_ROWS, Stage, stale::HAS_GREEN};
use crate::{
    browser::{Browser, Scripts, Window},
    crowd::Crowd,
};

pub(super) async fn tell(stage: &Stage) -> Result<String> {
    let (browser, crowd) = (&stage.browser, Crowd::gather(5).await?);
    browser.set_scripts(Scripts::Off).await?;
    let seen = look(browser, &crowd.url).await;
    browser.open("about:blank").await?;
    browser.set_scripts(Scripts::Run).await?;
    crowd.close().await;
    seen?;
    Ok("all rows with whole ids, sorted by a link, found by a button".to_owned())
}

async fn look(browser: &Browser, url: &str) -> Result<()> {
    browser.open(url).await?;
    browser.expect("no script has run", "!document.body.classList.contains('live')").await?;
    browser.expect("all are there", &format!("{N_ROWS} === 6")).await?;
    browser
        .expect(
            "what needs a script is hidden",
            "!document.querySelector('#pause').checkVisibility()",
        )
        .await?;
    let whole = "document.querySelector('tbody code').innerText.length === 64";
    browser.expect("ids are whole", whole).await?;
    for window in Window::ALL {
        browser.resize(window).await?;
        browser.picture(&format!("plain-{}", window.as_str())).await?;
        let fits = "document.documentElement.scrollWidth <= innerWidth";
        browser.expect("nothing is beyond the edge", fits).await?;
    }
    browser.resize(Window::Wide).await?;
    browser.open(url).await?;
    browser.expect("a new page is green", HAS_GREEN).await?;
    browser.run("document.getAnimations().forEach((it) => (it.currentTime = 10_000))").await?;
    browser.expect("ten seconds later it is not", &format!("!{HAS_GREEN}")).await?;
    let link: String = browser.ask("document.querySelector('#to-node').href").await?;
    browser.open(&link).await?;
    let sorted = "document.querySelector('th.node').getAttribute('aria-sort') === 'ascending'";
    browser.expect("a link sorts", sorted).await?;
    let search = "(() => { document.querySelector('#q').value = 'linden-5'; \
        document.querySelector('#search button').click(); return true; })()";
    browser.expect("there is a button to search", search).await?;
    browser.until("one is found", &format!("{N_ROWS} === 1")).await?;
    browser.expect("it stays sorted", sorted).await
}

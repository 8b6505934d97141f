//! Who has crashed is seen at once, and a machine is found by what people know of it.

use anyhow::Result;

use super::{N_ROWS, Stage, UPDATE, all, search};
use crate::{
    browser::{Browser, Window},
    nodes::Nodes,
};

/// What runs in an office, and how it is tagged.
const NODES: [(&str, &[&str]); 6] = [
    ("web-1", &["role=web", "rack=a"]),
    ("web-2", &["role=web", "rack=b"]),
    ("builder", &[]),
    ("db-1", &["role=db", "rack=a"]),
    ("cache", &["role=cache"]),
    ("db-2", &["role=db", "rack=b"]),
];

const N_GONE: &str = "document.querySelectorAll('#gone tbody tr').length";

pub(super) async fn tell(stage: &Stage) -> Result<String> {
    let (browser, mut nodes) = (&stage.browser, Nodes::new(&stage.node)?);
    let urls = NODES.iter().map(|(name, tags)| nodes.start_tagged(name, tags)?.url());
    let urls = urls.collect::<Result<Vec<_>>>()?;
    browser.open(&urls[0]).await?;
    browser.until("six are known", &format!("{N_ROWS} === 6")).await?;
    nodes.kill_last()?;
    nodes.kill_last()?;
    let gone = browser.until("two are gone", &format!("{N_GONE} === 2")).await?;
    is_seen(browser).await?;
    if let Some(axe) = &stage.axe {
        all::look(browser, axe).await?;
    }
    browser.picture_all("missing").await?;
    finds(browser).await?;
    stays_found(browser).await?;
    browser.leave().await?;
    let secs = gone.as_secs_f64();
    Ok(format!("two crashes were seen after {secs:.1} s; found by address and tag, also later"))
}

/// Without scrolling, whatever the window.
async fn is_seen(browser: &Browser) -> Result<()> {
    let rows = "document.querySelector('#gone tbody')";
    for window in Window::ALL {
        browser.resize(window).await?;
        let is_seen = format!("{rows}.getBoundingClientRect().bottom < innerHeight");
        browser.expect("they are on the first screen", &is_seen).await?;
        for known in ["cache", "db-2", "127.0.0.1", "lost", "role=db"] {
            let says = format!("{rows}.innerText.includes('{known}')");
            browser.expect("it says who, where and how", &says).await?;
        }
    }
    browser.resize(Window::Wide).await?;
    let counts = "document.querySelector('#summary').textContent === '4 up, 2 gone'";
    browser.expect("the summary counts them", counts).await
}

async fn finds(browser: &Browser) -> Result<()> {
    let addr = "(await (await fetch('/peers.json')).json()).peers.find(({ name }) => name === 'web-2').addrs[0]";
    let addr: String = browser.ask(addr).await?;
    search(browser, &addr).await?;
    let web = "document.querySelector('#present tbody th')?.textContent === 'web-2'";
    let alone = format!("{N_ROWS} === 1 && {N_GONE} === 0 && {web}");
    browser.until("an address finds one", &alone).await?;
    search(browser, "role=db").await?;
    browser.until("a tag finds two, one of them gone", &is_found()).await?;
    let focus = "document.activeElement.id === 'q'";
    browser.expect("the focus stays in the box", focus).await
}

/// Whatever is done with the page afterwards.
async fn stays_found(browser: &Browser) -> Result<()> {
    browser.run("window.old = true").await?;
    browser.expect("the page is updated", UPDATE).await?;
    browser.expect("the same are found", &is_found()).await?;

    browser.run("document.querySelector('#to-node').click()").await?;
    let url = "location.search === '?q=role%3Ddb&sort=node'";
    browser.until("the address says how it is sorted", url).await?;
    browser.expect("sorting didn't load the whole page", "'old' in window").await?;
    browser.expect("the same are found when sorted", &is_found()).await?;

    browser.reload().await?;
    browser.expect("the same after a reload", &is_found()).await?;
    search(browser, "").await?;
    browser.until("all are there again", &format!("{N_ROWS} === 4 && {N_GONE} === 2")).await?;
    browser.expect("still sorted", "location.search === '?sort=node'").await
}

fn is_found() -> String {
    format!(
        "{N_ROWS} === 1 && {N_GONE} === 1 && document.querySelector('#q').value === 'role=db' && \
         document.querySelector('#summary').textContent.endsWith('found 2 of 6')"
    )
}

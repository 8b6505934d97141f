//! Searches and sorts the broken fleet, in each view.

use anyhow::{Context, Result};

use crate::{browser::Browser, stories::search};

/// The names of the rows, from the top.
const NAMES: &str = "[...document.querySelectorAll('tbody th')]\
    .map((it) => (it.querySelector('bdi') ?? it).innerText.split(' ').pop()).join(' ')";

/// Each search, with the machines, services and members that it finds.
const SEARCHES: [(&str, [&str; 3]); 7] = [
    ("redis up", ["attic db-1", "redis", "attic db-1"]),
    ("role=cache up", ["", "", ""]),
    ("role=db", ["db-1 db-2", "redis postgres ssh", "db-1 db-2"]),
    ("role=d", ["", "", ""]),
    ("missing", ["cache", "redis", "cache"]),
    ("failing", ["web-2", "web", "web-2"]),
    ("revoked", ["", "", "stolen"]),
];

/// `port` is that of redis on `cache`, and `id` is its id.
pub(super) async fn check(browser: &Browser, url: &str, port: u16, id: &str) -> Result<()> {
    browser.open(url).await?;
    let (port, of_cache) = (port.to_string(), ["cache", "redis", "cache"]);
    for (typed, found) in SEARCHES.into_iter().chain([(&*port, of_cache), (&id[..12], of_cache)]) {
        search(browser, typed).await?;
        // A change of the view keeps the search.
        for (view, names) in ["machines", "services", "members"].into_iter().zip(found) {
            browser.run(&format!("document.querySelector('#to-view-{view}').click()")).await?;
            let is_shown = format!(
                "document.querySelector('[aria-current]').innerText === '{view}' \
                 && new URLSearchParams(location.search).get('q') === '{typed}'"
            );
            browser.until("the view has the search", &is_shown).await?;
            expect_names(browser, names).await.with_context(|| format!("{typed} in {view}"))?;
        }
    }
    browser.open(&format!("{url}?q=rack&sort=-version")).await?;
    expect_names(browser, "db-1 db-2 web-1 web-2 web-3").await.context("ties")
}

async fn expect_names(browser: &Browser, expected: &str) -> Result<()> {
    let names: String = browser.ask(NAMES).await?;
    anyhow::ensure!(names == expected, "found {names:?} instead of {expected:?}");
    Ok(())
}

//! What is looked at, one story each.

mod all;
mod alone;
mod comings;
mod crawler;
mod crowds;
mod departures;
mod events;
mod fleet;
mod hostile;
mod keyboard;
mod missing;
mod names;
mod outages;
mod plain;
mod stale;
mod steady;

use std::{
    path::PathBuf,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};

use crate::{Cli, browser::Browser};

/// How many rows the table of those who are there has, ours included.
const N_ROWS: &str = "document.querySelectorAll('#present tbody tr').length";
/// Makes the page fetch its tables, whether or not they have changed, and waits until it shows them.
const UPDATE: &str = "await new Promise((done) => { \
    new PerformanceObserver(() => done(true)).observe({ type: 'measure' }); \
    document.querySelector('#search').requestSubmit(); })";

/// Types `text` in place of what is in the search box.
async fn search(browser: &Browser, text: &str) -> Result<()> {
    browser.run("document.querySelector('#q').select()").await?;
    browser.write(text).await
}

/// What the stories are given.
#[derive(Debug)]
struct Stage {
    browser: Browser,
    node: PathBuf,
    axe: Option<String>,
    crawler: Option<PathBuf>,
    nginx: Option<PathBuf>,
    quiet: Duration,
}

#[derive(Debug, Clone, Copy)]
enum Story {
    Alone,
    Comings,
    Missing,
    Departures,
    Stale,
    Steady,
    Fleet,
    Names,
    Hostile,
    Keyboard,
    Outages,
    Plain,
    All,
    Crowds,
    Crawler,
    Events,
}

impl Story {
    const ALL: [Self; 16] = [
        Self::Alone,
        Self::Comings,
        Self::Missing,
        Self::Departures,
        Self::Stale,
        Self::Steady,
        Self::Fleet,
        Self::Names,
        Self::Hostile,
        Self::Keyboard,
        Self::Outages,
        Self::Plain,
        Self::All,
        Self::Crowds,
        Self::Crawler,
        // Last, because its cut connections leave errors in the console.
        Self::Events,
    ];

    fn as_str(self) -> &'static str {
        match self {
            Self::Alone => "alone",
            Self::Comings => "comings",
            Self::Missing => "missing",
            Self::Departures => "departures",
            Self::Stale => "stale",
            Self::Steady => "steady",
            Self::Fleet => "fleet",
            Self::Names => "names",
            Self::Hostile => "hostile",
            Self::Keyboard => "keyboard",
            Self::Outages => "outages",
            Self::Plain => "plain",
            Self::All => "all",
            Self::Crowds => "crowds",
            Self::Crawler => "crawler",
            Self::Events => "events",
        }
    }

    /// Says what was seen.
    async fn tell(self, stage: &Stage) -> Result<String> {
        match self {
            Self::Alone => alone::tell(stage).await,
            Self::Comings => comings::tell(stage).await,
            Self::Missing => missing::tell(stage).await,
            Self::Departures => departures::tell(stage).await,
            Self::Stale => stale::tell(stage).await,
            Self::Steady => steady::tell(stage).await,
            Self::Fleet => fleet::tell(stage).await,
            Self::Names => names::tell(stage).await,
            Self::Hostile => hostile::tell(stage).await,
            Self::Keyboard => keyboard::tell(stage).await,
            Self::Outages => outages::tell(stage).await,
            Self::Plain => plain::tell(stage).await,
            Self::All => all::tell(stage).await,
            Self::Crowds => crowds::tell(stage).await,
            Self::Crawler => crawler::tell(stage).await,
            Self::Events => events::tell(stage).await,
        }
    }
}

/// Tells them all, or the one that is asked for, up to the first that goes wrong.
pub(crate) async fn tell(cli: &Cli) -> Result<()> {
    let wanted = |story: &Story| match &cli.only {
        Some(only) => only == story.as_str(),
        None => !matches!(story, Story::Crawler) || cli.crawler.is_some(),
    };
    let wanted: Vec<_> = Story::ALL.into_iter().filter(wanted).collect();
    ensure!(!wanted.is_empty(), "there is no such story");
    let axe = cli.axe.as_ref().map(std::fs::read_to_string).transpose().context("axe")?;
    let browser = Browser::start(&cli.shots).await?;
    let (node, crawler) = (cli.node.clone(), cli.crawler.clone());
    let (nginx, quiet) = (cli.nginx.clone(), Duration::from_secs(cli.quiet_secs));
    let stage = Stage { browser, node, axe, crawler, nginx, quiet };
    for story in wanted {
        let started = Instant::now();
        let seen = story.tell(&stage).await.with_context(|| story.as_str())?;
        let secs = started.elapsed().as_secs_f64();
        println!("{:<10}{secs:>6.1} s  {seen}", story.as_str());
    }
    stage.browser.stop().await
}

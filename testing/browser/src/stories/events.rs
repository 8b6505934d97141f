//! An `EventSource` behind nginx receives each event once and in time, across reconnects and a
//! quiet period. A client that is connected directly supplies the expected events and their times.

use std::{
    net::SocketAddr,
    time::{Duration, SystemTime},
};

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    net::TcpStream,
    sync::watch,
    task::JoinSet,
    time::{sleep, timeout},
};

use super::Stage;
use crate::{browser::Browser, nginx::Nginx, nodes::Nodes};

/// The bound on an event's delay, in milliseconds.
const MAX_DELAY: f64 = 1000.0;
/// Origin: a guess; an event takes under a second, and longer on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The node's limit on streams.
const MAX_STREAMS: usize = 16;

/// Records each event with its time, and counts the connections.
const LISTEN: &str = "(window.received = [], window.opens = 0, \
    window.source = new EventSource(`/events?after=${it}`), source.onopen = () => opens++, \
    source.onmessage = ({ data }) => received.push([JSON.parse(data), Date.now()]), true)";
const RECEIVED: &str = "received.filter(([{ event }]) => event !== 'start')";

/// An event, and its arrival in milliseconds since 1970.
type Arrival = (Value, f64);

/// A client of the JSON Lines format.
struct Listener {
    arrivals: watch::Receiver<Vec<Arrival>>,
    _task: JoinSet<()>,
}

pub(super) async fn tell(stage: &Stage) -> Result<String> {
    let program = stage.nginx.as_ref().context("--nginx is missing")?;
    let (browser, mut nodes) = (&stage.browser, Nodes::new(&stage.node)?);
    let node = nodes.start("lookout")?.http_addr()?.parse()?;
    let mut nginx = Nginx::start(program, node).await?;
    let mut direct = Listener::open(node, "HTTP/1.1").await?;
    let start = direct.arrivals.borrow()[0].0["id"].clone();
    browser.open(&format!("http://{}/peers", nginx.addr)).await?;
    browser.ask_with::<bool>(LISTEN, start).await?;
    await_open(browser, 1).await?;

    for name in ["ash", "birch", "cedar"] {
        nodes.start(name)?;
        direct.await_event("up", name).await?;
    }
    // Each leave falls between the end of a connection and the reconnect.
    for (name, n_opens) in [("cedar", 2), ("birch", 3)] {
        nginx.restart().await?;
        nodes.stop_last()?;
        direct.await_event("left", name).await?;
        await_open(browser, n_opens).await?;
    }
    // With the direct client and the browser, these exceed the limit: the browser is evicted.
    let mut idle = Vec::new();
    for _ in 1..MAX_STREAMS {
        idle.push(Listener::open(nginx.addr, "HTTP/1.0").await?);
    }
    nodes.stop_last()?;
    direct.await_event("left", "ash").await?;
    await_open(browser, 4).await?;
    let mut proxied = idle.pop().context("no idle listener")?;
    drop(idle);

    let n_before = direct.arrivals.borrow().len();
    sleep(stage.quiet).await;
    ensure!(direct.arrivals.borrow().len() == n_before, "an event interrupted the quiet period");
    nodes.start("elm")?;
    proxied.await_event("up", "elm").await.context("JSON Lines behind nginx")?;
    nodes.stop_last()?;
    direct.await_event("left", "elm").await?;
    let expected = direct.arrivals.borrow()[1..].to_vec();
    let mut delays = delays(browser, &expected).await?;
    browser.expect("the quiet stream stayed open", "opens === 4").await?;
    browser.open("about:blank").await?;

    delays.sort_by(f64::total_cmp);
    let (median, max) = (delays[delays.len() / 2], delays[delays.len() - 1]);
    ensure!(max <= MAX_DELAY, "an event took {max:.0} ms: {delays:.0?}");
    Ok(format!(
        "{} events, each once, across 3 reconnects and {} quiet seconds; \
         delay: median {median:.0} ms, at most {max:.0} ms",
        delays.len(),
        stage.quiet.as_secs()
    ))
}

async fn await_open(browser: &Browser, n_opens: usize) -> Result<()> {
    browser.until("the stream is open", &format!("opens === {n_opens}")).await.map(drop)
}

/// Returns the browser's delay for each event. Fails unless it received exactly these.
async fn delays(browser: &Browser, expected: &[Arrival]) -> Result<Vec<f64>> {
    let last = &expected.last().context("no events")?.0["id"];
    browser
        .until("the last event arrives", &format!("{RECEIVED}.at(-1)?.[0].id === {last}"))
        .await?;
    let received: Vec<Arrival> = browser.ask(RECEIVED).await?;
    let events = |all: &[Arrival]| all.iter().map(|(event, _)| event.clone()).collect::<Vec<_>>();
    ensure!(events(&received) == events(expected), "received {received:?}, expected {expected:?}");
    Ok(received.iter().zip(expected).map(|((_, at), (_, due))| (at - due).max(0.0)).collect())
}

impl Listener {
    /// Connects, and waits for the `start` event.
    async fn open(addr: SocketAddr, version: &str) -> Result<Self> {
        let mut stream = TcpStream::connect(addr).await?;
        stream
            .write_all(format!("GET /events {version}\r\nHost: {addr}\r\n\r\n").as_bytes())
            .await?;
        let (sender, mut arrivals) = watch::channel(Vec::new());
        let mut task = JoinSet::new();
        task.spawn(async move {
            let mut lines = BufReader::new(stream).lines();
            // Each event is one chunk, so headers and chunk sizes are lines of their own.
            while let Ok(Some(line)) = lines.next_line().await {
                if let Ok(event @ Value::Object(_)) = serde_json::from_str(&line) {
                    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
                    sender.send_modify(|all| all.push((event, now.as_secs_f64() * 1000.0)));
                }
            }
        });
        timeout(TIMEOUT, arrivals.changed()).await.context("no start event")??;
        Ok(Self { arrivals, _task: task })
    }

    async fn await_event(&mut self, kind: &str, name: &str) -> Result<()> {
        let is_it = |(event, _): &Arrival| event["event"] == kind && event["name"] == name;
        let arrived = timeout(TIMEOUT, self.arrivals.wait_for(|all| all.iter().any(is_it))).await;
        arrived
            .with_context(|| format!("no event `{kind} {name}`"))?
            .context("the stream ended")?;
        Ok(())
    }
}

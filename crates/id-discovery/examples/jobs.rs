//! A job queue: start workers with `cargo run -p id-discovery --example jobs -- work [TICKET]`,
//! then run `… -- count-primes TICKET`.
//!
//! The scheduler finds workers by tag and dials them by id. It reassigns the job of a lost worker.

use std::{
    collections::{BTreeMap, BTreeSet},
    env::args,
    ops::Range,
};

use anyhow::{Context, Result, bail};
use id_discovery::{
    Discovery, Network, PeerEvent, PeerRef, Relay,
    iroh::{
        Endpoint, EndpointId,
        endpoint::Connection,
        protocol::{AcceptError, ProtocolHandler, Router},
    },
};
use tokio::{task::JoinSet, task::spawn_blocking};

const COUNT_PRIMES: &[u8] = b"example/count-primes/1";
/// Numbers per job.
const JOB: u32 = 20_000;
const N_JOBS: u32 = 50;

#[tokio::main]
async fn main() -> Result<()> {
    let role = args().nth(1).context("usage: jobs work|count-primes [TICKET]")?;
    let peers = PeerRef::parse_list(&args().skip(2).collect::<Vec<_>>().join(","))?;

    let endpoint = Endpoint::bind(Relay::Disabled).await?;
    let network = Network::derive("example jobs", "what only its users know")?;
    let id = Discovery::builder(endpoint.clone(), network)
        .tags([("role", &role)])
        .bootstrap(peers.iter().flat_map(|peer| peer.addrs().to_vec()))
        .spawn()
        .await?;
    let router = Router::builder(endpoint.clone()).incoming_filter(id.incoming_filter());
    let router = id.register(router)?;
    let router = match role.as_str() {
        "work" => router.accept(COUNT_PRIMES, id.members_only(Worker)).spawn(),
        "count-primes" => router.spawn(),
        other => bail!("{other}: `work` or `count-primes` is expected"),
    };
    println!("more workers join by: jobs work {}", id.ticket());

    if role == "work" {
        tokio::signal::ctrl_c().await?;
    } else {
        let jobs = (0..N_JOBS).map(|n| n * JOB..(n + 1) * JOB).collect();
        println!("{} primes are below {}", hand_out(&id, jobs).await?, N_JOBS * JOB);
    }
    id.leave().await;
    router.shutdown().await?;
    Ok(())
}

/// Assigns each job to an idle worker, and sums the results.
async fn hand_out(id: &Discovery, mut jobs: Vec<Range<u32>>) -> Result<u32> {
    let mut events = id.events();
    let mut free = BTreeSet::<EndpointId>::new();
    let mut busy = BTreeMap::new();
    let mut answers = JoinSet::new();
    let mut sum = 0;
    while !(jobs.is_empty() && busy.is_empty()) {
        while let (Some(&worker), false) = (free.first(), jobs.is_empty()) {
            free.remove(&worker);
            let (connecting, job) = (id.connect(worker, COUNT_PRIMES), jobs.remove(0));
            let asked = job.clone();
            let request = async move { ask(connecting.await?, &asked).await };
            let asking = answers.spawn(async move { (worker, request.await) });
            busy.insert(worker, (job, asking));
        }
        tokio::select! {
            Some(asked) = answers.join_next() => {
                // An error means that the request was aborted.
                let Ok((worker, answer)) = asked else { continue };
                let Some((job, _)) = busy.remove(&worker) else { continue };
                match answer {
                    Ok(n_primes) => {
                        sum += n_primes;
                        free.insert(worker);
                    }
                    Err(error) => {
                        println!("{} fails, another one does its job: {error}", worker.fmt_short());
                        jobs.push(job);
                    }
                }
            }
            Some(event) = events.next() => match event {
                PeerEvent::Up(peer) | PeerEvent::Back(peer)
                    if peer.tag("role") == Some("work") && !busy.contains_key(&peer.id) =>
                {
                    println!("{} works for us", peer.id.fmt_short());
                    free.insert(peer.id);
                }
                PeerEvent::Left(peer) | PeerEvent::Lost(peer) => {
                    free.remove(&peer.id);
                    // Discovery reports the failure long before the connection times out.
                    if let Some((job, asking)) = busy.remove(&peer.id) {
                        println!("{} is gone, another one does its job", peer.id.fmt_short());
                        asking.abort();
                        jobs.push(job);
                    }
                }
                _ => {}
            },
        }
    }
    Ok(sum)
}

async fn ask(connection: Connection, job: &Range<u32>) -> Result<u32> {
    let (mut send, mut recv) = connection.open_bi().await?;
    send.write_all(&[job.start.to_be_bytes(), job.end.to_be_bytes()].concat()).await?;
    let mut answer = [0; 4];
    recv.read_exact(&mut answer).await?;
    Ok(u32::from_be_bytes(answer))
}

#[derive(Debug, Clone)]
struct Worker;

impl ProtocolHandler for Worker {
    async fn accept(&self, connection: Connection) -> Result<(), AcceptError> {
        let (mut send, mut recv) = connection.accept_bi().await?;
        let (mut start, mut end) = ([0; 4], [0; 4]);
        recv.read_exact(&mut start).await.map_err(AcceptError::from_err)?;
        recv.read_exact(&mut end).await.map_err(AcceptError::from_err)?;
        let (start, end) = (u32::from_be_bytes(start), u32::from_be_bytes(end));
        // Cap the work that one request can cause.
        let numbers = start..end.min(start.saturating_add(JOB));
        let count = spawn_blocking(|| numbers.filter(|n| is_prime(*n)).count() as u32);
        let count = count.await.map_err(AcceptError::from_err)?;
        send.write_all(&count.to_be_bytes()).await.map_err(AcceptError::from_err)?;
        send.finish()?;
        connection.closed().await;
        Ok(())
    }
}

fn is_prime(n: u32) -> bool {
    n > 1 && (2..).take_while(|d| d * d <= n).all(|d| !n.is_multiple_of(d))
}

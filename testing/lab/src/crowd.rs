//! The rest of a large network, for real nodes on loopback to be measured in.
//!
//! The crowd's members exist as keys and signed announcements. One of them is a gossip neighbour of a
//! real node, and delivers the broadcasts of all. Any of them answers a dial (`listener`).

mod gossip;
mod listener;
mod members;
mod server;

use std::{
    collections::BTreeMap,
    net::{Ipv4Addr, SocketAddr},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use anyhow::{Context, Result, bail};
use clap::Args;
use futures::TryStreamExt;
use id_client::Client;
use id_proto::{
    PeerEntry,
    iroh_base::{EndpointAddr, PublicKey, SecretKey},
};
use iroh::Endpoint;
use tokio::{
    sync::mpsc,
    time::{Instant, interval, sleep_until},
};

use self::{gossip::Link, members::Members};
use crate::farm;

/// When a newcomer repeats its announcement with the interval of a large network. Origin: a real
/// node's first interval, less its jitter.
const SECOND_ANNOUNCEMENT: Duration = Duration::from_secs(28);
/// The suspicions of a crashed member. Origin: three make it certain, and a fourth may cross them.
const N_SUSPICIONS: u32 = 4;
/// The time between two of them. Origin: the polls of five neighbours.
const SUSPICION_GAP: Duration = Duration::from_millis(200);
/// How soon a member refutes a suspicion. Origin: a few hops.
const REFUTATION_GAP: Duration = Duration::from_millis(250);
/// Origin: more than run on one machine.
const MAX_REAL_NODES: u32 = 1000;

/// The size of the crowd, and the real node that it links to.
#[derive(Debug, Args)]
#[command(
    after_help = "Needs a network namespace of its own, for raw sockets. Commands on stdin:\n\
    churn SECS   members stay that long on average, and half of them end by a crash; 0 stops that\n\
    surge N      N members join within a second\n\
    differ N     change N entries without gossip, and have the node sync them\n\
    count LABEL  print the number of entries, the real nodes included, and their bytes"
)]
pub(crate) struct Crowd {
    #[arg(long, value_parser = clap::value_parser!(u32).range(16..=1_000_000))]
    members: u32,
    #[arg(long, value_name = "ID@ADDR:PORT", value_parser = parse_node)]
    node: EndpointAddr,
}

fn parse_node(text: &str) -> Result<EndpointAddr> {
    let (id, addr) = text.split_once('@').context("expected ID@ADDR:PORT")?;
    Ok(EndpointAddr::new(id.parse()?).with_ip_addr(addr.parse()?))
}

/// The members, shared by the tasks.
#[derive(Debug, Clone)]
struct Shared(Arc<Mutex<Members>>);

impl Shared {
    fn lock(&self) -> MutexGuard<'_, Members> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A scheduled broadcast.
#[derive(Debug)]
enum Event {
    /// The periodic announcement of the next member.
    Periodic,
    Join,
    /// A join that no departure balances.
    ExtraJoin,
    Repeat(PublicKey),
    Leave,
    Crash,
    Message(Vec<u8>),
}

#[derive(Debug, Default)]
struct Schedule {
    events: BTreeMap<(Instant, u64), Event>,
    n_added: u64,
    /// The time between two joins, during churn.
    churn_gap: Option<Duration>,
}

impl Crowd {
    /// Prints `ready` once it is the node's neighbour, and runs until its stdin is closed.
    pub(crate) async fn run(self) -> Result<()> {
        let members = Shared(Arc::new(Mutex::new(Members::new(self.members)?)));
        let mut listening = tokio::spawn(listener::run(members.clone()));
        let gateway = farm::bind(members::key(0), members::addr(0), false).await?;
        tokio::spawn(server::serve(gateway.clone(), members.clone(), drop));
        list_real_nodes(&gateway, self.node.clone(), &members).await?;
        let mut link = Link::open(&gateway, self.node.clone(), members.clone()).await?;
        let own = members.lock().announce(gateway.id())?;
        link.broadcast(own).await?;
        println!("ready");
        let (mut commands, mut schedule) = (read_commands(), Schedule::default());
        schedule.add(Instant::now(), Event::Periodic);
        let mut refutations = interval(REFUTATION_GAP);
        loop {
            let (&(due, _), _) = schedule.events.first_key_value().context("nothing is due")?;
            tokio::select! {
                () = sleep_until(due) => {
                    let message = schedule.pop(&mut members.lock())?;
                    link.broadcast(message).await?;
                }
                _ = refutations.tick() => {
                    let messages = members.lock().refute();
                    for message in messages {
                        link.broadcast(message).await?;
                    }
                }
                command = commands.recv() => match command {
                    Some(command) => self.on_command(&command, &members, &mut schedule).await?,
                    None => return Ok(()),
                },
                ended = &mut listening => return ended?,
            }
        }
    }

    async fn on_command(
        &self,
        line: &str,
        members: &Shared,
        schedule: &mut Schedule,
    ) -> Result<()> {
        match line.split_once(' ') {
            Some(("churn", secs)) => {
                schedule.set_churn(Duration::from_secs(secs.parse()?) / self.members);
            }
            Some(("surge", n)) => schedule.add_surge(n.parse()?),
            Some(("differ", n)) => {
                (0..n.parse::<u32>()?)
                    .try_for_each(|_| members.lock().announce_next().map(drop))?;
                println!("synced: {}", self.have_node_sync(members).await?);
            }
            Some(("count", label)) => {
                let (n_entries, n_bytes) = members.lock().size();
                println!("{label}: {n_entries} {n_bytes}");
            }
            _ => bail!("unknown command: {line}"),
        }
        Ok(())
    }

    /// Becomes the node's neighbour under an unknown key, which makes it sync. Returns the IP bytes of
    /// that connection, in both directions.
    async fn have_node_sync(&self, members: &Shared) -> Result<u64> {
        let anywhere = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        let stranger = farm::bind(SecretKey::generate(), anywhere, false).await?;
        let (sender, mut served) = mpsc::channel(1);
        let on_served = move |n_bytes| _ = sender.try_send(n_bytes);
        tokio::spawn(server::serve(stranger.clone(), members.clone(), on_served));
        let link = Link::open(&stranger, self.node.clone(), members.clone()).await?;
        let n_bytes = served.recv().await.context("the server has ended")?;
        link.close().await?;
        stranger.close().await;
        Ok(n_bytes)
    }
}

/// Adds the table of `node`, which gossip then keeps up to date.
async fn list_real_nodes(endpoint: &Endpoint, node: EndpointAddr, members: &Shared) -> Result<()> {
    let session = Client::new(endpoint.clone()).connect(node).await?;
    for page in session.list_peers(MAX_REAL_NODES).try_collect::<Vec<_>>().await? {
        for item in page.items() {
            members.lock().on_announcement(PeerEntry::decode(item?)?.verify()?.announcement);
        }
    }
    Ok(())
}

fn read_commands() -> mpsc::Receiver<String> {
    let (sender, commands) = mpsc::channel(1);
    std::thread::spawn(move || {
        std::io::stdin().lines().map_while(Result::ok).try_for_each(|it| sender.blocking_send(it))
    });
    commands
}

impl Schedule {
    fn add(&mut self, at: Instant, event: Event) {
        self.n_added += 1;
        self.events.insert((at, self.n_added), event);
    }

    /// Replaces one member per `gap`, or none if that is zero.
    fn set_churn(&mut self, gap: Duration) {
        self.events.retain(|_, event| !matches!(event, Event::Join | Event::Leave | Event::Crash));
        self.churn_gap = Some(gap).filter(|gap| !gap.is_zero());
        if self.churn_gap.is_some() {
            self.add(Instant::now(), Event::Join);
            self.add(Instant::now() + gap / 2, Event::Leave);
        }
    }

    /// Spreads `n` joins over the next second.
    fn add_surge(&mut self, n: u32) {
        let now = Instant::now();
        (0..n).for_each(|it| self.add(now + Duration::from_secs(1) * it / n, Event::ExtraJoin));
    }

    /// Performs the first event, and returns its broadcast.
    fn pop(&mut self, members: &mut Members) -> Result<Vec<u8>> {
        let ((due, _), event) = self.events.pop_first().context("nothing is due")?;
        let next = due + self.churn_gap.unwrap_or_default();
        match event {
            Event::Periodic => {
                self.add(due + members.periodic_gap(), Event::Periodic);
                members.announce_next()
            }
            Event::Join | Event::ExtraJoin => {
                let (newcomer, message) = members.join()?;
                if matches!(event, Event::Join) {
                    self.add(next, Event::Join);
                }
                self.add(due + SECOND_ANNOUNCEMENT, Event::Repeat(newcomer));
                Ok(message)
            }
            Event::Repeat(member) => members.announce(member),
            Event::Leave => {
                self.add(next, Event::Crash);
                members.leave()
            }
            Event::Crash => {
                self.add(next, Event::Leave);
                let mut suspicions = members.crash(N_SUSPICIONS)?;
                let first = suspicions.pop().context("there are no accusers")?;
                for (n, message) in (1..).zip(suspicions) {
                    self.add(due + SUSPICION_GAP * n, Event::Message(message));
                }
                Ok(first)
            }
            Event::Message(message) => Ok(message),
        }
    }
}

#[cfg(test)]
mod tests {
    use id_proto::GossipMessage;

    use super::*;

    #[test]
    fn churn_keeps_the_size_and_sends_each_kind_of_broadcast_at_its_rate() {
        let (mut members, mut schedule) = (Members::new(100).unwrap(), Schedule::default());
        let end = Instant::now() + Duration::from_secs(1000);
        schedule.add(Instant::now(), Event::Periodic);
        schedule.set_churn(Duration::from_secs(10));
        let mut counts = [0; 3];
        while schedule.events.first_key_value().is_some_and(|((due, _), _)| *due < end) {
            let kind = match GossipMessage::decode(&schedule.pop(&mut members).unwrap()).unwrap() {
                GossipMessage::Announce(it) => it.verify().map(|_| 0),
                GossipMessage::Leave(it) => it.verify().map(|_| 1),
                GossipMessage::Suspect(it) => it.verify().map(|_| 2),
                other => panic!("{other:?}"),
            };
            counts[kind.unwrap()] += 1;
        }
        // 100 joins, of which two are not yet repeated, and one periodic announcement in 15 s.
        assert_eq!(counts, [100 + 98 + 67, 50, 50 * N_SUSPICIONS]);
        assert_eq!(members.size().0, 100);
    }
}

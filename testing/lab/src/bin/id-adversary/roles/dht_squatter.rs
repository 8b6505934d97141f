//! Occupies the DHT slots in which the nodes of a topic publish their records.

use std::{
    collections::BTreeMap, net::SocketAddrV4, ops::Range, str::FromStr, sync::Arc, time::Duration,
};

use anyhow::{Context, Result};
use clap::Args;
use distributed_topic_tracker::{TopicId, salt, signing_keypair};
use futures::{StreamExt, future::join_all};
use mainline::{Dht, Id, MutableItem, async_dht::AsyncDht};
use tokio::time::sleep;

use super::Role;
use crate::{guard::is_local, stage::Stage, statements::unix};

/// The sequence number of every record. It is the maximum, so DHT nodes that follow BEP 44 let no
/// other record replace it.
const SEQ: i64 = i64::MAX;
/// The suffixes of distributed-topic-tracker's salt for the well-known slots. Origin:
/// docs/internals/protocol.md specifies them.
const SALT_SUFFIXES: [&[u8]; 3] = [b"", b"connected", b"isolated"];
/// The salt suffix of an announced slot. The slot's number follows it.
const ANNOUNCED_SUFFIX: &[u8] = b"announced";
/// The maximum number of slots to announce for each minute between two rounds of overwriting.
const MAX_ANNOUNCED_PER_ROUND: u16 = 30;
/// The number of DHT clients that announce concurrently. Each waits for its responses before it
/// sends the next announcement. Origin: together they stay below libtorrent's rate limit for one
/// address in the lab.
const N_ANNOUNCERS: usize = 6;
/// The length of each value that is written, in bytes. Origin: it is close to BEP 44's limit of
/// 1000 bytes for a mutable item.
const VALUE_LEN: usize = 900;
/// The timeout of a DHT request. Origin: the DHT nodes run on the same machine.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(300);
/// The pause between two rounds of overwriting.
const ROUND_PAUSE: Duration = Duration::from_millis(500);

/// The address of a DHT bootstrap node. Parsing accepts only local addresses.
#[derive(Debug, Clone, Copy)]
struct DhtNode(SocketAddrV4);

impl FromStr for DhtNode {
    type Err = String;

    fn from_str(s: &str) -> Result<Self, Self::Err> {
        let addr: SocketAddrV4 = s.parse().map_err(|_| format!("`{s}` is no IPv4 ip:port"))?;
        if is_local((*addr.ip()).into()) {
            Ok(Self(addr))
        } else {
            Err(format!("{addr} isn't local"))
        }
    }
}

/// Overwrites the records of the topic in a DHT, for as long as it runs, and before anybody else can write.
///
/// On the public network anybody can, because the key is derived from the topic. Of a private network
/// it takes the name, and must not find the places.
#[derive(Debug, Args)]
pub(crate) struct DhtSquatter {
    /// Nodes of the DHT: loopback, private or link-local addresses only
    #[arg(long, value_name = "IP:PORT,…", required = true, value_delimiter = ',')]
    dht_bootstrap: Vec<DhtNode>,

    /// How many slots to announce for each minute, in which there is nothing
    #[arg(long, value_name = "N", default_value_t = 100)]
    announce: u16,
}

impl Role for DhtSquatter {
    const NAME: &'static str = "dht-squatter";

    async fn play(self, stage: Arc<Stage>) -> Result<()> {
        let bootstrap: Vec<SocketAddrV4> = self.dht_bootstrap.iter().map(|node| node.0).collect();
        let enter = |_| {
            let mut builder = Dht::builder();
            builder.bootstrap(&bootstrap).request_timeout(REQUEST_TIMEOUT).port(0);
            Ok(builder.build().context("can't enter the DHT")?.as_async())
        };
        let announcers = (0..N_ANNOUNCERS).map(enter).collect::<Result<Vec<_>>>()?;
        let dht = announcers.first().context("nobody to write")?;
        let topic = TopicId::from_hash(&stage.network.gossip_topic());
        let mut announced = BTreeMap::new();
        for round in 0..u64::MAX {
            let minute = unix().as_secs() / 60;
            announced.retain(|announced, _| *announced >= minute);
            for (minute, is_next) in [(minute, false), (minute + 1, true)] {
                let places = Slots { dht, topic: &topic, minute, n_own: self.announce };
                places.squat(&stage, round).await;
                // The first round announces all slots of the current minute before it prints
                // `ready`.
                let is_first = round == 0 && !is_next;
                let n_more = if is_first { self.announce } else { MAX_ANNOUNCED_PER_ROUND };
                let n_done = announced.entry(minute).or_insert(0_u16);
                let next = *n_done..self.announce.min(n_done.saturating_add(n_more));
                *n_done = next.end;
                places.announce(&stage, &announcers, next).await;
            }
            if round == 0 {
                println!("ready");
            }
            sleep(ROUND_PAUSE).await;
        }
        Ok(())
    }
}

/// The topic's DHT slots for one minute.
struct Slots<'a> {
    dht: &'a AsyncDht,
    topic: &'a TopicId,
    minute: u64,
    /// The number of slots that the squatter announces itself. They have the numbers 1 to `n_own`.
    n_own: u16,
}

impl Slots<'_> {
    /// Overwrites the well-known slots, and the slots that other nodes have announced.
    async fn squat(&self, stage: &Stage, round: u64) {
        let mut announced = self.dht.get_peers(self.info_hash());
        let mut suffixes: Vec<_> = SALT_SUFFIXES.map(<[u8]>::to_vec).into();
        while let Some(peers) = announced.next().await {
            // The port is the slot's number. Skip the squatter's own slots, which have the lowest.
            let others = peers.iter().map(SocketAddrV4::port).filter(|port| *port > self.n_own);
            suffixes.extend(others.map(|port| [ANNOUNCED_SUFFIX, &port.to_le_bytes()].concat()));
        }
        suffixes.sort();
        suffixes.dedup();
        for suffix in suffixes {
            let put = self.overwrite(&suffix, round).await;
            stage.tally(&put, "records_written", "records_refused");
        }
    }

    /// Overwrites one slot with bytes that are not a valid record.
    async fn overwrite(&self, suffix: &[u8], round: u64) -> Result<()> {
        let key = signing_keypair(self.topic, self.minute);
        let mut value = vec![0; VALUE_LEN];
        value[..8].copy_from_slice(&round.to_le_bytes());
        let salt = [&salt(self.topic, self.minute)[..], suffix].concat();
        self.dht.put_mutable(MutableItem::new(key, &value, SEQ, Some(&salt)), None).await?;
        Ok(())
    }

    /// Announces slots without storing a record in them.
    async fn announce(&self, stage: &Stage, announcers: &[AsyncDht], numbers: Range<u16>) {
        let numbers: Vec<u16> = numbers.collect();
        for some in numbers.chunks(announcers.len()) {
            let announced = some.iter().zip(announcers).map(|(number, announcer)| {
                announcer.announce_peer(self.info_hash(), Some(number + 1))
            });
            for announced in join_all(announced).await {
                stage.tally(&announced, "slots_announced", "announcements_refused");
            }
        }
    }

    fn info_hash(&self) -> Id {
        let salt = salt(self.topic, self.minute);
        Id::from(std::array::from_fn(|at| salt[at]))
    }
}

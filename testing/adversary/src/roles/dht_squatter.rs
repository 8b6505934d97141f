//! Sits in the topic's places in the DHT.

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

/// The sequence number of every record: the greatest, which none replaces on DHT nodes that follow BEP 44.
const SEQ: i64 = i64::MAX;
/// What is appended to distributed-topic-tracker's salt for the slots that all nodes know. Origin: docs/internals/protocol.md.
const SALT_SUFFIXES: [&[u8]; 3] = [b"", b"connected", b"isolated"];
/// The same for a slot that is announced, before its number.
const ANNOUNCED: &[u8] = b"announced";
/// Most slots that are announced between two rounds of overwriting.
const MAX_ANNOUNCED_A_ROUND: u16 = 30;
/// How many clients announce at a time: each waits for its answers. Origin: together they stay below what libtorrent
/// allows one address in the lab.
const N_ANNOUNCERS: usize = 6;
/// The longest value of a mutable item, in bytes. Origin: BEP 44.
const VALUE_LEN: usize = 900;
/// How long a DHT node may take to answer. Origin: loopback.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(300);
/// Rest between two rounds of overwriting.
const REST: Duration = Duration::from_millis(500);

/// A DHT node to begin with; only a local one.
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
        for round in 0_u64.. {
            let minute = unix().as_secs() / 60;
            announced.retain(|announced, _| *announced >= minute);
            for (minute, is_next) in [(minute, false), (minute + 1, true)] {
                let places = Slots { dht, topic: &topic, minute, n_own: self.announce };
                places.squat(&stage, round).await;
                // Those of this minute are there before it says that it is ready.
                let is_first = round == 0 && !is_next;
                let n_more = if is_first { self.announce } else { MAX_ANNOUNCED_A_ROUND };
                let n_done = announced.entry(minute).or_insert(0_u16);
                let next = *n_done..self.announce.min(n_done.saturating_add(n_more));
                *n_done = next.end;
                places.announce(&stage, &announcers, next).await;
            }
            if round == 0 {
                println!("ready");
            }
            sleep(REST).await;
        }
        Ok(())
    }
}

/// The topic's places of one minute.
struct Slots<'a> {
    dht: &'a AsyncDht,
    topic: &'a TopicId,
    minute: u64,
    /// How many slots it announces itself: those with the lowest numbers.
    n_own: u16,
}

impl Slots<'_> {
    /// Overwrites the slots that all know, and those that were announced.
    async fn squat(&self, stage: &Stage, round: u64) {
        let mut announced = self.dht.get_peers(self.info_hash());
        let mut suffixes: Vec<_> = SALT_SUFFIXES.map(<[u8]>::to_vec).into();
        while let Some(peers) = announced.next().await {
            // Its own are the lowest.
            let others = peers.iter().map(SocketAddrV4::port).filter(|port| *port > self.n_own);
            suffixes.extend(others.map(|port| [ANNOUNCED, &port.to_le_bytes()].concat()));
        }
        suffixes.sort();
        suffixes.dedup();
        for suffix in suffixes {
            let put = self.overwrite(&suffix, round).await;
            stage.tally(&put, "records_written", "records_refused");
        }
    }

    /// Overwrites one place with bytes that are no record.
    async fn overwrite(&self, suffix: &[u8], round: u64) -> Result<()> {
        let key = signing_keypair(self.topic, self.minute);
        let mut value = vec![0; VALUE_LEN];
        value[..8].copy_from_slice(&round.to_le_bytes());
        let salt = [&salt(self.topic, self.minute)[..], suffix].concat();
        self.dht.put_mutable(MutableItem::new(key, &value, SEQ, Some(&salt)), None).await?;
        Ok(())
    }

    /// Announces slots in which there is nothing.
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

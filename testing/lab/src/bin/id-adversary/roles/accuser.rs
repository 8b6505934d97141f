//! Says of others that they are dead.

use std::sync::Arc;

use anyhow::Result;
use clap::{Args, ValueEnum};
use futures::future::join_all;
use id_proto::GossipMessage;
use iroh::PublicKey;

use super::{Role, flood, nth};
use crate::{member::Ears, persona::Hearing, stage::Stage, statements};

/// One in so many broadcasts is an announcement of its own, so that it is in tables: only then it counts.
const BETWEEN_ANNOUNCEMENTS: u64 = 100;

/// Says of others that they are dead, under one name or several.
#[derive(Debug, Args)]
pub(crate) struct Accuser {
    /// How many accusers, each a neighbour of another target while there are some
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=32))]
    keys: u8,

    /// How many suspicions a second each of them spreads
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..))]
    rate: u32,

    /// Of whom: the targets, or each other, who never refute it and come back all the same
    #[arg(long, value_enum, default_value_t = Whom::Targets)]
    whom: Whom,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Whom {
    Targets,
    Accusers,
}

impl Role for Accuser {
    const NAME: &'static str = "accuser";

    async fn play(self, stage: Arc<Stage>) -> Result<()> {
        let n_keys = u64::from(self.keys);
        let mut members = Vec::new();
        for n in 0..n_keys {
            members.push(stage.persona("accuser", n, Hearing::Good).await?);
        }
        let accusations = members.iter().zip(0..).map(async |(member, n)| {
            let (key, mut said) = (stage.keys.key("accuser", n), 0);
            let next = || {
                said += 1;
                if said % BETWEEN_ANNOUNCEMENTS == 1 {
                    let own =
                        statements::announcement(&stage.network, key.public(), member.addrs());
                    return Some(GossipMessage::announce(&statements::sign(own, &key)));
                }
                let suspect = self.suspect(&stage, n, said)?;
                let suspicion = statements::suspicion(&stage.network, key.public(), suspect);
                stage.count("suspicions", 1);
                Some(GossipMessage::suspect(&statements::sign(suspicion, &key)))
            };
            flood(member, nth(&stage, n)?, Ears::Open, self.rate, next).await;
            Ok(())
        });
        join_all(accusations).await.into_iter().collect()
    }
}

impl Accuser {
    /// Whom accuser number `by` suspects next. All suspect the same at about the same time.
    fn suspect(&self, stage: &Stage, by: u64, said: u64) -> Option<PublicKey> {
        let turn = said / u64::from(self.rate);
        match self.whom {
            Whom::Targets => nth(stage, turn).ok().map(|target| target.id()),
            Whom::Accusers => {
                let n = turn % u64::from(self.keys);
                (n != by).then(|| stage.keys.key("accuser", n).public())
            }
        }
    }
}

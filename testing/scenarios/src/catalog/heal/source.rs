//! Where a node gets addresses of the other group from.

use anyhow::Result;

use super::{SEEKER, TARGET, agree};
use crate::{network::Dns, world::World};

/// Where the seeker gets the target's address from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Source {
    /// `--bootstrap`.
    Flag,
    /// `--bootstrap-dns`, and a TXT record.
    Dns,
    /// Peers that an earlier run saved in the data directory.
    Remembered,
    /// The configuration file, which changes while the node runs, and SIGHUP.
    Reload,
    /// The mainline DHT.
    Dht,
    /// Multicast DNS.
    Mdns,
}

/// What the seeker starts with.
#[derive(Debug, Default)]
pub(super) struct Hint {
    /// Its flags, besides those of every node.
    pub(super) flags: Vec<String>,
    /// The target as `id@ip:port`; empty for sources that need no address.
    pub(super) target: String,
}

const DNS_NAME: &str = "peers.lab.example";

impl Source {
    /// The flags of every node.
    pub(super) fn common_flags(self) -> &'static [&'static str] {
        match self {
            Self::Dht => &[],
            _ => &["--no-dht"],
        }
    }

    /// Disables the other sources and sets this one up.
    pub(super) fn prepare(self, world: &mut World) -> Result<Hint> {
        match self {
            Self::Mdns => return Ok(Hint::default()),
            _ => world.mute_mdns()?,
        }
        if self == Self::Dht {
            world.start_dht()?;
            return Ok(Hint::default());
        }
        let target = self.run_earlier(world)?;
        let flags = match self {
            Self::Flag => vec!["--bootstrap".to_owned(), target.clone()],
            Self::Dns => {
                world.start_dns(DNS_NAME, &target)?;
                world.set_dns(SEEKER, Dns::Served)?;
                vec!["--bootstrap-dns".to_owned(), DNS_NAME.to_owned()]
            }
            Self::Reload => {
                // The file names the target only later.
                let path = world.configure(SEEKER, "")?;
                vec!["--config".to_owned(), path.display().to_string()]
            }
            Self::Remembered | Self::Dht | Self::Mdns => Vec::new(),
        };
        Ok(Hint { flags, target })
    }

    /// Creates the target's identity in an earlier run, and returns its `id@ip:port`. Its saved peers are deleted, so
    /// that it can't find the seeker by itself.
    fn run_earlier(self, world: &mut World) -> Result<String> {
        world.start(TARGET, self.common_flags())?;
        let target = world.reference(TARGET)?;
        if self == Self::Remembered {
            world.start(SEEKER, &[self.common_flags(), &["--bootstrap", &target]].concat())?;
            agree(world, &[SEEKER, TARGET])?;
            world.stop(&[SEEKER])?;
        }
        world.stop(&[TARGET])?;
        world.forget_peers(TARGET)?;
        Ok(target)
    }

    /// Updates the DNS record or the configuration file with the target's address.
    pub(super) fn publish_target(self, world: &mut World, target: &str) -> Result<()> {
        match self {
            Self::Dns => world.start_dns(DNS_NAME, target),
            Self::Reload => reload(world, target),
            _ => Ok(()),
        }
    }
}

fn reload(world: &World, peer: &str) -> Result<()> {
    world.configure(SEEKER, &format!("bootstrap = \"{peer}\"\n"))?;
    world.reload(SEEKER)
}

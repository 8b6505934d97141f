//! What separates two groups.

use std::time::Duration;

use anyhow::Result;

use super::{ALL as ALL_HOSTS, HERE, THERE};
use crate::world::World;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Cause {
    /// A cut that lasts until the peers beyond it have expired from all tables.
    Cut,
    /// A cut of 65 minutes, during which the nodes' clocks run fast.
    LongCut,
    /// The groups are cut apart when they start.
    Line,
    /// Interfaces are up when the nodes start, but no frame gets through.
    Switch,
    /// The second group, which has the seed, starts last.
    Seed,
    /// All addresses change at once.
    Renumbered,
}

/// Longer than a node looks for lost peers and a resolver caches the lack of a record, which is an hour each.
const LONG: Duration = Duration::from_secs(65 * 60);
/// How many times faster than normal the nodes' clocks run during a long cut. Origin: QUIC's idle time-out of 30 s becomes
/// half a second. At 300 times it is a tenth, and the nodes of one group lose each other; hence no cut of a day.
const SPEED: u32 = 60;

/// How long a silent peer may stay in a table. Origin: four intervals of 30 s, a look for stale peers a minute,
/// and a probe, which takes as long as a dial.
const FORGET_LIMIT: Duration = Duration::from_secs(270);
/// How long the line or the switch stays down after the start. Origin: longer than iroh's dial time-out of 30 s, so that
/// the first attempt fails and only a later one can succeed.
const LONGER_THAN_A_DIAL: Duration = Duration::from_secs(35);
/// How much later the seed starts. Origin: a guess at the time between two machines that boot together.
const SEED_IS_LATE: Duration = Duration::from_secs(10);

impl Cause {
    /// Whether the groups don't know each other when it ends.
    pub(super) fn meets_strangers(self) -> bool {
        matches!(self, Self::Line | Self::Switch | Self::Seed)
    }

    pub(super) fn begin(self, world: &mut World) -> Result<()> {
        match self {
            Self::Cut | Self::LongCut | Self::Line => world.cut(&THERE),
            Self::Switch => world.switch_off(&ALL_HOSTS),
            Self::Renumbered => world.renumber(),
            Self::Seed => Ok(()),
        }
    }

    /// How long it lasts after the first group has started.
    pub(super) fn outlasts(self) -> Duration {
        match self {
            Self::Seed => SEED_IS_LATE,
            _ => LONGER_THAN_A_DIAL,
        }
    }

    /// Waits for the length of a cut.
    pub(super) fn last(self, world: &mut World) -> Result<()> {
        match self {
            Self::LongCut => world.advance_clocks(LONG, SPEED),
            _ => world.await_expiry(&HERE, &THERE, FORGET_LIMIT),
        }
    }

    pub(super) fn end(self, world: &World) -> Result<()> {
        match self {
            Self::Cut | Self::LongCut | Self::Line => world.heal(&THERE),
            Self::Switch => world.heal(&ALL_HOSTS),
            Self::Seed | Self::Renumbered => Ok(()),
        }
    }
}

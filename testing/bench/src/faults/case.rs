//! The cases of the benchmark, and the faults that each injects.

use std::{fmt, ops::Range, time::Duration};

use clap::ValueEnum;
use serde::{Deserialize, Serialize};

/// Network size of `fastest` and `plot`.
const FIXED_MEMBERS: usize = 16;
/// The compared settings, fastest first.
pub(super) const SETTINGS: [Setting; 3] = [
    Setting { failure_timeout: "1s", serf_profile: "local" },
    Setting { failure_timeout: "5s", serf_profile: "lan" },
    Setting { failure_timeout: "30s", serf_profile: "wan" },
];
/// The faults of the plot. Loss is last, because recovery from it is the slowest, and it is watched
/// for longer than the slowest setting takes to report a member.
const MIX: [Phase; 4] = [
    Phase::new(Fault::Pause { secs: 4 }, 40),
    Phase::new(Fault::Bloat, 40),
    Phase::new(Fault::Blackout, 8),
    Phase { stable_for: Duration::from_secs(45), ..Phase::new(Fault::Loss, 40) },
];
const CRASH: Phase = Phase::new(Fault::Crash, 150);

/// A selectable part of the benchmark.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Case {
    /// No packet arrives for 8 s
    #[value(name = "blackout-8")]
    Blackout,
    /// UDP is blocked, and the only relay is down for 8 s; id only
    #[value(name = "relay-8")]
    Relay,
    /// Half of all packets are lost for 60 s
    #[value(name = "loss-50")]
    Loss,
    /// A quarter of the members alternately stop for 4 s and run for 4 s, for 60 s
    #[value(name = "pause-4")]
    ShortPauses,
    /// The same with stops of 6 s
    #[value(name = "pause-6")]
    LongPauses,
    /// Two members send but receive nothing for 20 s
    Deaf,
    /// Packets from a quarter of the members queue for up to 3 s, three times in 60 s
    #[value(name = "bloat-3000")]
    Bloat,
    /// One member changes a tag every second for 60 s
    #[value(name = "tags-one")]
    Tags,
    /// One member is killed
    #[value(name = "crash-1")]
    Crash,
    /// Ten quiet minutes and a crash with --failure-timeout 1s
    Fastest,
    /// Detection time against false events, for three settings of id and of Serf
    Plot,
}

impl Case {
    /// Returns the name on the command line.
    pub(super) fn name(self) -> String {
        self.to_possible_value().expect("no case is skipped").get_name().to_owned()
    }

    /// Returns the case's scenarios for networks of these sizes.
    pub(super) fn scenarios(self, sizes: &[usize]) -> Vec<Scenario> {
        let fixed = |name: String, setting, phases: &[Phase]| Scenario {
            case: self,
            name,
            n_members: FIXED_MEMBERS,
            setting: Some(setting),
            phases: phases.to_vec(),
        };
        let phase = match self {
            Self::Blackout => Phase::new(Fault::Blackout, 8),
            Self::Relay => Phase::new(Fault::RelayOutage, 8),
            Self::Loss => Phase::new(Fault::Loss, 60),
            Self::ShortPauses => Phase::new(Fault::Pause { secs: 4 }, 60),
            Self::LongPauses => Phase::new(Fault::Pause { secs: 6 }, 60),
            Self::Deaf => Phase::new(Fault::Deaf, 20),
            Self::Bloat => Phase::new(Fault::Bloat, 60),
            Self::Tags => Phase::new(Fault::Tags, 60),
            Self::Crash => CRASH,
            Self::Fastest => {
                let phases = [Phase::new(Fault::None, 600), CRASH];
                return vec![fixed(self.name(), SETTINGS[0], &phases)];
            }
            Self::Plot => {
                let pair = |setting: Setting| {
                    let name = |part| format!("plot-{part}-{}", setting.failure_timeout);
                    [fixed(name("mix"), setting, &MIX), fixed(name("crash"), setting, &[CRASH])]
                };
                return SETTINGS.into_iter().flat_map(pair).collect();
            }
        };
        let scenario = |&n_members| Scenario {
            case: self,
            name: self.name(),
            n_members,
            setting: None,
            phases: vec![phase],
        };
        sizes.iter().map(scenario).collect()
    }
}

/// Returns a description of the plot's faults.
pub(super) fn describe_mix() -> String {
    MIX.map(|phase| phase.to_string()).join(", ")
}

/// A sequence of faults in one network.
#[derive(Debug)]
pub(super) struct Scenario {
    pub(super) case: Case,
    pub(super) name: String,
    pub(super) n_members: usize,
    /// `None` for the programs' defaults.
    pub(super) setting: Option<Setting>,
    pub(super) phases: Vec<Phase>,
}

impl Scenario {
    /// Returns whether any phase injects `fault`.
    pub(super) fn has(&self, fault: Fault) -> bool {
        self.phases.iter().any(|phase| phase.fault == fault)
    }
}

impl fmt::Display for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}, {} members", self.name, self.n_members)
    }
}

/// A setting of id, and the profile of Serf that runs beside it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Setting {
    pub(super) failure_timeout: &'static str,
    pub(super) serf_profile: &'static str,
}

impl Setting {
    /// Returns the flag that selects the setting.
    pub(super) fn flag(self, system: System) -> String {
        match system {
            System::Id => format!("--failure-timeout={}", self.failure_timeout),
            System::Serf => format!("-profile={}", self.serf_profile),
        }
    }

    /// Returns a label such as `id 5s`.
    pub(super) fn label(self, system: System) -> String {
        match system {
            System::Id => format!("{system} {}", self.failure_timeout),
            System::Serf => format!("{system} {}", self.serf_profile),
        }
    }
}

/// The software under test.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum System {
    Id,
    Serf,
}

impl fmt::Display for System {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Id => "id",
            Self::Serf => "Serf",
        })
    }
}

/// A fault and the recovery from it.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) struct Phase {
    pub(super) fault: Fault,
    /// Duration of the fault; for a crash, the timeout for its detection.
    pub(super) duration: Duration,
    /// Time for which all member lists must stay correct before the phase ends.
    pub(super) stable_for: Duration,
}

impl Phase {
    const fn new(fault: Fault, secs: u64) -> Self {
        // Longer than either system takes to report a member with default settings.
        let stable_for = Duration::from_secs(12);
        Self { fault, duration: Duration::from_secs(secs), stable_for }
    }
}

impl fmt::Display for Phase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.fault {
            Fault::None => f.write_str("no fault")?,
            Fault::Blackout => f.write_str("blackout")?,
            Fault::RelayOutage => f.write_str("relay outage")?,
            Fault::Loss => f.write_str("50 % loss")?,
            Fault::Pause { secs } => write!(f, "{secs} s pauses")?,
            Fault::Deaf => f.write_str("one-way failure")?,
            Fault::Bloat => f.write_str("3 s bufferbloat")?,
            Fault::Tags => f.write_str("tag changes")?,
            Fault::Crash => return f.write_str("crash"),
        }
        write!(f, " for {} s", self.duration.as_secs())
    }
}

/// A disturbance of the network or its members; [`Case`] describes each.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Fault {
    None,
    Blackout,
    RelayOutage,
    Loss,
    Pause { secs: u64 },
    Deaf,
    Bloat,
    Tags,
    Crash,
}

impl Fault {
    /// Returns the faulty members. The first member, which is the bootstrap peer, is never one.
    pub(super) fn faulty(self, n_members: usize) -> Range<usize> {
        let n_faulty = match self {
            Self::None | Self::Blackout | Self::RelayOutage | Self::Loss | Self::Tags => 0,
            Self::Pause { .. } | Self::Bloat => (n_members / 4).max(1),
            Self::Deaf => 2,
            Self::Crash => 1,
        };
        n_members - n_faulty.min(n_members - 1)..n_members
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn last_members_are_faulty() {
        assert_eq!(Fault::Bloat.faulty(16), 12..16);
        assert_eq!(Fault::Deaf.faulty(16), 14..16);
        assert!(Fault::Loss.faulty(16).is_empty());
    }

    #[test]
    fn smallest_network_has_one_healthy_and_one_faulty_member() {
        for fault in [Fault::Bloat, Fault::Deaf, Fault::Crash] {
            assert_eq!(fault.faulty(2), 1..2, "{fault:?}");
        }
    }
}

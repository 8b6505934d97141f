//! A node's standing in its network: the one value that logs, tools and libraries report.

use std::{borrow::Cow, fmt};

use id_proto::{StatusReport, iroh_base::PublicKey};

use super::{
    View,
    keyring::Secrets,
    roster::{Removal, Roster},
};

/// The status channels that carry the state, the cause and the advice.
const CHANNELS: [&str; 3] = ["standing", "standing_cause", "standing_advice"];
const REJOIN: &str =
    "get an invitation from an operator's `id-cli invite`, stop the node, and run `id-node join`";

/// A node's standing in its network, returned by [`Discovery::standing`](crate::Discovery::standing).
///
/// The texts are for people, and may change between releases. They may contain a member's name.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Standing {
    /// The state.
    pub state: StandingState,
    /// The reason for the state.
    pub cause: Cow<'static, str>,
    /// The next step, if one is needed.
    pub advice: Option<Cow<'static, str>>,
}

/// The state of a [`Standing`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum StandingState {
    /// The node has just started or ended an isolation, and its list may be incomplete.
    Joining,
    /// The node is connected to its network.
    Member,
    /// The node has no peer, and expects none.
    Alone,
    /// The node reaches none of the peers that it expects.
    Isolated,
    /// The node has the secret, but is not on the roster, and will not get the next one.
    Unlisted,
    /// The node's lease has ended, and cannot be renewed.
    Expired,
    /// An operator has revoked the node.
    Revoked,
}

impl StandingState {
    /// All states.
    pub const ALL: &[Self] = &[
        Self::Joining,
        Self::Member,
        Self::Alone,
        Self::Isolated,
        Self::Unlisted,
        Self::Expired,
        Self::Revoked,
    ];

    /// Returns the stable lower-case name.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Joining => "joining",
            Self::Member => "member",
            Self::Alone => "alone",
            Self::Isolated => "isolated",
            Self::Unlisted => "unlisted",
            Self::Expired => "expired",
            Self::Revoked => "revoked",
        }
    }

    /// Returns whether the state needs an administrator's attention.
    pub fn is_fault(self) -> bool {
        !matches!(self, Self::Joining | Self::Member | Self::Alone)
    }

    fn because(self, cause: impl Into<Cow<'static, str>>) -> Standing {
        Standing { state: self, cause: cause.into(), advice: None }
    }
}

impl Standing {
    /// Judges a node. `now` is the Unix time in seconds.
    pub(crate) fn of(view: &View, secrets: Option<&Secrets>, is_joining: bool, now: u64) -> Self {
        let roster = secrets.and_then(|it| it.revoking_roster().or(it.roster()));
        roster
            .and_then(|it| Self::off_roster(view, it, now))
            .or_else(|| Self::wrong_clock(view))
            .or_else(|| is_joining.then(|| StandingState::Joining.because("searching for peers")))
            .or_else(|| {
                view.is_catching_up().then(|| {
                    StandingState::Joining.because("fetching the table after an isolation")
                })
            })
            .or_else(|| Self::without_neighbour(view, roster, now))
            .unwrap_or_else(|| Self::connected(view, secrets))
    }

    fn off_roster(view: &View, roster: &Roster, now: u64) -> Option<Self> {
        use StandingState::{Expired, Revoked, Unlisted};
        let me = &view.own.node_id;
        let standing = match roster.former().get(me).map(|it| it.why) {
            _ if roster.member(me, now).is_some() => return None,
            Some(Removal::Revoked) => {
                let by = roster.revocation_of(me).and_then(|it| roster.member(&it.author, now));
                let by = by.and_then(|it| it.name.as_deref()).unwrap_or("an operator");
                Revoked.because(format!("{by} has revoked this machine"))
            }
            Some(Removal::InvitationRevoked) => {
                Revoked.because("this machine's invitation was revoked")
            }
            Some(Removal::InvitationReused) => {
                Unlisted.because("another machine has used the same invitation")
            }
            Some(Removal::OperatorRemoved) => {
                Unlisted.because("the operator that admitted this machine was removed")
            }
            None if roster.member(me, 0).is_some() => {
                Expired.because("this machine's lease has ended, and its invitation is closed")
            }
            None => Unlisted.because("this machine was never admitted, or its lease has ended"),
        };
        Some(standing.advising(REJOIN))
    }

    fn wrong_clock(view: &View) -> Option<Self> {
        if view.isolated || !view.entries.is_empty() {
            return None;
        }
        let advice = match view.neighbours.iter().filter(|it| view.is_misdated(it)).count() {
            0 => return None,
            1 => "this machine's clock or its neighbour's is wrong: compare `date -u` on both",
            _ => "set this machine's clock",
        };
        let cause = "all announcements of peers are refused for their timestamp";
        Some(StandingState::Isolated.because(cause).advising(advice))
    }

    fn without_neighbour(view: &View, roster: Option<&Roster>, now: u64) -> Option<Self> {
        if !view.isolated {
            return view
                .neighbours
                .is_empty()
                .then(|| StandingState::Alone.because("gossip is off"));
        }
        let is_expected = |peer: &PublicKey| *peer != view.own.node_id && !view.is_excused(peer);
        let expects_peers = !view.entries.is_empty()
            || view.awaited().next().is_some()
            || view.gone_unsorted().any(|it| it.state.is_missing())
            || (view.n_absent() == 0 && view.configured().any(is_expected))
            || roster.is_some_and(|it| it.members(now).any(|(id, _)| is_expected(id)));
        Some(match expects_peers {
            true => StandingState::Isolated.because("no known peer responds").advising(
                "check this machine's link and firewall, and that other nodes run; \
                 `id-cli doctor` tests them",
            ),
            false => StandingState::Alone.because("no other node is known to run"),
        })
    }

    fn connected(view: &View, secrets: Option<&Secrets>) -> Self {
        let member = StandingState::Member.because("connected to the network");
        match secrets.map(|it| (it.roster(), it.lacks_roster())) {
            Some((None, true)) => StandingState::Unlisted
                .because("this machine has the secret, but not the network's roster")
                .advising(REJOIN),
            Some((Some(roster), _)) if roster.operators() == [view.own.node_id] => member.advising(
                "this is the only operator: back it up, or add one with `id-cli operators add NAME`",
            ),
            _ => member,
        }
    }

    fn advising(self, advice: &'static str) -> Self {
        Self { advice: Some(advice.into()), ..self }
    }

    /// Returns the standing if it means that the node's list of peers cannot be trusted to be
    /// complete. `is_isolated` is whether the node has no live neighbour.
    pub(crate) fn into_doubt(self, is_isolated: bool) -> Option<Self> {
        match self.state {
            StandingState::Member | StandingState::Alone => None,
            // It takes part in the network until the secret changes.
            StandingState::Unlisted if !is_isolated => None,
            _ => Some(self),
        }
    }

    /// Returns the standing in a status report, if that node's list cannot be trusted.
    #[doc(hidden)]
    pub fn doubt_in(mut status: StatusReport) -> Option<Self> {
        Self::take_from(&mut status.channels)?.into_doubt(status.isolated)
    }

    /// Returns the entries for the channels of a status report.
    pub(crate) fn into_channels(self) -> impl Iterator<Item = (String, String)> {
        let texts = [self.state.as_str().into(), self.cause].into_iter().chain(self.advice);
        CHANNELS.map(str::to_owned).into_iter().zip(texts.map(Cow::into_owned))
    }

    /// Removes the standing from the channels of a status report. Earlier releases send none.
    #[doc(hidden)]
    pub fn take_from(channels: &mut Vec<(String, String)>) -> Option<Self> {
        let text = |name| Some(channels.iter().find(|it| it.0 == name)?.1.clone());
        let [state, cause, advice] = CHANNELS.map(text);
        let state = *StandingState::ALL.iter().find(|it| Some(it.as_str()) == state.as_deref())?;
        channels.retain(|it| !CHANNELS.contains(&it.0.as_str()));
        Some(Self { state, cause: cause?.into(), advice: advice.map(Into::into) })
    }
}

/// Formats as `state: cause`, followed by the advice.
impl fmt::Display for Standing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.state.as_str(), self.cause)?;
        self.advice.iter().try_for_each(|advice| write!(f, "; {advice}"))
    }
}

//! The effect of each command on each state of a data directory.

use std::path::{Path, PathBuf};

use id_core::{
    keyring::Admission,
    roster::{Member, Roster},
};
use id_proto::{
    Network, NetworkTag,
    iroh_base::PublicKey,
    roster::{RosterId, RosterInvitation},
};

use crate::{
    net::Clock,
    store::data_dir::{self, DataDirError, admission, previous},
};

/// What a command asks for.
#[derive(Debug, Clone, Copy)]
pub enum Request<'a> {
    /// A network with this topic and a roster.
    Init(&'a str),
    /// Membership of the invitation's roster.
    Join(&'a RosterInvitation),
    /// A start in this network, with these further accepted secrets.
    Start(&'a Network, &'a [Network]),
    /// No private network.
    Leave,
}

/// The work that a [`Request`] needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum EnrolAction {
    /// No work is needed, because the directory is in the requested state.
    Stay,
    /// Return to the network whose files are in this directory.
    Resume(PathBuf),
    /// Enter the requested state, which replaces no private network.
    Enter,
    /// Set the current private network's files aside, and then enter the requested state.
    Replace,
    /// The request is refused, because the directory belongs to the private network with this
    /// topic, which must be left first.
    Refuse(String),
}

/// The evidence by which a network is recognised. Its topic is none, because two networks may have
/// the same.
#[derive(Debug)]
pub(super) struct Fingerprint {
    pub(super) roster: Option<RosterId>,
    /// The tags of the network's known secrets, old and new.
    pub(super) secrets: Vec<NetworkTag>,
}

/// The files of a data directory that decide its network.
#[derive(Debug)]
pub struct Stored {
    path: PathBuf,
    now: u64,
    /// The node's id, if it has one.
    pub me: Option<PublicKey>,
    /// The last network, if it is private.
    pub network: Option<Network>,
    /// The roster. If the node has since run in another network, the roster does not belong to
    /// `network`.
    pub roster: Option<Roster>,
    /// The newest known secret of the roster's network.
    pub(super) home: Option<Network>,
    admission: Option<Admission>,
    /// The tag of the last network, private or open.
    last: Option<NetworkTag>,
    /// That tag, and those of the network's other secrets.
    secrets: Vec<NetworkTag>,
    /// Whether the last network is private, even if its record was deleted.
    has_secret: bool,
}

impl Stored {
    /// Reads the directory, in which a node may be running.
    ///
    /// # Errors
    ///
    /// Fails if the identity or the network is unreadable.
    pub fn read(path: &Path) -> Result<Self, DataDirError> {
        let now = Clock::start().now().unix.as_secs();
        let network = data_dir::last_network(path)?.and_then(|it| it.network().ok());
        let roster = data_dir::roster(path, now);
        let keyring = data_dir::keyring(path).ok().flatten();
        let kept = data_dir::keyring::read_in(path);
        let last = network.as_ref().map(Network::tag).or(kept.network);
        let mut secrets: Vec<_> = kept.history.0.iter().map(|(tag, _)| *tag).collect();
        let in_keyring = keyring.iter().flat_map(|it| it.networks().unwrap_or_default());
        secrets.extend(in_keyring.map(|(network, _)| network.tag()));
        // The keyring may be left over from an earlier network.
        if last.is_none_or(|tag| !secrets.contains(&tag)) {
            secrets = last.into_iter().collect();
        }
        let keyring = keyring.filter(|it| roster.as_ref().map(Roster::topic) == Some(&it.topic));
        Ok(Self {
            path: path.to_owned(),
            now,
            me: data_dir::read_key(&path.join("identity"))?.map(|key| key.public()),
            has_secret: network.as_ref().map_or(last.is_some(), Network::is_private),
            last,
            secrets,
            network: network.filter(Network::is_private),
            roster,
            admission: admission::read(path),
            home: keyring.and_then(|it| Network::of_keyring(&it).ok()),
        })
    }

    pub(super) fn with_id(self, me: PublicKey) -> Self {
        Self { me: Some(me), ..self }
    }

    /// Returns the node's entry in its own copy of the roster.
    pub fn member(&self) -> Option<&Member> {
        self.roster.as_ref()?.member(self.me.as_ref()?, self.now)
    }

    /// Returns the node's admission to its roster, even if the roster file is damaged.
    pub(super) fn admission(&self) -> Option<Admission> {
        let saved = self.admission.clone();
        match &self.roster {
            Some(roster) => Some(Admission::to(roster, self.me.as_ref()?, saved)),
            None => {
                saved.filter(|it| Some(&*it.topic) == self.network.as_ref().map(Network::topic))
            }
        }
    }

    /// Returns the id of the roster, even if the roster file is damaged.
    pub fn roster_id(&self) -> Option<RosterId> {
        self.roster.as_ref().map(Roster::id).or_else(|| Some(self.admission()?.roster))
    }

    /// Returns the topic of the roster, even if the roster file is damaged.
    pub fn roster_topic(&self) -> Option<&str> {
        let lost = || self.network.as_ref().filter(|_| self.has_lost_roster()).map(Network::topic);
        self.roster.as_ref().map(Roster::topic).or_else(lost)
    }

    /// Returns whether the network had a roster, whose file was damaged.
    pub fn has_lost_roster(&self) -> bool {
        self.network.is_some()
            && self.roster.is_none()
            && (self.admission().is_some() || data_dir::has_roster(&self.path))
    }

    /// Returns whether the node is in the network of its roster. It can then start, and become a member
    /// again in the background.
    pub fn is_home(&self) -> bool {
        let current = self.network.as_ref().map(Network::topic);
        self.has_lost_roster() || self.roster.as_ref().is_some_and(|it| Some(it.topic()) == current)
    }

    /// Returns whether the node is a member, or can renew its lapsed lease by itself.
    pub fn is_entitled(&self) -> bool {
        let renewal =
            || self.admission()?.renewal(self.roster.as_ref()?, self.me.as_ref()?, self.now);
        self.member().is_some() || renewal().is_some()
    }

    /// Returns whether other members depend on this node as their only operator.
    pub fn is_only_operator(&self) -> bool {
        self.roster.as_ref().is_some_and(|it| {
            it.operators() == self.me.as_slice() && it.members(self.now).nth(1).is_some()
        })
    }

    /// Returns the topic of the private network, if there is one.
    pub fn topic(&self) -> Option<&str> {
        self.network.as_ref().map(Network::topic).or(self.roster.as_ref().map(Roster::topic))
    }

    /// Returns whether the directory has the secret or the roster of a private network.
    pub fn is_private(&self) -> bool {
        self.has_secret || self.roster.is_some() || self.admission.is_some()
    }

    /// Returns the fingerprint of the network that the node is in.
    pub(super) fn fingerprint(&self) -> Fingerprint {
        let roster = if self.is_home() { self.roster_id() } else { None };
        Fingerprint { roster, secrets: self.secrets.clone() }
    }

    /// Returns whether this directory's belongings are those of `network`.
    ///
    /// Two rosters decide. Otherwise the network must know this directory's last secret. An older
    /// one proves nothing, because a revoked machine has it too.
    pub(super) fn belongs_to(&self, network: &Fingerprint) -> bool {
        // Release 0.1.6 left a member's files in place while it ran in an open network.
        let is_away = self.network.is_none() && self.roster.is_some();
        match (self.roster_id(), network.roster) {
            (own, other) if is_away => own == other,
            (Some(own), Some(other)) if self.is_home() => own == other,
            _ => self.last.is_some_and(|tag| network.secrets.contains(&tag)),
        }
    }

    /// Returns whether the node is in the network of `earlier`, a former state of its directory.
    pub fn continues(&self, earlier: &Self) -> bool {
        let is_same = self.last.is_some() && self.last == earlier.last;
        (is_same && self.roster_id() == earlier.roster_id())
            || earlier.belongs_to(&self.fingerprint())
    }

    /// Returns whether `network` is the last network, under any of its secrets.
    pub fn has_held_secret(&self, network: &Network) -> bool {
        self.secrets.contains(&network.tag())
    }

    /// Returns whether `network` is not the node's, but one that it has left. A member without a
    /// keyring cannot tell, because it has forgotten the secrets of its own.
    pub fn has_left(&self, network: &Network) -> bool {
        if self.has_held_secret(network) || (self.is_home() && self.home.is_none()) {
            return false;
        }
        let mut kept = previous::all(&self.path).into_iter().flat_map(|it| Self::read(&it));
        kept.any(|it| it.has_held_secret(network) && !it.belongs_to(&self.fingerprint()))
    }

    /// Returns the network in which `request` resumes this directory, under its saved secret.
    pub(super) fn resumed_network<'a>(&'a self, request: Request<'a>) -> Option<&'a Network> {
        match request {
            Request::Start(new, _) if self.is_started_by(request) => {
                self.network.as_ref().or(Some(new))
            }
            _ => self.home.as_ref(),
        }
    }

    /// Returns whether `request` is a start with a secret of the last network.
    fn is_started_by(&self, request: Request<'_>) -> bool {
        matches!(request, Request::Start(new, accepted)
            if accepted.iter().chain([new]).any(|it| self.has_held_secret(it)))
    }

    /// Decides what `request` does.
    pub fn action_for(&self, request: Request<'_>) -> EnrolAction {
        use Request::{Init, Join, Leave, Start};
        let current = self.network.as_ref().map(Network::topic);
        let roster = self.roster.as_ref();
        let is_home = roster.is_some_and(|it| Some(it.topic()) == current);
        // Damaged files are fetched again from other members. They are not restored from an older
        // copy, which would undo revocations.
        let is_damaged = self.has_lost_roster() || is_home && self.home.is_none();
        match request {
            Init(topic) if is_damaged && current == Some(topic) => return EnrolAction::Stay,
            Join(new) if is_damaged && self.roster_id() == Some(new.roster) => {
                return EnrolAction::Enter;
            }
            // Release 0.1.6 took a member's files along into an open network.
            Start(..) if !self.has_secret && roster.is_some() => {}
            Start(..) if self.is_started_by(request) => return EnrolAction::Stay,
            _ => {}
        }
        if !matches!(request, Leave)
            && !(is_home && self.satisfies(request))
            && let Some(path) = self.resumable(request)
        {
            return EnrolAction::Resume(path);
        }
        match (request, current) {
            (Init(new), Some(topic)) if is_home && new == topic => EnrolAction::Stay,
            (Join(_), _) if is_home && self.satisfies(request) => EnrolAction::Stay,
            (Init(_), Some(topic)) => EnrolAction::Refuse(topic.to_owned()),
            (Join(new), _) if is_home && roster.map(Roster::id) == Some(new.roster) => {
                EnrolAction::Enter
            }
            (Leave, None) if roster.is_none() => EnrolAction::Stay,
            _ if !self.is_private() => EnrolAction::Enter,
            _ => EnrolAction::Replace,
        }
    }

    /// Returns whether the directory has the requested network, and a secret of it.
    fn satisfies(&self, request: Request<'_>) -> bool {
        if self.has_secret && self.is_started_by(request) {
            return true;
        }
        let Some((roster, home)) = self.roster.as_ref().zip(self.home.as_ref()) else {
            return false;
        };
        match request {
            // A network of that name in which the node is only a member may be anybody's.
            Request::Init(topic) => {
                roster.topic() == topic
                    && self.me.is_some_and(|me| roster.operators().contains(&me))
            }
            Request::Join(invitation) => roster.id() == invitation.roster && self.is_entitled(),
            Request::Start(network, _) => network.tag() == home.tag(),
            Request::Leave => false,
        }
    }

    /// Returns the newest directory, either this one or a `previous-N`, in which this identity has
    /// the requested network.
    fn resumable(&self, request: Request<'_>) -> Option<PathBuf> {
        // An older copy of the current roster would undo revocations.
        let current = self.roster.as_ref().filter(|_| self.home.is_some()).map(Roster::id);
        let fits = |it: &Self| it.me == self.me && it.satisfies(request);
        let kept = previous::all(&self.path).into_iter().rev().flat_map(|it| Self::read(&it));
        let mut kept =
            kept.filter(|it| current.is_none() || it.roster.as_ref().map(Roster::id) != current);
        fits(self).then(|| self.path.clone()).or_else(|| Some(kept.find(fits)?.path))
    }

    /// Returns the `previous-N` that hold belongings of `network`, the newest first. A directory in
    /// which a node runs keeps its own.
    pub(super) fn kept_for(&self, network: &Fingerprint) -> Vec<PathBuf> {
        let mut kept = previous::all(&self.path);
        kept.retain(|dir| {
            previous::has_belongings(dir)
                && !data_dir::is_locked(dir)
                && Self::read(dir).is_ok_and(|it| it.belongs_to(network))
        });
        kept.reverse();
        kept
    }
}

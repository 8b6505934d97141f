//! One machine of a history: its node, its disk and its clock. Requests are instant, and times are
//! true Unix times in seconds.

use std::time::Duration;

use id_proto::{
    Network, SyncRequest,
    iroh_base::{PublicKey, SecretKey},
    roster::{
        BucketDigests, RecordAction, RosterChange, RosterInvitation, SignedRecord, Summary,
        SyncResponse, Voucher,
    },
};

use crate::{
    core::{
        Now,
        keyring::{
            ActiveNetworks, PersistedSecrets, Refusal, Secrets, SigningKeys,
            tests::{id, key, network},
        },
        roster::Roster,
        rotation::freshness::{Attendance, Freshness},
    },
    store::data_dir::{KeptKeyring, admission, roster},
};

/// The seed of the founder's operator key.
const SIGNER: u8 = 100;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Damage {
    Roster,
    Keyring,
    Both,
}

#[derive(Clone)]
struct Disk {
    network: Network,
    kept: KeptKeyring,
    roster: Vec<u8>,
    admission: Vec<u8>,
}

pub(super) struct Machine {
    keys: SigningKeys,
    node: Option<(Secrets, Freshness)>,
    disk: Option<Disk>,
    backup: Option<Disk>,
    /// The invitation on its command line.
    invitation: Option<RosterInvitation>,
    n_secrets: u32,
    pub(super) clock_error: i64,
    /// Machines that are cut off reach only each other.
    pub(super) is_cut: bool,
}

impl Machine {
    pub(super) fn new(at: usize) -> Self {
        let mut machine = Self::with_key(key(at as u8 + 1));
        machine.keys.operator = (at == super::HUB).then(|| key(SIGNER));
        machine
    }

    pub(super) fn with_key(identity: SecretKey) -> Self {
        let (node, disk, backup, invitation, n_secrets, clock_error, is_cut) = Default::default();
        let keys = SigningKeys { identity, operator: None };
        Self { keys, node, disk, backup, invitation, n_secrets, clock_error, is_cut }
    }

    pub(super) fn id(&self) -> PublicKey {
        self.keys.identity.public()
    }

    pub(super) fn is_running(&self) -> bool {
        self.node.is_some()
    }

    pub(super) fn reaches(&self, other: &Self) -> bool {
        self.is_running() && other.is_running() && self.is_cut == other.is_cut
    }

    pub(super) fn roster(&self) -> Option<&Roster> {
        self.node.as_ref()?.0.roster()
    }

    pub(super) fn summary(&self) -> Summary {
        self.secrets().summary()
    }

    pub(super) fn invitation(&self) -> Option<PublicKey> {
        Some(self.invitation.as_ref()?.key.public())
    }

    fn secrets(&self) -> &Secrets {
        &self.node.as_ref().expect("the node runs").0
    }

    fn secrets_mut(&mut self) -> &mut Secrets {
        &mut self.node.as_mut().expect("the node runs").0
    }

    fn clock(&self, now: u64) -> Now {
        let unix = Duration::from_secs(now.saturating_add_signed(self.clock_error));
        Now { mono: Duration::from_secs(now), unix }
    }

    fn unix(&self, now: u64) -> u64 {
        self.clock(now).unix.as_secs()
    }

    fn fresh_secret(&mut self, now: u64) -> String {
        self.n_secrets += 1;
        format!("{} {now} {}", self.id(), self.n_secrets)
    }

    /// Starts a node that has the first secret, and trusts the founder.
    pub(super) fn install(&mut self, now: u64) {
        let kept = KeptKeyring { trusted: [id(SIGNER)].into(), ..KeptKeyring::default() };
        let (roster, admission) = Default::default();
        self.disk = Some(Disk { network: network("first"), kept, roster, admission });
        self.boot(now);
    }

    /// Joins by `invitation`. Returns whether the sponsor has admitted the machine.
    pub(super) fn enrol(
        &mut self,
        invitation: &RosterInvitation,
        sponsor: &mut Self,
        now: u64,
    ) -> bool {
        let voucher = Voucher::sign(&invitation.key, invitation.roster, &self.id());
        let Ok(response) = self.apply(RecordAction::Join { voucher, name: None }, sponsor, now)
        else {
            return false;
        };
        let roster = Roster::new(invitation.roster, response.records, now).unwrap();
        let keyring = response.keyrings.into_iter().next();
        let network = Network::of_keyring(keyring.as_ref().unwrap()).unwrap();
        let kept = KeptKeyring { keyring, trusted: [id(SIGNER)].into(), ..KeptKeyring::default() };
        self.disk =
            Some(Disk { network, kept, roster: roster::encode(&roster), admission: Vec::new() });
        self.invitation = Some(invitation.clone());
        self.boot(now);
        true
    }

    pub(super) fn give(&mut self, invitation: &RosterInvitation, now: u64) {
        self.invitation = Some(invitation.clone());
        if let Some((secrets, _)) = &mut self.node {
            secrets.offer_invitation(invitation, &self.keys.identity, None);
            self.settle(now);
        }
    }

    pub(super) fn boot(&mut self, now: u64) {
        let Some(Disk { network, kept, roster, admission }) = self.disk.clone() else { return };
        let persisted = PersistedSecrets {
            keyring: kept.keyring,
            history: kept.history,
            used: Some(network.clone()),
            roster: roster::decode(&roster, self.unix(now)),
            admission: admission::decode(&admission),
            is_behind: false,
        };
        let configured = ActiveNetworks { used: network, accepted: Vec::new() };
        let mut secrets = Secrets::new(self.id(), configured, Default::default(), persisted);
        secrets.trust(kept.trusted, self.keys.operator.as_ref().map(SecretKey::public));
        self.node = Some((secrets, Freshness::default()));
        self.tick(now);
        self.settle(now);
        self.invitation.clone().inspect(|it| self.give(it, now));
    }

    fn stop(&mut self) {
        let (Some((secrets, _)), Some(disk)) = (self.node.take(), &mut self.disk) else { return };
        disk.network = secrets.wanted().used;
        (disk.kept.keyring, disk.kept.history) = (secrets.keyring.clone(), secrets.history.clone());
        disk.roster = secrets.roster().map(roster::encode).unwrap_or_default();
        disk.admission = secrets.admission().map(admission::encode).unwrap_or_default();
    }

    pub(super) fn toggle_power(&mut self, now: u64) {
        if self.is_running() { self.stop() } else { self.boot(now) }
    }

    pub(super) fn lose_power(&mut self, damage: Damage, now: u64) {
        self.stop();
        let disk = self.disk.as_mut().unwrap();
        if damage != Damage::Keyring {
            disk.roster.fill(0);
        }
        if damage != Damage::Roster {
            disk.kept = KeptKeyring::default();
        }
        self.boot(now);
    }

    /// Copies the disk as it was at the last stop.
    pub(super) fn back_up(&mut self) {
        let is_whole =
            |it: &Disk| roster::decode(&it.roster, 0).is_some() && it.kept.keyring.is_some();
        self.backup = self.disk.clone().filter(is_whole);
    }

    pub(super) fn restore(&mut self, now: u64) -> bool {
        let Some(backup) = self.backup.clone() else { return false };
        self.disk = Some(backup);
        self.boot(now);
        true
    }

    /// Does the work that is due.
    pub(super) fn tick(&mut self, now: u64) {
        let clock = self.clock(now);
        let Some((secrets, freshness)) = &mut self.node else { return };
        freshness.observe(false, clock);
        let nobody = || Attendance { n_present: 0, n_missing: 0, misses_senior: false };
        secrets.set_currency(freshness.currency(nobody, clock.mono));
        if secrets.next_due(clock.unix).is_some_and(|at| clock.unix >= at) {
            self.settle(now);
        }
    }

    /// Decides again whether the roster is current. Returns whether the roster or keyring changed
    /// as a result.
    pub(super) fn review(&mut self, attendance: Attendance, now: u64) -> bool {
        let Some((secrets, freshness)) = &mut self.node else { return false };
        secrets.set_currency(freshness.currency(|| attendance, Duration::from_secs(now)))
            && self.settle(now)
    }

    fn settle(&mut self, now: u64) -> bool {
        let (keys, fresh, unix) = (self.keys.clone(), self.fresh_secret(now), self.clock(now).unix);
        self.secrets_mut().settle(&keys, || fresh, unix)
    }

    pub(super) fn change(&mut self, change: &RosterChange, now: u64) -> bool {
        let (keys, fresh, unix) = (self.keys.clone(), self.fresh_secret(now), self.clock(now).unix);
        self.secrets_mut().change_roster(change, &keys, fresh, unix).is_ok()
    }

    /// Pulls from `peer`, as the runtime does. Returns whether that has changed anything.
    pub(super) fn pull(&mut self, peer: &mut Self, now: u64) -> bool {
        let (unix, before) = (self.unix(now), [self.summary(), peer.summary()]);
        let needs_sponsor = self.secrets().needs_sponsor(unix);
        if before[0] != before[1] || needs_sponsor {
            let request = self.secrets().request(&peer.id(), true, unix);
            let synced = peer.secrets().respond(&self.id(), &request, || true, peer.unix(now)).ok();
            let joins = match needs_sponsor || synced.is_none() {
                true => self.secrets().applications(unix),
                false => Vec::new(),
            };
            let admitted = joins.into_iter().find_map(|join| self.apply(join, peer, now).ok());
            let response = admitted.or(synced);
            if response.is_some_and(|it| self.secrets_mut().merge_from(&peer.id(), it, unix)) {
                self.settle(now);
            }
        }
        let after = [self.summary(), peer.summary()];
        if after[0] == after[1] && self.secrets().is_listed(&peer.id(), unix) {
            self.node.as_mut().unwrap().1.on_agreement(Duration::from_secs(now));
        }
        after != before
    }

    fn apply(
        &self,
        join: RecordAction,
        sponsor: &mut Self,
        now: u64,
    ) -> Result<SyncResponse, Refusal> {
        let roster = sponsor.roster().ok_or(Refusal::NotMember)?.id();
        let record = SignedRecord::sign(roster, join, self.unix(now), &self.keys.identity).unwrap();
        let unix = sponsor.clock(now).unix;
        sponsor.secrets_mut().sponsor(&self.id(), record.bytes(), unix)?;
        sponsor.settle(now);
        let (summary, buckets) = (Summary::default(), Some(BucketDigests::default()));
        let request = SyncRequest { proof: None, more_proofs: Vec::new(), summary, buckets };
        sponsor.secrets().respond(&self.id(), &request, || true, unix.as_secs())
    }

    /// Returns whether the node responds to a revoked machine that has the first secret.
    pub(super) fn serves_thief(&self, thief: &PublicKey, now: u64) -> bool {
        let proof = Some(network("first").prove(thief, &self.id()));
        let (summary, buckets) = (Summary::default(), Some(BucketDigests::default()));
        let request = SyncRequest { proof, more_proofs: Vec::new(), summary, buckets };
        self.secrets().respond(thief, &request, || true, self.unix(now)).is_ok()
    }
}

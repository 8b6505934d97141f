//! Decides which callers are served, and which may fetch the roster and the secrets.

use std::collections::BTreeSet;

use id_proto::{
    MembershipProof, Network, NetworkTag, SecretState, SignedKeyring, SyncRequest,
    iroh_base::PublicKey,
    limits::MAX_SECRETS,
    roster::{BucketDigests, SignedRecord, Summary, SyncResponse},
};

use super::{MAX_MEMBERS, Refusal, Secrets};
use crate::{
    AccessList,
    roster::{ReservedNames, Roster},
    rotation::Lineage,
};

/// The sender of a request for records or secrets.
#[derive(Debug, Clone, Copy)]
pub enum Caller<'a> {
    /// The owner of the data directory, who can read the secrets there.
    Owner,
    /// Any other node. `is_known` is whether this node has it among its present or gone peers.
    Peer {
        /// The caller's node id.
        id: &'a PublicKey,
        /// Whether the caller is a present or gone peer.
        is_known: bool,
    },
}

/// What a caller may fetch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Clearance {
    /// The roster, and the ids of the operators.
    Records,
    /// Also the keyring.
    Secrets,
}

/// The limits that revocations and the roster put on a node's networks.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Restrictions {
    /// The keys that no network serves.
    pub(crate) denied: BTreeSet<PublicKey>,
    /// The networks whose secret a revoked node may hold. That node could connect under a new id,
    /// so these networks serve only members.
    pub(crate) confined: BTreeSet<NetworkTag>,
    pub(crate) lineage: Lineage,
    /// The nodes whose membership an operator has taken away. Empty unless a network is confined.
    pub(crate) former: BTreeSet<PublicKey>,
    pub(crate) names: ReservedNames,
    /// The name that the roster gives this node.
    pub(crate) own_name: Option<String>,
}

impl Restrictions {
    /// Returns the name to announce: the roster's, or else the configured one unless it is taken.
    pub fn name_of(&self, me: &PublicKey, configured: Option<&str>) -> Option<String> {
        let configured = configured.filter(|it| self.names.permits(me, Some(it)));
        self.own_name.as_deref().or(configured).map(str::to_owned)
    }

    /// Returns the configured access lists, narrowed for `network`.
    pub fn narrow(&self, configured: &AccessList, network: NetworkTag) -> AccessList {
        let mut list = configured.clone();
        list.deny.extend(&self.denied);
        if self.confined.contains(&network) {
            let members = &*self.lineage.members;
            list.allow = Some(list.allow.map_or_else(|| members.clone(), |it| &it & members));
        }
        list
    }
}

impl Secrets {
    /// Returns the limits for a node that is still in the networks `joined`. `now` is the Unix time
    /// in seconds, as everywhere in this module.
    pub fn restrictions(&self, joined: &[NetworkTag], now: u64) -> Restrictions {
        let wanted = self.wanted();
        let is_all_exposed = self.is_behind || self.lacks_exclusion();
        let is_exposed = |tag: &NetworkTag| {
            let is_compromised = self.compromised().iter().any(|(it, _)| it.tag() == *tag);
            // A secret that the node no longer accepts may come from a keyring that lacked an
            // exclusion.
            let is_superseded = !wanted.has(*tag) && !self.compromised().is_empty();
            is_all_exposed || is_compromised || is_superseded
        };
        let all = wanted.all().map(Network::tag).chain(joined.iter().copied());
        let confined: BTreeSet<_> = all.filter(is_exposed).collect();
        let lineage = self.lineage(!confined.is_empty(), now);
        let roster = self.roster.as_ref();
        // A revoked node denies all members, because they would refuse its dials anyway. It also
        // denies its own id, which tells the membership that it is revoked.
        let mut denied = self.denied();
        denied.extend(self.revoking_roster().map(|_| self.me));
        denied.extend(self.revoking_roster().iter().flat_map(|it| it.members(0)).map(|it| *it.0));
        let former = roster.filter(|_| !confined.is_empty()).map(|it| it.former().keys());
        Restrictions {
            former: former.into_iter().flatten().copied().collect(),
            denied,
            confined,
            lineage,
            names: roster.map(Roster::reserved_names).unwrap_or_default(),
            own_name: roster.and_then(|it| it.member(&self.me, now)?.name.clone()),
        }
    }

    fn lineage(&self, is_confined: bool, now: u64) -> Lineage {
        let keyring = || self.networks.iter().map(|(network, _)| network.tag());
        let tags: BTreeSet<_> = self.history.0.iter().map(|it| it.0).chain(keyring()).collect();
        let members = match (&self.roster, &self.keyring) {
            _ if tags.len() <= 1 && !is_confined || self.is_behind => BTreeSet::new(),
            (Some(roster), _) => roster.members(now).map(|(node, _)| *node).collect(),
            (None, keyring) => keyring.iter().flat_map(|it| &it.members).copied().collect(),
        };
        let lacks_roster = self.roster.is_none() && (self.has_lost_roster() || self.lacks_roster);
        Lineage {
            members: members.into(),
            tags,
            lasting: keyring().skip(usize::from(self.networks.len() >= MAX_SECRETS)).collect(),
            is_known: self.keyring.is_some() && !lacks_roster,
        }
    }

    /// Returns whether this node knows a removal that the keyring does not list, so that the
    /// removed node may hold the keyring's secrets.
    pub(crate) fn lacks_exclusion(&self) -> bool {
        match (&self.roster, &self.keyring) {
            (Some(roster), Some(keyring)) => !roster.exclusions().is_subset(&keyring.excluded),
            // A member without its keyring cannot tell whether its secret is older than a removal.
            // A guest never has a keyring, and must still serve other guests.
            (Some(roster), None) => {
                let has_lease = self.admission.as_ref().is_some_and(|it| it.lease.is_some());
                !roster.exclusions().is_empty()
                    && (has_lease || roster.member(&self.me, 0).is_some())
            }
            (None, Some(keyring)) => {
                self.rivals.iter().any(|it| !it.excluded.is_subset(&keyring.excluded))
            }
            (None, None) => false,
        }
    }

    fn denied(&self) -> BTreeSet<PublicKey> {
        let all: Vec<_> = match &self.roster {
            Some(roster) => roster.revoked().iter().chain([&roster.origin().signer]).collect(),
            None => self.keyring.iter().chain(&self.rivals).flat_map(|it| &it.excluded).collect(),
        };
        all.into_iter().copied().filter(|key| self.is_revoked(key)).collect()
    }

    /// Returns whether `key` is a revoked node, or the operator key of a revoked founder.
    pub fn is_revoked(&self, key: &PublicKey) -> bool {
        match &self.roster {
            Some(roster) => {
                let origin = roster.origin();
                let is_revoked = |key| roster.revoked().contains(key);
                is_revoked(key) || (*key == origin.signer && is_revoked(&origin.founder))
            }
            None => self.keyring.iter().chain(&self.rivals).any(|it| it.excluded.contains(key)),
        }
    }

    /// Returns whether the roster, or else the keyring, lists `node` as a member.
    pub(crate) fn is_listed(&self, node: &PublicKey, now: u64) -> bool {
        match &self.roster {
            Some(roster) => roster.member(node, now).is_some(),
            None => self.keyring.as_ref().is_some_and(|it| it.members.contains(node)),
        }
    }

    /// Returns whether one of `proofs` is valid for a current or removed secret.
    pub fn is_proven(&self, caller: &PublicKey, proofs: &[MembershipProof]) -> bool {
        let wanted = self.wanted();
        wanted.all().chain(self.removed()).any(|network| self.proves(network, caller, proofs))
    }

    /// Returns whether a `Sync` request concerns this network, and not another network on the same
    /// endpoint.
    pub fn is_subject_of(&self, caller: &PublicKey, request: &SyncRequest) -> bool {
        self.roster.as_ref().is_some_and(|it| request.summary.roster == Some(it.id()))
            || self.is_proven(caller, request.proof.as_slice())
            || self.is_proven(caller, &request.more_proofs)
    }

    /// Returns whether `record` is signed for this network's roster.
    pub fn is_signed_for_roster(&self, record: &[u8]) -> bool {
        self.roster.as_ref().is_some_and(|it| SignedRecord::decode(it.id(), record).is_ok())
    }

    /// Returns this node's id.
    pub fn me(&self) -> PublicKey {
        self.me
    }

    fn proves(&self, network: &Network, caller: &PublicKey, proofs: &[MembershipProof]) -> bool {
        network.is_private() && proofs.iter().any(|it| network.admits(caller, &self.me, Some(it)))
    }

    /// Returns the keyrings that `caller` may have, the one in use first. No secret leaves the node
    /// in any other way.
    pub(super) fn keyrings_for(
        &self,
        caller: Caller<'_>,
        proofs: &[MembershipProof],
        now: u64,
    ) -> Result<impl Iterator<Item = &SignedKeyring>, Refusal> {
        let n_keyrings = match caller {
            Caller::Owner => usize::MAX,
            Caller::Peer { id, is_known } => match self.clearance(id, proofs, is_known, now)? {
                Clearance::Records => 0,
                // A rival has secrets that a caller with only the newest one must not learn.
                Clearance::Secrets if !self.is_listed(id, now) => 1,
                Clearance::Secrets => usize::MAX,
            },
        };
        Ok(self.keyring.iter().chain(&self.rivals).take(n_keyrings))
    }

    fn clearance(
        &self,
        caller: &PublicKey,
        proofs: &[MembershipProof],
        is_known: bool,
        now: u64,
    ) -> Result<Clearance, Refusal> {
        let proves = |network: &Network| self.proves(network, caller, proofs);
        let proven = self.networks.iter().rposition(|(network, _)| proves(network));
        let is_safe = |at: usize| at >= self.compromised().len();
        let is_live = |at: usize| self.networks[at].1 != SecretState::Removed;
        let clearance = match (&self.roster, &self.keyring, proven) {
            _ if self.is_revoked(caller) => None,
            // The caller's revocation has become void, but could become valid again, so the caller
            // gets no secrets.
            (Some(_), Some(keyring), _) if keyring.excluded.contains(caller) => {
                self.is_listed(caller, now).then_some(Clearance::Records)
            }
            (Some(_), ..) if self.is_listed(caller, now) => Some(Clearance::Secrets),
            (Some(_), Some(_), at) => {
                at.is_some_and(|at| is_safe(at) && is_live(at)).then_some(Clearance::Records)
            }
            (_, None, _) => self.wanted().all().any(proves).then_some(Clearance::Records),
            (None, Some(_), None) => None,
            (None, Some(keyring), Some(at)) => {
                // A caller that proves the newest secret cannot learn a newer one from the keyring.
                let is_newest = is_live(at) && !(at + 1..self.networks.len()).any(is_live);
                // Only the signer can be sure that no later keyring has removed the caller's
                // secret. Other nodes serve only the listed members, unless the list is full and
                // may omit some.
                let is_full = keyring.members.len() + keyring.excluded.len() >= MAX_MEMBERS;
                let may_be_unlisted = (self.is_signer && is_live(at)) || is_full;
                let is_entitled = is_newest
                    || self.is_listed(caller, now)
                    || (is_safe(at) && may_be_unlisted && is_known);
                match is_entitled {
                    true => Some(Clearance::Secrets),
                    false => (is_safe(at) && is_live(at)).then_some(Clearance::Records),
                }
            }
        };
        clearance.ok_or(Refusal::NotMember)
    }

    /// Authorizes a `Keyring` request, and returns the keyring if the caller may have it.
    pub fn tell(
        &self,
        caller: Caller<'_>,
        proof: Option<&MembershipProof>,
        now: u64,
    ) -> Result<Option<&SignedKeyring>, Refusal> {
        Ok(self.keyrings_for(caller, proof.copied().as_slice(), now)?.next())
    }

    /// Returns the `Sync` request for `server`: a pull if `is_pull`, and otherwise a notice, which
    /// only reports this node's summary.
    pub(crate) fn request(&self, server: &PublicKey, is_pull: bool, now: u64) -> SyncRequest {
        let wanted = self.wanted();
        let prove = |network: &Network| network.prove(&self.me, server);
        let buckets = || self.roster.as_ref().map(Roster::buckets).unwrap_or_default();
        // The id of a lost roster lets the server recognise a member whose secret is too old.
        let roster = self.admission.as_ref().map(|it| it.roster).filter(|_| is_pull);
        let mut own = self.summary();
        // A server omits the keyring that its caller has, but `merge_from` needs it as evidence.
        let has_closed = self.roster.as_ref().is_some_and(|it| it.has_closed_leases(now));
        if is_pull && has_closed && !self.is_listed(server, now) {
            own.keyrings = Summary::default().keyrings;
        }
        SyncRequest {
            proof: Some(prove(&wanted.used)),
            more_proofs: wanted.accepted.iter().chain(self.removed()).map(prove).collect(),
            summary: Summary { roster: own.roster.or(roster), ..own },
            buckets: is_pull.then(buckets),
        }
    }

    /// Authorizes a `Sync` request, and returns what the caller lacks and is entitled to.
    pub fn respond(
        &self,
        caller: Caller<'_>,
        request: &SyncRequest,
        now: u64,
    ) -> Result<SyncResponse, Refusal> {
        let proofs = [request.proof.as_slice(), &request.more_proofs].concat();
        let keyrings = self.keyrings_for(caller, &proofs, now)?;
        let (mut response, theirs) = (self.header(), request.summary);
        let is_foreign = theirs.roster.is_some() && theirs.roster != response.summary.roster;
        let Some(buckets) = request.buckets.as_ref().filter(|_| !is_foreign) else {
            return Ok(response);
        };
        if let Some(roster) = &self.roster
            && theirs.records != roster.digest()
        {
            response.records = roster.missing_from(buckets);
        }
        if theirs.keyrings != response.summary.keyrings {
            response.keyrings = keyrings.cloned().collect();
        }
        Ok(response)
    }

    /// Returns the whole roster and the keyrings for a caller whose join was confirmed, unless it
    /// has been revoked since.
    pub fn welcome(&self, id: &PublicKey, now: u64) -> Result<SyncResponse, Refusal> {
        let (summary, buckets) = (Summary::default(), Some(BucketDigests::default()));
        let request = SyncRequest { proof: None, more_proofs: Vec::new(), summary, buckets };
        self.respond(Caller::Peer { id, is_known: false }, &request, now)
    }

    /// Returns a response without records and keyrings.
    pub fn header(&self) -> SyncResponse {
        SyncResponse {
            summary: self.summary(),
            operators: self.operators(),
            unfinished: self.unfinished(),
            ..SyncResponse::default()
        }
    }
}

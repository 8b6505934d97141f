//! A crawl's state for one peer.

use std::collections::{BTreeMap, BTreeSet};

use id_proto::{
    SignedAnnouncement,
    iroh_base::{EndpointAddr, PublicKey, TransportAddr},
};

use crate::{
    AddressPolicy, AskError, FailKind,
    crawl::{
        dialled::{DialOutcome, Dialled, FailStage},
        frontier::{Number, Position},
        past::Recording,
        report::{Alone, CrawledPeer, MAX_VIA, PeerStatus, RejectReason, Told},
    },
    entry::{Candidate, Claims},
};

/// The progress of a crawl at one known peer.
#[derive(Debug, Clone)]
pub(super) struct Visit {
    /// The peer's report entry. Its status and `alone` counts are filled in at the end.
    pub(super) report: CrawledPeer,
    pub(super) number: Number,
    pub(super) seed_addrs: BTreeSet<TransportAddr>,
    pub(super) progress: Progress,
}

#[derive(Debug, Clone)]
pub(super) enum Progress {
    /// Not yet queried. Has a queue position if it is within the depth limit.
    Known(Option<Position>),
    /// A request is in flight.
    InFlight(Box<InFlight>),
    /// Queued for a retry.
    PutOff(Box<InFlight>),
    /// Answered or failed.
    Ended { is_cut_short: bool },
}

/// The state of a request, across attempts.
#[derive(Debug, Clone)]
pub(super) struct InFlight {
    pub(super) position: Position,
    /// Whether the request has freed its concurrency slot.
    pub(super) is_parked: bool,
    /// Whether this attempt has connected.
    pub(super) is_reached: bool,
    /// The counts of this attempt.
    pub(super) told: AttemptCounts,
    /// The peers listed by the previous attempt.
    pub(super) named_before: Numbers,
    /// The recorded edges of all attempts: the listed peer, and the entry's age in seconds.
    pub(super) ages_secs: Vec<(Number, u32)>,
    /// The error of the previous attempt.
    pub(super) failure: Option<AskError>,
    /// The recording of the response, if enabled and there is room.
    pub(super) recording: Option<Recording>,
}

impl InFlight {
    /// Creates the state for a first attempt.
    pub(super) fn new(position: Position, recording: Option<Recording>) -> Self {
        Self {
            position,
            is_parked: false,
            is_reached: false,
            told: AttemptCounts::default(),
            named_before: Numbers::default(),
            ages_secs: Vec::new(),
            failure: None,
            recording,
        }
    }
}

/// The counts of one attempt.
#[derive(Debug, Clone, Default)]
pub(super) struct AttemptCounts {
    /// Number of accepted entries.
    pub(super) n_entries: usize,
    /// The peers of the accepted entries.
    pub(super) named: Numbers,
    /// Number of other peers listed, including those dropped for lack of room.
    pub(super) n_others: u64,
    /// Number of rejected entries, by reason.
    pub(super) rejected: BTreeMap<RejectReason, u64>,
}

/// A bit set of peer numbers. Dense, because every response may list all peers.
#[derive(Debug, Clone, Default)]
pub(super) struct Numbers(Vec<u64>);

impl Numbers {
    /// Adds `number`, and returns whether it was new.
    pub(super) fn insert(&mut self, number: Number) -> bool {
        let (word, bit) = ((number / u64::BITS) as usize, 1 << (number % u64::BITS));
        if self.0.len() <= word {
            self.0.resize(word + 1, 0);
        }
        let is_new = self.0[word] & bit == 0;
        self.0[word] |= bit;
        is_new
    }

    /// Adds all of `others`.
    pub(super) fn extend(&mut self, others: &Self) {
        let len = self.0.len().max(others.0.len());
        self.0.resize(len, 0);
        self.0.iter_mut().zip(&others.0).for_each(|(word, other)| *word |= other);
    }

    pub(super) fn contains(&self, number: Number) -> bool {
        let word = self.0.get((number / u64::BITS) as usize);
        word.is_some_and(|word| word >> (number % u64::BITS) & 1 == 1)
    }

    /// Iterates in ascending order.
    pub(super) fn iter(&self) -> impl Iterator<Item = Number> {
        let words = (0..).step_by(u64::BITS as usize).zip(&self.0);
        words.flat_map(|(first, word)| {
            let word = *word;
            (0..u64::BITS).filter(move |bit| word >> bit & 1 == 1).map(move |bit| first + bit)
        })
    }
}

impl Visit {
    pub(super) fn new(
        id: PublicKey,
        number: Number,
        seed_addrs: BTreeSet<TransportAddr>,
        depth: u32,
    ) -> Self {
        let report = CrawledPeer {
            node_id: id,
            announcement: None,
            age: None,
            verified_age: None,
            status: PeerStatus::NotAsked,
            error: None,
            stage: None,
            dialled: Box::default(),
            attempts: 0,
            depth,
            via: Vec::new(),
            route: None,
            rejected: BTreeMap::new(),
            told: None,
        };
        Self { report, number, seed_addrs, progress: Progress::Known(None) }
    }

    pub(super) fn id(&self) -> &PublicKey {
        &self.report.node_id
    }

    pub(super) fn is_asking(&self) -> bool {
        matches!(self.progress, Progress::InFlight(_))
    }

    pub(super) fn in_flight_mut(&mut self) -> Option<&mut InFlight> {
        match &mut self.progress {
            Progress::InFlight(in_flight) => Some(in_flight),
            _ => None,
        }
    }

    /// Updates the recording's timestamp.
    pub(super) fn keep_time(&mut self, now_unix_secs: u64) {
        if let Some(recording) =
            self.in_flight_mut().and_then(|in_flight| in_flight.recording.as_mut())
        {
            recording.at_unix_secs = now_unix_secs;
        }
    }

    /// Returns the addresses that [`Self::dial`] has allowed, or `None` if it has forbidden all. The
    /// result is empty if none were announced, or if a hub is the only way; the transport then looks the
    /// peer up.
    pub(super) fn endpoint_addr(&self, policy: &AddressPolicy) -> Option<EndpointAddr> {
        let dialled = &self.report.dialled;
        let allowed = dialled.iter().filter(|it| it.outcome != DialOutcome::Forbidden);
        let addr = EndpointAddr::from_parts(*self.id(), allowed.map(|it| it.addr.clone()));
        (dialled.is_empty() || !addr.is_empty() || policy.has_hub()).then_some(addr)
    }

    /// Returns whether `entry` is identical to or older than the held announcement, and so needs no
    /// verification.
    pub(super) fn already_has(&self, entry: &Candidate) -> bool {
        let held = self.report.announcement.as_ref();
        held.is_some_and(|held| entry.claimed().seq < held.seq || entry.bytes() == held.bytes())
    }

    /// Keeps the newer announcement, with the tag set if that is unchanged, and returns it.
    pub(super) fn take_newer(&mut self, announcement: &SignedAnnouncement) -> &SignedAnnouncement {
        let held = self.report.announcement.get_or_insert_with(|| announcement.clone());
        if held.seq < announcement.seq {
            let complete = held.tag_set().and_then(|set| announcement.with_tag_set(set));
            *held = complete.unwrap_or_else(|| announcement.clone());
        }
        held
    }

    pub(super) fn named_by(&mut self, from: PublicKey, claims: Claims) {
        let report = &mut self.report;
        report.age = [report.age, Some(claims.age)].into_iter().flatten().min();
        let ages = [report.verified_age, claims.verified_age];
        report.verified_age = ages.into_iter().flatten().min();
        // `PublicKey` compares in constant time, which is too slow for every entry.
        let is_from = |id: &PublicKey| id.as_bytes() == from.as_bytes();
        let via = &report.via;
        if via.len() < MAX_VIA && !is_from(&report.node_id) && !via.iter().any(is_from) {
            // Most peers have few introducers, and `Vec`'s minimum capacity of four would dominate
            // their size.
            report.via.reserve_exact(1);
            report.via.push(from);
        }
    }

    /// Returns the summary of the peer's response, creating it if needed.
    pub(super) fn told(&mut self) -> &mut Told {
        self.report.told.get_or_insert(Told { n_peers: 0, alone: None })
    }

    /// Counts other peers listed by this attempt. The report keeps the maximum over attempts.
    pub(super) fn count_others(&mut self, n: u64) {
        let Progress::InFlight(in_flight) = &mut self.progress else { return };
        in_flight.told.n_others += n;
        let n_others = in_flight.told.n_others;
        let told = self.told();
        told.n_peers = told.n_peers.max(n_others);
    }

    /// Counts a rejected entry. The report keeps the maximum over attempts.
    pub(super) fn count_rejected(&mut self, reason: RejectReason) {
        let Progress::InFlight(in_flight) = &mut self.progress else { return };
        let n = in_flight.told.rejected.entry(reason).or_default();
        *n += 1;
        let most = self.report.rejected.entry(reason).or_default();
        *most = (*most).max(*n);
    }

    /// Returns the number of malformed or forged entries in this attempt.
    pub(super) fn n_forged(&mut self) -> u64 {
        let forged = [RejectReason::Malformed, RejectReason::BadSignature];
        let Some(in_flight) = self.in_flight_mut() else { return 0 };
        forged.iter().filter_map(|reason| in_flight.told.rejected.get(reason)).sum()
    }

    /// Adds the peer to its introducer's counts, if it has exactly one introducer.
    pub(super) fn count_alone(&self, by_introducer: &mut BTreeMap<PublicKey, Alone>) {
        if let (1.., [introducer]) = (self.report.depth, &self.report.via[..]) {
            let alone = by_introducer.entry(*introducer).or_default();
            alone.known += 1;
            if let Progress::Ended { is_cut_short: false } = &self.progress {
                alone.asked += 1;
                alone.failed += usize::from(self.report.status != PeerStatus::Answered);
            }
        }
    }

    /// Records the outcome. `is_reached` is whether the last attempt connected.
    pub(super) fn end(
        &mut self,
        outcome: Result<(), AskError>,
        is_reached: bool,
        is_cut_short: bool,
    ) {
        self.report.end(outcome, is_reached);
        self.progress = Progress::Ended { is_cut_short };
    }

    /// Converts the peer into its report entry, with the counts for peers that only it listed.
    pub(super) fn into_report(self, alone: Option<Alone>) -> CrawledPeer {
        let mut report = self.report;
        if let Progress::PutOff(in_flight) = self.progress
            && let Some(error) = in_flight.failure
        {
            report.end(Err(error), in_flight.is_reached);
        }
        if let Some(told) = &mut report.told {
            told.alone = alone;
        }
        report
    }
}

impl CrawledPeer {
    fn end(&mut self, outcome: Result<(), AskError>, is_reached: bool) {
        let stage = if is_reached { FailStage::Query } else { FailStage::Connect };
        self.stage = outcome.is_err().then_some(stage);
        self.status = if outcome.is_ok() { PeerStatus::Answered } else { PeerStatus::Failed };
        self.error = outcome.err();
    }
}

impl Visit {
    /// Records the addresses of a new dial, filtered by `allows`. Seed addresses are always
    /// allowed.
    pub(super) fn dial(&mut self, allows: impl Fn(&TransportAddr) -> bool) {
        let announced =
            self.report.announcement.iter().flat_map(|announcement| &announcement.addrs);
        let announced = announced.map(|addr| (addr, allows(addr)));
        let given = self.seed_addrs.iter().map(|addr| (addr, true));
        let addrs: BTreeMap<_, _> = announced.chain(given).collect();
        let dialled = addrs.into_iter().map(|(addr, is_allowed)| Dialled {
            addr: addr.clone(),
            outcome: if is_allowed { DialOutcome::Unknown } else { DialOutcome::Forbidden },
        });
        self.report.dialled = dialled.collect();
    }

    /// Records the connection's paths, including addresses found by lookup.
    pub(super) fn reached_by(&mut self, paths: Vec<TransportAddr>) {
        let mut dialled = std::mem::take(&mut self.report.dialled).into_vec();
        for addr in paths {
            let outcome = DialOutcome::Carried;
            match dialled.iter_mut().find(|dialled| dialled.addr == addr) {
                Some(dialled) => dialled.outcome = outcome,
                None => dialled.push(Dialled { addr, outcome }),
            }
        }
        self.report.dialled = dialled.into();
    }

    /// Marks the dialled addresses as failed.
    pub(super) fn not_reached(&mut self, kind: FailKind) {
        let open = self.report.dialled.iter_mut().filter(|it| it.outcome == DialOutcome::Unknown);
        open.for_each(|dialled| dialled.outcome = DialOutcome::Failed(kind));
    }
}

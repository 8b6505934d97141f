//! The crawl's driver, which connects the state machine to a transport and to the clocks.

mod builder;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
    time::Duration,
};

use futures::{
    FutureExt, StreamExt,
    future::{BoxFuture, join_all},
    stream::FuturesUnordered,
};
use id_proto::{PeersPage, SignedAnnouncement, iroh_base::PublicKey};
use iroh::EndpointAddr;

pub use self::builder::Crawler;
use crate::{
    AskError, FailKind,
    appraisal::Call,
    client::{
        Session,
        snapshot::{Report, Scope, TablePart, TableRequest},
    },
    clock::{self, Instant, sleep, sleep_until},
    crawl::{
        concurrency::ConcurrencyController,
        event::CrawlEvent,
        past::{Answer, Past, Use},
        report::{CrawlReport, CrawledPeer, StopReason},
        request::{NO_CONNECTION, PendingRequest, Step},
        silent_dials::SilentDials,
        slow_dial::SlowDialThreshold,
        state::{Ask, CrawlState},
    },
    transport::{Reply, Transport},
    verification::{CheckedPage, Checker},
};

/// A running crawl. It makes progress only while [`Crawl::next`] or [`Crawl::run`] is awaited.
/// Dropping it cancels all requests.
pub struct Crawl {
    state: CrawlState,
    past: Past,
    /// The call that this crawl continues, and the time that it had taken before.
    call: Option<Call>,
    waited: Duration,
    /// The start nodes that are asked for a report on their table, and their reports.
    reports: BTreeMap<PublicKey, Option<Report>>,
    /// An open connection to a start node, until its first request.
    session: Option<Session>,
    transport: Arc<dyn Transport>,
    /// One future for each request in flight, which yields its next step.
    in_flight: FuturesUnordered<BoxFuture<'static, Step>>,
    /// Undelivered events. No response is read while any are queued, so this holds at most the
    /// events of one page or cached response, and one for each peer.
    events: VecDeque<CrawlEvent>,
    started: Instant,
    deadline: Instant,
    ask_timeout: Duration,
    connect_timeout: Duration,
    /// Dials that are pending and still occupy a concurrency slot, by start time.
    dialling: BTreeSet<(Instant, PublicKey)>,
    /// The time of failure of each peer that awaits a retry.
    failed: BTreeMap<PublicKey, Instant>,
    checker: Checker,
    /// Number of pages that are being verified or queued for it.
    n_checking: usize,
    slow_dial: SlowDialThreshold,
    silent_dials: SilentDials,
    /// Whether every dial gets its whole timeout.
    is_patient: bool,
    pace: ConcurrencyController,
    /// The time of the last step of any request.
    last_step: Instant,
    /// The crawl's duration, once it has ended.
    took: Option<Duration>,
}

impl Crawl {
    /// Returns the next event, or `None` when the crawl has ended.
    ///
    /// Cancel safe. The crawl's timeout keeps running between calls, but takes effect only during
    /// one.
    pub async fn next(&mut self) -> Option<CrawlEvent> {
        loop {
            self.check_deadline();
            if let Some(event) = self.events.pop_front() {
                return Some(event);
            }
            if self.state.is_done() {
                return None;
            }
            self.start_requests();
            if self.events.is_empty() {
                self.wait().await;
            }
        }
    }

    /// Returns the current report entry for `peer`.
    ///
    /// Its status is final after [`CrawlEvent::Answered`] or [`CrawlEvent::Failed`]. Later
    /// responses may still extend its `via` or bring a newer announcement.
    pub fn peer(&self, peer: &PublicKey) -> Option<CrawledPeer> {
        self.state.peer(peer)
    }

    /// Returns the newest announcement of `peer` seen so far.
    pub fn announcement(&self, peer: &PublicKey) -> Option<&SignedAnnouncement> {
        self.state.announcement(peer)
    }

    /// Takes the recorded, possibly partial response of `peer`; see [`Crawler::keep_answers`].
    ///
    /// It is available once, after [`CrawlEvent::Answered`] or [`CrawlEvent::Failed`]. Cached
    /// responses are not recorded again.
    pub fn take_answer(&mut self, peer: &PublicKey) -> Option<Answer> {
        self.state.take_answer(peer)
    }

    /// Takes the call and the reports of [`Crawler::continue_from`].
    pub(crate) fn take_call(&mut self) -> Option<(Call, BTreeMap<PublicKey, Report>)> {
        let reports = std::mem::take(&mut self.reports).into_iter();
        let reports = reports.filter_map(|(peer, report)| Some((peer, report?)));
        Some((self.call.take()?, reports.collect()))
    }

    /// Runs the crawl to its end, and returns the report.
    pub async fn run(mut self) -> CrawlReport {
        while self.next().await.is_some() {}
        self.finish().await
    }

    /// Returns the report immediately. An unfinished crawl is marked [`StopReason::Interrupted`].
    pub async fn finish(mut self) -> CrawlReport {
        self.check_deadline();
        let took = self.took.unwrap_or_else(|| self.started.elapsed());
        self.state.finish(self.waited + took)
    }

    /// Ends the crawl if it has timed out or has no peers left to query.
    fn check_deadline(&mut self) {
        if Instant::now() >= self.deadline {
            self.events.extend(self.state.stop(StopReason::Timeout));
        }
        if self.state.is_done() && self.took.is_none() {
            self.took = Some(self.started.elapsed());
            self.in_flight.clear();
        }
    }

    fn start_requests(&mut self) {
        let n_threads = self.checker.n_threads();
        let is_checking_enough = |it: &Self| {
            it.n_checking >= n_threads && it.in_flight.len() >= REQUESTS_PER_THREAD * n_threads
        };
        while !is_checking_enough(self)
            && self.pace.has_credit()
            && let Some(Ask { peer, depth, attempt }) = self.state.poll()
        {
            if attempt > 1 {
                self.retry(peer);
                continue;
            }
            if let Some((_, Use::InsteadOfAsking)) = self.past.answer(&peer.id) {
                let step = Step::Recalled(peer.id);
                self.in_flight.push(Box::pin(std::future::ready(step)));
                continue;
            }
            self.events.push_back(CrawlEvent::Dialing { peer: peer.id, depth });
            self.send(peer, self.connect_timeout, depth > 0 && !self.is_patient);
        }
        if !self.state.is_busy() {
            self.pace.on_queue_empty();
        }
        let undialled = self.state.undialled();
        self.events.extend(undialled);
    }

    /// Retries a peer after the retry delay. The wait does not occupy a concurrency slot.
    fn retry(&mut self, peer: EndpointAddr) {
        self.events.push_back(CrawlEvent::AskedAgain { peer: peer.id });
        let connect_timeout = self.connect_timeout.min(RETRY_CONNECT_TIMEOUT);
        let failed = self.failed.remove(&peer.id);
        let rest = failed.map_or(Duration::ZERO, |at| RETRY_DELAY.saturating_sub(at.elapsed()));
        if rest.is_zero() {
            return self.send(peer, connect_timeout, false);
        }
        self.state.on_slow(peer.id);
        let step = sleep(rest).map(move |()| Step::RetryDue { peer, connect_timeout });
        self.in_flight.push(Box::pin(step));
    }

    fn send(&mut self, peer: EndpointAddr, connect_timeout: Duration, may_give_up: bool) {
        let wanted = TableRequest {
            scope: if self.reports.contains_key(&peer.id) { Scope::States } else { Scope::Entries },
            baseline: self.state.baseline(),
            session: self.session.take_if(|it| it.remote_id() == peer.id),
            reports_dial: may_give_up,
        };
        let request = PendingRequest {
            peer: peer.id,
            addr: peer.clone(),
            dials: wanted.session.is_none(),
            replies: self.transport.table(peer, wanted),
            started: Instant::now(),
            is_reached: false,
            connected_by: clock::deadline(connect_timeout.min(self.ask_timeout)),
            deadline: clock::deadline(self.ask_timeout),
        };
        self.pace.on_request();
        self.dialling.insert((request.started, request.peer));
        self.in_flight.push(Box::pin(request.step()));
    }

    /// Waits for the next step of any request, or for a timer.
    async fn wait(&mut self) {
        let slow_dial_deadline = self.slow_dial_deadline();
        let may_be_idle = !self.pace.has_credit() && self.n_checking == 0;
        let idle_at = if may_be_idle { self.last_step + FAR } else { self.deadline };
        let give_up_at = self.silent_dials.deadline(self.in_flight.len());
        tokio::select! {
            biased;
            () = sleep_until(self.deadline) => {}
            Some(step) = self.in_flight.next() => {
                if !step.is_underway() {
                    self.last_step = Instant::now();
                }
                let is_long = step.is_page();
                self.take(step);
                // Verifying a page takes milliseconds, so let other tasks on this thread run.
                if is_long {
                    tokio::task::yield_now().await;
                }
            }
            () = sleep_until(slow_dial_deadline.unwrap_or(self.deadline)) => self.park_slow_dials(),
            () = sleep_until(idle_at) => self.pace.end_slow_start(),
            () = sleep_until(give_up_at.unwrap_or(self.deadline)) => {
                give_up_at.into_iter().for_each(|at| self.give_up(at));
            }
        }
    }

    /// Fails the silent dials, which are all requests in flight.
    fn give_up(&mut self, deadline: Instant) {
        let Some(peers) = self.silent_dials.expire(deadline, Instant::now()) else { return };
        self.in_flight.clear();
        self.dialling.clear();
        for peer in peers {
            self.pace.on_slot_freed();
            self.recall(peer, Some(AskError::new(FailKind::Timeout, NO_CONNECTION)));
        }
    }

    /// Returns when the oldest pending dial frees its slot. That is postponed while other requests
    /// keep the crawl busy, since more concurrency would then only slow them.
    fn slow_dial_deadline(&self) -> Option<Instant> {
        let (longest, _) = self.dialling.first()?;
        Some((*longest + self.slow_dial.get()).max(self.last_step + IDLE))
    }

    /// Frees the concurrency slots of slow dials.
    fn park_slow_dials(&mut self) {
        let soon = self.slow_dial.get();
        while let Some((started, peer)) = self.dialling.first().copied()
            && started.elapsed() >= soon
        {
            self.dialling.pop_first();
            self.pace.on_slot_freed();
            self.state.on_slow(peer);
        }
    }

    fn take(&mut self, step: Step) {
        match step {
            Step::Reply { request, reply } => self.take_reply(request, reply),
            Step::Checked { request, page } => {
                self.n_checking -= 1;
                self.take_checked(request, page);
            }
            Step::Tags { peer, completed } => {
                self.state.on_tags(peer, &completed);
                self.events.extend(self.state.on_done(peer, Ok(())));
            }
            Step::Recalled(peer) => self.recall(peer, None),
            Step::RetryDue { peer, connect_timeout } => self.send(peer, connect_timeout, false),
        }
    }

    fn take_reply(
        &mut self,
        mut request: PendingRequest,
        reply: Option<Result<TablePart, AskError>>,
    ) {
        let from = request.peer;
        if !matches!(reply, Some(Ok(TablePart::Underway))) {
            self.dialling.remove(&(request.started, from));
            self.silent_dials.remove(&from);
        }
        match reply {
            Some(Ok(TablePart::Underway)) => {
                self.silent_dials.insert(from, Instant::now());
                self.continue_request(request);
            }
            Some(Ok(TablePart::Reply(Reply::Connected(route)))) => {
                request.is_reached = true;
                if request.dials {
                    self.slow_dial.record(request.started.elapsed());
                }
                self.silent_dials.record(request.started.elapsed().max(route.rtt));
                self.state.on_connected(from, route);
                self.continue_request(request);
            }
            Some(Ok(TablePart::Reply(Reply::Paths(addrs)))) => {
                self.state.on_paths(from, addrs);
                self.continue_request(request);
            }
            Some(Ok(TablePart::Reply(Reply::Page(page)))) => self.check(request, page),
            Some(Ok(TablePart::Reply(Reply::Vouched))) => {
                self.state.on_vouched(from);
                self.continue_request(request);
            }
            Some(Ok(TablePart::Held(entries))) => {
                self.events.extend(self.state.on_held(from, &entries, clock::unix_secs()));
                self.continue_request(request);
            }
            Some(Ok(TablePart::Report(report))) => {
                self.reports.insert(from, Some(*report));
                self.continue_request(request);
            }
            Some(Err(error)) => {
                self.pace.on_slot_freed();
                self.recall(from, Some(error));
            }
            None => {
                self.pace.on_slot_freed();
                if let Some(at_a_time) = self.pace.on_response(self.started.elapsed()) {
                    self.state.set_concurrency(at_a_time);
                }
                self.complete_tags(request.addr);
            }
        }
    }

    /// Requests the missing tags from a peer whose response is complete, and then ends its request.
    fn complete_tags(&mut self, addr: EndpointAddr) {
        let (peer, lacking) = (addr.id, self.state.request_tags(addr.id, &self.past));
        if lacking.is_empty() {
            return self.events.extend(self.state.on_done(peer, Ok(())));
        }
        let completed = self.transport.complete_tags(addr, lacking);
        self.in_flight
            .push(Box::pin(completed.map(move |completed| Step::Tags { peer, completed })));
    }

    /// Verifies a page: inline, or on another thread if it has many new entries.
    fn check(&mut self, request: PendingRequest, page: PeersPage) {
        let now = clock::unix_secs();
        if page.items().nth(MAX_INLINE_ENTRIES).is_none() {
            self.events.extend(self.state.on_page(request.peer, &page, now));
            return self.continue_request(request);
        }
        let page = self.state.look_at(&request.peer, page, now);
        if page.n_news() <= MAX_INLINE_ENTRIES {
            return self.take_checked(request, page.check());
        }
        // A peer's pages come one at a time, so a single long table would use only one thread.
        let n_parts = if self.in_flight.is_empty() { self.checker.n_threads() } else { 1 };
        let parts = page.split(n_parts.min(MAX_PARTS));
        let parts = join_all(parts.map(|part| self.checker.clone().run(|| part.check())));
        let checked = parts.map(|parts| parts.into_iter().reduce(CheckedPage::merge));
        let checked = checked.map(|page| page.expect("there is at least one thread"));
        self.n_checking += 1;
        self.in_flight.push(Box::pin(checked.map(|page| Step::Checked { request, page })));
    }

    fn take_checked(&mut self, request: PendingRequest, page: CheckedPage) {
        self.events.extend(self.state.on_checked_page(request.peer, page));
        self.continue_request(request);
    }

    fn continue_request(&mut self, request: PendingRequest) {
        match self.state.is_asking(&request.peer) {
            true => self.in_flight.push(Box::pin(request.step())),
            false => self.pace.on_slot_freed(),
        }
    }

    /// Ends the request to `peer`, applying its cached response if there is one.
    fn recall(&mut self, peer: PublicKey, failed: Option<AskError>) {
        let now = clock::unix_secs();
        let events = self.state.on_recalled(peer, &self.past, now, failed);
        if let [CrawlEvent::PutOff { peer, .. }] = events[..] {
            self.failed.insert(peer, Instant::now());
        }
        self.events.extend(events);
    }
}

/// Most entries verified inline. Origin: about two milliseconds if all are new, and most nodes know
/// fewer peers.
const MAX_INLINE_ENTRIES: usize = 32;

/// Most threads that share one page. Origin: each then has about [`MAX_INLINE_ENTRIES`].
const MAX_PARTS: usize = 8;

/// Most requests in flight for each verification thread while all threads are busy; more would only
/// queue in memory. Origin: a full page takes about 15 ms, so a peer 100 ms away responds before
/// the queue drains.
const REQUESTS_PER_THREAD: usize = 8;

/// Idle time after which slow dials may free their slots. Origin: with 16 concurrent requests,
/// responses arrive every millisecond or two.
const IDLE: Duration = Duration::from_millis(10);

/// Silence after which peers are assumed to be distant, ending slow start. Origin: 16 nearby peers
/// start to respond sooner, even on a busy machine.
const FAR: Duration = Duration::from_millis(40);

/// Minimum delay before a retry. Origin: nodes allow a caller one listing a second.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Cap on [`Limits::connect_timeout`] for a retry, so that a peer that has just died does not delay
/// the end of the crawl. Origin: it covers three flights of the handshake.
const RETRY_CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

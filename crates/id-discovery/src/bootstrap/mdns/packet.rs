//! The wire format and timers of mDNS queries and responses.
//!
//! The format is that of swarm-discovery, which iroh's own lookup uses. A response names an
//! instance of the network's service: the node id in base32. Ports are SRV records in the answer
//! section, and addresses are in the additional section. That crate ignores unicast-response
//! queries and cache-flush records, so neither is sent.

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use data_encoding::BASE32_NOPAD;
use id_proto::{iroh_base::PublicKey, limits::MAX_ADDRS};
use simple_dns::{
    CLASS, Name, Packet, PacketFlag, ParsingOptions, QCLASS, QTYPE, Question, ResourceRecord, TYPE,
    rdata::{A, AAAA, PTR, RData, SRV},
};

/// Maximum length of an accepted packet. Origin: RFC 6762, 17.
pub(crate) const MAX_LEN: usize = 9000;
/// The records' TTL. Origin: records are refreshed at 80 % of it, so partitions merge within 30 s.
/// RFC 6762 recommends 120 s for names that rarely change.
pub(super) const LIFETIME: Duration = Duration::from_secs(30);
/// Maximum number of questions and records in an accepted packet. Origin: our largest response has
/// 17. The parser trusts the header's counts, and two bytes can expand to 127 labels.
const MAX_ITEMS: u16 = 64;
/// Maximum number of SRV records read per packet. Origin: a response has at most one per IP
/// version.
const MAX_PORTS: usize = 8;

/// A packet that concerns the network's service.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Received {
    /// A query for the service's instances.
    Question,
    /// A response: peers, each with at most [`MAX_ADDRS`] addresses.
    Answer(BTreeMap<PublicKey, Vec<SocketAddr>>),
}

/// Encodes a query for the instances of `service`.
pub(super) fn question(service: &str) -> Option<Vec<u8>> {
    let mut packet = Packet::new_query(0);
    let (name, class) = (Name::new(service).ok()?, QCLASS::CLASS(CLASS::IN));
    packet.questions.push(Question::new(name, TYPE::PTR.into(), class, false));
    packet.build_bytes_vec().ok()
}

/// The name for service type enumeration. Origin: RFC 6763, 9.
const SERVICES: &str = "_services._dns-sd._udp.local";
/// Maximum number of services read per packet. Origin: a guess; a node offers one.
const MAX_SERVICES: usize = 8;

/// Encodes a service type enumeration query.
pub(super) fn enumeration_query() -> Option<Vec<u8>> {
    question(SERVICES)
}

/// Returns whether a packet is a service type enumeration query.
pub(super) fn is_enumeration_query(bytes: &[u8]) -> bool {
    read(bytes, SERVICES) == Some(Received::Question)
}

/// Encodes an enumeration response that lists `service`.
pub(super) fn service_record(service: &str) -> Option<Vec<u8>> {
    let mut packet = Packet::new_reply(0);
    packet.set_flags(PacketFlag::AUTHORITATIVE_ANSWER);
    packet.answers.push(record(name(SERVICES)?, RData::PTR(PTR(name(service)?))));
    packet.build_bytes_vec().ok()
}

/// Returns the service names of id networks in an enumeration response.
pub(super) fn services(bytes: &[u8]) -> Vec<String> {
    let Some(packet) = parse(bytes).filter(|it| it.has_flags(PacketFlag::RESPONSE)) else {
        return Vec::new();
    };
    let of_list = packet.answers.iter().filter(|it| it.name.to_string() == SERVICES);
    let listed = of_list.filter_map(|record| match &record.rdata {
        RData::PTR(PTR(service)) => Some(service.to_string()),
        _ => None,
    });
    listed
        .filter(|it| it.starts_with("_id-") && it.ends_with("._udp.local"))
        .take(MAX_SERVICES)
        .collect()
}

/// Encodes a response: `me` offers `service` at `addrs`.
pub(super) fn answer(service: &str, me: &PublicKey, addrs: &[SocketAddr]) -> Option<Vec<u8>> {
    let label = BASE32_NOPAD.encode(me.as_bytes()).to_ascii_lowercase();
    let instance = name(&format!("{label}.{service}"))?;
    let mut packet = Packet::new_reply(0);
    packet.set_flags(PacketFlag::AUTHORITATIVE_ANSWER);
    packet.answers.push(record(name(service)?, RData::PTR(PTR(instance.clone()))));
    let mut ports = BTreeMap::<u16, Vec<IpAddr>>::new();
    for addr in addrs {
        ports.entry(addr.port()).or_default().push(addr.ip());
    }
    for (port, ips) in ports {
        let target = name(&format!("{label}-{port}.local"))?;
        let srv = SRV { priority: 0, weight: 0, port, target: target.clone() };
        packet.answers.push(record(instance.clone(), RData::SRV(srv)));
        let address = |ip| match ip {
            IpAddr::V4(ip) => RData::A(A { address: ip.to_bits() }),
            IpAddr::V6(ip) => RData::AAAA(AAAA { address: ip.to_bits() }),
        };
        let records = ips.into_iter().map(|ip| record(target.clone(), address(ip)));
        packet.additional_records.extend(records);
    }
    packet.build_bytes_vec_compressed().ok()
}

/// Parses a packet. Returns `None` if it does not concern `service`.
pub(super) fn read(bytes: &[u8], service: &str) -> Option<Received> {
    let packet = parse(bytes)?;
    let service = Name::new(service).ok()?;
    if !packet.has_flags(PacketFlag::RESPONSE) {
        let is_ours = |question: &Question<'_>| {
            let is_type = matches!(question.qtype, QTYPE::TYPE(TYPE::PTR) | QTYPE::ANY);
            is_type && question.qname == service
        };
        return packet.questions.iter().any(is_ours).then_some(Received::Question);
    }
    let records = packet.answers.iter().chain(&packet.additional_records);
    let ports = records.filter_map(|record| match &record.rdata {
        RData::SRV(srv) => Some((instance_of(&record.name, &service)?, srv)),
        _ => None,
    });
    let mut found = BTreeMap::<PublicKey, Vec<SocketAddr>>::new();
    for (id, srv) in ports.take(MAX_PORTS) {
        let addrs = found.entry(id).or_default();
        let of_target = packet.additional_records.iter().filter(|it| it.name == srv.target);
        let ips = of_target.filter_map(|record| match record.rdata {
            RData::A(A { address }) => Some(IpAddr::V4(address.into())),
            RData::AAAA(AAAA { address }) => Some(IpAddr::V6(address.into())),
            _ => None,
        });
        let room = MAX_ADDRS.saturating_sub(addrs.len());
        addrs.extend(ips.map(|ip| SocketAddr::new(ip, srv.port)).take(room));
    }
    Some(Received::Answer(found)).filter(|received| *received != Received::Answer(BTreeMap::new()))
}

/// Parses a packet, unless its length or its header's counts exceed the limits.
fn parse(bytes: &[u8]) -> Option<Packet<'_>> {
    // Skip the id and flags, then read the counts of the four sections.
    let (_, counts) = bytes.get(..12)?.split_at(4);
    let counts = counts.as_chunks().0.iter().copied().map(u16::from_be_bytes);
    let n_items = counts.fold(0, u16::saturating_add);
    let is_bounded = bytes.len() <= MAX_LEN && n_items <= MAX_ITEMS;
    is_bounded.then(|| Packet::parse_with(bytes, ParsingOptions::new().mdns(true)).ok()).flatten()
}

/// Returns the node id in an instance name of `service`.
fn instance_of(name: &Name<'_>, service: &Name<'_>) -> Option<PublicKey> {
    let instance = name.without(service)?;
    instance.to_string().parse().ok()
}

fn name(text: &str) -> Option<Name<'static>> {
    Name::new(text).ok().map(Name::into_owned)
}

fn record<'a>(name: Name<'a>, rdata: RData<'a>) -> ResourceRecord<'a> {
    ResourceRecord::new(name, CLASS::IN, LIFETIME.as_secs() as u32, rdata)
}

/// Minimum interval between two queries, and between two responses. Origin: RFC 6762, 5.2 and 6.
const GAP: Duration = Duration::from_secs(1);
/// Range of the random delay of the first query and of responses. Origin: RFC 6762, 5.2 and 6.
const MIN_DELAY: Duration = Duration::from_millis(20);
const MAX_DELAY: Duration = Duration::from_millis(120);
/// Number of unsolicited responses at start and after an address change. Origin: RFC 6762, 8.3.
const ANNOUNCEMENTS: u32 = 2;
/// Number of other nodes' responses that suppress this node's. Origin: more than any node has
/// neighbours. Without it, a query among a thousand nodes causes a thousand packets.
const ENOUGH_ANSWERS: u32 = 16;

/// Sans-IO timers of one socket's queries and responses, following RFC 6762.
///
/// - Queries are sent at once, then after 1, 2, 4, 8 and 16 s (5.2), then at 80 % of the TTL. That
///   also refreshes this node's records, because it responds to its own queries.
/// - Another node's query replaces this node's (7.3), since responses are multicast.
/// - Responses are delayed randomly, and are at least a second apart (6).
#[derive(Debug)]
pub(super) struct Timing {
    query_at: Duration,
    n_queries: u32,
    answer_at: Option<Duration>,
    last_answer: Option<Duration>,
    /// The remaining unsolicited responses, which are never suppressed.
    n_announcements: u32,
    /// The number of other nodes' responses since the last query.
    n_responses: u32,
}

/// The packets to send now.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Due {
    pub(super) question: bool,
    pub(super) answer: bool,
}

impl Timing {
    /// Returns the timers of a socket opened at `now`. `spread` is a random number in 0..1.
    pub(super) fn new(now: Duration, spread: f64) -> Self {
        let first = now + delay(spread);
        Self {
            query_at: first,
            n_queries: 0,
            answer_at: Some(first),
            last_answer: None,
            n_announcements: ANNOUNCEMENTS,
            n_responses: 0,
        }
    }

    /// Returns the next deadline.
    pub(super) fn due(&self) -> Duration {
        self.answer_at.map_or(self.query_at, |at| at.min(self.query_at))
    }

    /// Schedules unsolicited responses after an address change.
    pub(super) fn announce(&mut self, now: Duration, spread: f64) {
        self.n_announcements = ANNOUNCEMENTS;
        self.answer_by(now + delay(spread));
    }

    /// Resets the query back-off.
    pub(super) fn restart_queries(&mut self, now: Duration, spread: f64) {
        self.n_queries = 0;
        self.query_at = now + delay(spread);
    }

    /// Handles a query, including a looped-back own one.
    pub(super) fn on_question(&mut self, now: Duration, spread: f64) {
        self.n_responses = 0;
        self.answer_by(now + delay(spread));
        self.query_at = self.query_at.max(now + wait(self.n_queries));
    }

    /// Counts another node's response.
    pub(super) fn on_answer(&mut self) {
        self.n_responses = self.n_responses.saturating_add(1);
    }

    /// Returns the packets that are due, and records them as sent.
    pub(super) fn take_due(&mut self, now: Duration) -> Due {
        let mut due = Due::default();
        if now >= self.query_at {
            due.question = true;
            self.n_queries = self.n_queries.saturating_add(1);
            self.query_at = now + wait(self.n_queries);
        }
        if self.answer_at.is_some_and(|at| now >= at) {
            due.answer = self.n_announcements > 0 || self.n_responses < ENOUGH_ANSWERS;
            self.n_announcements = self.n_announcements.saturating_sub(1);
            self.answer_at = (self.n_announcements > 0).then_some(now + GAP);
            self.last_answer = if due.answer { Some(now) } else { self.last_answer };
        }
        due
    }

    fn answer_by(&mut self, at: Duration) {
        let at = self.last_answer.map_or(at, |last| at.max(last + GAP));
        self.answer_at = Some(self.answer_at.map_or(at, |planned| planned.min(at)));
    }
}

/// Returns the interval after `n_queries` queries.
fn wait(n_queries: u32) -> Duration {
    let doubled = GAP * 2_u32.saturating_pow(n_queries.saturating_sub(1));
    doubled.min(LIFETIME * 4 / 5)
}

fn delay(spread: f64) -> Duration {
    MIN_DELAY + (MAX_DELAY - MIN_DELAY).mul_f64(spread.clamp(0.0, 1.0))
}

#[cfg(test)]
mod tests {
    use id_proto::iroh_base::SecretKey;
    use proptest::prelude::*;

    use super::*;

    const SERVICE: &str = "_id-316384d01f67._udp.local";

    fn id(seed: u8) -> PublicKey {
        SecretKey::from_bytes(&[seed; 32]).public()
    }

    fn addrs(all: &[&str]) -> Vec<SocketAddr> {
        all.iter().map(|addr| addr.parse().unwrap()).collect()
    }

    #[test]
    fn question_is_pinned() {
        let expected = [
            &[0, 0][..],               // id
            &[0, 0],                   // a question
            &[0, 1, 0, 0, 0, 0, 0, 0], // one question and nothing else
            b"\x10_id-316384d01f67\x04_udp\x05local\0",
            &[0, 12], // PTR
            &[0, 1],  // IN, by multicast
        ];
        assert_eq!(question(SERVICE).unwrap(), expected.concat());
        assert_eq!(read(&expected.concat(), SERVICE), Some(Received::Question));
    }

    /// Unicast DNS allows one question, but mDNS responders and reflectors combine several.
    #[test]
    fn question_is_found_among_others() {
        let [mut packet, ours] = ["_http._tcp.local", SERVICE].map(|it| question(it).unwrap());
        packet[5] = 2;
        packet.extend(&ours[12..]);
        assert_eq!(read(&packet, SERVICE), Some(Received::Question));
    }

    #[test]
    fn response_round_trip() {
        let announced = addrs(&["192.0.2.1:7", "192.0.2.2:7", "[2001:db8::1]:8"]);
        let packet = answer(SERVICE, &id(1), &announced).unwrap();
        assert_eq!(read(&packet, SERVICE), Some(Received::Answer([(id(1), announced)].into())));
        assert_eq!(read(&packet, "_id-000000000000._udp.local"), None);
        let parsed = parse(&packet).unwrap();
        // swarm-discovery depends on both.
        assert!(parsed.answers.iter().any(|record| matches!(record.rdata, RData::SRV(_))));
        assert!(parsed.additional_records.iter().all(|record| !record.cache_flush));
    }

    #[test]
    fn service_enumeration_round_trip() {
        let question = enumeration_query().unwrap();
        assert!(is_enumeration_query(&question) && read(&question, SERVICE).is_none());
        let listed = service_record(SERVICE).unwrap();
        assert_eq!(services(&listed), [SERVICE]);
        assert!(!is_enumeration_query(&listed) && read(&listed, SERVICE).is_none());
        assert_eq!(services(&service_record("_http._tcp.local").unwrap()), [""; 0]);
        assert_eq!(services(&question), [""; 0]);
    }

    #[test]
    fn excessive_counts_are_rejected_before_parsing() {
        let mut packet = question(SERVICE).unwrap();
        packet[4..6].copy_from_slice(&(MAX_ITEMS + 1).to_be_bytes());
        assert!(parse(&packet).is_none());
        packet[4..12].fill(255);
        assert!(parse(&packet).is_none() && parse(&packet[..11]).is_none());
    }

    #[test]
    fn many_addresses_are_bounded() {
        let many: Vec<_> = (1..60).map(|n| SocketAddr::from(([192, 0, 2, n], 7))).collect();
        let Some(Received::Answer(found)) = read(&answer(SERVICE, &id(1), &many).unwrap(), SERVICE)
        else {
            panic!("it is an answer");
        };
        assert_eq!(found[&id(1)], many[..MAX_ADDRS]);
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_do_not_panic(bytes in proptest::collection::vec(any::<u8>(), 0..600)) {
            let _ = (read(&bytes, SERVICE), services(&bytes), is_enumeration_query(&bytes));
        }

        #[test]
        fn corrupt_responses_stay_bounded(at in 0_usize..200, byte: u8) {
            let mut packet = answer(SERVICE, &id(1), &addrs(&["192.0.2.1:7"])).unwrap();
            let at = at % packet.len();
            packet[at] = byte;
            if let Some(Received::Answer(found)) = read(&packet, SERVICE) {
                prop_assert!(found.values().all(|addrs| addrs.len() <= MAX_ADDRS));
            }
        }
    }
}

#[cfg(test)]
mod timing_tests {
    use super::*;

    const T: Duration = Duration::from_secs(1000);

    /// Runs until `end`, and calls `on_sent` at each deadline.
    fn run(
        timing: &mut Timing,
        end: Duration,
        mut on_sent: impl FnMut(&mut Timing, Duration, Due),
    ) {
        while timing.due() < end {
            let now = timing.due();
            let due = timing.take_due(now);
            on_sent(timing, now, due);
        }
    }

    fn gaps(times: &[Duration]) -> Vec<u64> {
        times.windows(2).map(|pair| (pair[1] - pair[0]).as_secs()).collect()
    }

    #[test]
    fn queries_back_off() {
        let mut timing = Timing::new(T, 0.0);
        let mut asked = Vec::new();
        run(&mut timing, T + Duration::from_secs(110), |timing, now, due| {
            if due.question {
                asked.push(now);
                // The query loops back.
                timing.on_question(now, 0.5);
            }
        });
        assert_eq!(asked[0], T + MIN_DELAY);
        assert_eq!(gaps(&asked), [1, 2, 4, 8, 16, 24, 24, 24]);
    }

    #[test]
    fn responses_are_limited_to_one_per_second() {
        let mut timing = Timing::new(T, 0.0);
        let mut answered = Vec::new();
        for tenth in 0..100 {
            let now = T + tenth * Duration::from_millis(100);
            timing.on_question(now, 1.0);
            if timing.take_due(now).answer {
                answered.push(now);
            }
        }
        assert!(answered.len() >= 5, "{answered:?}");
        assert!(answered.windows(2).all(|pair| pair[1] - pair[0] >= GAP), "{answered:?}");
    }

    #[test]
    fn start_and_address_change_announce_twice() {
        let mut timing = Timing::new(T, 0.0);
        let mut answered = Vec::new();
        run(&mut timing, T + Duration::from_secs(10), |_, now, due| {
            answered.extend(due.answer.then_some(now));
        });
        assert_eq!(gaps(&answered), [1]);
        timing.announce(T + Duration::from_secs(10), 0.0);
        run(&mut timing, T + Duration::from_secs(20), |_, now, due| {
            answered.extend(due.answer.then_some(now));
        });
        assert_eq!(gaps(&answered), [1, 9, 1]);
    }

    #[test]
    fn duplicate_query_is_suppressed() {
        let mut timing = Timing::new(T, 1.0);
        timing.on_question(T, 0.0);
        assert!(!timing.take_due(T + MAX_DELAY).question);
        assert!(timing.take_due(T + GAP).question);
    }

    #[test]
    fn response_is_suppressed_after_enough_others() {
        let mut timing = Timing::new(T, 0.0);
        run(&mut timing, T + Duration::from_secs(10), |_, _, _| {});
        let now = T + Duration::from_secs(10);
        timing.on_question(now, 1.0);
        (0..ENOUGH_ANSWERS).for_each(|_| timing.on_answer());
        assert_eq!(timing.take_due(now + MAX_DELAY), Due::default());
    }
}

//! The names of the zone, and the responses to queries for them. Sans-IO.

use std::{fmt, net::IpAddr};

use data_encoding::BASE32_NOPAD;
use hickory_proto::{
    op::{Edns, Header, Message, MessageType, OpCode, ResponseCode},
    rr::{
        DNSClass, Name, RData, Record, RecordType,
        rdata::{NS, SOA, SRV},
    },
    serialize::binary::BinDecodable,
};
use id_proto::{
    iroh_base::PublicKey,
    services::{IpVersions, Principal, ServiceName},
};

/// Records may not be cached, because health changes at any time.
const TTL: u32 = 0;
/// Maximum length of a UDP response without EDNS. Origin: RFC 1035.
const MIN_PAYLOAD: usize = 512;
const MAX_LABEL_LEN: usize = 63;

/// The zone `TOPIC.internal`.
#[derive(Debug)]
pub struct Zone {
    label: String,
}

/// A name whose records depend on the network's state.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Subject {
    /// A member, by name or id, and the versions of its addresses.
    Member(String, IpVersions),
    Service(ServiceName, Option<Principal>),
}

/// The state of a query's subject.
#[derive(Debug)]
pub enum Found {
    /// The name does not exist.
    Nothing,
    /// The node has no complete table yet, or is still verifying the addresses.
    NotReady,
    /// The name exists, and these members are up.
    Hosts(Vec<Host>),
}

/// A member in a response.
#[derive(Debug)]
pub struct Host {
    pub(super) id: PublicKey,
    /// The name in the roster.
    pub(super) name: Option<String>,
    pub(super) port: u16,
    pub(super) ip_versions: IpVersions,
    /// Verified addresses of these versions, best first.
    pub(super) ips: Vec<IpAddr>,
}

#[derive(Debug)]
enum Meaning {
    Error(ResponseCode),
    Apex,
    /// A name that only has names below it.
    Branch,
    Leaf(Subject),
}

/// A query that gets a response.
#[derive(Debug)]
pub struct Query<'a> {
    zone: &'a Zone,
    message: Message,
    meaning: Meaning,
}

impl fmt::Display for Zone {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.internal", self.label)
    }
}

impl Zone {
    /// Names the zone after the ASCII letters and digits of a topic, with hyphens for the rest.
    pub fn of_topic(topic: &str) -> Self {
        let words = topic.split(|c: char| !c.is_ascii_alphanumeric()).filter(|it| !it.is_empty());
        let mut label = words.collect::<Vec<_>>().join("-").to_ascii_lowercase();
        label.truncate(MAX_LABEL_LEN);
        Self { label: if label.is_empty() { "id" } else { label.trim_end_matches('-') }.to_owned() }
    }

    /// Parses a query. Returns `None` for a message that must be ignored, such as a response.
    pub fn parse(&self, bytes: &[u8]) -> Option<Query<'_>> {
        let header =
            Header::from_bytes(bytes).ok().filter(|it| it.message_type == MessageType::Query)?;
        let mut message = Message::from_vec(bytes)
            .unwrap_or_else(|_| Message::new(header.id, MessageType::Query, header.op_code));
        if message.queries.len() != 1 {
            message.queries.clear();
        }
        let meaning = match message.queries.first() {
            _ if message.op_code != OpCode::Query => Meaning::Error(ResponseCode::NotImp),
            _ if message.version() != 0 => Meaning::Error(ResponseCode::BADVERS),
            None => Meaning::Error(ResponseCode::FormErr),
            Some(it) if it.query_class != DNSClass::IN => Meaning::Error(ResponseCode::Refused),
            Some(it) if matches!(it.query_type, RecordType::AXFR | RecordType::IXFR) => {
                Meaning::Error(ResponseCode::Refused)
            }
            Some(it) => self.meaning(&it.name).unwrap_or(Meaning::Error(ResponseCode::NXDomain)),
        };
        Some(Query { zone: self, message, meaning })
    }

    fn meaning(&self, name: &Name) -> Option<Meaning> {
        let lower = |label| String::from_utf8_lossy(label).to_ascii_lowercase();
        let labels: Vec<_> = name.iter().map(lower).collect();
        let labels: Vec<_> = labels.iter().map(String::as_str).collect();
        let Some(labels) = labels.strip_suffix(&[&self.label, "internal"]) else {
            return Some(Meaning::Error(ResponseCode::Refused));
        };
        let service = |name: &str, invitation: Option<&str>| {
            let hosts = invitation.map(|it| Principal::Invitation(it.to_owned()));
            Some(Meaning::Leaf(Subject::Service(name.parse().ok()?, hosts)))
        };
        let member = |name: &[&str], versions| {
            Some(Meaning::Leaf(Subject::Member(name.join("."), versions)))
        };
        match *labels {
            [] => Some(Meaning::Apex),
            ["node" | "ipv4" | "ipv6" | "service"] => Some(Meaning::Branch),
            [ref name @ .., "node"] => member(name, IpVersions::Both),
            [ref name @ .., "ipv4"] => member(name, IpVersions::V4),
            [ref name @ .., "ipv6"] => member(name, IpVersions::V6),
            [label, "service"] if label.starts_with('_') => Some(Meaning::Branch),
            [name, "service"] => service(name, None),
            [first, second, "service"] => match (first.strip_prefix('_'), second.strip_prefix('_'))
            {
                (Some(name), Some("tcp")) => service(name, None),
                (Some(name), Some(invitation)) => service(name, Some(invitation)),
                _ => service(second, Some(first)),
            },
            _ => None,
        }
    }

    /// Returns a member's DNS name. It is based on the member's name if that is a valid host name,
    /// and on its id otherwise. Clients resolve an SRV target themselves, so a backend with one IP
    /// version gets a name that has only that version.
    fn name_of(&self, host: &Host) -> Name {
        let is_usable = |name: &&String| {
            let is_label = |it: &str| it.parse::<ServiceName>().is_ok();
            name.split('.').all(is_label) && name.parse::<PublicKey>().is_err()
        };
        let branch = match host.ip_versions {
            IpVersions::V4 => "ipv4",
            IpVersions::V6 => "ipv6",
            IpVersions::Both | IpVersions::None => "node",
        };
        let below =
            |name: &str| parse_name(&format!("{}.{branch}.{self}", name.to_ascii_lowercase()));
        let name = host.name.as_ref().filter(is_usable).and_then(|it| below(it));
        name.or_else(|| below(&BASE32_NOPAD.encode(host.id.as_bytes()))).unwrap_or_default()
    }

    fn apex(&self) -> Name {
        parse_name(&self.to_string()).unwrap_or_default()
    }

    fn soa(&self) -> Record {
        let mailbox = parse_name("nobody.invalid").unwrap_or_default();
        let soa = SOA::new(self.apex(), mailbox, 1, 3600, 600, 86400, TTL);
        record(self.apex(), RData::SOA(soa))
    }
}

impl Query<'_> {
    pub(super) fn subject(&self) -> Option<&Subject> {
        match &self.meaning {
            Meaning::Leaf(subject) => Some(subject),
            _ => None,
        }
    }

    /// Returns whether a host with this address would be in the answer.
    pub(super) fn is_answered_by(&self, ip: IpAddr) -> bool {
        match self.message.queries.first().map(|it| it.query_type) {
            Some(RecordType::A) => ip.is_ipv4(),
            Some(RecordType::AAAA) => ip.is_ipv6(),
            other => matches!(other, Some(RecordType::SRV | RecordType::ANY)),
        }
    }

    /// Encodes the response. `udp` is the server's limit on its length, or `None` for TCP.
    pub fn respond(&self, found: &Found, udp: Option<usize>) -> Option<Vec<u8>> {
        let (code, hosts) = match (&self.meaning, found) {
            (Meaning::Error(code), _) => (*code, &[][..]),
            (Meaning::Apex | Meaning::Branch, _) => (ResponseCode::NoError, &[][..]),
            (_, Found::Nothing) => (ResponseCode::NXDomain, &[][..]),
            (_, Found::NotReady) => (ResponseCode::ServFail, &[][..]),
            (_, Found::Hosts(hosts)) => (ResponseCode::NoError, &hosts[..]),
        };
        let hosts: Vec<_> = hosts.iter().filter(|it| !it.ips.is_empty()).collect();
        let offered = self.message.max_payload().into();
        let limit = udp.map_or(u16::MAX.into(), |limit| limit.min(offered).max(MIN_PAYLOAD));
        let mut n_hosts = hosts.len();
        loop {
            let mut reply = self.reply(code, &hosts[..n_hosts]);
            reply.metadata.truncation = n_hosts < hosts.len();
            let bytes = reply.to_vec().ok()?;
            if bytes.len() <= limit {
                return Some(bytes);
            }
            n_hosts = n_hosts.checked_sub(1)?.min(n_hosts * limit / bytes.len());
        }
    }

    fn reply(&self, code: ResponseCode, hosts: &[&Host]) -> Message {
        let mut reply = Message::error_msg(self.message.id, self.message.op_code, code);
        reply.metadata.recursion_desired = self.message.recursion_desired;
        reply.queries.clone_from(&self.message.queries);
        reply.edns = self.message.edns.as_ref().map(|theirs| {
            let mut ours = Edns::new();
            ours.set_max_payload(super::MAX_DATAGRAM_LEN as u16);
            ours.set_dnssec_ok(theirs.flags().dnssec_ok);
            ours
        });
        if let (ResponseCode::NoError | ResponseCode::NXDomain, [question]) =
            (code, &self.message.queries[..])
        {
            reply.metadata.authoritative = true;
            self.answer(&mut reply, &question.name, question.query_type, hosts);
            if reply.answers.is_empty() {
                reply.authorities.push(self.zone.soa());
            }
        }
        reply
    }

    fn answer(&self, reply: &mut Message, name: &Name, kind: RecordType, hosts: &[&Host]) {
        let records = match (&self.meaning, kind) {
            (Meaning::Apex, _) => {
                vec![self.zone.soa(), record(name.clone(), RData::NS(NS(self.zone.apex())))]
            }
            (Meaning::Leaf(Subject::Service(..)), RecordType::SRV) => {
                let srv = |host: &&Host| {
                    let target = self.zone.name_of(host);
                    reply.additionals.extend(addresses(&target, host));
                    record(name.clone(), RData::SRV(SRV::new(1, 1, host.port, target)))
                };
                hosts.iter().map(srv).collect()
            }
            _ => hosts.iter().flat_map(|host| addresses(name, host)).collect(),
        };
        for record in records {
            let is_wanted = kind == RecordType::ANY || kind == record.record_type();
            if is_wanted && !reply.answers.iter().any(|it| it.data == record.data) {
                reply.answers.push(record);
            }
        }
    }
}

/// Returns records for the best address of each family only, so that a host with several addresses
/// does not attract more clients than the others.
fn addresses(name: &Name, host: &Host) -> Vec<Record> {
    let best = [true, false].map(|is_v4| host.ips.iter().find(|ip| ip.is_ipv4() == is_v4));
    best.into_iter().flatten().map(|ip| record(name.clone(), (*ip).into())).collect()
}

fn record(name: Name, data: RData) -> Record {
    Record::from_rdata(name, TTL, data)
}

/// Returns the name with these labels, unless it is too long.
fn parse_name(text: &str) -> Option<Name> {
    Name::from_labels(text.split('.').map(str::as_bytes)).ok()
}

#[cfg(test)]
mod tests {
    use hickory_proto::op::Query as Question;

    use super::*;
    use crate::services::access::tests::member;

    fn message(name: &str, kind: RecordType) -> Message {
        let mut message = Message::new(7, MessageType::Query, OpCode::Query);
        message.add_query(Question::query(parse_name(name).unwrap(), kind));
        message
    }

    fn query(name: &str, kind: RecordType) -> Vec<u8> {
        message(name, kind).to_vec().unwrap()
    }

    fn host(n: u8, name: &str) -> Host {
        let ips = vec![[10, 0, 0, n].into(), [10, 0, 1, n].into(), [n; 16].into()];
        let (id, name) = (member(n, "", "").id, Some(name.to_owned()));
        Host { id, name, port: 80, ip_versions: IpVersions::Both, ips }
    }

    #[test]
    fn response_codes_follow_the_tree_of_names() {
        let (zone, found) = (Zone::of_topic("My Office!"), Found::Hosts(vec![host(1, "ash")]));
        for (name, kind, code, n_answers) in [
            ("example.org", RecordType::A, ResponseCode::Refused, 0),
            ("ash.node.other.internal", RecordType::A, ResponseCode::Refused, 0),
            ("my-office.internal", RecordType::SOA, ResponseCode::NoError, 1),
            ("my-office.internal", RecordType::NS, ResponseCode::NoError, 1),
            ("my-office.internal", RecordType::ANY, ResponseCode::NoError, 2),
            ("ash.node.my-office.internal", RecordType::SSHFP, ResponseCode::NoError, 0),
            ("ash.node.my-office.internal", RecordType::Unknown(1000), ResponseCode::NoError, 0),
            ("service.my-office.internal", RecordType::A, ResponseCode::NoError, 0),
            ("_tcp.service.my-office.internal", RecordType::A, ResponseCode::NoError, 0),
            ("ash.my-office.internal", RecordType::A, ResponseCode::NXDomain, 0),
            ("ASH.Node.My-Office.internal", RecordType::A, ResponseCode::NoError, 1),
            ("ash.node.my-office.internal", RecordType::SRV, ResponseCode::NoError, 0),
            ("web.service.my-office.internal", RecordType::AAAA, ResponseCode::NoError, 1),
            ("_web._tcp.service.my-office.internal", RecordType::SRV, ResponseCode::NoError, 1),
        ] {
            let bytes = zone.parse(&query(name, kind)).unwrap().respond(&found, None).unwrap();
            let reply = Message::from_vec(&bytes).unwrap();
            assert_eq!(
                (reply.id, reply.response_code, reply.answers.len()),
                (7, code, n_answers),
                "{name}"
            );
            assert_eq!(
                reply.authorities.is_empty(),
                n_answers > 0 || code == ResponseCode::Refused
            );
            assert!(zone.parse(&bytes).is_none(), "a response gets none");
        }
    }

    /// The queries are those of RFC 8906, section 8.
    #[test]
    fn unknown_flags_versions_and_opcodes_get_their_codes() {
        let zone = Zone::of_topic("a");
        let respond = |query: &[u8]| {
            let bytes = zone.parse(query).unwrap().respond(&Found::Nothing, None).unwrap();
            Message::from_vec(&bytes).unwrap()
        };
        let mut with_z = query("a.internal", RecordType::SOA);
        with_z[3] |= 0x40;
        assert_eq!(respond(&with_z).answers.len(), 1);
        let reply = respond(&[0, 7, 15 << 3, 0, 0, 0, 0, 0, 0, 0, 0, 0]);
        assert_eq!(
            (reply.op_code, reply.response_code),
            (OpCode::Unknown(15), ResponseCode::NotImp)
        );
        for (version, code) in [(0, 0), (1, 16)] {
            let mut message = message("a.internal", RecordType::SOA);
            message.edns.insert(Edns::new()).set_version(version).set_dnssec_ok(true);
            let reply = respond(&message.to_vec().unwrap());
            assert_eq!((u16::from(reply.response_code), reply.version()), (code, 0));
            assert!(reply.queries.len() == 1 && reply.edns.unwrap().flags().dnssec_ok);
        }
    }

    #[test]
    fn omitted_hosts_are_marked_as_truncation() {
        let (zone, query) = (Zone::of_topic("a"), query("web.service.a.internal", RecordType::SRV));
        for (n, udp) in
            [0, 1, 3, 4, 5, 6, 128].into_iter().flat_map(|n| [(n, None), (n, Some(1232))])
        {
            let found = Found::Hosts((0..n).map(|n| host(n, &format!("h{n}"))).collect());
            let bytes = zone.parse(&query).unwrap().respond(&found, udp).unwrap();
            let reply = Message::from_vec(&bytes).unwrap();
            let is_whole = reply.answers.len() == usize::from(n);
            assert!(if udp.is_some() { bytes.len() <= 512 } else { is_whole });
            assert_eq!(reply.truncation, !is_whole);
            assert_eq!(reply.additionals.len(), 2 * reply.answers.len());
        }
    }

    #[test]
    fn target_has_the_ip_versions_of_the_backend() {
        let zone = Zone::of_topic("a");
        for (ip_versions, expected) in [
            (IpVersions::Both, "ash.node.a.internal."),
            (IpVersions::V4, "ash.ipv4.a.internal."),
            (IpVersions::V6, "ash.ipv6.a.internal."),
        ] {
            let target = zone.name_of(&Host { ip_versions, ..host(1, "ash") });
            assert_eq!(target.to_string(), expected);
            let Some(Meaning::Leaf(subject)) = zone.meaning(&target) else { panic!() };
            assert_eq!(subject, Subject::Member("ash".into(), ip_versions));
        }
    }

    #[test]
    fn target_falls_back_to_the_id() {
        let zone = Zone::of_topic("a");
        let of_other = BASE32_NOPAD.encode(host(2, "").id.as_bytes());
        for name in ["Bob's laptop", "a..b", &of_other] {
            let target = zone.name_of(&host(1, name));
            let Some(Meaning::Leaf(Subject::Member(id, _))) = zone.meaning(&target) else {
                panic!()
            };
            assert_eq!(id.parse::<PublicKey>().unwrap(), host(1, name).id);
        }
    }
}

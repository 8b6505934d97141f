//! The names of the zone, and the responses to queries for them. Sans-IO.

use std::{fmt, net::IpAddr};

use data_encoding::BASE32_NOPAD;
use id_proto::{
    iroh_base::PublicKey,
    services::{Principal, ServiceName},
};
use simple_dns::{
    CLASS, Name, OPCODE, Packet, PacketFlag, QCLASS, QTYPE, RCODE, ResourceRecord, TYPE,
    header_buffer,
    rdata::{OPT, RData, SOA, SRV},
};

/// Records may not be cached, because health changes at any time.
const TTL: u32 = 0;
/// Maximum length of a UDP response without EDNS. Origin: RFC 1035.
const MIN_PAYLOAD: usize = 512;
const HEADER_LEN: usize = 12;
const MAX_LABEL_LEN: usize = 63;

/// The zone `TOPIC.internal`.
#[derive(Debug)]
pub struct Zone {
    label: String,
}

/// A name whose records depend on the network's state.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Subject {
    /// A member, by name or id.
    Member(String),
    Service(ServiceName, Option<Principal>),
}

/// The state of a query's subject.
#[derive(Debug)]
pub enum Found {
    /// The name does not exist.
    Nothing,
    /// The node has no complete table yet.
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
    /// Verified addresses, best first.
    pub(super) ips: Vec<IpAddr>,
}

#[derive(Debug)]
enum Meaning {
    Error(RCODE),
    Apex,
    /// A name that only has names below it.
    Branch,
    Leaf(Subject),
}

/// A query that gets a response.
#[derive(Debug)]
pub struct Query<'a> {
    zone: &'a Zone,
    packet: Packet<'a>,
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
    pub fn parse<'a>(&'a self, bytes: &'a [u8]) -> Option<Query<'a>> {
        if bytes.len() < HEADER_LEN || header_buffer::has_flags(bytes, PacketFlag::RESPONSE).ok()? {
            return None;
        }
        let packet = Packet::parse(bytes).ok().filter(|it| it.questions.len() == 1);
        let packet = packet.unwrap_or(Packet::new_query(header_buffer::id(bytes).ok()?));
        let meaning = match packet.questions.first() {
            None => Meaning::Error(RCODE::FormatError),
            _ if packet.opcode() != OPCODE::StandardQuery => Meaning::Error(RCODE::NotImplemented),
            Some(it) if it.qclass != QCLASS::CLASS(CLASS::IN) => Meaning::Error(RCODE::Refused),
            Some(it) if matches!(it.qtype, QTYPE::AXFR | QTYPE::IXFR) => {
                Meaning::Error(RCODE::Refused)
            }
            Some(it) => self.meaning(&it.qname).unwrap_or(Meaning::Error(RCODE::NameError)),
        };
        Some(Query { zone: self, packet, meaning })
    }

    fn meaning(&self, name: &Name<'_>) -> Option<Meaning> {
        let lower = |label| String::from_utf8_lossy(label).to_ascii_lowercase();
        let labels: Vec<_> = name.as_bytes().map(lower).collect();
        let labels: Vec<_> = labels.iter().map(String::as_str).collect();
        let Some(labels) = labels.strip_suffix(&[&self.label, "internal"]) else {
            return Some(Meaning::Error(RCODE::Refused));
        };
        let service = |name: &str, invitation: Option<&str>| {
            let hosts = invitation.map(|it| Principal::Invitation(it.to_owned()));
            Some(Meaning::Leaf(Subject::Service(name.parse().ok()?, hosts)))
        };
        match *labels {
            [] => Some(Meaning::Apex),
            ["node" | "service"] => Some(Meaning::Branch),
            [ref name @ .., "node"] => Some(Meaning::Leaf(Subject::Member(name.join(".")))),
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

    /// Returns the name of a member: its own if that is a host name, or else its id.
    fn name_of(&self, host: &Host) -> Name<'static> {
        let is_usable = |name: &&String| {
            let is_label = |it: &str| it.parse::<ServiceName>().is_ok();
            name.split('.').all(is_label) && name.parse::<PublicKey>().is_err()
        };
        let name = host.name.as_ref().filter(is_usable).cloned();
        let name = name.unwrap_or_else(|| BASE32_NOPAD.encode(host.id.as_bytes()));
        Name::new_unchecked(&format!("{}.node.{self}", name.to_ascii_lowercase())).into_owned()
    }

    fn soa(&self) -> ResourceRecord<'static> {
        let name = Name::new_unchecked(&self.to_string()).into_owned();
        let (mname, rname) = (name.clone(), Name::new_unchecked("nobody.invalid"));
        let soa =
            SOA { mname, rname, serial: 1, refresh: 3600, retry: 600, expire: 86400, minimum: TTL };
        record(name, RData::SOA(soa))
    }
}

impl<'a> Query<'a> {
    pub(super) fn subject(&self) -> Option<&Subject> {
        match &self.meaning {
            Meaning::Leaf(subject) => Some(subject),
            _ => None,
        }
    }

    /// Encodes the response. `udp` is the server's limit on its length, or `None` for TCP.
    pub fn respond(&self, found: &Found, udp: Option<usize>) -> Option<Vec<u8>> {
        let (code, hosts) = match (&self.meaning, found) {
            (Meaning::Error(code), _) => (*code, &[][..]),
            (Meaning::Apex | Meaning::Branch, _) => (RCODE::NoError, &[][..]),
            (_, Found::Nothing) => (RCODE::NameError, &[][..]),
            (_, Found::NotReady) => (RCODE::ServerFailure, &[][..]),
            (_, Found::Hosts(hosts)) => (RCODE::NoError, &hosts[..]),
        };
        let hosts: Vec<_> = hosts.iter().filter(|it| !it.ips.is_empty()).collect();
        let offered = self.packet.opt().map_or(0, |it| it.udp_packet_size.into());
        let limit = udp.map_or(u16::MAX.into(), |limit| limit.min(offered).max(MIN_PAYLOAD));
        let mut n_hosts = hosts.len();
        loop {
            let mut reply = self.reply(code, &hosts[..n_hosts]);
            if n_hosts < hosts.len() {
                reply.set_flags(PacketFlag::TRUNCATION);
            }
            let bytes = reply.build_bytes_vec_compressed().ok()?;
            if bytes.len() <= limit {
                return Some(bytes);
            }
            n_hosts = n_hosts.checked_sub(1)?.min(n_hosts * limit / bytes.len());
        }
    }

    fn reply(&self, code: RCODE, hosts: &[&Host]) -> Packet<'a> {
        let mut reply = Packet::new_reply(self.packet.id());
        (*reply.rcode_mut(), *reply.opcode_mut()) = (code, self.packet.opcode());
        reply.questions.clone_from(&self.packet.questions);
        let udp_packet_size = super::MAX_DATAGRAM_LEN as u16;
        let opt = OPT { opt_codes: Vec::new(), udp_packet_size, version: 0 };
        *reply.opt_mut() = self.packet.opt().and(Some(opt));
        if self.packet.has_flags(PacketFlag::RECURSION_DESIRED) {
            reply.set_flags(PacketFlag::RECURSION_DESIRED);
        }
        if let (RCODE::NoError | RCODE::NameError, [question]) = (code, &self.packet.questions[..])
        {
            reply.set_flags(PacketFlag::AUTHORITATIVE_ANSWER);
            self.answer(&mut reply, &question.qname, question.qtype, hosts);
            if reply.answers.is_empty() {
                reply.name_servers.push(self.zone.soa());
            }
        }
        reply
    }

    fn answer(&self, reply: &mut Packet<'a>, name: &Name<'a>, kind: QTYPE, hosts: &[&Host]) {
        match (&self.meaning, kind) {
            (Meaning::Apex, QTYPE::TYPE(TYPE::SOA)) => reply.answers.push(self.zone.soa()),
            (Meaning::Leaf(Subject::Service(..)), QTYPE::TYPE(TYPE::SRV)) => {
                for host in hosts {
                    let target = self.zone.name_of(host);
                    reply.additional_records.extend(addresses(&target, host));
                    let srv = SRV { priority: 1, weight: 1, port: host.port, target };
                    reply.answers.push(record(name.clone(), RData::SRV(srv)));
                }
            }
            _ => {
                for record in hosts.iter().flat_map(|host| addresses(name, host)) {
                    if record.match_qtype(kind) && !reply.answers.contains(&record) {
                        reply.answers.push(record);
                    }
                }
            }
        }
    }
}

/// Returns the best address of each family, so that a host with several gets no more clients.
fn addresses<'a>(name: &Name<'a>, host: &Host) -> Vec<ResourceRecord<'a>> {
    let best = [true, false].map(|is_v4| host.ips.iter().find(|ip| ip.is_ipv4() == is_v4));
    let data = |ip: &IpAddr| match *ip {
        IpAddr::V4(ip) => RData::A(ip.into()),
        IpAddr::V6(ip) => RData::AAAA(ip.into()),
    };
    best.into_iter().flatten().map(|ip| record(name.clone(), data(ip))).collect()
}

fn record<'a>(name: Name<'a>, data: RData<'a>) -> ResourceRecord<'a> {
    ResourceRecord::new(name, CLASS::IN, TTL, data)
}

#[cfg(test)]
mod tests {
    use simple_dns::Question;

    use super::*;
    use crate::services::access::tests::member;

    fn query(name: &str, kind: TYPE) -> Vec<u8> {
        let mut packet = Packet::new_query(7);
        let name = Name::new_unchecked(name);
        packet.questions.push(Question::new(name, kind.into(), CLASS::IN.into(), false));
        packet.build_bytes_vec().unwrap()
    }

    fn host(n: u8, name: &str) -> Host {
        let ips = vec![[10, 0, 0, n].into(), [10, 0, 1, n].into(), [n; 16].into()];
        Host { id: member(n, "", "").id, name: Some(name.to_owned()), port: 80, ips }
    }

    #[test]
    fn response_codes_follow_the_tree_of_names() {
        let (zone, found) = (Zone::of_topic("My Office!"), Found::Hosts(vec![host(1, "ash")]));
        for (name, kind, code, n_answers) in [
            ("example.org", TYPE::A, RCODE::Refused, 0),
            ("ash.node.other.internal", TYPE::A, RCODE::Refused, 0),
            ("my-office.internal", TYPE::SOA, RCODE::NoError, 1),
            ("service.my-office.internal", TYPE::A, RCODE::NoError, 0),
            ("_tcp.service.my-office.internal", TYPE::A, RCODE::NoError, 0),
            ("ash.my-office.internal", TYPE::A, RCODE::NameError, 0),
            ("ASH.Node.My-Office.internal", TYPE::A, RCODE::NoError, 1),
            ("ash.node.my-office.internal", TYPE::SRV, RCODE::NoError, 0),
            ("web.service.my-office.internal", TYPE::AAAA, RCODE::NoError, 1),
            ("_web._tcp.service.my-office.internal", TYPE::SRV, RCODE::NoError, 1),
        ] {
            let bytes = zone.parse(&query(name, kind)).unwrap().respond(&found, None).unwrap();
            let reply = Packet::parse(&bytes).unwrap();
            assert_eq!(
                (reply.id(), reply.rcode(), reply.answers.len()),
                (7, code, n_answers),
                "{name}"
            );
            assert_eq!(reply.name_servers.is_empty(), n_answers > 0 || code == RCODE::Refused);
            assert!(zone.parse(&bytes).is_none(), "a response gets none");
        }
    }

    #[test]
    fn omitted_hosts_are_marked_as_truncation() {
        let (zone, query) = (Zone::of_topic("a"), query("web.service.a.internal", TYPE::SRV));
        for (n, udp) in
            [0, 1, 3, 4, 5, 6, 128].into_iter().flat_map(|n| [(n, None), (n, Some(1232))])
        {
            let found = Found::Hosts((0..n).map(|n| host(n, &format!("h{n}"))).collect());
            let bytes = zone.parse(&query).unwrap().respond(&found, udp).unwrap();
            let reply = Packet::parse(&bytes).unwrap();
            let is_whole = reply.answers.len() == usize::from(n);
            assert!(if udp.is_some() { bytes.len() <= 512 } else { is_whole });
            assert_eq!(reply.has_flags(PacketFlag::TRUNCATION), !is_whole);
            assert_eq!(reply.additional_records.len(), 2 * reply.answers.len());
        }
    }

    #[test]
    fn target_falls_back_to_the_id() {
        let zone = Zone::of_topic("a");
        let of_other = BASE32_NOPAD.encode(host(2, "").id.as_bytes());
        for name in ["Bob's laptop", "a..b", &of_other] {
            let target = zone.name_of(&host(1, name));
            let Some(Meaning::Leaf(Subject::Member(id))) = zone.meaning(&target) else { panic!() };
            assert_eq!(id.parse::<PublicKey>().unwrap(), host(1, name).id);
        }
    }
}

//! The verdict on measured lines. Sans-IO.

use std::{fmt, time::Duration};

use id_client::AddressPolicy;

use super::{
    Line, Target, Udp,
    sizes::{FULL, overhead},
    tcp::Tcp,
};

/// The smallest datagram that a path must carry for QUIC. Origin: RFC 9000, 14.
const MIN_DATAGRAM: u16 = 1200;
/// The longest round trip at which a probe's timeout is evidence. Origin: a knock needs two, within
/// four seconds.
const MAX_RTT: Duration = Duration::from_millis(1500);

/// What is wrong with a line. Directions are seen from this machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// The line is healthy.
    None,
    /// UDP reaches the other end, but its responses do not arrive.
    UdpIn,
    /// UDP does not reach the other end. The way back cannot be tested then.
    UdpOut,
    /// UDP fails in an unknown direction.
    Udp,
    /// The hub is reached by UDP, but not by TCP.
    Tcp,
    /// Small packets pass, but large ones do not.
    PacketSize,
    /// There is no evidence.
    Unknown,
}

impl Cause {
    /// Returns the stable name.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::UdpIn => "udp_in",
            Self::UdpOut => "udp_out",
            Self::Udp => "udp",
            Self::Tcp => "tcp",
            Self::PacketSize => "packet_size",
            Self::Unknown => "unknown",
        }
    }

    fn is_of_udp(self) -> bool {
        matches!(self, Self::UdpIn | Self::UdpOut | Self::Udp)
    }
}

/// The verdict on the line that matters most. Its texts contain a name that a peer has chosen.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Report {
    /// What is wrong.
    pub cause: Cause,
    /// The name of the other end, or its short id.
    pub peer: String,
    /// The size of the largest IP packet that passes, up to 1,500 bytes.
    pub max_packet: Option<u16>,
    /// Whether QUIC can use the line directly, if that is known.
    pub carries_quic: Option<bool>,
    /// Whether the fault stops some traffic, and no line of the same kind is known to carry all.
    pub is_blocking: bool,
    /// Whether TCP passes to a hub, through which a member works without UDP.
    pub has_relay: bool,
    /// The observation, as a clause.
    pub seen: String,
    /// The remedy for a fault.
    pub advice: Option<String>,
}

impl Report {
    /// Judges `lines`, and reports the worst. Returns `None` if there are none.
    pub fn of(lines: &[Line]) -> Option<Self> {
        let line = lines.iter().min_by_key(|it| it.rank())?;
        let (cause, is_hub) = (line.cause(), line.target.is_hub);
        let has_alternative =
            lines.iter().any(|it| (it.target.is_hub || !is_hub) && it.is_usable());
        let advice = line.advice();
        let place = advice.as_ref().map(|_| format!("; {}", line.place(lines)));
        Some(Self {
            cause,
            peer: line.target.label(),
            max_packet: line.max_packet(),
            carries_quic: (cause != Cause::Unknown).then(|| line.carries_quic()),
            is_blocking: advice.is_some() && !has_alternative,
            has_relay: lines.iter().any(|it| it.tcp == Tcp::Passes),
            seen: format!(
                "the line between this machine and {} {}{}",
                line.target,
                line.seen(),
                place.unwrap_or_default()
            ),
            advice,
        })
    }

    /// Returns the observation and the remedy, if the fault is blocking.
    pub fn hint(&self) -> Option<String> {
        let advice = self.advice.as_ref().filter(|_| self.is_blocking)?;
        Some(format!("{}. To fix it, {advice}", self.seen))
    }
}

impl Target {
    fn label(&self) -> String {
        self.name.clone().unwrap_or_else(|| self.id.fmt_short().to_string())
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = if self.is_hub { "the hub " } else { "" };
        write!(f, "{kind}{} ({})", self.label(), self.addr)
    }
}

impl Line {
    pub(super) fn is_healthy(&self) -> bool {
        self.cause() == Cause::None
    }

    pub(super) fn cause(&self) -> Cause {
        let cause = self.apparent_cause();
        let is_too_slow = self.sizes.rtt.is_some_and(|it| it > MAX_RTT);
        if is_too_slow && cause != Cause::None { Cause::Unknown } else { cause }
    }

    fn apparent_cause(&self) -> Cause {
        let sizes = self.sizes;
        match (self.udp, self.tcp) {
            (_, Tcp::OtherServer) => Cause::Unknown,
            (Udp::RoundTrip, Tcp::Fails) => Cause::Tcp,
            (Udp::RoundTrip, Tcp::Stalls) => Cause::PacketSize,
            (Udp::RoundTrip, _) if self.is_way_back_narrow() => Cause::PacketSize,
            // Senders adapt to a limit that is reported to them.
            (Udp::RoundTrip, _) if self.limit().is_some() && !sizes.is_reported => {
                Cause::PacketSize
            }
            (Udp::RoundTrip, _) => Cause::None,
            (Udp::OneWay, _) => Cause::UdpIn,
            _ if self.limit().is_some_and(|it| it < self.min_packet()) => Cause::PacketSize,
            // Knocks are large, so an unfinished search leaves two explanations.
            _ if sizes.rtt.is_some() && sizes.largest.is_none() => Cause::Unknown,
            (Udp::Lost, _) => Cause::UdpOut,
            (Udp::Silent, _) if sizes.is_denied => Cause::UdpOut,
            (Udp::Silent, Tcp::Passes | Tcp::Stalls) => Cause::Udp,
            (Udp::Silent, _) if self.is_only_port_blocked() => Cause::Udp,
            (Udp::Silent, _) => Cause::Unknown,
        }
    }

    /// Returns the size of QUIC's handshake packets.
    fn min_packet(&self) -> u16 {
        MIN_DATAGRAM + overhead(self.target.addr)
    }

    /// Returns the limit on the way there, if there is one.
    fn limit(&self) -> Option<u16> {
        self.max_packet().filter(|it| *it < FULL)
    }

    fn max_packet(&self) -> Option<u16> {
        let is_refuted = |size: &u16| match self.udp {
            Udp::RoundTrip | Udp::OneWay => *size < self.min_packet() || self.is_way_back_narrow(),
            Udp::Lost | Udp::Silent => false,
        };
        let is_smaller_for_tcp = self.tcp == Tcp::Stalls && self.sizes.largest == Some(FULL);
        self.sizes.largest.filter(|it| !is_refuted(it) && !is_smaller_for_tcp)
    }

    /// Returns whether a working hub's short responses arrive, but not its handshake.
    fn is_way_back_narrow(&self) -> bool {
        self.udp == Udp::RoundTrip
            && matches!(self.tcp, Tcp::Passes | Tcp::Stalls)
            && self.sizes.largest.is_some_and(|it| it >= self.min_packet())
            && self.handshake.is_none()
    }

    fn is_only_port_blocked(&self) -> bool {
        self.port.is_some() && self.udp != Udp::RoundTrip && self.handshake == Some(true)
    }

    fn carries_quic(&self) -> bool {
        self.udp == Udp::RoundTrip && !self.is_way_back_narrow()
    }

    /// Returns whether all of a node's traffic passes, if only in smaller packets.
    fn is_usable(&self) -> bool {
        self.carries_quic() && matches!(self.tcp, Tcp::Passes | Tcp::Untested)
    }

    /// Returns the line's position in the order of importance.
    fn rank(&self) -> (u8, bool) {
        let severity = match self.cause() {
            Cause::None if self.target.is_hub => 2,
            Cause::Unknown if self.target.is_hub => 3,
            Cause::None => 4,
            Cause::Unknown => 5,
            _ => u8::from(self.is_usable()),
        };
        (severity, !self.target.is_hub)
    }

    fn seen(&self) -> String {
        match self.cause() {
            Cause::None => {
                let tcp = if self.tcp == Tcp::Passes { ", and TCP" } else { "" };
                let size = self.max_packet().map(|it| format!(", in packets of up to {it} bytes"));
                let port =
                    if self.port.is_none() { "; the node's own port is untested" } else { "" };
                format!("passes UDP both ways{tcp}{}{port}", size.unwrap_or_default())
            }
            Cause::UdpIn => "drops incoming UDP: the hub receives this machine's packets, but its \
                             responses do not arrive"
                .to_owned(),
            Cause::UdpOut => {
                "drops outgoing UDP: this machine's packets do not arrive there".to_owned()
            }
            Cause::Udp => "drops UDP, in an unknown direction".to_owned(),
            Cause::Tcp => format!("passes UDP, but not TCP to port {}", self.target.addr.port()),
            Cause::PacketSize => self.seen_of_size(),
            Cause::Unknown => {
                let why = match (self.tcp, self.sizes.rtt) {
                    (Tcp::OtherServer, _) => "another server responds there",
                    (_, Some(_)) => "it is too slow or too lossy to measure",
                    (_, None) => {
                        "nothing responds, so that node is off or cannot be reached at all"
                    }
                };
                format!("is in an unknown state: {why}")
            }
        }
    }

    fn seen_of_size(&self) -> String {
        let min = self.min_packet();
        let limit = match self.limit() {
            Some(limit) => format!("drops packets above {limit} bytes (its MTU)"),
            None if self.is_way_back_narrow() => "drops large packets on the way back".to_owned(),
            None => "drops large packets".to_owned(),
        };
        let effect = match (self.carries_quic(), self.tcp == Tcp::Stalls) {
            (false, false) => format!("but QUIC needs {min} bytes"),
            (false, true) => format!("but QUIC needs {min} bytes, and TCP stalls too"),
            (true, true) => "so TCP stalls on full segments".to_owned(),
            (true, false) => "without reporting it, which connections adapt to".to_owned(),
        };
        format!("{limit}, {effect}")
    }

    /// Says at which end the fault is, as far as this line and the `others` show that.
    fn place(&self, others: &[Self]) -> String {
        let cause = self.cause();
        if cause == Cause::UdpOut && self.sizes.is_denied {
            return "a firewall of this machine refuses to send them".to_owned();
        }
        if let Some(port) = self.port.filter(|_| cause.is_of_udp() && self.is_only_port_blocked()) {
            return format!("only the node's port {port} is affected");
        }
        let addr = self.target.addr;
        // Only a line that leaves by the same uplink is comparable.
        let is_comparable = |it: &&Self| {
            let other = it.target.addr;
            other.ip() != addr.ip()
                && other.is_ipv4() == addr.is_ipv4()
                && [other, addr].iter().all(|it| AddressPolicy::is_global(it.ip()))
        };
        let others = || others.iter().filter(is_comparable);
        if let Some(same) = others().find(|it| (it.cause(), it.limit()) == (cause, self.limit())) {
            let name = same.target.label();
            return format!("the line to {name} has the same fault, so look at this end first");
        }
        // A firewall here may filter by the destination's port.
        let is_contrast = |it: &&Self| match cause {
            Cause::PacketSize => self.limit().is_some() && it.max_packet() > self.limit(),
            Cause::Tcp => it.tcp == Tcp::Passes && it.target.addr.port() == addr.port(),
            _ => it.udp == Udp::RoundTrip && it.target.addr.port() == addr.port(),
        };
        match others().find(is_contrast).map(|it| it.target.label()) {
            Some(name) => format!("the line to {name} does not, so look at the far end first"),
            None => "which end is at fault is unknown".to_owned(),
        }
    }

    fn advice(&self) -> Option<String> {
        let (name, port) = (self.target.label(), self.target.addr.port());
        let own = self.port.map(|it| format!(" at port {it}")).unwrap_or_default();
        Some(match self.cause() {
            Cause::None | Cause::Unknown => return None,
            Cause::UdpIn => format!(
                "let responses from UDP port {port} leave {name}, and reach this machine{own}; check \
                 the firewalls of both, and the routers between them"
            ),
            Cause::UdpOut if self.sizes.is_denied => {
                "allow outgoing UDP on this machine (`nft list ruleset`, `ufw status`)".to_owned()
            }
            Cause::UdpOut | Cause::Udp => format!(
                "open UDP port {port} of {name}, and allow UDP to it and back in this machine's \
                 firewall and network"
            ),
            Cause::Tcp => format!(
                "open TCP port {port} of the hub {name}, in its firewall and its router, and check \
                 that this network does not block that port"
            ),
            Cause::PacketSize if !self.carries_quic() => format!(
                "raise the MTU of the tunnel or router on the way to at least {} bytes, or use \
                 another network",
                self.min_packet()
            ),
            Cause::PacketSize => {
                let mtu = self.limit().map_or_else(|| "1280".to_owned(), |it| it.to_string());
                format!(
                    "let the routers on the way send ICMP \"packet too big\", or lower this \
                     machine's MTU to {mtu}"
                )
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{super::sizes::Sizes, *};
    use crate::testing::id;

    /// Returns a line to the hub `n`, on which temporary ports pass packets up to `largest`.
    fn line(n: u8, udp: Udp, tcp: Tcp, largest: Option<u16>) -> Line {
        let (name, addr) = (Some(format!("n{n}")), ([44, 1, 0, n], 4433).into());
        let rtt = largest.map(|_| Duration::from_millis(600));
        Line {
            target: Target {
                name,
                is_hub: tcp != Tcp::Untested,
                ..Target::peer(id(n.into()), addr)
            },
            port: Some(5000),
            udp,
            sizes: Sizes { rtt, largest, ..Sizes::default() },
            handshake: (largest >= Some(1228)).then_some(true),
            tcp,
        }
    }

    fn report(lines: &[Line]) -> Report {
        Report::of(lines).unwrap()
    }

    #[test]
    fn each_observation_has_its_cause() {
        use {Tcp::*, Udp::*};
        for (udp, tcp, largest, cause, is_blocking, text) in [
            (RoundTrip, Passes, Some(1500), "none", false, "and TCP, in packets of up to 1500"),
            (RoundTrip, Passes, None, "none", false, "both ways"),
            (RoundTrip, Untested, None, "none", false, "and n1 (44.1.0.1:4433) passes"),
            (OneWay, Passes, None, "udp_in", true, "which end is at fault is unknown"),
            (OneWay, Passes, Some(1500), "udp_in", true, "only the node's port 5000"),
            (Lost, Passes, None, "udp_out", true, "which end is at fault is unknown"),
            (Lost, Stalls, Some(1280), "udp_out", true, "only the node's port 5000"),
            (Silent, Passes, None, "udp", true, "unknown direction"),
            (Silent, Untested, Some(1500), "udp", true, "only the node's port 5000"),
            (RoundTrip, Fails, Some(1500), "tcp", true, "not TCP to port 4433"),
            (Lost, Passes, Some(1124), "packet_size", true, "above 1124 bytes (its MTU), but QUIC"),
            (Silent, Untested, Some(1124), "packet_size", true, "needs 1228"),
            (RoundTrip, Stalls, Some(1280), "packet_size", true, "TCP stalls"),
            (RoundTrip, Stalls, Some(1500), "packet_size", true, "drops large packets, so TCP"),
            (RoundTrip, Passes, Some(1400), "packet_size", false, "above 1400 bytes"),
            (Silent, Fails, None, "unknown", false, "nothing responds"),
            (Silent, Untested, None, "unknown", false, "nothing responds"),
            (Silent, OtherServer, None, "unknown", false, "another server"),
        ] {
            let it = report(&[line(1, udp, tcp, largest)]);
            assert_eq!((it.cause.as_str(), it.is_blocking), (cause, is_blocking), "{it:?}");
            assert!(it.seen.contains(text) && it.hint().is_some() == is_blocking, "{it:?}");
            assert_eq!(it.has_relay, tcp == Passes);
        }
    }

    #[test]
    fn reported_limit_is_healthy_if_quic_fits() {
        for (udp, largest, cause) in
            [(Udp::RoundTrip, 1280, Cause::None), (Udp::Lost, 1124, Cause::PacketSize)]
        {
            let mut line = line(1, udp, Tcp::Passes, Some(largest));
            line.sizes.is_reported = true;
            let it = report(&[line]);
            assert_eq!((it.cause, it.max_packet), (cause, Some(largest)));
        }
    }

    #[test]
    fn missing_handshake_is_a_limit_on_the_way_back() {
        let it =
            report(&[Line { handshake: None, ..line(1, Udp::RoundTrip, Tcp::Passes, Some(1500)) }]);
        assert_eq!(
            (it.cause, it.max_packet, it.carries_quic),
            (Cause::PacketSize, None, Some(false))
        );
    }

    #[test]
    fn slow_line_and_unfinished_search_prove_nothing() {
        let mut slow = line(1, Udp::RoundTrip, Tcp::Fails, Some(1500));
        slow.sizes.rtt = Some(2 * MAX_RTT);
        let mut unfinished = line(1, Udp::Lost, Tcp::Passes, Some(1124));
        unfinished.sizes.largest = None;
        assert_eq!([slow.cause(), unfinished.cause()], [Cause::Unknown; 2]);
    }

    #[test]
    fn fault_is_placed_only_with_evidence() {
        let lost = |n| line(n, Udp::Lost, Tcp::Passes, None);
        let peer = |addr: &str| {
            let mut line = line(2, Udp::RoundTrip, Tcp::Untested, Some(1500));
            line.target.addr = addr.parse().unwrap();
            line
        };
        let mut denied = lost(1);
        denied.sizes.is_denied = true;
        for (lines, text) in [
            (vec![denied], "a firewall of this machine"),
            (vec![lost(1), lost(2)], "n2 has the same fault, so look at this end"),
            (vec![peer("44.1.0.2:4433"), lost(1)], "n2 does not, so look at the far end"),
            (vec![peer("44.1.0.2:9999"), lost(1)], "which end is at fault is unknown"),
            (vec![peer("192.168.1.2:4433"), lost(1)], "which end is at fault is unknown"),
        ] {
            let it = report(&lines);
            assert!(it.seen.contains(text) && it.peer == "n1" && it.is_blocking, "{it:?}");
        }
    }

    #[test]
    fn second_hub_makes_a_fault_harmless_and_a_silent_one_is_not_hidden() {
        let well = |tcp| line(2, Udp::RoundTrip, tcp, Some(1500));
        let it = report(&[well(Tcp::Passes), line(1, Udp::RoundTrip, Tcp::Fails, Some(1500))]);
        assert_eq!((it.cause, it.is_blocking), (Cause::Tcp, false));
        let silent = line(1, Udp::Silent, Tcp::Fails, None);
        assert_eq!(report(&[well(Tcp::Untested), silent]).cause, Cause::Unknown);
    }
}

//! Chooses the outer addresses that a node announces, of those at which its neighbours see it.
//!
//! Behind 1:1 NAT or a published container port, no interface has the address that peers must dial.

use std::{collections::BTreeSet, net::SocketAddr};

use id_proto::iroh_base::PublicKey;

/// Maximum number of observed addresses that are announced. Origin: one for each IP version.
const MAX_ANNOUNCED: usize = 2;
/// Maximum number of reports that are kept. Origin: three active views.
const MAX_REPORTS: usize = 16;

/// An address at which a neighbour sees this node.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Report {
    pub(crate) by: PublicKey,
    pub(crate) addr: SocketAddr,
    /// Whether the neighbour opened the connection, which shows that the address can be dialled.
    pub(crate) was_dialled: bool,
    /// Whether the neighbour holds the network's secret or is configured. Otherwise two must agree.
    pub(crate) is_trusted: bool,
}

#[derive(Debug, Default)]
pub(crate) struct ObservedAddrs {
    own: BTreeSet<SocketAddr>,
    /// The last report of each neighbour, oldest first. A report outlives its connection.
    reports: Vec<Report>,
}

impl ObservedAddrs {
    /// Records the addresses that the endpoint knows. Losing all IPv4 or all IPv6 ones means
    /// another
    /// network, and voids the reports for that IP version.
    pub(crate) fn set_own(&mut self, own: BTreeSet<SocketAddr>) {
        let kept: Vec<_> = self.own.intersection(&own).map(SocketAddr::is_ipv4).collect();
        self.reports.retain(|it| kept.contains(&it.addr.is_ipv4()) && !own.contains(&it.addr));
        self.own = own;
    }

    pub(crate) fn record_observed_addr(&mut self, mut report: Report) {
        let is_repeated = |it: &Report| it.by == report.by && it.addr == report.addr;
        report.was_dialled |= self.reports.iter().any(|it| is_repeated(it) && it.was_dialled);
        let ip = report.addr.ip();
        let is_outer = !(ip.is_loopback() || ip.is_unspecified() || ip.is_multicast())
            && self.own.iter().all(|own| own.ip() != ip);
        // Any other port belongs to a NAT mapping for this one neighbour.
        let is_dialable =
            report.was_dialled || self.own.iter().any(|own| own.port() == report.addr.port());
        // An outbound connection says nothing against a forwarded port of the same address.
        let is_kept = |it: &Report| it.was_dialled && !report.was_dialled && it.addr.ip() == ip;
        self.reports.retain(|it| it.by != report.by || is_kept(it));
        if is_outer && is_dialable && self.reports.iter().all(|it| it.by != report.by) {
            if self.reports.len() >= MAX_REPORTS {
                let weakest = (0..MAX_REPORTS)
                    .min_by_key(|n| (self.reports[*n].is_trusted, self.reports[*n].was_dialled));
                self.reports.remove(weakest.unwrap_or(0));
            }
            self.reports.push(report);
        }
    }

    /// Returns the addresses to announce: the newest one, and the newest of the others, dialled
    /// ones first.
    pub(crate) fn select(&self) -> BTreeSet<SocketAddr> {
        let n_reports = |addr| self.reports.iter().filter(|it| it.addr == addr).count();
        let valid = self.reports.iter().rev().filter(|it| it.is_trusted || n_reports(it.addr) > 1);
        let dialled = valid.clone().filter(|it| it.was_dialled);
        let mut selected = BTreeSet::new();
        for report in valid.clone().take(1).chain(dialled).chain(valid) {
            if selected.len() < MAX_ANNOUNCED {
                selected.insert(report.addr);
            }
        }
        selected
    }
}

#[cfg(test)]
mod tests {
    use id_proto::iroh_base::SecretKey;

    use super::*;

    fn report(by: u8, addr: &str) -> Report {
        let by = SecretKey::from_bytes(&[by; 32]).public();
        Report { by, addr: addr.parse().unwrap(), was_dialled: false, is_trusted: true }
    }

    fn container(reports: impl IntoIterator<Item = Report>) -> ObservedAddrs {
        let mut observed = ObservedAddrs::default();
        observed.set_own(["172.17.0.2:4433".parse().unwrap()].into());
        reports.into_iter().for_each(|report| observed.record_observed_addr(report));
        observed
    }

    #[test]
    fn only_outer_addresses_with_the_bound_port_or_a_dialled_one_count() {
        let useless = ["172.17.0.2:4433", "127.0.0.1:4433", "8.8.8.8:50000"];
        assert!(useless.iter().all(|addr| container([report(1, addr)]).select().is_empty()));
        let same_port = report(1, "8.8.8.8:4433");
        assert_eq!(container([same_port]).select(), [same_port.addr].into());
        let published = Report { was_dialled: true, ..report(1, "8.8.8.8:14433") };
        assert_eq!(container([published, same_port]).select(), [published.addr].into());
    }

    #[test]
    fn two_strangers_must_agree() {
        let stranger = |by| Report { is_trusted: false, ..report(by, "8.8.8.8:4433") };
        assert!(container([stranger(1), stranger(1)]).select().is_empty());
        assert_eq!(container([stranger(1), stranger(2)]).select().len(), 1);
    }

    #[test]
    fn new_outer_or_inner_address_replaces_the_old_report() {
        let new = report(1, "9.9.9.9:4433");
        let mut observed = container([report(1, "8.8.8.8:4433"), new]);
        assert_eq!(observed.select(), [new.addr].into());
        observed.set_own(["192.168.1.2:4433".parse().unwrap()].into());
        assert!(observed.select().is_empty());
    }

    #[test]
    fn reports_and_announced_addresses_are_bounded() {
        let observed = container((1..200).map(|by| report(by, &format!("8.8.8.{by}:4433"))));
        assert_eq!((observed.reports.len(), observed.select().len()), (MAX_REPORTS, MAX_ANNOUNCED));
    }
}

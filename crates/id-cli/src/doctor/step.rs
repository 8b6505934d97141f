//! The steps, their names and their dependencies.

/// One check of the diagnosis.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Step {
    DataDir,
    Key,
    Secret,
    Instance,
    Rpc,
    Standing,
    Ip,
    Dns,
    Line,
    Udp,
    Nat,
    Relay,
    Dht,
    Mdns,
    Peers,
    Clock,
    Versions,
    Membership,
    Access,
    Gossip,
    ThirdParties,
}

impl Step {
    /// Every step, in the order in which they are shown.
    pub(crate) const ALL: &[Self] = &[
        Self::DataDir,
        Self::Key,
        Self::Secret,
        Self::Instance,
        Self::Rpc,
        Self::Standing,
        Self::Ip,
        Self::Dns,
        Self::Line,
        Self::Udp,
        Self::Nat,
        Self::Relay,
        Self::Dht,
        Self::Mdns,
        Self::Peers,
        Self::Clock,
        Self::Versions,
        Self::Membership,
        Self::Access,
        Self::Gossip,
        Self::ThirdParties,
    ];

    /// Returns the stable name.
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::DataDir => "data_dir",
            Self::Key => "key",
            Self::Secret => "secret",
            Self::Instance => "instance",
            Self::Rpc => "rpc",
            Self::Standing => "standing",
            Self::Ip => "ip",
            Self::Dns => "dns",
            Self::Line => "line",
            Self::Udp => "udp",
            Self::Nat => "nat",
            Self::Relay => "relay",
            Self::Dht => "dht",
            Self::Mdns => "mdns",
            Self::Peers => "peers",
            Self::Clock => "clock",
            Self::Versions => "versions",
            Self::Membership => "membership",
            Self::Access => "access",
            Self::Gossip => "gossip",
            Self::ThirdParties => "third_parties",
        }
    }

    /// Returns the steps whose fault explains a fault of this one, the most likely first.
    pub(super) fn depends_on(self) -> &'static [Self] {
        match self {
            Self::DataDir
            | Self::Key
            | Self::Secret
            | Self::Instance
            | Self::Standing
            | Self::Ip
            | Self::Clock
            | Self::Versions
            | Self::ThirdParties => &[],
            Self::Rpc => &[Self::Instance],
            Self::Dns | Self::Line => &[Self::Ip],
            Self::Udp => &[Self::Ip, Self::Line],
            Self::Mdns => &[Self::Ip, Self::Udp],
            Self::Relay => &[Self::Standing, Self::Ip, Self::Dns, Self::Line],
            Self::Nat => &[Self::Ip, Self::Udp, Self::Relay],
            Self::Dht => &[Self::Ip, Self::Dns, Self::Udp],
            Self::Membership => &[Self::Standing, Self::Versions],
            Self::Access => &[Self::Standing, Self::Ip, Self::Line, Self::Udp, Self::Versions],
            Self::Peers => &[
                Self::Standing,
                Self::Ip,
                Self::Line,
                Self::Udp,
                Self::Versions,
                Self::Membership,
                Self::Access,
            ],
            Self::Gossip => Self::ALL,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn step_names_are_unique() {
        let names: BTreeSet<_> = Step::ALL.iter().map(|step| step.as_str()).collect();
        assert_eq!(names.len(), Step::ALL.len());
    }
}

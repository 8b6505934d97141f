//! The tag that names the IP versions on which a backend accepts, as in `svc.web.ip=4`.

use std::net::IpAddr;

use super::{ServiceName, TAG_PREFIX};

pub(super) const TAG_SUFFIX: &str = ".ip";

/// The IP versions on which a backend may accept connections at its host's own addresses.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum IpVersions {
    /// The backend is not known to refuse a version.
    #[default]
    Both,
    /// The backend refuses IPv6.
    V4,
    /// The backend refuses IPv4.
    V6,
    /// The backend refuses both versions, like one that listens only on loopback.
    None,
}

impl IpVersions {
    /// Returns whether the version of `ip` is among these.
    pub fn contains(self, ip: IpAddr) -> bool {
        matches!(
            (self, ip),
            (Self::Both, _) | (Self::V4, IpAddr::V4(_)) | (Self::V6, IpAddr::V6(_))
        )
    }

    /// Returns the key of the tag of `service`.
    pub fn key(service: &ServiceName) -> String {
        format!("{TAG_PREFIX}{service}{TAG_SUFFIX}")
    }

    /// Returns the value of the tag. [`Self::Both`] needs no tag.
    pub fn value(self) -> Option<&'static str> {
        match self {
            Self::Both => None,
            Self::V4 => Some("4"),
            Self::V6 => Some("6"),
            Self::None => Some("none"),
        }
    }

    /// Returns the versions that a node announces for `service`, using `tag` to look up its tags. An
    /// unknown value excludes no version.
    pub fn find<'a>(service: &ServiceName, tag: impl FnOnce(&str) -> Option<&'a str>) -> Self {
        let value = tag(&Self::key(service));
        [Self::V4, Self::V6, Self::None]
            .into_iter()
            .find(|it| it.value() == value)
            .unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::{
        super::{Offer, is_offer_tag},
        *,
    };

    #[test]
    fn only_a_known_value_excludes_a_version() {
        let (web, ips) = ("web".parse().unwrap(), [[1; 4].into(), [1_u8; 16].into()]);
        for (value, expected) in [
            (None, [true, true]),
            (Some("both"), [true, true]),
            (Some("4"), [true, false]),
            (Some("6"), [false, true]),
            (Some("none"), [false, false]),
        ] {
            let versions = IpVersions::find(&web, |key| value.filter(|_| key == "svc.web.ip"));
            assert_eq!(ips.map(|ip| versions.contains(ip)), expected, "{value:?}");
        }
    }

    #[test]
    fn tag_belongs_to_its_offer() {
        let offers = Offer::all(&[("svc.web", "up"), ("svc.web.ip", "4"), ("svc.web.port", "80")]);
        assert_eq!(offers.len(), 1);
        assert!(is_offer_tag("svc.web.ip", &offers) && !is_offer_tag("svc.db.ip", &offers));
    }
}

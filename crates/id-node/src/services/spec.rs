//! The declaration of a service: `NAME=PORT[,OPTION=VALUE…]`.

use std::{
    collections::BTreeSet,
    net::{Ipv4Addr, SocketAddr},
    ops::RangeInclusive,
    str::FromStr,
    time::Duration,
};

use anyhow::{Context, Result, bail, ensure};
use hyper::http::uri::PathAndQuery;
use id_proto::{
    Tags,
    services::{Health, NameError, Offer, Principal, ServiceName},
};

/// Origin: the default failure timeout.
const DEFAULT_INTERVAL: Duration = Duration::from_secs(5);
const INTERVALS: RangeInclusive<Duration> = Duration::from_millis(100)..=Duration::from_secs(3600);

/// A declared service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Spec {
    pub(super) name: ServiceName,
    /// A loopback address.
    pub(super) backend: SocketAddr,
    pub(super) check: Check,
    pub(super) interval: Duration,
    /// Empty for all members.
    pub(super) allow: Vec<Principal>,
    pub(super) is_forwarded: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Check {
    None,
    Tcp,
    Http(PathAndQuery),
}

/// Parses one declaration from each item.
pub fn parse_all(items: &[String]) -> Result<Vec<Spec>> {
    let mut names = BTreeSet::new();
    let parse = |text: &String| {
        // A check's path may contain a token, so only the name is repeated.
        let name = text.split(['=', ',']).next().unwrap_or_default().trim();
        let spec: Spec = text.parse().with_context(|| format!("{name:?}"))?;
        ensure!(names.insert(spec.name.clone()), "{name:?} is declared twice");
        Ok(spec)
    };
    items.iter().map(parse).collect()
}

/// Checks that `specs` can be announced beside `tags`, in any state.
pub fn check_room(specs: &[Spec], tags: &Tags) -> Result<()> {
    let added: Vec<_> = specs.iter().flat_map(|it| it.offer(Health::Draining).tags()).collect();
    if let Some((key, _)) = added.iter().find(|(key, _)| tags.get(key).is_some()) {
        bail!("the tag {key} belongs to a service: remove it from the tags");
    }
    let added = added.iter().map(|(key, value)| (key.as_str(), value.as_str()));
    Tags::new(tags.iter().chain(added)).map(drop).context("each service takes two tags")
}

impl Spec {
    pub(super) fn offer(&self, health: Health) -> Offer {
        Offer { name: self.name.clone(), port: self.backend.port(), health }
    }

    /// Returns whether the results of `other`'s check also hold for this service.
    pub(super) fn has_check_of(&self, other: &Self) -> bool {
        (self.backend, &self.check) == (other.backend, &other.check)
    }

    fn set(&mut self, key: &str, value: &str) -> Result<()> {
        match (key, value) {
            ("check", "tcp") => self.check = Check::Tcp,
            ("check", "none") => self.check = Check::None,
            ("check", path) => {
                ensure!(!hides_option(path), "check: expected a comma before allow= or forward=");
                let path = path.parse().ok().filter(|_| path.starts_with('/'));
                let expected = "check: expected tcp, none, or an HTTP path such as /healthz";
                self.check = Check::Http(path.context(expected)?);
            }
            ("interval", time) => {
                let time = humantime::parse_duration(time).ok().filter(|it| INTERVALS.contains(it));
                self.interval = time.context("interval: expected 100ms to 1h, such as 2s")?;
            }
            ("allow", who) => match who.parse() {
                Ok(principal) => self.allow.push(principal),
                Err(error @ NameError::PartialId) => bail!("allow: {who:?}: {error}"),
                // The text may be the rest of a check's path, with a token.
                Err(error) => bail!("allow: {error}"),
            },
            ("forward", value) => {
                self.is_forwarded =
                    value.parse().ok().context("forward: expected true or false")?;
            }
            _ => bail!("unknown option {key:?}: expected check, interval, allow or forward"),
        }
        Ok(())
    }
}

/// Returns whether a check's path has an option that restricts access, other than as a parameter of
/// its query.
fn hides_option(path: &str) -> bool {
    let query_at = path.find('?').unwrap_or(path.len());
    let mut options = ["allow=", "forward="].into_iter().flat_map(|it| path.match_indices(it));
    options.any(|(at, _)| at < query_at || path[..at].ends_with(';'))
}

impl FromStr for Spec {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> Result<Self> {
        let mut pairs =
            text.split(',').map(|it| it.split_once('=').map(|(a, b)| (a.trim(), b.trim())));
        let (name, port) =
            pairs.next().flatten().context("expected NAME=PORT, such as web=8080")?;
        let on_loopback = |port: u16| SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        let backend = port.parse().map(on_loopback).or_else(|_| port.parse()).ok();
        let mut spec = Self {
            name: name.parse()?,
            backend: backend
                .filter(|it| it.ip().is_loopback() && it.port() != 0)
                .context("expected a port, or a loopback address such as [::1]:8080")?,
            check: Check::Tcp,
            interval: DEFAULT_INTERVAL,
            allow: Vec::new(),
            is_forwarded: true,
        };
        for pair in pairs {
            let (key, value) = pair
                .context("expected OPTION=VALUE after each comma, as in allow=ash,allow=birch")?;
            spec.set(key, value)?;
        }
        Ok(spec)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn split(text: &str) -> Vec<String> {
        text.split(';').map(str::trim).filter(|it| !it.is_empty()).map(str::to_owned).collect()
    }

    #[test]
    fn options_are_parsed() {
        let text = "ssh=22; Web = [::1]:80, check=/up?a=b, interval=1s, allow=ash, allow=@ci, forward=false;";
        let [ssh, web] = &parse_all(&split(text)).unwrap()[..] else { panic!() };
        assert_eq!((ssh.backend.to_string(), &ssh.check), ("127.0.0.1:22".into(), &Check::Tcp));
        let expected = Spec {
            name: "web".parse().unwrap(),
            backend: "[::1]:80".parse().unwrap(),
            check: Check::Http("/up?a=b".parse().unwrap()),
            interval: Duration::from_secs(1),
            allow: vec![Principal::Member("ash".into()), Principal::Invitation("ci".into())],
            is_forwarded: false,
        };
        assert_eq!(*web, expected);
    }

    #[test]
    fn mistakes_are_errors_and_never_widen_access() {
        for (text, error) in [
            ("web", "expected NAME=PORT"),
            ("web=0", "expected a port"),
            ("web=10.0.0.1:80", "loopback"),
            ("a.b=80", "service name"),
            ("web=80,allow=", "member's name"),
            ("web=80,allow=a,b", "allow=ash,allow=birch"),
            ("web=80,allow=8a88e3dd74", "\"8a88e3dd74\": this looks like an incomplete node id"),
            ("web=80,allow=\"ash\"", "without quotes"),
            ("web=80,allow=ash allow=birch", "single name"),
            ("web=80,check=/up.allow=ash", "expected a comma"),
            ("web=80,check=/up&forward=false", "expected a comma"),
            ("web=80,alow=a", "unknown option"),
            ("web=80,forward=no", "true or false"),
            ("web=80,check=/a\r\nb", "HTTP path"),
            ("web=80,interval=0s", "100ms to 1h"),
            ("web=80,allow=a;WEB=80", "twice"),
        ] {
            let message = format!("{:#}", parse_all(&split(text)).unwrap_err());
            assert!(message.contains(error), "{text}: {message}");
        }
    }

    #[test]
    fn services_need_room_among_the_tags() {
        let specs = |n| (0..n).map(|n| format!("s{n}=1").parse().unwrap()).collect::<Vec<_>>();
        assert!(check_room(&specs(128), &Tags::default()).is_ok());
        assert!(check_room(&specs(129), &Tags::default()).is_err());
        assert!(check_room(&specs(1), &"svc.s0=up".parse().unwrap()).is_err());
    }
}

//! The declaration of a service: `NAME=[HOST:]PORT[,OPTION=VALUE…]`.

mod address;

use std::{collections::BTreeSet, ops::RangeInclusive, str::FromStr, time::Duration};

use anyhow::{Context, Result, bail, ensure};
use http::uri::{Authority, PathAndQuery};
use id_proto::{
    Tags,
    iroh_base::PublicKey,
    services::{Health, NameError, Offer, Principal, ServiceName},
};

pub use self::address::{Address, Host};

/// Origin: the default failure timeout.
const DEFAULT_INTERVAL: Duration = Duration::from_secs(5);
const INTERVALS: RangeInclusive<Duration> = Duration::from_millis(100)..=Duration::from_secs(3600);
/// Origin: twice Kubernetes' default.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(2);
const TIMEOUTS: RangeInclusive<Duration> = Duration::from_millis(100)..=Duration::from_secs(60);
/// The default of `fall` and `rise`. Origin: the fewest results that outvote a single odd one.
pub const DEFAULT_THRESHOLD: u8 = 2;
const THRESHOLDS: RangeInclusive<u8> = 1..=100;

/// The settings of a node's services. All of them reload.
#[derive(Debug, Clone, Default)]
pub struct Config {
    /// The declared services.
    pub specs: Vec<Spec>,
    /// The keys that may use the node's identity, besides the data directory's `operator-key`.
    pub users: BTreeSet<PublicKey>,
    /// The node's other tags.
    pub tags: Tags,
}

/// A declared service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Spec {
    pub name: ServiceName,
    pub backend: Address,
    pub check: Check,
    pub http: HttpOptions,
    pub interval: Duration,
    pub timeout: Duration,
    /// The number of failed checks in a row that make the service failing.
    pub fall: u8,
    /// The number of passed checks in a row that make it up again.
    pub rise: u8,
    /// Empty for the roster's members, or for all holders of the secret if there is no roster.
    pub allow: Vec<Principal>,
    pub is_forwarded: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Check {
    None,
    Tcp,
    Http(PathAndQuery),
}

/// The options of [`Check::Http`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HttpOptions {
    /// Empty for 200 to 299.
    pub statuses: Vec<RangeInclusive<u16>>,
    pub host: Option<Authority>,
    pub uses_tls: bool,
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
    pub fn offer(&self, health: Health) -> Offer {
        let port = if self.backend.is_local() { self.backend.port } else { 0 };
        Offer { name: self.name.clone(), port, health }
    }

    /// Returns whether the results of `other`'s check also hold for this service.
    pub fn has_check_of(&self, other: &Self) -> bool {
        (&self.backend, &self.check, &self.http) == (&other.backend, &other.check, &other.http)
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
                let time = crate::duration::parse(time).filter(|it| INTERVALS.contains(it));
                self.interval = time.context("interval: expected 100ms to 1h, such as 2s")?;
            }
            ("timeout", time) => {
                let time = crate::duration::parse(time).filter(|it| TIMEOUTS.contains(it));
                self.timeout = time.context("timeout: expected 100ms to 1m, such as 5s")?;
            }
            ("fall", n) => self.fall = parse_threshold(n).context("fall: expected 1 to 100")?,
            ("rise", n) => self.rise = parse_threshold(n).context("rise: expected 1 to 100")?,
            ("status", range) => {
                let expected = "status: expected a code or a range, such as 401 or 200-399";
                self.http.statuses.push(parse_statuses(range).context(expected)?);
            }
            ("host", host) => {
                let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_.:[]".contains(c);
                let host = host.parse().ok().filter(|_| host.chars().all(is_plain));
                self.http.host = Some(host.context("host: expected a name, such as example.org")?);
            }
            ("tls", value) => {
                self.http.uses_tls = value.parse().ok().context("tls: expected true or false")?;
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
            _ => bail!(
                "unknown option {key:?}: expected check, interval, timeout, fall, rise, status, \
                 host, tls, allow or forward"
            ),
        }
        Ok(())
    }
}

fn parse_threshold(text: &str) -> Option<u8> {
    text.parse().ok().filter(|it| THRESHOLDS.contains(it))
}

fn parse_statuses(text: &str) -> Option<RangeInclusive<u16>> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let (first, last) = (first.parse().ok()?, last.parse().ok()?);
    (200 <= first && first <= last && last <= 599).then_some(first..=last)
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
        let mut spec = Self {
            name: name.parse()?,
            backend: Address::parse(port)
                .context("expected a port, or a host and port such as 172.17.0.2:80 or [::1]:80")?,
            check: Check::Tcp,
            http: HttpOptions::default(),
            interval: DEFAULT_INTERVAL,
            timeout: DEFAULT_TIMEOUT,
            fall: DEFAULT_THRESHOLD,
            rise: DEFAULT_THRESHOLD,
            allow: Vec::new(),
            is_forwarded: true,
        };
        for pair in pairs {
            let (key, value) = pair
                .context("expected OPTION=VALUE after each comma, as in allow=ash,allow=birch")?;
            spec.set(key, value)?;
        }
        ensure!(
            matches!(spec.check, Check::Http(_)) || spec.http == HttpOptions::default(),
            "status, host and tls need an HTTP check, such as check=/healthz"
        );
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
        let text = "ssh=22; Web = [::1]:80, check=/up?a=b, interval=1s, allow=ash, allow=@ci, forward=false, \
                    timeout=9s, fall=5, rise=1, status=200-399, status=401, host=a.org, tls=true;";
        let [ssh, web] = &parse_all(&split(text)).unwrap()[..] else { panic!() };
        assert_eq!((ssh.backend.to_string(), &ssh.check), ("localhost:22".into(), &Check::Tcp));
        let expected = Spec {
            name: "web".parse().unwrap(),
            backend: Address::parse("[::1]:80").unwrap(),
            check: Check::Http("/up?a=b".parse().unwrap()),
            http: HttpOptions {
                statuses: vec![200..=399, 401..=401],
                host: Some("a.org".parse().unwrap()),
                uses_tls: true,
            },
            interval: Duration::from_secs(1),
            timeout: Duration::from_secs(9),
            fall: 5,
            rise: 1,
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
            ("web=0.0.0.0:80", "expected a port"),
            ("web=80,tls=true", "need an HTTP check"),
            ("web=80,check=/,status=399-200", "a code or a range"),
            ("web=80,check=/,host=a allow=ash", "expected a name"),
            ("web=80,timeout=2m", "100ms to 1m"),
            ("web=80,fall=0", "fall: expected 1 to 100"),
            ("web=80,rise=101", "rise: expected 1 to 100"),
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

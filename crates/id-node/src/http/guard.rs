//! Middleware that validates requests and adds security headers to responses.

use std::{collections::BTreeSet, net::Ipv6Addr, str::FromStr, sync::Arc};

use axum::{
    extract::{Request, State},
    http::{
        HeaderMap, HeaderName, HeaderValue, Method, StatusCode, Version,
        header::{
            ALLOW, CACHE_CONTROL, CONTENT_SECURITY_POLICY, HOST, REFERRER_POLICY,
            X_CONTENT_TYPE_OPTIONS,
        },
        uri::Authority,
    },
    middleware::Next,
    response::{IntoResponse, Response},
};

/// Maximum number of configured names. Origin: a guess; a machine has one, its proxy another.
const MAX_HOST_NAMES: usize = 8;

const ALLOWED: &str = "GET, HEAD";

/// The default content security policy: no resources, scripts or framing.
const DEFAULT_POLICY: &str =
    "default-src 'none'; frame-ancestors 'none'; base-uri 'none'; form-action 'none'";

/// The host names that the server accepts, besides IP addresses and `localhost`.
///
/// This prevents DNS rebinding: a foreign page can point its own name at this server, but the
/// browser then sends that name in the `Host` header.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HostNames(BTreeSet<String>);

/// An invalid list of host names.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ParseHostError {
    /// The item is not a valid host name, or has a port.
    #[error("invalid host name {0:?}: expected letters, digits, `-` and dots")]
    NotAName(String),
    /// The list has more than 8 names.
    #[error("too many host names ({0}): expected at most {MAX_HOST_NAMES}")]
    TooMany(usize),
}

/// Parses a comma-separated list.
impl FromStr for HostNames {
    type Err = ParseHostError;

    fn from_str(list: &str) -> Result<Self, Self::Err> {
        let names = list.split(',').map(str::trim).filter(|name| !name.is_empty());
        let names = names.map(|name| {
            let canonical = Some(canonical(name)).filter(|name| is_name(name));
            canonical.ok_or_else(|| ParseHostError::NotAName(name.to_owned()))
        });
        let names = names.collect::<Result<BTreeSet<_>, _>>()?;
        match names.len() {
            0..=MAX_HOST_NAMES => Ok(Self(names)),
            n => Err(ParseHostError::TooMany(n)),
        }
    }
}

impl HostNames {
    /// Returns whether `host` is accepted. The port is not checked, because it may be a proxy's.
    fn accepts(&self, host: &str) -> bool {
        let address = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
        if address.is_some_and(|address| address.parse::<Ipv6Addr>().is_ok()) {
            return true;
        }
        let host = canonical(host);
        host.parse::<std::net::Ipv4Addr>().is_ok()
            || host == "localhost"
            || host.ends_with(".localhost")
            || self.0.contains(&host)
    }
}

fn is_name(name: &str) -> bool {
    let is_label = |label: &str| {
        let of_label = |c: u8| c.is_ascii_alphanumeric() || c == b'-' || c == b'_';
        (1..=63).contains(&label.len()) && label.bytes().all(of_label)
    };
    name.len() <= 253 && name.split('.').all(is_label)
}

fn canonical(name: &str) -> String {
    name.strip_suffix('.').unwrap_or(name).to_ascii_lowercase()
}

/// Rejects invalid requests, and adds security headers to every response.
pub(super) async fn guard(
    State(names): State<Arc<HostNames>>,
    request: Request,
    next: Next,
) -> Response {
    let mut response = match refusal(&request, &names) {
        Some(refusal) => refusal,
        None => next.run(request).await,
    };
    add_headers(response.headers_mut());
    response
}

fn refusal(request: &Request, names: &HostNames) -> Option<Response> {
    let method = request.method();
    if !matches!(*method, Method::GET | Method::HEAD) {
        let why = "method not allowed: expected GET or HEAD\n";
        return Some((StatusCode::METHOD_NOT_ALLOWED, [(ALLOW, ALLOWED)], why).into_response());
    }
    match host(request) {
        Ok(None) => None,
        Ok(Some(host)) if names.accepts(&host) => None,
        Ok(Some(_)) => {
            let why = "unknown host name: add it to --http-host, or use an IP address\n";
            Some((StatusCode::MISDIRECTED_REQUEST, why).into_response())
        }
        Err(why) => Some((StatusCode::BAD_REQUEST, why).into_response()),
    }
}

/// Returns the requested host. `None` for HTTP/1.0 without a `Host` header, which no browser sends.
fn host(request: &Request) -> Result<Option<String>, &'static str> {
    // An absolute-form target takes precedence over the header.
    if let Some(host) = request.uri().host() {
        return Ok(Some(host.to_owned()));
    }
    let mut hosts = request.headers().get_all(HOST).iter();
    match (hosts.next(), hosts.next()) {
        (Some(host), None) => authority(host).map(Some).ok_or("invalid Host header\n"),
        (None, _) if request.version() < Version::HTTP_11 => Ok(None),
        _ => Err("expected exactly one Host header\n"),
    }
}

fn authority(host: &HeaderValue) -> Option<String> {
    let authority: Authority = host.to_str().ok()?.parse().ok()?;
    // Rejects user information, and anything but a port after the host.
    let port = authority.as_str().strip_prefix(authority.host())?;
    let is_port = |text: &str| text.bytes().all(|digit| digit.is_ascii_digit());
    let is_plain = port.is_empty() || port.strip_prefix(':').is_some_and(is_port);
    is_plain.then(|| authority.host().to_owned())
}

fn add_headers(headers: &mut HeaderMap) {
    const CORP: HeaderName = HeaderName::from_static("cross-origin-resource-policy");
    const COOP: HeaderName = HeaderName::from_static("cross-origin-opener-policy");
    let always = [
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (REFERRER_POLICY, "no-referrer"),
        (CORP, "same-origin"),
        (COOP, "same-origin"),
    ];
    for (name, value) in always {
        headers.insert(name, HeaderValue::from_static(value));
    }
    // Peer data goes stale within seconds, and must not be cached.
    headers.entry(CACHE_CONTROL).or_insert(HeaderValue::from_static("no-store"));
    headers.entry(CONTENT_SECURITY_POLICY).or_insert(HeaderValue::from_static(DEFAULT_POLICY));
}

//! Middleware that validates requests and adds security headers to responses.

use std::sync::Arc;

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

use super::HostNames;

const ALLOWED: &str = "GET, HEAD";

/// The default content security policy: no resources, scripts or framing.
const DEFAULT_POLICY: &str =
    "default-src 'none'; frame-ancestors 'none'; base-uri 'none'; form-action 'none'";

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

//! Routes the one HTTP request of a connection. Sans-IO.

use httparse::{EMPTY_HEADER, Header, Request, Status};
use id_discovery::daemon::{
    Nonce,
    line::{ARRIVAL_PATH, PADDING_PATH},
};
use id_proto::{
    hub::{BINDING_HEADER, Hub},
    iroh_base::PublicKey,
};
use iroh_relay::http::ProtocolVersion;

/// Maximum number of headers. Origin: the limit of tokio-websockets, which reads an upgrade again.
const MAX_HEADERS: usize = 64;

/// What a request asks for.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Route<'a> {
    /// An upgrade to iroh's relay protocol. `binding` is the client's proof that it means to log in
    /// at this hub. Each field is empty if the client has sent none.
    Relay { token: &'a str, binding: &'a str },
    /// An upgrade without a protocol version that the hub speaks. A proxy may have removed the header.
    Unsupported,
    /// A measurement of the latency, or a check of the hub's id.
    Probe,
    /// Whether a knock with this nonce arrives by UDP.
    Arrival(Nonce),
    /// A response that is as long as the request.
    Padding,
    /// Any other path, including that of another hub, or an invalid request.
    NotFound,
}

/// Returns the route of the request `head` at the hub `me`.
///
/// iroh-relay 1.4 replaces the path of a relay's URL, and later versions append to it.
pub(super) fn route<'a>(head: &'a [u8], me: &PublicKey) -> Route<'a> {
    let mut headers = [EMPTY_HEADER; MAX_HEADERS];
    let mut request = Request::new(&mut headers);
    let (Ok(Status::Complete(_)), Some("GET"), Some(target)) =
        (request.parse(head), request.method, request.path)
    else {
        return Route::NotFound;
    };
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let own = Hub::path(me);
    match path.strip_prefix(own.trim_end_matches('/')).unwrap_or(path) {
        "/relay" if offers_version(request.headers) => Route::Relay {
            token: token(request.headers, query),
            binding: values(request.headers, BINDING_HEADER).next().unwrap_or(""),
        },
        "/relay" => Route::Unsupported,
        "/ping" => Route::Probe,
        _ if path == own => Route::Probe,
        _ => path.strip_prefix(&own).and_then(measurement).unwrap_or(Route::NotFound),
    }
}

/// Returns the route of a `path` below the hub's own, by which a caller measures its line.
fn measurement(path: &str) -> Option<Route<'static>> {
    if path == PADDING_PATH {
        return Some(Route::Padding);
    }
    let digits = path.strip_prefix(ARRIVAL_PATH).filter(|it| it.len() == 16)?;
    Some(Route::Arrival(u64::from_str_radix(digits, 16).ok()?.to_be_bytes()))
}

fn offers_version(headers: &[Header<'_>]) -> bool {
    let mut offered = values(headers, "sec-websocket-protocol").flat_map(|it| it.split(','));
    offered.any(|it| it.trim() == ProtocolVersion::V2.to_str())
}

/// A browser cannot set the header, and uses the query.
fn token<'a>(headers: &[Header<'a>], query: &'a str) -> &'a str {
    let in_header = values(headers, "authorization").find_map(|it| it.strip_prefix("Bearer "));
    in_header.or_else(|| query.split('&').find_map(|it| it.strip_prefix("token="))).unwrap_or("")
}

fn values<'a>(headers: &[Header<'a>], name: &str) -> impl Iterator<Item = &'a str> {
    let named = headers.iter().filter(move |it| it.name.eq_ignore_ascii_case(name));
    named.filter_map(|it| str::from_utf8(it.value).ok())
}

#[cfg(test)]
mod tests {
    use id_proto::iroh_base::SecretKey;

    use super::*;

    const OFFER: &str = "sec-websocket-protocol: iroh-relay-v3, iroh-relay-v2";

    fn id(seed: u8) -> PublicKey {
        SecretKey::from_bytes(&[seed; 32]).public()
    }

    #[test]
    fn paths_are_served_with_and_without_the_hubs_prefix() {
        let [own, other] = [1, 2].map(|seed| Hub::path(&id(seed)));
        let bearer = format!("{OFFER}\r\nAuthorization: Bearer abc\r\n{BINDING_HEADER}: def ");
        let relay = |token, binding| Route::Relay { token, binding };
        for (target, headers, expected) in [
            ("/relay".to_owned(), OFFER, relay("", "")),
            (format!("{own}relay"), &bearer, relay("abc", "def")),
            (format!("{own}relay?a=b&token=abc"), OFFER, relay("abc", "")),
            ("/relay".to_owned(), "Sec-WebSocket-Protocol: iroh-relay-v1", Route::Unsupported),
            ("/ping".to_owned(), "", Route::Probe),
            (format!("{own}ping"), "", Route::Probe),
            (own.clone(), "", Route::Probe),
            (format!("{other}relay"), OFFER, Route::NotFound),
            (format!("{own}arrival/4142434445464748"), "", Route::Arrival(*b"ABCDEFGH")),
            (format!("{own}arrival/41"), "", Route::NotFound),
            (format!("{other}arrival/4142434445464748"), "", Route::NotFound),
            (format!("{own}padding"), "", Route::Padding),
            ("/padding".to_owned(), "", Route::NotFound),
            (other, "", Route::NotFound),
            ("/".to_owned(), "", Route::NotFound),
            ("/ping".to_owned(), "no colon", Route::NotFound),
        ] {
            let head = format!("GET {target} HTTP/1.1\r\n{headers}\r\n\r\n");
            assert_eq!(route(head.as_bytes(), &id(1)), expected, "{head}");
        }
    }

    proptest::proptest! {
        #[test]
        fn token_is_part_of_any_request(rest in "(\\?|&|token=|\\PC| |\r\n|:){0,12}") {
            let head = format!("GET /relay{rest} HTTP/1.1\r\n{OFFER}\r\n\r\n");
            if let Route::Relay { token, .. } = route(head.as_bytes(), &id(1)) {
                assert!(head.contains(token));
            }
        }
    }
}

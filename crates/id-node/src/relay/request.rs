//! Routes the one HTTP request of a connection. Sans-IO.

use id_proto::{
    hub::{BINDING_HEADER, Hub},
    iroh_base::PublicKey,
};
use iroh_relay::http::ProtocolVersion;

/// What a request asks for.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Route<'a> {
    /// An upgrade to iroh's relay protocol. The token is empty if the client has none.
    Relay { token: &'a str },
    /// An upgrade without a protocol version that the hub speaks. A proxy may have removed the header.
    Unsupported,
    /// A measurement of the latency, or a check of the hub's id.
    Probe,
    /// Any other path, including that of another hub.
    NotFound,
}

/// Returns the route of the request `head` at the hub `me`.
///
/// iroh-relay 1.4 replaces the path of a relay's URL, and later versions append to it.
pub(super) fn route<'a>(head: &'a str, me: &PublicKey) -> Route<'a> {
    let target = head.strip_prefix("GET ").and_then(|it| it.split(' ').next()).unwrap_or_default();
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let own = Hub::path(me);
    match path.strip_prefix(own.trim_end_matches('/')).unwrap_or(path) {
        "/relay" if offers_version(head) => Route::Relay { token: token(head, query) },
        "/relay" => Route::Unsupported,
        "/ping" => Route::Probe,
        _ if path == own => Route::Probe,
        _ => Route::NotFound,
    }
}

/// Returns the client's proof that it means to log in at this hub, or an empty text.
pub(super) fn binding(head: &str) -> &str {
    headers(head, BINDING_HEADER).next().unwrap_or("")
}

fn offers_version(head: &str) -> bool {
    let mut offered = headers(head, "sec-websocket-protocol").flat_map(|it| it.split(','));
    offered.any(|it| it.trim() == ProtocolVersion::V2.to_str())
}

/// A browser cannot set the header, and uses the query.
fn token<'a>(head: &'a str, query: &'a str) -> &'a str {
    let in_header = headers(head, "authorization").find_map(|it| it.strip_prefix("Bearer "));
    in_header.or_else(|| query.split('&').find_map(|it| it.strip_prefix("token="))).unwrap_or("")
}

fn headers<'a>(head: &'a str, name: &'a str) -> impl Iterator<Item = &'a str> {
    let all = head.lines().skip(1).filter_map(|line| line.split_once(':'));
    all.filter(|(key, _)| key.eq_ignore_ascii_case(name)).map(|(_, value)| value.trim())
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
        let bearer = format!("{OFFER}\r\nAuthorization: Bearer abc");
        for (target, headers, expected) in [
            ("/relay".to_owned(), OFFER, Route::Relay { token: "" }),
            (format!("{own}relay"), &bearer, Route::Relay { token: "abc" }),
            (format!("{own}relay?a=b&token=abc"), OFFER, Route::Relay { token: "abc" }),
            ("/relay".to_owned(), "Sec-WebSocket-Protocol: iroh-relay-v1", Route::Unsupported),
            ("/ping".to_owned(), "", Route::Probe),
            (format!("{own}ping"), "", Route::Probe),
            (own.clone(), "", Route::Probe),
            (format!("{other}relay"), OFFER, Route::NotFound),
            (other, "", Route::NotFound),
            ("/".to_owned(), "", Route::NotFound),
        ] {
            let head = format!("GET {target} HTTP/1.1\r\n{headers}\r\n\r\n");
            assert_eq!(route(&head, &id(1)), expected, "{head}");
        }
    }

    proptest::proptest! {
        #[test]
        fn token_is_part_of_any_request(head in "(GET )?/(hub/|relay|ping|\\?|token=|\\PC| |\r\n|:){0,12}") {
            if let Route::Relay { token } = route(&format!("{head}\r\n{OFFER}"), &id(1)) {
                assert!(format!("{head}\r\n{OFFER}").contains(token));
            }
        }
    }
}

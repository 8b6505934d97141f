//! The messages and declarations of services, and DNS queries for them.

use id_node::services::dns::zone::{Found, Zone};
use id_proto::services::{
    ServiceName,
    frame::Frame,
    wire::{Credential, Request, Response, decode, decode_flagged, encode},
};
use id_settings::service::parse_all;

use crate::Outcome;

pub(crate) fn message(bytes: &[u8]) -> Outcome {
    macro_rules! round_trip {
        ($($kind:ty),*) => {
            [$(decode::<$kind>(bytes).map(|it| {
                assert_eq!(decode(&encode(&it).expect("it has not grown")[2..]), Some(it));
            })),*]
        };
    }
    assert_eq!(decode_flagged::<Request>(bytes).map(|it| it.0), decode(bytes));
    for header in bytes.as_chunks().0 {
        assert!(Frame::decode(*header).is_none_or(|it| it.encode() == *header));
    }
    Outcome::understood_if(
        round_trip!(ServiceName, Credential, Request, Response).contains(&Some(())),
    )
}

pub(crate) fn declaration(bytes: &[u8]) -> Outcome {
    let items: Vec<_> = String::from_utf8_lossy(bytes).split(';').map(str::to_owned).collect();
    let parsed = parse_all(&items);
    if let Err(error) = &parsed {
        assert!(!format!("{error:#}").contains(char::is_control));
    }
    Outcome::understood_if(parsed.is_ok())
}

pub(crate) fn dns_query(bytes: &[u8]) -> Outcome {
    let zone = Zone::of_topic("office");
    let response = zone.parse(bytes).and_then(|it| it.respond(&Found::Nothing, Some(512)));
    let Some(response) = response else { return Outcome::Refused };
    assert!(response.len() <= 512 && response[..2] == bytes[..2]);
    assert!(zone.parse(&response).is_none(), "two servers would respond to each other for ever");
    Outcome::Understood
}

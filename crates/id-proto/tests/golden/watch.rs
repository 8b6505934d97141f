//! The values of the vectors of `Watch`.

use id_proto::{MetaRequest, WatchItem, WatchRequest};

use crate::{Case, vectors};

pub(crate) const CASES: &[Case] = &[
    Case {
        vector: &vectors::REQUEST_WATCH,
        write: || request().encode(),
        check_read: |bytes| assert_eq!(MetaRequest::decode(bytes), Ok(request())),
    },
    Case {
        vector: &vectors::WATCH_STATUS,
        write: || WatchItem::Status(&vectors::STATUS.bytes()).encode(),
        check_read: |bytes| {
            assert_eq!(WatchItem::decode(bytes), Ok(WatchItem::Status(&vectors::STATUS.bytes())));
        },
    },
    Case {
        vector: &vectors::WATCH_PEER,
        write: || revoked(&vectors::ANNOUNCEMENT.bytes()).encode(),
        check_read: |bytes| {
            assert_eq!(WatchItem::decode(bytes), Ok(revoked(&vectors::ANNOUNCEMENT.bytes())));
        },
    },
    Case {
        vector: &vectors::WATCH_MISSED,
        write: || WatchItem::Missed(300).encode(),
        check_read: |bytes| assert_eq!(WatchItem::decode(bytes), Ok(WatchItem::Missed(300))),
    },
];

fn request() -> MetaRequest {
    MetaRequest::Watch(WatchRequest::new(None, Vec::new(), []))
}

fn revoked(announcement: &[u8]) -> WatchItem<'_> {
    WatchItem::Peer { event: "lost", state: "revoked", gone_for_ms: 1000, announcement, tags: &[] }
}

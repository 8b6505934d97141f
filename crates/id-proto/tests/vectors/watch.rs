//! Vectors of `Watch`.

use super::{
    ANNOUNCEMENT,
    Part::{Field, Variant, Whole},
    STATUS, Vector,
};

pub(crate) static REQUEST_WATCH: Vector = Vector {
    name: "request-watch",
    title: "`Watch`, without a proof",
    parts: &[
        Variant("1c", "MetaRequest", "Watch"),
        Field("00", "proof: none"),
        Field("00", "more_proofs: none"),
        Field("00", "former: no tags"),
    ],
};

pub(crate) static WATCH_STATUS: Vector = Vector {
    name: "watch-status",
    title: "The status that begins a snapshot",
    parts: &[Variant("00", "WatchItem", "Status"), Field("3c", "60 bytes"), Whole(&STATUS)],
};

pub(crate) static WATCH_PEER: Vector = Vector {
    name: "watch-peer",
    title: "The event of a peer that was revoked a second ago",
    parts: &[
        Variant("01", "WatchItem", "Peer"),
        Field("046c6f7374", "event: \"lost\""),
        Field("077265766f6b6564", "state: \"revoked\""),
        Field("e807", "gone_for_ms: 1000"),
        Field("d001", "announcement: 208 bytes follow"),
        Whole(&ANNOUNCEMENT),
        Field("00", "tags: none"),
    ],
};

pub(crate) static WATCH_MISSED: Vector = Vector {
    name: "watch-missed",
    title: "300 dropped events",
    parts: &[Variant("02", "WatchItem", "Missed"), Field("ac02", "300")],
};

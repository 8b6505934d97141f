//! The vector of `ListAllPeers`.

use super::{
    Part::{Field, Variant},
    Vector,
};

pub(crate) static REQUEST_LIST_ALL_PEERS: Vector = Vector {
    name: "request-list-all-peers",
    title: "`ListAllPeers` with two former tags, without a proof",
    parts: &[
        Variant("19", "MetaRequest", "ListAllPeers"),
        Field("00", "proof: none"),
        Field("e807", "max_entries: 1000"),
        Field("02", "former: 2 tags"),
        Field("01010101010101010101010101010101", "the first tag"),
        Field("02020202020202020202020202020202", "the second tag"),
    ],
};

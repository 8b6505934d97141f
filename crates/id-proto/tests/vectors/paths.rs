//! Vectors of `Paths` and `Routes`.

use super::{
    Part::{Field, Variant},
    Vector,
};

pub(crate) static REQUEST_PATHS: Vector = Vector {
    name: "request-paths",
    title: "`Paths`, without a proof",
    parts: &[Variant("17", "MetaRequest", "Paths"), Field("00", "proof: none")],
};

pub(crate) static PEER_PATH: Vector = Vector {
    name: "peer-path",
    title: "An item of the response to `Paths`",
    parts: &[
        Field(
            "8a88e3dd7409f195fd52db2d3cba5d72ca6709bf1d94121bf3748801b40f6f5c",
            "peer: public key 1",
        ),
        Field("00", "addr: IPv4"),
        Field("c0a80102", "192.168.1.2"),
        Field("d122", "port 4433"),
    ],
};

pub(crate) static REQUEST_ROUTES: Vector = Vector {
    name: "request-routes",
    title: "`Routes`, as a ping without a proof",
    parts: &[
        Variant("18", "MetaRequest", "Routes"),
        Field("00", "proof: none"),
        Field("01", "ping: some"),
        Field("8a88e3dd7409f195fd52db2d3cba5d72ca6709bf1d94121bf3748801b40f6f5c", "public key 1"),
    ],
};

pub(crate) static PEER_ROUTE: Vector = Vector {
    name: "peer-route",
    title: "The item of its response",
    parts: &[
        Field(
            "8a88e3dd7409f195fd52db2d3cba5d72ca6709bf1d94121bf3748801b40f6f5c",
            "peer: public key 1",
        ),
        Field("01", "is_direct: true"),
        Field("e807", "rtt_us: 1000"),
        Field("01", "elapsed_us: some"),
        Field("b817", "3000"),
    ],
};

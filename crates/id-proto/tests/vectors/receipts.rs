//! Vectors of `RollCall` and `Receipt`.

use super::{
    Part::{Field, Variant},
    Vector,
};

pub(crate) static REQUEST_ROLL_CALL: Vector = Vector {
    name: "request-roll-call",
    title: "`RollCall`, without a proof",
    parts: &[
        Variant("1d", "MetaRequest", "RollCall"),
        Field("00", "proof: none"),
        Field("bbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbb", "awaited: a network tag"),
        Field("ac02", "max_age_ms: 300"),
        Field("a09c01", "wait_ms: 20000"),
        Field("01", "awaits_save: true"),
    ],
};

pub(crate) static REQUEST_RECEIPT: Vector = Vector {
    name: "request-receipt",
    title: "`Receipt`, without a proof",
    parts: &[
        Variant("1e", "MetaRequest", "Receipt"),
        Field("00", "proof: none"),
        Field("00", "more_proofs: none"),
        Field("07070707070707070707070707070707", "nonce"),
    ],
};

pub(crate) static RECEIPT: Vector = Vector {
    name: "receipt",
    title: "The receipt for that nonce, of a node that has not saved its second secret",
    parts: &[
        Field("30838037689e0879acb46d206db4b04f01bf036fb811ac2f9ca9bcfd3bf87d40", "signature: R"),
        Field("dc1d070282f7d40edb9d2609f176c97d17387f30b88e8e02f096da1be4fb460a", "signature: S"),
        Variant("00", "ReceiptBody", "V1"),
        Field(
            "8a88e3dd7409f195fd52db2d3cba5d72ca6709bf1d94121bf3748801b40f6f5c",
            "node_id: public key 1",
        ),
        Field("02", "secrets: 2 items"),
        Field("aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa", "secrets[0]: the tag of the secret in use"),
        Field("01", "secrets[0]: saved"),
        Field("bbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbb", "secrets[1]: the tag of an accepted secret"),
        Field("00", "secrets[1]: not saved"),
    ],
};

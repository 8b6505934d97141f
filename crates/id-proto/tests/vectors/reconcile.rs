//! Vectors of the reconciliation of tables.

use super::{
    Part::{Field, Variant},
    Vector,
};

pub(crate) static REQUEST_RECONCILE: Vector = Vector {
    name: "request-reconcile",
    title: "`Reconcile` for a summary and for entries, without a proof",
    parts: &[
        Variant("16", "MetaRequest", "Reconcile"),
        Field("00", "proof: none"),
        Field("07070707070707070707070707070707", "salt"),
        Field("01", "compare: 1 range"),
        Field("18", "0x18: the ids that start with 8"),
        Field("01", "list: 1 range"),
        Field("a302", "0x123: the ids that start with 23"),
    ],
};

pub(crate) static RANGE_SUMMARY: Vector = Vector {
    name: "range-summary",
    title: "The summary for this request, of a table with public key 2 at `seq` 1763632805000",
    parts: &[
        Field("000000000000000000", "part 0: empty"),
        Field("01", "part 1: 1 entry"),
        Field("3b2c347682d2d7b8", "part 1: fingerprint"),
        Field("000000000000000000", "part 2: empty"),
        Field("000000000000000000", "part 3: empty"),
        Field("000000000000000000", "part 4: empty"),
        Field("000000000000000000", "part 5: empty"),
        Field("000000000000000000", "part 6: empty"),
        Field("000000000000000000", "part 7: empty"),
        Field("000000000000000000", "part 8: empty"),
        Field("000000000000000000", "part 9: empty"),
        Field("000000000000000000", "part a: empty"),
        Field("000000000000000000", "part b: empty"),
        Field("000000000000000000", "part c: empty"),
        Field("000000000000000000", "part d: empty"),
        Field("000000000000000000", "part e: empty"),
        Field("000000000000000000", "part f: empty"),
    ],
};

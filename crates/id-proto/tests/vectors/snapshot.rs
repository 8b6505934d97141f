//! Vectors of `Snapshot`.

use super::{
    Part::{Field, Variant, Whole},
    STATED_PEER, STATUS, Vector,
};

pub(crate) static REQUEST_SNAPSHOT: Vector = Vector {
    name: "request-snapshot",
    title: "`Snapshot` with the status and the states, without a proof",
    parts: &[
        Variant("1a", "MetaRequest", "Snapshot"),
        Field("00", "proof: none"),
        Field("e807", "max_entries: 1000"),
        Field("00", "former: no tags"),
        Field("01", "wants_status: true"),
        Field("64", "max_states: 100"),
        Field("00", "held: none"),
    ],
};

pub(crate) static REQUEST_SNAPSHOT_HELD: Vector = Vector {
    name: "request-snapshot-held",
    title: "`Snapshot` by a caller that holds `announcement`",
    parts: &[
        Variant("1a", "MetaRequest", "Snapshot"),
        Field("00", "proof: none"),
        Field("e807", "max_entries: 1000"),
        Field("00", "former: no tags"),
        Field("00", "wants_status: false"),
        Field("00", "max_states: 0"),
        Field("01", "held: some"),
        Field("0255805a484e642c55d5cc465e058d84", "part 0: empty"),
        Field("0255805a484e642c55d5cc465e058d84", "part 1: empty"),
        Field("0255805a484e642c55d5cc465e058d84", "part 2: empty"),
        Field("0255805a484e642c55d5cc465e058d84", "part 3: empty"),
        Field("0255805a484e642c55d5cc465e058d84", "part 4: empty"),
        Field("0255805a484e642c55d5cc465e058d84", "part 5: empty"),
        Field("0255805a484e642c55d5cc465e058d84", "part 6: empty"),
        Field("0255805a484e642c55d5cc465e058d84", "part 7: empty"),
        Field("6c9ad564cd6e146aeb5e8c470d2aae7b", "part 8: the announcement"),
        Field("0255805a484e642c55d5cc465e058d84", "part 9: empty"),
        Field("0255805a484e642c55d5cc465e058d84", "part a: empty"),
        Field("0255805a484e642c55d5cc465e058d84", "part b: empty"),
        Field("0255805a484e642c55d5cc465e058d84", "part c: empty"),
        Field("0255805a484e642c55d5cc465e058d84", "part d: empty"),
        Field("0255805a484e642c55d5cc465e058d84", "part e: empty"),
        Field("0255805a484e642c55d5cc465e058d84", "part f: empty"),
        Field("10", "max_ages: 16"),
    ],
};

pub(crate) static SNAPSHOT_HELD: Vector = Vector {
    name: "snapshot-held",
    title: "The response of a server with the same table, whose key is that of `announcement`",
    parts: &[
        Variant("00", "SnapshotItem", "Held"),
        Field("ffff03", "parts: all sixteen"),
        Field("4962fecb6df833ac573d9b7a28a116fd", "proof"),
    ],
};

pub(crate) static SNAPSHOT_AGE: Vector = Vector {
    name: "snapshot-age",
    title: "The ages of the third held entry",
    parts: &[
        Variant("01", "SnapshotItem", "Age"),
        Field("02", "position: 2"),
        Field("e807", "age_ms: 1000"),
        Field("0105", "verified_age_ms: 5"),
    ],
};

pub(crate) static SNAPSHOT_STATUS: Vector = Vector {
    name: "snapshot-status",
    title: "The status in a snapshot",
    parts: &[Variant("02", "SnapshotItem", "Status"), Field("3c", "60 bytes"), Whole(&STATUS)],
};

pub(crate) static SNAPSHOT_STATE: Vector = Vector {
    name: "snapshot-state",
    title: "A lost peer in a snapshot",
    parts: &[
        Variant("03", "SnapshotItem", "State"),
        Field("e501", "229 bytes"),
        Whole(&STATED_PEER),
    ],
};

//! Vectors of tags that do not fit into an announcement.

use super::{
    Part::{Field, Variant, Whole},
    Vector,
};

pub(crate) static TAG_SET: Vector = Vector {
    name: "tag-set",
    title: "A tag set whose second key is too long for an announcement",
    parts: &[
        Field("726f6c653d64620a", "\"role=db\", line feed"),
        Field(
            "746f706f6c6f67792e6b756265726e657465732e696f2f726567696f6e3d",
            "\"topology.kubernetes.io/region=\"",
        ),
        Field("65750a", "\"eu\", line feed"),
    ],
};

pub(crate) static DIGEST_ANNOUNCEMENT: Vector = Vector {
    name: "announcement-tag-digest",
    title: "An announcement that signs this set, and repeats its short tag",
    parts: &[
        Field("882e350e1de072b7dec56f53aae0eaf200c75fcff917745ba6933be2ec0fd1c1", "signature: R"),
        Field("514fbfd8b56ca42ed648aa5b99b2d56c564979fa8efa7228820e47d393d15300", "signature: S"),
        Variant("00", "AnnouncementBody", "V1"),
        Field(
            "8139770ea87d175f56a35466c34c7ecccb8d8a91b4ee37a25df60f5b8fc9b394",
            "node_id: public key 2",
        ),
        Field("00", "name: none"),
        Field("00", "blob_count: 0"),
        Field("a5cdfbc806", "timestamp_secs: 1763632805"),
        Field("88e9d385aa33", "seq: 1763632805000"),
        Field("ea9de46506b721073c821d427a4b25e3", "network_tag: the public network"),
        Field("80a305", "interval_secs: 86400"),
        Field("03", "addrs: 3 items"),
        Field("02", "addrs[0]: 2 bytes follow"),
        Variant("03", "Addr", "Capabilities"),
        Field("01", "1: refutes suspicions"),
        Field("0a", "addrs[1]: 10 bytes follow"),
        Variant("04", "Addr", "Tags"),
        Field("01", "1 tag"),
        Field("04726f6c65", "key: \"role\""),
        Field("026462", "value: \"db\""),
        Field("11", "addrs[2]: 17 bytes follow"),
        Variant("07", "Addr", "TagDigest"),
        Field("3d0db22bc58ba59d782e6285fd2a6f47", "the digest of tag-set"),
        Field("00", "agent: 0 bytes follow"),
    ],
};

pub(crate) static REQUEST_TAGS: Vector = Vector {
    name: "request-tags",
    title: "`Tags` for this set, without a proof",
    parts: &[
        Variant("15", "MetaRequest", "Tags"),
        Field("00", "proof: none"),
        Field("d00f", "wait_ms: 2000"),
        Field("30", "wanted: 48 bytes follow"),
        Field(
            "8139770ea87d175f56a35466c34c7ecccb8d8a91b4ee37a25df60f5b8fc9b394",
            "author: public key 2",
        ),
        Field("3d0db22bc58ba59d782e6285fd2a6f47", "the digest of tag-set"),
    ],
};

pub(crate) static RESPONSE_TAGS: Vector = Vector {
    name: "response-tags",
    title: "The response to `Tags`",
    parts: &[
        Variant("02", "MetaResponse", "Peers"),
        Field("2a", "items: 42 bytes follow"),
        Field("29", "items[0]: 41 bytes follow"),
        Whole(&TAG_SET),
        Field("00", "more: false"),
    ],
};

//! The values of the vectors of large tags.

use id_proto::{
    Extensions, MetaRequest, MetaResponse, PeersPage, SignedAnnouncement, TagSet, Tags,
    TagsRequest, UnverifiedAnnouncement, limits::MAX_TAGS_WAIT,
};

use crate::{Case, bare_announcement, key, secret, vectors};

pub(crate) const CASES: &[Case] = &[
    Case {
        vector: &vectors::TAG_SET,
        write: || set().bytes().to_vec(),
        check_read: |bytes| assert!(TagSet::decode(bytes).unwrap().iter().eq(tags().iter())),
    },
    Case {
        vector: &vectors::DIGEST_ANNOUNCEMENT,
        write: || announcement().bytes().to_vec(),
        check_read: |bytes| {
            let read = UnverifiedAnnouncement::decode(bytes).unwrap().verify().unwrap();
            assert_eq!(*read, *bare_announcement());
            assert_eq!(read.missing_tags(), Some(set().digest()));
            assert_eq!(read.tags(), [("role", "db")]);
            assert_eq!(read.with_tag_set(&set()).unwrap().tags(), announcement().tags());
        },
    },
    Case {
        vector: &vectors::REQUEST_TAGS,
        write: || MetaRequest::Tags(request()).encode(),
        check_read: |bytes| {
            assert_eq!(MetaRequest::decode(bytes), Ok(MetaRequest::Tags(request())));
            assert_eq!(request().wanted(), Ok(vec![(key(2), set().digest())]));
        },
    },
    Case {
        vector: &vectors::RESPONSE_TAGS,
        write: || response().encode(),
        check_read: |bytes| assert_eq!(MetaResponse::decode(bytes), Ok(response())),
    },
];

fn tags() -> Tags {
    Tags::new([("role", "db"), ("topology.kubernetes.io/region", "eu")]).unwrap()
}

fn set() -> TagSet {
    TagSet::from(&tags())
}

fn announcement() -> SignedAnnouncement {
    let announcement = bare_announcement().statement().clone();
    SignedAnnouncement::sign_with(announcement, Extensions::new(&tags()), &secret(2)).unwrap()
}

fn request() -> TagsRequest {
    TagsRequest::new(None, &[(key(2), set().digest())], MAX_TAGS_WAIT)
}

fn response() -> MetaResponse {
    let mut page = PeersPage::default();
    assert!(page.push(set().bytes()));
    MetaResponse::Peers(page)
}

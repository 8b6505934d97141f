//! The values of the vectors of reconciliation.

use id_proto::{IdRange, MetaRequest, RangeQuery, RangeSummary, ReconcileRequest};

use crate::{Case, bare_announcement, key, vectors};

pub(crate) const CASES: &[Case] = &[
    Case {
        vector: &vectors::REQUEST_RECONCILE,
        write: || MetaRequest::Reconcile(request()).encode(),
        check_read: |bytes| {
            assert_eq!(MetaRequest::decode(bytes), Ok(MetaRequest::Reconcile(request())));
            assert_eq!(request().query(), Ok(query()));
        },
    },
    Case {
        vector: &vectors::RANGE_SUMMARY,
        write: || summary().encode(),
        check_read: |bytes| assert_eq!(RangeSummary::decode(bytes), Ok(summary())),
    },
];

fn range(digits: &[usize]) -> IdRange {
    digits.iter().fold(IdRange::ALL, |range, digit| range.parts().nth(*digit).unwrap())
}

fn query() -> RangeQuery {
    RangeQuery { salt: [7; 16], compare: vec![range(&[8])], list: vec![range(&[2, 3])] }
}

fn request() -> ReconcileRequest {
    ReconcileRequest::new(None, &query())
}

fn summary() -> RangeSummary {
    RangeSummary::new(range(&[8]), &query().salt, [(&key(2), bare_announcement().seq)])
}

//! The values of the vectors of `RollCall` and `Receipt`.

use std::time::Duration;

use id_proto::{
    HeldSecret, Inquiry, MetaRequest, NetworkTag, Nonce, Receipt, ReceiptRequest, RollCallRequest,
};

use crate::{Case, secret, vectors};

const NONCE: Nonce = [7; 16];

pub(crate) const CASES: &[Case] = &[
    Case {
        vector: &vectors::REQUEST_ROLL_CALL,
        write: || roll_call().encode(),
        check_read: |bytes| assert_eq!(MetaRequest::decode(bytes), Ok(roll_call())),
    },
    Case {
        vector: &vectors::REQUEST_RECEIPT,
        write: || request().encode(),
        check_read: |bytes| assert_eq!(MetaRequest::decode(bytes), Ok(request())),
    },
    Case {
        vector: &vectors::RECEIPT,
        write: || receipt().bytes().to_vec(),
        check_read: |bytes| {
            let read = Receipt::decode(bytes).unwrap();
            assert_eq!((read.verify(&NONCE), read), (Ok(()), receipt()));
        },
    },
];

fn roll_call() -> MetaRequest {
    let inquiry = Inquiry {
        awaited: NetworkTag([0xbb; 16]),
        max_age: Duration::from_millis(300),
        wait: Duration::from_secs(20),
        awaits_save: true,
    };
    MetaRequest::RollCall(RollCallRequest::new(None, inquiry))
}

fn request() -> MetaRequest {
    MetaRequest::Receipt(ReceiptRequest { proof: None, more_proofs: Vec::new(), nonce: NONCE })
}

fn receipt() -> Receipt {
    let held = |(byte, is_saved)| HeldSecret { tag: NetworkTag([byte; 16]), is_saved };
    Receipt::sign(&[(0xaa, true), (0xbb, false)].map(held), &NONCE, &secret(1))
}

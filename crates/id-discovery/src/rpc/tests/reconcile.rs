//! The rate limit of `Reconcile`.

use id_client::FailKind;
use id_proto::{IdRange, RangeQuery};

use super::*;

#[tokio::test]
async fn requests_past_the_burst_are_refused_as_busy() {
    let reconciles = Rate { burst: 2, gap: Duration::from_secs(3600) };
    let served = Served::start(Vec::new(), Limits { reconciles, ..Limits::default() }).await;
    close_after(served, async |served| {
        let session = served.client().connect(served.addr()).await.unwrap();
        let query = RangeQuery { salt: [0; 16], compare: vec![IdRange::ALL], list: Vec::new() };
        for expected in [Ok(1), Ok(1), Err(FailKind::Busy)] {
            let pages = session.reconcile(&query, 1).try_collect::<Vec<_>>().await;
            assert_eq!(pages.map(|pages| pages.len()).map_err(|error| error.kind), expected);
        }
        assert_eq!(served.refusals(), [("listing", 1)]);
    })
    .await;
}

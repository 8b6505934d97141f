//! The report of a lost host, by which `connect --fail-fast` ends.

use futures::FutureExt;
use id_proto::services::wire::{Refusal, Request, Response};

use super::office::Host;
use crate::lab::{awaited, lab};

#[tokio::test]
async fn only_the_crashed_host_is_reported() {
    lab(async |lab| {
        let caller = Host::start(lab, &[], &[]).await;
        let crashing = Host::start(lab, &[], &[&caller.node]).await;
        let running = Host::start(lab, &[], &[&caller.node, &crashing.node]).await;
        let watch = async |host: &Host| {
            let (response, rest) =
                caller.send(Request::AwaitLoss(host.node.id().to_string())).await;
            assert_eq!(response, Response::Done);
            rest
        };
        let (mut of_crashing, mut of_running) = (watch(&crashing).await, watch(&running).await);
        let unknown = caller.send(Request::AwaitLoss("nobody".into())).await.0;
        assert_eq!(unknown, Response::Refused(Refusal::UnknownMember));

        crashing.node.endpoint().close().await;
        let report = awaited("the loss", of_crashing.read::<Response>()).await.unwrap();
        assert_eq!(report, Response::Refused(Refusal::Unreachable));
        assert!(of_running.read::<Response>().now_or_never().is_none());
    })
    .await;
}

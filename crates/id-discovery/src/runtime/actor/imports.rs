//! Handles the announcements that an administrator imports into the table.
//!
//! Any host can sign an announcement with a private network's tag, and a peer in the table is sent
//! the topic id. An imported peer must therefore prove the secret before its announcement is passed
//! to the core.

use std::time::Duration;

use futures::future::join_all;
use id_client::default_route;
use id_core::overlay::{Input, Output};
use id_proto::{NetworkTag, SignedAnnouncement, UnverifiedAnnouncement};
use tokio::time::timeout;

use super::Actor;
use crate::{
    net::{Context, tracked},
    rpc::operator::{Imported, Verdicts},
};

/// Timeout for the proofs of one request. Origin: half of the caller's default timeout.
const PROOF_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of import requests that wait for proofs. Each request names about twenty peers.
/// Origin: two clients send this many requests at once.
const MAX_WAITING: usize = 8;

impl Actor {
    pub(super) fn has_room_for_import(&self) -> bool {
        self.imports.len() < MAX_WAITING
    }

    /// Requests the missing proofs, if any, and then imports.
    pub(super) fn on_import(&mut self, import: Imported) {
        let unproven = import.request.items().filter_map(|it| self.unproven(it.ok()?));
        let addrs = unproven.map(|(context, it)| (context.clone(), self.members().dialable(&it)));
        let addrs: Vec<_> = addrs.map(|(it, addr)| (it, default_route::select(addr))).collect();
        if addrs.is_empty() {
            return self.finish_import(import);
        }
        self.imports.spawn(tracked(async move {
            let proofs =
                addrs.iter().map(|(context, addr)| Box::pin(context.prove_at(addr.clone())));
            let _ = timeout(PROOF_TIMEOUT, join_all(proofs)).await;
            import
        }));
    }

    /// Passes the announcements to the core, except those of unproven peers, and responds.
    pub(super) fn finish_import(&mut self, import: Imported) {
        let (by, mut verdicts) = (import.by, Verdicts::default());
        // An item with an invalid length becomes empty, and is refused as malformed.
        for signed in import.request.items().map(Result::unwrap_or_default) {
            if self.unproven(signed).is_some() {
                verdicts.count_unproven();
                continue;
            }
            let (tag, now) = (self.secret_of(signed), self.context.clock.now());
            for effect in self.core.handle_under(tag, Input::Handed { signed, by }, now) {
                match effect {
                    Output::Judged(verdict) => verdicts.count(verdict),
                    other => self.perform(other),
                }
            }
        }
        // Publish the view before responding, unless the table is large enough for views to be
        // throttled.
        self.run_due();
        // An error means that the caller has disconnected.
        let _ = import.report.send(verdicts.report());
    }

    /// Returns the accepted secret under which an announcement was made, or else the one in use.
    fn secret_of(&self, signed: &[u8]) -> NetworkTag {
        let tag = UnverifiedAnnouncement::decode(signed).ok().map(|it| it.claimed().network_tag);
        tag.filter(|tag| self.view.borrow().accepts(*tag)).unwrap_or(self.members().tag())
    }

    /// Returns the announcement and its network if the author still has to prove the secret.
    /// Returns `None` for forged announcements, those of other networks and those of denied peers,
    /// which the core refuses with a more specific reason.
    fn unproven(&self, signed: &[u8]) -> Option<(&Context, SignedAnnouncement)> {
        let context = &self.secret(self.secret_of(signed))?.context;
        if !context.network.is_private() {
            return None;
        }
        let announcement = UnverifiedAnnouncement::decode(signed).ok()?;
        let (peer, tag) = (announcement.claimed().node_id, announcement.claimed().network_tag);
        let needs_proof = self.members().rules().check_held(&peer, tag).is_ok()
            && peer != context.endpoint.id()
            && context.access.admits(&peer)
            && !context.has_evidence(&peer);
        needs_proof.then(|| Some((context, announcement.verify().ok()?)))?
    }
}

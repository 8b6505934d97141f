//! Step `access`: the allow and deny lists of this node and its peers.

use id_client::FailKind;

use super::{
    Finding, Step, counted,
    facts::{Facts, Peer},
};

const STEP: Step = Step::Access;

pub(super) fn judge(facts: &Facts) -> Finding {
    let is_there = |peer: &&Peer| peer.outcome.is_ok() || peer.is_refusing();
    let there: Vec<&Peer> = facts.peers.iter().filter(is_there).collect();
    let listed = |peers: &[&Peer]| {
        peers.iter().take(3).map(|peer| peer.short_id()).collect::<Vec<_>>().join(", ")
    };
    let excluded: Vec<&Peer> = there.iter().filter(|peer| !peer.is_admitted).copied().collect();
    let refusing: Vec<&Peer> = there.iter().filter(|peer| peer.is_refusing()).copied().collect();
    let is_alone = facts.own_status().is_none_or(|own| own.neighbours.is_empty());
    match (there.len(), excluded.len(), refusing.len()) {
        (0, ..) => Finding::skipped(STEP, "no peer answered"),
        (n, n_excluded, _) if n == n_excluded => Finding::fault(
            STEP,
            format!(
                "this node's own lists exclude all peers that were found: {}",
                listed(&excluded)
            ),
            "remove them from --deny and --deny-file, or add them to --allow or --allow-file; then \
             send the node SIGHUP",
        ),
        (1, _, 0) => Finding::ok(STEP, "the only peer does not refuse this node"),
        (n, _, 0) => Finding::ok(STEP, format!("none of {n} peers refuses this node")),
        (n, _, n_refusing) => {
            let peers = counted(n, "peer");
            let verb = if n_refusing == 1 { "refuses" } else { "refuse" };
            let seen = format!("{n_refusing} of {peers} {verb} this node: {}", listed(&refusing));
            let advice = "ask their administrators to check --deny and --allow";
            match is_alone {
                true => Finding::fault(STEP, seen, advice),
                false => Finding::warning(STEP, seen, advice),
            }
        }
    }
}

impl Peer {
    fn is_refusing(&self) -> bool {
        let is_refused = self.outcome.as_ref().is_err_and(|it| it.kind == FailKind::Refused);
        self.refuses_node.unwrap_or(is_refused)
    }
}

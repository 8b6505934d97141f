//! Step `dht`: whether records can be stored and read.

use super::{
    Finding, Step,
    facts::{Facts, Name},
};

const STEP: Step = Step::Dht;

pub(super) fn judge(facts: &Facts) -> Finding {
    let Some(dht) = &facts.dht else {
        return Finding::skipped(STEP, "not used");
    };
    if !dht.has_answered && facts.routes.v4.is_none() && facts.routes.v6.is_some() {
        return Finding::fault(
            STEP,
            "the DHT needs IPv4, and this machine has only IPv6",
            "name a peer in --bootstrap or --bootstrap-dns, and pass --no-dht",
        );
    }
    if dht.n_bootstrap == 0 && facts.names.iter().any(Name::is_filtered) {
        return Finding::fault(
            STEP,
            "a DNS filter blocks the names of the DHT's bootstrap nodes",
            "allow the names that the step dns lists. Meanwhile use --bootstrap, --bootstrap-dns \
             or mDNS",
        );
    }
    if dht.n_bootstrap == 0 {
        return Finding::fault(
            STEP,
            "no bootstrap node of the DHT resolves",
            "check the step dns, and --dht-bootstrap",
        );
    }
    if !dht.has_answered {
        return Finding::fault(
            STEP,
            format!("the DHT doesn't respond: {} bootstrap nodes were queried", dht.n_bootstrap),
            "check whether a firewall drops UDP to port 6881. Meanwhile use --bootstrap, \
             --bootstrap-dns or mDNS",
        );
    }
    match (&dht.written, dht.read_back) {
        (Err(error), _) => Finding::fault(
            STEP,
            format!("the DHT responds, but stores nothing: {error}"),
            "peers can't find this node through the DHT: add it to their --bootstrap",
        ),
        (Ok(()), false) => Finding::warning(
            STEP,
            "the test record couldn't be read back",
            "try again in a minute: DHT nodes come and go",
        ),
        (Ok(()), true) => Finding::ok(
            STEP,
            format!("a test record was written and read back; {}", records(facts, &dht.authors)),
        ),
    }
}

/// Describes the network's records. This node's may be missing: there may be enough others, or it
/// was overwritten.
fn records(facts: &Facts, authors: &[id_client::id_proto::iroh_base::PublicKey]) -> String {
    let own = facts.own_status().is_some_and(|own| authors.contains(&own.node_id));
    match (authors.len(), own) {
        (0, _) => "no record of this network was found".to_owned(),
        (1, true) => "this node's own record was found".to_owned(),
        (n, true) => format!("{n} records of this network were found, including this node's"),
        (n, false) => format!("{n} records of this network were found, all from other nodes"),
    }
}

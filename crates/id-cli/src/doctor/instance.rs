//! Step `instance`: which process owns the data directory.

use super::{
    Finding, Step,
    facts::{Facts, Instance},
};

const STEP: Step = Step::Instance;

pub(super) fn judge(facts: &Facts) -> Finding {
    let own = &facts.config;
    match &facts.instance {
        Instance::None if own.expects_node => Finding::fault(
            STEP,
            "the node of this data directory is not running",
            "start it: `id-node`, or `systemctl start id-node` for the service",
        ),
        Instance::None => Finding::ok(STEP, "no node runs on the data directory"),
        Instance::Crashed { pid } => Finding::fault(
            STEP,
            format!("no node runs: the last one (process {pid}) crashed or was killed"),
            "start it again; for the cause, see its log (`journalctl -u id-node`, or `docker \
             logs`), or `dmesg` if it was killed",
        ),
        Instance::Node { pid, tag, .. } if *tag == own.tag => {
            Finding::ok(STEP, format!("one node runs on the data directory (process {pid})"))
        }
        Instance::Node { pid, topic, tag } => Finding::fault(
            STEP,
            format!(
                "process {pid} already runs on this data directory, in another network ({tag}, \
                 topic `{topic}`) than these settings select ({}, topic `{}`)",
                own.tag, own.topic
            ),
            "give the second node its own --data-dir; or, to diagnose the running node, pass its \
             --topic and --topic-secret-file",
        ),
        Instance::Unenrolled(dir) => Finding::fault(
            STEP,
            format!("{} has left its network, or has failed to join one", dir.display()),
            "run `id-node join` or `id-node init NAME`; if `join` reaches no member, `id-cli doctor \
             HOST:PORT` checks the path to one",
        ),
        Instance::Unknown(path) => Finding::fault(
            STEP,
            format!("another process holds {}", path.display()),
            "a second node is starting, stopping or stuck: find it with `fuser` on that file, or \
             give this node its own --data-dir",
        ),
    }
}

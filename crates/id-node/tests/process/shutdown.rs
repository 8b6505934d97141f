//! Shutdown and crashes of processes, and their detection by peers.

use std::time::{Duration, Instant};

use crate::lab::{Asking, Running, asking, at, ephemeral, eventually, node_json};

/// The time after which a node that announces every second is stale.
const STALE: Duration = Duration::from_secs(4);

/// Starts five processes that all know each other.
async fn five(asking: &Asking, args: [&str; 5]) -> Vec<Running> {
    let mut nodes = vec![ephemeral().args(args).start().await];
    for _ in 1..5 {
        let node = ephemeral().args(args).args(["--bootstrap", nodes[0].ticket()]);
        nodes.push(node.start().await);
    }
    for node in &nodes {
        eventually("all are known", async || asking.table(node).await.len() == 4).await;
    }
    nodes
}

/// With announcements every 30 s, staleness cannot explain the removal.
#[tokio::test]
async fn terminated_node_is_removed_promptly() {
    asking(async |asking| {
        let args = ["-v", "--log-format", "json", "--announce-interval", "30"];
        let mut nodes = five(asking, args).await;
        let leaver = nodes.pop().unwrap();
        let (id, started) = (leaver.id(), Instant::now());
        leaver.signal("TERM");
        for node in &nodes {
            eventually("it is gone", async || !asking.knows(node, id).await).await;
            assert_eq!(asking.table(node).await.len(), 3);
        }
        println!("in nobody's table {:?} after SIGTERM", started.elapsed());
        let mut leaver = leaver;
        leaver.ended().await.assert_code(0);
        println!("ended {:?} after SIGTERM", started.elapsed());

        for node in &nodes {
            let events = node.events();
            let of = |event: &str| {
                let fields = events.iter().map(|line| &line["fields"]);
                let fields = fields.filter(|fields| fields["event"] == event);
                fields.filter(|fields| fields["peer"] == id.to_string()).collect::<Vec<_>>()
            };
            assert_eq!(of("peer_added").len(), 1);
            let [removed] = of("peer_removed")[..] else { panic!("{events:#?}") };
            assert_eq!((&removed["reason"], &removed["table_size"]), (&"left".into(), &3.into()));
        }
    })
    .await;
}

#[tokio::test]
async fn killed_node_is_removed_once_stale() {
    asking(async |asking| {
        let args = ["-v", "--log-format", "json", "--announce-interval", "1"];
        let mut nodes = five(asking, args).await;
        let killed = nodes.pop().unwrap();
        killed.signal("KILL");
        let (id, killed_at) = (killed.id(), Instant::now());
        futures::future::join_all(nodes.iter().map(async |node| {
            let mut heard = None;
            while let Some(entry) = asking.entry(node, id).await {
                // Response latency only makes this estimate later than the true time.
                heard = Instant::now().checked_sub(entry.age);
                assert!(killed_at.elapsed() < crate::lab::PATIENCE, "it is gone");
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
            println!("gone {:?} after SIGKILL", killed_at.elapsed());
            let silent = heard.expect("it wasn't gone at once").elapsed();
            assert!(silent >= STALE, "gone {silent:?} after it was heard");
            assert_eq!(asking.table(node).await.len(), 3);
        }))
        .await;
    })
    .await;
}

/// Simulates the suspend and resume of a laptop.
#[tokio::test]
#[ignore = "long"]
async fn suspended_node_rejoins_on_resume() {
    asking(async |asking| {
        let args = ["-v", "--log-format", "json", "--announce-interval", "1"];
        let mut nodes = five(asking, args).await;
        let sleeper = nodes.pop().unwrap();
        sleeper.signal("STOP");
        for node in &nodes {
            eventually("it is gone", async || !asking.knows(node, sleeper.id()).await).await;
        }
        sleeper.signal("CONT");
        let awake = Instant::now();
        for node in &nodes {
            eventually("it is back", async || asking.knows(node, sleeper.id()).await).await;
            eventually("they are back", async || asking.knows(&sleeper, node.id()).await).await;
        }
        println!("everybody knows everybody {:?} after it woke up", awake.elapsed());
    })
    .await;
}

/// Starts a node whose neighbour is suspended, so that its goodbye is never acknowledged.
async fn node_with_a_neighbour_that_hangs(asking: &Asking, node: crate::lab::IdNode) -> Two {
    let neighbour = ephemeral().start().await;
    let node = node.args(["--bootstrap", neighbour.ticket()]).start().await;
    for (one, other) in [(&node, &neighbour), (&neighbour, &node)] {
        eventually("they know each other", async || asking.knows(one, other.id()).await).await;
    }
    neighbour.signal("STOP");
    Two { node, _neighbour: neighbour }
}

struct Two {
    node: Running,
    _neighbour: Running,
}

#[tokio::test]
async fn hung_neighbour_does_not_block_shutdown() {
    asking(async |asking| {
        let home = tempfile::tempdir().unwrap();
        let Two { node, _neighbour } =
            node_with_a_neighbour_that_hangs(asking, at(home.path())).await;
        let started = Instant::now();
        node.terminate().await.assert_code(0);
        println!("ended {:?} after SIGTERM", started.elapsed());
        assert_eq!(node_json(home.path()), None);
    })
    .await;
}

#[tokio::test]
async fn second_signal_exits_at_once() {
    asking(async |asking| {
        let home = tempfile::tempdir().unwrap();
        let two = node_with_a_neighbour_that_hangs(asking, at(home.path())).await;
        let Two { mut node, _neighbour } = two;
        // Two signals of the same kind may be coalesced.
        node.signal("TERM");
        let started = Instant::now();
        node.signal("INT");
        let ended = node.ended().await;
        println!("ended {:?} after the second signal", started.elapsed());
        assert!(started.elapsed() < Duration::from_secs(2), "{:?}", started.elapsed());
        assert!(ended.assert_code(0).stderr.contains("second stop signal"), "{ended}");
        assert_eq!(node_json(home.path()), None);
    })
    .await;
}

#[tokio::test]
async fn clean_shutdown_logs_nothing() {
    asking(async |asking| {
        let first = ephemeral().start().await;
        let second = ephemeral().args(["--bootstrap", first.ticket()]).start().await;
        eventually("they meet", async || asking.knows(&first, second.id()).await).await;
        assert_eq!(second.terminate().await.assert_code(0).stderr, "");
        assert_eq!(first.terminate().await.assert_code(0).stderr, "");
    })
    .await;
}

/// The neighbour keeps a dead connection for a while after each kill.
#[tokio::test]
#[ignore = "long"]
async fn repeatedly_killed_node_rejoins_at_once() {
    asking(async |asking| {
        let (neighbour, home) = (ephemeral().start().await, tempfile::tempdir().unwrap());
        for _ in 0..8 {
            let node = at(home.path()).args(["--bootstrap", neighbour.ticket()]);
            let mut node = node.start().await;
            eventually("they meet", async || asking.knows(&node, neighbour.id()).await).await;
            node.signal("KILL");
            node.ended().await;
        }
        assert_eq!(asking.counter(&neighbour, "gossip_refused").await, 0);
        neighbour.terminate().await.assert_code(0);
    })
    .await;
}

/// A shell sends SIGHUP, the reload signal, when its terminal closes.
#[tokio::test]
async fn sighup_stops_only_if_the_terminal_closed() {
    let (screen, terminal) = id_harness::terminal().unwrap();
    let mut at_terminal = ephemeral().stdin(terminal).start().await;
    let without = ephemeral().start().await;
    for node in [&at_terminal, &without] {
        node.signal("HUP");
        node.logged("SIGHUP: there is no configuration file").await;
    }
    drop(screen);
    at_terminal.signal("HUP");
    at_terminal.ended().await.assert_code(0);
    without.terminate().await.assert_code(0);
}

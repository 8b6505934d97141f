//! Joining a network, and propagation of announcements.

use std::{sync::Arc, time::Instant};

use id_discovery::{DataDir, daemon::membership::RemovalReason};
use id_node::{
    Node, NodeConfig,
    id_client::id_proto::{Network, Source, Statement},
};

use crate::lab::{all_know_all, entry, fast, ids, known_ids, knows, lab, private, through, until};

#[tokio::test]
async fn nodes_find_each_other_through_one_of_them() {
    lab(async |lab| {
        let nodes = lab.settled(5).await;
        for node in &nodes {
            let others = nodes.iter().filter(|other| other.id() != node.id());
            assert_eq!(known_ids(&node.discovery().view()), ids(others));
            assert!(!node.discovery().view().isolated);
        }
    })
    .await;
}

#[tokio::test]
async fn late_bootstrap_peer_is_retried() {
    lab(async |lab| {
        let late = lab.endpoint().await;
        let config =
            NodeConfig { bootstrap: vec![late.addr()], ..NodeConfig::new(Network::public()) };
        let early = lab.node(config).await;
        assert!(early.discovery().view().isolated);
        let late = Node::spawn(late, NodeConfig::new(Network::public())).await.unwrap();
        all_know_all(&[early, late]).await;
    })
    .await;
}

/// With announcements every 30 s, the joiner can learn of non-neighbours only by sync.
#[tokio::test]
#[ignore = "long"]
async fn joiner_syncs_the_whole_table() {
    lab(async |lab| {
        let nodes = lab.settled(12).await;
        let joiner = lab.slow(&[&nodes[7]]).await;
        until(&joiner, "a neighbour", |view| !view.neighbours.is_empty()).await;
        let started = Instant::now();
        let view = until(&joiner, "the whole table", |view| view.entries.len() == 12).await;
        println!("whole table {:?} after the first neighbour", started.elapsed());
        assert_eq!(known_ids(&view), ids(&nodes));
        assert!(view.stats.syncs >= 1);
        let told = view.entries.iter().filter(|entry| matches!(entry.source, Source::Told(_)));
        assert!(told.count() >= 1, "{view:#?}");
    })
    .await;
}

/// Changes are announced at once, not at the next interval.
#[tokio::test]
async fn name_and_blob_count_changes_propagate() {
    lab(async |lab| {
        let nodes = lab.settled(3).await;
        let changing = nodes[0].id();
        nodes[0].discovery().set_name(Some("käse".to_owned())).await.unwrap();
        nodes[0].discovery().set_blob_count(7).await;
        for node in &nodes[1..] {
            until(node, "the new name and count", |view| {
                entry(view, changing).is_some_and(|entry| {
                    let said = entry.announcement.statement();
                    said.name.as_deref() == Some("käse") && said.blob_count == 7
                })
            })
            .await;
        }
        assert_eq!(nodes[0].discovery().view().own.name.as_deref(), Some("käse"));
    })
    .await;
}

#[tokio::test]
async fn invalid_name_is_rejected() {
    lab(async |lab| {
        let config =
            NodeConfig { name: Some("good".to_owned()), ..NodeConfig::new(Network::public()) };
        let node = lab.node(config).await;
        node.discovery().set_name(Some("\u{1b}[2J".to_owned())).await.unwrap_err();
        node.discovery().set_name(Some("x".repeat(65))).await.unwrap_err();
        assert_eq!(node.discovery().view().own.name.as_deref(), Some("good"));
        let config = NodeConfig { name: Some(String::new()), ..NodeConfig::new(Network::public()) };
        Node::spawn(lab.endpoint().await, config).await.unwrap_err();
    })
    .await;
}

#[tokio::test]
async fn observer_sees_members_but_is_unlisted() {
    lab(async |lab| {
        let nodes = lab.settled(3).await;
        let observer = NodeConfig { name: None, ..NodeConfig::observer(Network::public()) };
        let observer = lab.node(through(&[&nodes[0]], observer)).await;
        let view = until(&observer, "everybody", |view| view.entries.len() == 3).await;
        assert_eq!(known_ids(&view), ids(&nodes));

        // The observer sends no goodbye either. A later change serves as a barrier: once it
        // arrives, any goodbye would have too.
        let id = observer.id();
        observer.shutdown().await;
        nodes[0].discovery().set_blob_count(1).await;
        for node in &nodes[1..] {
            until(node, "the change", |view| {
                entry(view, nodes[0].id()).is_some_and(|entry| entry.announcement.blob_count == 1)
            })
            .await;
        }
        for node in &nodes {
            assert!(!knows(&node.discovery().view(), id));
            assert_eq!(node.discovery().view().entries.len(), 2);
            assert_eq!(node.discovery().view().stats.removed(RemovalReason::Left), 0);
        }
    })
    .await;
}

#[tokio::test]
async fn networks_with_different_secrets_do_not_see_each_other() {
    lab(async |lab| {
        let (ours, theirs) = (private("apples"), private("pears"));
        let a = lab.node(fast(ours.clone())).await;
        let b = lab.node(through(&[&a], fast(theirs.clone()))).await;
        let a2 = lab.node(through(&[&a, &b], fast(ours))).await;
        let b2 = lab.node(through(&[&a, &b, &a2], fast(theirs))).await;
        let (a_s, b_s) = ([a, a2], [b, b2]);
        all_know_all(&a_s).await;
        all_know_all(&b_s).await;
        for node in a_s.iter().chain(&b_s) {
            assert_eq!(node.discovery().view().entries.len(), 1);
            assert_eq!(node.discovery().view().neighbours, known_ids(&node.discovery().view()));
        }
    })
    .await;
}

#[tokio::test]
async fn restarted_node_rejoins_through_saved_peers() {
    lab(async |lab| {
        let (home, nodes) = (tempfile::tempdir().unwrap(), lab.settled(3).await);
        let start = async |bootstrap: &[&Node]| {
            let dir = Arc::new(DataDir::open(home.path()).unwrap());
            let endpoint = lab.endpoint_of(dir.identity().unwrap()).await;
            let config = NodeConfig { data_dir: Some(dir), ..NodeConfig::new(Network::public()) };
            Node::spawn(endpoint, through(bootstrap, config)).await.unwrap()
        };
        let first = start(&[&nodes[0]]).await;
        let id = first.id();
        for node in &nodes {
            until(node, "the node is known", |view| knows(view, id)).await;
            until(&first, "the others are known", |view| knows(view, node.id())).await;
        }
        let last_seq = first.discovery().view().own.seq();
        first.shutdown().await;
        for node in &nodes {
            until(node, "the node has left", |view| !knows(view, id)).await;
        }

        let started = Instant::now();
        let second = start(&[]).await;
        assert_eq!(second.id(), id);
        assert!(second.discovery().view().own.seq() > last_seq);
        for node in &nodes {
            until(&second, "the others are known again", |view| knows(view, node.id())).await;
            until(node, "the node is known again", |view| knows(view, id)).await;
        }
        println!("everybody knows everybody {:?} after the restart", started.elapsed());
    })
    .await;
}

#[tokio::test]
async fn isolated_node_shuts_down() {
    lab(async |lab| {
        let node = lab.slow(&[]).await;
        let endpoint = node.endpoint().clone();
        node.shutdown().await;
        assert!(endpoint.is_closed());
    })
    .await;
}

#[tokio::test]
async fn reconfigure_applies_all_of_a_change_or_nothing() {
    lab(async |lab| {
        let ash = lab.node(NodeConfig::new(Network::public())).await;
        let birch = lab.node(through(&[&ash], NodeConfig::new(Network::public()))).await;
        let tags = |text: &str| text.parse::<id_discovery::Tags>().unwrap();

        let refused = birch.discovery().reconfigure(|config| {
            (config.tags, config.failure_timeout) = (tags("refused=1"), std::time::Duration::ZERO);
        });
        assert!(matches!(refused.await, Err(id_discovery::NodeError::OutOfBounds(_))));
        birch.discovery().set_name(Some("first".to_owned())).await.unwrap();
        let named = ash.discovery().find(|peer| peer.name() == Some("first"));
        assert_eq!(crate::lab::awaited("the name", named).await.tag("refused"), None);

        let accepted = birch.discovery().reconfigure(|config| {
            (config.name, config.tags) = (Some("second".to_owned()), tags("role=db"));
        });
        accepted.await.unwrap();
        let has_both = |peer: &id_discovery::Peer| {
            peer.name() == Some("second") && peer.tag("role") == Some("db")
        };
        crate::lab::awaited("both changes", ash.discovery().find(has_both)).await;
    })
    .await;
}

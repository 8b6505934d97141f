//! Operator authorization, by the data directory's key or by `--admin`.

use std::fs;

use futures::TryStreamExt;
use id_discovery::daemon::data_dir::operator_key;
use id_node::id_client::{
    AskError, FailKind,
    id_proto::{DiscoverReport, Source, iroh_base::SecretKey},
};

use crate::lab::{Asking, PUBLIC, Running, asking, at, ephemeral};

impl Asking {
    /// Imports the announcement of `from` into `to`.
    async fn import(&self, from: &Running, to: &Running) -> Result<DiscoverReport, AskError> {
        let own = self.whoami(from.addr()).await.unwrap().about.unwrap().announcement;
        let reports: Vec<_> = self.discover(to, vec![own]).await?.try_collect().await?;
        let [report] = <[_; 1]>::try_from(reports).expect("one request");
        Ok(report)
    }

    async fn may_import(&self, from: &Running, to: &Running) -> bool {
        match self.import(from, to).await {
            Ok(_) => true,
            Err(error) => {
                assert_eq!(error.kind, FailKind::NotOperator, "{error}");
                false
            }
        }
    }
}

#[tokio::test]
async fn only_the_operator_key_may_import() {
    asking(async |stranger| {
        let home = tempfile::tempdir().unwrap();
        let (node, other) = (at(home.path()).start().await, ephemeral().start().await);
        assert!(!stranger.knows(&node, other.id()).await, "they are unconnected");
        assert!(!stranger.may_import(&other, &node).await);
        assert!(!stranger.knows(&node, other.id()).await);

        let key = operator_key(home.path()).unwrap().expect("it was made");
        let operator = stranger.with_key(key.clone()).await;
        assert_eq!(operator.import(&other, &node).await.unwrap().n_new, 1);
        let entry = stranger.entry(&node, other.id()).await.expect("it is listed");
        // The peer may have announced itself in the meantime.
        assert!([Source::Told(key.public()), Source::Gossip].contains(&entry.source));
        assert!(
            !operator.may_import(&node, &other).await,
            "another node's operator is another one"
        );
        operator.close().await;
        node.terminate().await.assert_code(0);

        let node = at(home.path()).start().await;
        let again = operator_key(home.path()).unwrap().unwrap();
        assert_eq!(again.to_bytes(), key.to_bytes(), "it stays over a restart");
        node.terminate().await.assert_code(0);
    })
    .await;
}

#[tokio::test]
async fn operator_list_is_reloaded_on_sighup() {
    asking(async |asking| {
        let dir = tempfile::tempdir().unwrap();
        let config = dir.path().join("id-node.toml");
        fs::write(&config, "").unwrap();
        let node = ephemeral().args(["--config", config.to_str().unwrap()]).start().await;
        let other = ephemeral().start().await;
        let key = SecretKey::generate();
        let operator = asking.with_key(key.clone()).await;
        assert!(!operator.may_import(&other, &node).await);

        fs::write(&config, format!("operator = [\"{}\"]", key.public())).unwrap();
        node.signal("HUP");
        node.logged("reloaded").await;
        assert!(asking.access(&node).await.starts_with("everybody; 1 operator; reloaded"));
        assert!(operator.may_import(&other, &node).await);
        assert!(asking.knows(&node, other.id()).await);

        fs::write(&config, "operator = \"nobody\"").unwrap();
        node.signal("HUP");
        node.logged("reload_failed").await;
        assert!(operator.may_import(&other, &node).await, "what was in force still is");
        operator.close().await;
        node.terminate().await.assert_code(0);
    })
    .await;
}

#[tokio::test]
async fn allow_list_applies_to_operators_except_own_key() {
    asking(async |asking| {
        let home = tempfile::tempdir().unwrap();
        let named = SecretKey::generate();
        let (friend, id) = (SecretKey::generate().public().to_string(), named.public().to_string());
        let node = at(home.path()).args(["--allow", &friend, "--operator", &id]).start().await;
        let other = ephemeral().start().await;
        let not_admitted = asking.with_key(named).await;
        let error = not_admitted.whoami(node.addr()).await.unwrap_err();
        assert_eq!(error.kind, FailKind::Refused, "{error}");
        let own = asking.with_key(operator_key(home.path()).unwrap().unwrap()).await;
        let report = own.import(&other, &node).await.unwrap();
        let words: Vec<_> = report.refused.iter().map(|(word, n)| (word.as_str(), *n)).collect();
        assert_eq!(words, [("refused_denied", 1)], "whom the list doesn't admit isn't taken in");
        futures::join!(not_admitted.close(), own.close());
        node.terminate().await.assert_code(0);
    })
    .await;
}

#[tokio::test]
async fn operator_ids_are_validated_and_read_from_variables() {
    let (home, id) = (tempfile::tempdir().unwrap(), SecretKey::generate().public().to_string());
    let file = home.path().join("config.toml");
    let with_file = |text: String| {
        std::fs::write(&file, text).unwrap();
        ephemeral().args(PUBLIC).args(["--config", file.to_str().unwrap()])
    };
    for name in ["admin", "operator"] {
        let wrong = ephemeral().args([&format!("--{name}"), "nobody"]).run().await;
        wrong.assert_code(2).assert_one_line(&["--admin", "nobody"]);
        let wrong = with_file(format!("\n{name} = ['nobody']")).run().await;
        wrong.assert_code(2).assert_one_line(&["line 2", "nobody"]);
        let variable = format!("ID_NODE_{}", name.to_uppercase());
        for node in [ephemeral().env(&variable, &id), with_file(format!("{name} = ['{id}']"))] {
            let node = node.start().await;
            asking(async |it| assert_eq!(it.access(&node).await, "everybody; 1 operator")).await;
        }
    }
    let both = with_file(format!("admin = ['{id}']\noperator = []")).run().await;
    both.assert_code(2).assert_one_line(&["former name"]);
}

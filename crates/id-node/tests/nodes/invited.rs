//! Applications that join by invitation, and follow the secrets and the roster.

use std::{sync::Arc, time::Duration};

use id_discovery::{DataDir, Discovery, EnrolError, GossipEvent, NodeError, PeerEvent, Tags};

use crate::{
    lab::{awaited, lab, private},
    office::{App, Office},
};

#[tokio::test]
async fn same_invitation_works_after_changes_missed_while_offline() {
    lab(async |lab| {
        for has_roster in [false, true] {
            let office = match has_roster {
                true => Office::with_roster(lab, "office").await,
                false => Office::with_secret(lab, private("old")).await,
            };
            let invite = async |name| match has_roster {
                true => office.invite(name, None).await,
                false => office.ticket_with_secret(),
            };
            let (invitations, homes) = (
                [invite("on").await, invite("off").await],
                [(); 2].map(|()| tempfile::tempdir().unwrap()),
            );
            let start = async |n: usize| App::invited(lab, &invitations[n], homes[n].path()).await;
            let (mut on, off) = (start(0).await, start(1).await);
            off.calls(&mut on).await;
            // A node has learned its operators once it has followed one change of the secret.
            office.change_secret(&[&on, &off]).await;
            let id = off.id.id();
            off.stop().await;
            office.change_secret(&[&on]).await;

            let back = start(1).await;
            back.follows(&office.network()).await;
            back.calls(&mut on).await;
            let listed = awaited("it is listed", on.id.find(|peer| peer.id == id)).await;
            assert_eq!(listed.name(), has_roster.then_some("off"));
            back.stop().await;
            let saved = DataDir::open(homes[1].path()).unwrap().network().unwrap();
            assert_eq!(saved.unwrap().tag(), office.network().tag());
        }
    })
    .await;
}

#[tokio::test]
async fn damaged_files_are_fetched_again_after_a_missed_change() {
    lab(async |lab| {
        let office = Office::with_roster(lab, "office").await;
        for (name, lease_secs) in [("server", None), ("worker", Some(3600))] {
            let (invitation, home) =
                (office.invite(name, lease_secs).await, tempfile::tempdir().unwrap());
            let app = App::invited(lab, &invitation, home.path()).await;
            let id = app.id.id();
            app.stop().await;
            office.change_secret(&[]).await;
            for file in ["roster", "keyring"] {
                std::fs::write(home.path().join(file), [0; 512]).unwrap();
            }

            let back = App::invited(lab, &invitation, home.path()).await;
            back.follows(&office.network()).await;
            awaited("the operator", back.id.find(|peer| peer.id == office.node.id())).await;
            assert_eq!(back.id.id(), id);
            back.stop().await;
            assert!(
                id_discovery::daemon::data_dir::roster(home.path(), 0).is_some(),
                "{name} has no roster"
            );
        }
    })
    .await;
}

#[tokio::test]
async fn events_topics_and_connections_continue_across_a_change() {
    const ROOM: [u8; 32] = [7; 32];
    lab(async |lab| {
        let office = Office::with_secret(lab, private("old")).await;
        let start = async || {
            let builder = Discovery::builder(lab.endpoint().await, private("old"));
            let builder = builder.bootstrap([office.node.endpoint().addr()]).tags([("room", "")]);
            App::start(builder.operators([office.operator.id()])).await
        };
        let (ash, mut birch) = (start().await, start().await);
        let ends = ash.calls(&mut birch).await;
        let join =
            |app: &App| app.id.join_member_topic(ROOM, |it| it.tag("room").is_some()).unwrap();
        let (sending, mut receiving) = (join(&ash), join(&birch));
        assert!(awaited("a neighbour", receiving.joined()).await);
        let mut events = ash.id.events();
        for _ in 0..2 {
            assert!(matches!(awaited("a peer", events.next()).await, Some(PeerEvent::Up(_))));
        }

        office.change_secret(&[&ash, &birch]).await;
        assert!(ash.id.is_secret_replaced() && ash.id.knows_secret_of(&private("old")));
        birch.id.set_tags(Tags::new([("room", "new")]).unwrap()).await;
        loop {
            match awaited("the new tag", events.next()).await.unwrap() {
                PeerEvent::Changed(peer) if peer.tag("room") == Some("new") => break,
                PeerEvent::Changed(_) => {}
                other => panic!("{other:?}"),
            }
        }
        sending.broadcast("after").await.unwrap();
        let next = awaited("a message", receiving.next()).await.unwrap();
        assert!(matches!(&next, GossipEvent::Received(it) if it.content == "after"), "{next:?}");
        assert_eq!(ends.map(|end| end.close_reason()), [None, None]);
        ash.id.say_goodbye().await;
        awaited("the events end", async { while events.next().await.is_some() {} }).await;
    })
    .await;
}

#[tokio::test]
async fn each_network_of_an_endpoint_follows_its_own_roster() {
    lab(async |lab| {
        let offices =
            [Office::with_roster(lab, "one").await, Office::with_roster(lab, "two").await];
        let first = Discovery::invited(lab.endpoint().await, offices[0].invite("a", None).await);
        let first = App::start(first).await;
        let second = first.id.join_invited(offices[1].invite("b", None).await);
        let second = awaited("the second join", second.spawn()).await.unwrap();
        awaited("its peer", second.find(|peer| peer.id == offices[1].node.id())).await;

        // The application is the only member that this invitation names.
        let through_app = offices[1].invite("c", None).await;
        let mut changes = second.watch_networks();
        offices[1].revoke(lab.endpoint().await.id()).await;
        while second.networks().len() > 1
            || second.networks()[0].tag() != offices[1].network().tag()
        {
            awaited("the second network's secret", changes.next()).await.unwrap();
        }
        let newcomer = Discovery::invited(lab.endpoint().await, through_app)
            .configure(|config| config.bootstrap = vec![second.endpoint().addr()]);
        let newcomer = App::start(newcomer.expect_topic("two")).await;
        newcomer.follows(&offices[1].network()).await;
        offices[0].change_secret(&[&first]).await;
        assert!(first.id.peers().all(|peer| peer.id == offices[0].node.id()));
    })
    .await;
}

#[tokio::test]
async fn ephemeral_member_at_a_host_admits_while_the_inviter_is_off() {
    lab(async |lab| {
        let office = Office::with_roster(lab, "office").await;
        let invitation = office.invite("worker", Some(3600)).await;
        let first = App::start(Discovery::invited(lab.endpoint().await, invitation.clone())).await;
        office.node.shutdown().await;

        let host = first.id.endpoint().bound_sockets()[0].to_string().parse().unwrap();
        let second = Discovery::invited(lab.endpoint().await, invitation).seeds([host]);
        let second = App::start(second).await;
        awaited("it is listed", first.id.find(|peer| peer.id == second.id.id())).await;
    })
    .await;
}

#[tokio::test]
async fn unusable_invitations_fail_the_start() {
    lab(async |lab| {
        let office = Office::with_roster(lab, "office").await;
        let start = async |invitation| Discovery::invited(lab.endpoint().await, invitation);
        let single = office.invite("app", None).await;
        let home = tempfile::tempdir().unwrap();
        let dir = Arc::new(DataDir::open(home.path()).unwrap());
        let app = App::start(start(single.clone()).await.data_dir(dir.clone())).await;

        let used = awaited("a refusal", start(single).await.spawn()).await;
        assert!(matches!(used, Err(NodeError::Enrol(EnrolError::Refused(_)))), "{used:?}");
        let other = start(office.ticket_with_secret()).await.expect_topic("home").spawn().await;
        assert!(matches!(other, Err(NodeError::OtherTopic(topic)) if topic == "office"));
        let unused = office.invite("late", None).await;
        let shared = app.id.join_invited(unused.clone()).data_dir(dir).spawn().await;
        assert!(matches!(shared, Err(NodeError::DataDirShared)), "{shared:?}");
        office.node.shutdown().await;
        let late = start(unused).await.join_timeout(Duration::from_millis(100));
        let late = late.configure(|config| config.bootstrap.truncate(1)).spawn();
        let late = awaited("a timeout", late).await;
        assert!(matches!(late, Err(NodeError::Enrol(EnrolError::Unreachable(_)))), "{late:?}");
    })
    .await;
}

#[tokio::test]
async fn program_takes_no_files_into_another_network() {
    lab(async |lab| {
        let home = tempfile::tempdir().unwrap();
        let dir = Arc::new(DataDir::open(home.path().join("data")).unwrap());
        dir.save_network(&private("ours")).unwrap();
        std::fs::create_dir(dir.path().join("blobs")).unwrap();
        let start = async |secret| {
            let builder = Discovery::builder(lab.endpoint().await, private(secret));
            builder.data_dir(dir.clone()).spawn().await
        };
        let refused = start("theirs").await;
        assert!(matches!(refused, Err(NodeError::DataDirShared)), "{refused:?}");
        start("ours").await.unwrap().leave().await;
    })
    .await;
}

#[tokio::test]
async fn dropped_handle_frees_its_endpoint_at_once() {
    lab(async |lab| {
        let endpoint = lab.endpoint().await;
        for _ in 0..2 {
            drop(Discovery::builder(endpoint.clone(), private("ours")).spawn().await.unwrap());
        }
    })
    .await;
}

//! The commands for a roster and its services, with a real node on loopback.

use std::{
    fs::File,
    io::{BufRead, BufReader},
    process::{Command, Stdio},
    sync::Arc,
    time::SystemTime,
};

use id_discovery::{
    AccessList, DataDir, SecretSettings,
    daemon::endpoint::{self, EndpointOptions},
};
use id_harness::Process;
use id_node::{
    DaemonOptions, Node, NodeConfig,
    id_client::Client,
    services::{self, Services},
};
use id_proto::{
    Network,
    iroh_base::PublicKey,
    roster::{RecordAction, RosterInvitation, SignedRecord, Voucher},
};
use serde_json::Value;
use tempfile::TempDir;

use crate::{
    released::{lost, output},
    secret::note,
    support::{Ended, ended, id_cli, run},
};

/// The only operator of a network, with the service `web`.
struct Cellar {
    node: Node,
    services: Services,
    home: TempDir,
}

impl Cellar {
    async fn start() -> Self {
        let cellar = Self::without_roster().await;
        cellar.succeeds("members adopt --yes");
        cellar
    }

    async fn without_roster() -> Self {
        let (home, network) =
            (tempfile::tempdir().unwrap(), Network::derive("office", "s").unwrap());
        let dir = Arc::new(DataDir::open(home.path().join("share/id-node")).unwrap());
        dir.save_network(&network).unwrap();
        let own = [dir.make_operator_key().unwrap().public()];
        let (name, data_dir) = (Some("cellar".to_owned()), Some(dir.clone()));
        let mut config = NodeConfig { name, data_dir, ..NodeConfig::new(network.clone()) };
        config.membership.access =
            AccessList { own: own.into(), operators: own.into(), ..AccessList::default() };
        let options =
            EndpointOptions { secret_key: Some(dir.identity().unwrap()), ..on_loopback() };
        let specs = vec!["web=9,check=none".parse().unwrap()];
        let services = services::Config { specs, ..Default::default() };
        let daemon = DaemonOptions {
            services,
            secrets: Some(SecretSettings::of(network)),
            ..Default::default()
        };
        let (node, services) =
            Node::spawn_daemon(endpoint::bind(options).await.unwrap(), config, daemon)
                .await
                .unwrap();
        note(&node, &dir);
        Self { node, services, home }
    }

    fn command(&self, line: &str) -> Command {
        let mut command = id_cli(self.home.path(), line.split(' '));
        command.env("ID_CLI_RELAY", "disabled").stdout(Stdio::piped()).stderr(Stdio::piped());
        command
    }

    #[track_caller]
    fn succeeds(&self, line: &str) -> Ended {
        let ended = run(self.command(line));
        assert_eq!(ended.code, Some(0), "{line}: {}", ended.err);
        ended
    }

    /// Runs the command `line`, and joins a new key with the invitation that it prints.
    async fn invited(&self, line: &str) -> PublicKey {
        self.invited_as(line, None).await
    }

    /// Like [`Self::invited`], for a machine that asks for this name.
    async fn invited_as(&self, line: &str, name: Option<&str>) -> PublicKey {
        let invitation: RosterInvitation = self.succeeds(line).out.trim().parse().unwrap();
        let endpoint = endpoint::bind(on_loopback()).await.unwrap();
        let voucher = Voucher::sign(&invitation.key, invitation.roster, &endpoint.id());
        let join = RecordAction::Join { voucher, name: name.map(str::to_owned) };
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs();
        let join = SignedRecord::sign(invitation.roster, join, now, endpoint.secret_key()).unwrap();
        let session = Client::new(endpoint.clone()).connect(self.node.endpoint().addr());
        session.await.unwrap().join_roster(&join).await.unwrap();
        endpoint.close().await;
        endpoint.id()
    }
}

fn on_loopback() -> EndpointOptions {
    EndpointOptions { bind: Some(([127, 0, 0, 1], 0).into()), ..EndpointOptions::default() }
}

#[tokio::test(flavor = "multi_thread")]
async fn file_that_receives_a_secret_becomes_private() {
    use std::{fs::Permissions, os::unix::fs::PermissionsExt};

    let cellar = Cellar::start().await;
    for (line, mode) in [
        ("invite", 0o600),
        ("ticket --with-secret", 0o600),
        ("secret show", 0o600),
        ("ticket", 0o644),
    ] {
        let file = File::create(cellar.home.path().join(line)).unwrap();
        file.set_permissions(Permissions::from_mode(0o644)).unwrap();
        let mut command = cellar.command(line);
        command.stdout(file.try_clone().unwrap());
        let ended = run(command);
        assert_eq!(ended.code, Some(0), "{line}: {}", ended.err);
        let written = file.metadata().unwrap();
        assert_ne!(written.len(), 0, "{line}");
        assert_eq!(written.permissions().mode() & 0o777, mode, "{line}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn fifty_parallel_invitations_and_listings_succeed() {
    let cellar = Cellar::start().await;
    let lines = (0..50).flat_map(|n| [format!("invite --name host{n}"), "members".to_owned()]);
    let children: Vec<_> = lines.map(|line| cellar.command(&line).spawn().unwrap()).collect();
    let all: Vec<_> =
        children.into_iter().map(|it| ended(it.wait_with_output().unwrap())).collect();
    for ended in all {
        assert_eq!(ended.code, Some(0), "{}", ended.err);
    }
    assert_eq!(cellar.node.roster().unwrap().invitations().len(), 50);
    cellar.node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn adoption_revokes_only_its_exceptions() {
    let secret = Network::derive("office", "s").unwrap();
    let plain = Cellar::start().await;
    assert_eq!(plain.node.discovery().networks()[0].tag(), secret.tag());
    plain.node.shutdown().await;

    let cellar = Cellar::without_roster().await;
    let own = run(cellar.command(&format!("members adopt --yes --except {}", cellar.node.id())));
    assert!(own.code == Some(2) && cellar.node.roster().is_none(), "{}", own.err);

    let stranger = id_proto::iroh_base::SecretKey::from_bytes(&[7; 32]).public();
    cellar.succeeds(&format!("members adopt --yes --except {stranger}"));
    assert_eq!(*cellar.node.roster().unwrap().revoked(), [stranger].into());
    assert_ne!(cellar.node.discovery().networks()[0].tag(), secret.tag());
    cellar.node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn invite_lists_its_addresses_on_stderr() {
    let cellar = Cellar::start().await;
    let ended = cellar.succeeds("invite --via hub.example:4433");
    let invitation: RosterInvitation = ended.out.trim().parse().unwrap();
    let own = invitation.peers[0].ip_addrs().next().unwrap();
    let expected = format!("addresses: hub.example:4433, {own}");
    assert_eq!(ended.err.lines().last(), Some(&*expected));
    assert_eq!(ended.out.lines().count(), 1);
    cellar.node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_invitation_reserves_no_name() {
    let cellar = Cellar::start().await;
    let mut full_disk = cellar.command("invite --name attic");
    full_disk.stdout(File::create("/dev/full").unwrap());
    assert_eq!(run(full_disk).code, Some(1));
    cellar.succeeds("invite --name attic");
    let taken = run(cellar.command("invite --name attic"));
    assert_eq!((taken.code, &*taken.out), (Some(1), ""), "{}", taken.err);
    assert_eq!(cellar.node.roster().unwrap().invitations().len(), 1);
    cellar.node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn past_name_denotes_a_visitor_only_once_it_is_assigned() {
    let cellar = Cellar::start().await;
    cellar.invited("invite --name laptop").await;
    cellar.succeeds("revoke laptop --yes");
    let visitor = cellar.invited_as("invite", Some("laptop")).await;
    for line in ["operators add laptop", "cat notes --from laptop"] {
        let refused = run(cellar.command(line));
        assert!(refused.code == Some(2) && refused.err.contains("has taken"), "{}", refused.err);
    }
    cellar.succeeds(&format!("members admit {visitor} --name laptop"));
    assert!(cellar.succeeds("revoke laptop --yes").err.contains(&visitor.to_string()[..10]));
    cellar.node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ephemeral_member_becomes_permanent_only_on_request() {
    let cellar = Cellar::start().await;
    let id = cellar.invited("invite --name admins --reusable").await;
    let rename = format!("members admit {id} --name ash");
    let refused = run(cellar.command(&rename));
    assert!(refused.code == Some(1) && refused.err.contains("ephemeral"), "{}", refused.err);
    assert_eq!(cellar.node.roster().unwrap().role(&id, 0), Some("ephemeral"));

    let admitted = cellar.succeeds(&format!("members admit {id}"));
    assert!(admitted.err.contains("permanent now, and rules for @admins"), "{}", admitted.err);
    assert!(cellar.succeeds(&rename).err.contains("allow=admins-"));
    cellar.node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn reusable_invitation_says_what_it_depends_on() {
    let cellar = Cellar::start().await;
    let said = cellar.succeeds("invite --reusable").err;
    assert!(said.contains("warning: a machine can join only while this node runs"), "{said}");
    assert!(said.contains("--via") && said.contains("--bootstrap"), "{said}");
    for line in ["invite --reusable --via fleet.example:4433", "invite"] {
        let said = cellar.succeeds(line).err;
        assert!(!said.contains("only while"), "{line}: {said}");
    }
    cellar.node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn isolated_operator_closes_an_invitation_only_by_force() {
    let cellar = Cellar::start().await;
    cellar.succeeds("invite --name unused --reusable");
    cellar.succeeds("revoke --invitation unused");
    let id = cellar.invited("invite --name web --reusable").await;
    let refused = run(cellar.command("revoke --invitation web --timeout 1"));
    assert!(refused.code == Some(1) && refused.err.contains("--force"), "{}", refused.err);
    assert!(run(cellar.command("members --json --timeout 1")).out.contains(r#""state": "open""#));
    cellar.succeeds("revoke --invitation web --force");
    assert!(!run(cellar.command("members --json --timeout 1")).out.contains(r#""state": "open""#));
    assert_eq!(cellar.node.roster().unwrap().role(&id, 0), Some("ephemeral"));
    cellar.node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn forward_refuses_a_short_id_and_warns_of_an_unknown_name() {
    let cellar = Cellar::start().await;
    let short =
        run(cellar.command(&format!("forward 0 web --on {}", cellar.node.id().fmt_short())));
    assert!(short.code == Some(2) && short.err.contains("incomplete node id"), "{}", short.err);

    let mut forward = Process::spawn(&mut cellar.command("forward 0 web --on celar")).unwrap();
    let warning = BufReader::new(forward.take_stderr().unwrap()).lines().next().unwrap().unwrap();
    assert_eq!(warning, "warning: --on: celar is no member and no open invitation");
    cellar.node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn released_fields_of_services_and_members_are_kept() {
    let cellar = Cellar::start().await;
    let mut views = cellar.node.discovery().watch();
    tokio::select! {
        () = cellar.services.follow_tags(async |tags| cellar.node.discovery().set_tags(tags).await) => {}
        _ = views.wait_for(|view| view.own.tag("svc.web").is_some()) => {}
    }
    let now: Value = serde_json::from_str(&cellar.succeeds("services --json").out).unwrap();
    let web = &now["services"][0];
    assert_eq!([&web["service"], &web["health"]], ["web", "up"]);
    assert_eq!(web["unchecked"], true);
    for command in ["services", "members"] {
        let then = output(&format!("{command}.json")).parse().unwrap();
        let now = cellar.succeeds(&format!("{command} --json")).out.parse().unwrap();
        assert_eq!(lost(&then, &now, command), [""; 0]);
    }
    cellar.node.shutdown().await;
}

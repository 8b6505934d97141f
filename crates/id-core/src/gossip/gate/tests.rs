use id_proto::iroh_base::SecretKey;

use super::*;
use crate::{
    AccessList, SecretRule, SecretRules,
    gossip::wire::{self, FrameRules},
    rotation::Lineage,
    testing::{announcement_with, id, ids},
};

const MEMBER: u16 = 1;
const STRANGER: u16 = 9;

fn network(secret: &str) -> Network {
    Network::derive("office", secret).unwrap()
}

fn tag(secret: &str) -> NetworkTag {
    network(secret).tag()
}

/// Returns the secrets of a node without a keyring.
fn guest(secrets: &[&str]) -> Served {
    let rule = |it: &&str| SecretRule {
        tag: tag(it),
        access: Arc::default(),
        is_confined: false,
        is_removed: false,
    };
    let rules = SecretRules::new(secrets.iter().map(rule).collect(), Lineage::default()).into();
    Served { networks: secrets.iter().map(|it| network(it)).collect(), rules }
}

/// Returns the secrets of a member after a revocation, while it holds the old secret or afterwards.
fn informed(is_holding: bool) -> Served {
    let (members, tags) = (ids(&[0, MEMBER]), vec![tag("old"), tag("new")]);
    let access = AccessList { allow: Some(members.clone()), ..AccessList::default() }.into();
    let Served { mut networks, rules } = guest(&["new"]);
    let mut secrets = rules.secrets().to_vec();
    if is_holding {
        secrets.push(SecretRule { tag: tag("old"), access, is_confined: true, is_removed: true });
        networks.push(network("old"));
    }
    let lineage = Lineage {
        members: members.into(),
        tags: tags.iter().copied().collect(),
        lasting: tags,
        is_known: true,
    };
    Served { networks, rules: SecretRules::new(secrets, lineage).into() }
}

/// Returns a gate with link 1 to the member, opened under `secret`.
fn linked(served: Served, secret: &str) -> Gate {
    let mut gate = Gate::new(id(0), served);
    gate.open(1, id(MEMBER), tag(secret));
    gate.take_outputs();
    gate
}

fn proof(secret: &str) -> InboundFrame {
    let proofs = vec![network(secret).prove(&id(MEMBER), &id(0))];
    InboundFrame::Notice(Notice::Secrets { proofs, has_other_tags: true })
}

fn forwards(gate: &mut Gate, link: u64, author: u16, under: &str) -> bool {
    let mut key = [3; 32];
    key[..2].copy_from_slice(&author.to_le_bytes());
    let content = GossipMessage::announce(&announcement_with(&SecretKey::from_bytes(&key), |it| {
        it.network_tag = tag(under)
    }));
    let frame = postcard::to_stdvec(&(1_u8, 0_u8, [0_u8; 32], &content, [0_u8, 1])).unwrap();
    let frame =
        wire::decode(FrameRules { topic: [0; 32].into(), max_len: usize::MAX }, &frame).unwrap().0;
    match gate.on_frame(link, frame) {
        Passage::Pass(..) => true,
        Passage::Stop(_, stopped) => {
            assert_eq!(stopped, content);
            false
        }
        Passage::Drop => false,
    }
}

/// Returns whether a link forwards the member's and the stranger's statements under three tags.
fn passes(gate: &mut Gate, link: u64) -> [[bool; 3]; 2] {
    [MEMBER, STRANGER]
        .map(|author| ["old", "new", "other"].map(|under| forwards(gate, link, author, under)))
}

#[test]
fn guest_statement_needs_a_link_that_has_proved_its_secret() {
    let mut gate = linked(informed(true), "old");
    assert_eq!(passes(&mut gate, 1), [[true, true, false], [false; 3]]);
    gate.open(2, id(MEMBER), tag("new"));
    assert_eq!(passes(&mut gate, 2), [[true, true, false], [false, true, false]]);
    assert_eq!(passes(&mut gate, 1)[1], [false; 3], "a proof belongs to one link");
    gate.on_frame(1, proof("new"));
    assert_eq!(passes(&mut gate, 1)[1], [false, true, false]);
}

#[test]
fn link_outlasts_the_hold_only_with_a_valid_proof() {
    let valid = network("new").prove(&id(MEMBER), &id(0));
    let reflected = vec![network("new").prove(&id(0), &id(MEMBER))];
    for (notice, stays) in [
        (Notice::Secrets { proofs: vec![[0; 32], valid], has_other_tags: true }, true),
        (Notice::Secrets { proofs: reflected, has_other_tags: true }, false),
        (Notice::Entered(valid), false),
    ] {
        let mut gate = linked(informed(true), "old");
        gate.on_frame(1, InboundFrame::Notice(notice));
        gate.serve(informed(false));
        assert_eq!(gate.take_outputs().iter().any(|it| matches!(it, Output::Outdated(1))), !stays);
        assert_eq!(forwards(&mut gate, 1, MEMBER, "old"), stays);
    }
}

#[test]
fn revocation_closes_the_links_of_guests_and_verifies_earlier_proofs() {
    let mut gate = linked(guest(&["old"]), "old");
    gate.open(2, id(STRANGER), tag("old"));
    gate.on_frame(1, proof("new"));
    gate.take_outputs();
    gate.serve(informed(true));
    let outputs = gate.take_outputs();
    assert!(outputs.iter().any(
        |it| matches!(it, Output::Proved(peer, of) if (*peer, *of) == (id(MEMBER), tag("new")))
    ));
    assert!(outputs.iter().any(|it| matches!(it, Output::Refuse(2))));
    assert!(!outputs.iter().any(|it| matches!(it, Output::Refuse(1) | Output::Restart)));
    assert_eq!(passes(&mut gate, 2), [[false; 3]; 2]);
}

#[test]
fn digest_of_a_laggard_waits_for_its_proof() {
    let mut gate = linked(informed(true), "old");
    let digest = Notice::from_frame(&[1, 3, 0, 5, 7, 9, 0, 2]).unwrap();
    assert!(matches!(gate.on_frame(1, InboundFrame::Notice(digest)), Passage::Drop));
    gate.on_frame(1, proof("new"));
    assert!(gate.take_outputs().iter().any(|it| matches!(it, Output::Digest(..))));
}

#[test]
fn unchanged_secret_needs_no_notice_and_admits_no_other_tag() {
    let mut gate = Gate::new(id(0), guest(&["old"]));
    gate.open(1, id(MEMBER), tag("old"));
    assert!(matches!(gate.take_outputs()[..], [Output::Topic(..)]));
    assert_eq!(passes(&mut gate, 1), [[true, false, false]; 2]);
}

#[test]
fn node_without_a_keyring_borrows_once_it_is_told_and_restarts_on_gaining_that_secret() {
    for (gained, restarts) in [("new", true), ("unseen", false)] {
        let mut gate = linked(guest(&["old"]), "old");
        gate.on_frame(1, proof("old"));
        assert!(
            gate.take_outputs().iter().any(|it| matches!(it, Output::Send(1, _))),
            "it tells its neighbours"
        );
        assert_eq!(passes(&mut gate, 1), [[true; 3]; 2]);
        gate.serve(guest(&["old", gained]));
        assert_eq!(gate.take_outputs().iter().any(|it| matches!(it, Output::Restart)), restarts);
    }
}

#[test]
fn public_network_borrows_nothing() {
    let mut gate = Gate::new(id(0), Served::only(Network::public(), Arc::default()));
    gate.open(1, id(MEMBER), Network::public().tag());
    gate.on_frame(1, proof("old"));
    assert!(matches!(gate.take_outputs()[..], [Output::Topic(..)]));
}

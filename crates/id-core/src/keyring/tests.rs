mod access;

use id_proto::{
    Exclusion, Keyring, SecretChange,
    iroh_base::SecretKey,
    limits::MAX_SECRETS,
    roster::{RosterChange, RosterInvitation, SyncResponse},
};

use super::*;
use crate::AccessList;

const UNIX: Duration = Duration::from_secs(1_800_000_000);

fn key(seed: u8) -> SecretKey {
    SecretKey::from_bytes(&[seed; 32])
}

fn id(seed: u8) -> PublicKey {
    key(seed).public()
}

fn peer(id: &PublicKey) -> Caller<'_> {
    Caller::Peer { id, is_known: true }
}

fn network(secret: &str) -> Network {
    Network::derive("office", secret).unwrap()
}

fn wanted(used: &str, accepted: &[&str]) -> ActiveNetworks {
    ActiveNetworks {
        used: network(used),
        accepted: accepted.iter().map(|it| network(it)).collect(),
    }
}

/// Returns a node that trusts operator 100.
fn node(seed: u8, used: &str) -> Secrets {
    Secrets::new(id(seed), wanted(used, &[]), [id(100)].into(), PersistedSecrets::default())
}

fn keys(node: u8, operator: u8) -> SigningKeys {
    SigningKeys { identity: key(node), operator: Some(key(operator)) }
}

impl Secrets {
    /// Returns the keyring that `change` would produce.
    fn changed(
        &self,
        change: SecretChange,
        key: &SecretKey,
        known: impl Fn(&Network) -> BTreeSet<PublicKey>,
        fresh: String,
        now: Duration,
    ) -> Result<SignedKeyring, Refusal> {
        let mut copy = restarted(self, self.configured.clone());
        let keys = SigningKeys { identity: key.clone(), operator: Some(key.clone()) };
        copy.change(change, &keys, known, fresh, now).map(|()| copy.keyring.unwrap())
    }

    fn offer(&mut self, keyring: SignedKeyring) -> bool {
        let response = SyncResponse { keyrings: vec![keyring], ..SyncResponse::default() };
        self.merge_from(&id(99), response, 0)
    }

    /// Pulls from `server`, and returns whether that changed anything.
    fn pull(&mut self, server: &Self) -> bool {
        let response = server.respond(peer(&self.me), &self.request(&server.me, true, 0), 0);
        response.is_ok_and(|response| self.merge_from(&server.me, response, 0))
    }
}

fn changed(node: &Secrets, change: SecretChange, fresh: &str) -> SignedKeyring {
    let known = |_: &Network| [1, 2, 3].map(id).into();
    node.changed(change, &key(100), known, fresh.to_owned(), UNIX).unwrap()
}

fn exclusion(revoked: &[u8]) -> SecretChange {
    let revoked = revoked.iter().copied().map(id).collect();
    SecretChange::Exclude(Exclusion::new(&revoked, &[1, 2, 3].map(id).into()))
}

/// Returns node 1 as the founder of a roster with the members 2 and 3.
fn founder() -> Secrets {
    let (mut founder, members) = (node(1, "old"), [1, 2, 3].map(|it| (id(it), None)));
    founder
        .change_roster(&RosterChange::Adopt(members.into()), &keys(1, 100), String::new(), UNIX)
        .unwrap();
    founder
}

fn restarted(node: &Secrets, configured: ActiveNetworks) -> Secrets {
    let (keyring, history) = (node.keyring.clone(), node.history.clone());
    let (used, roster) = (Some(node.wanted().used), node.roster.clone());
    let persisted = PersistedSecrets { keyring, history, used, roster, ..Default::default() };
    Secrets::new(node.me, configured, node.trusted.clone(), persisted)
}

#[test]
fn copied_directory_with_a_new_identity_has_no_claim() {
    let (mut founder, now) = (founder(), UNIX.as_secs());
    let invite =
        RosterChange::Invite { key: id(50), name: None, valid_secs: 60, lease_secs: Some(60) };
    founder.change_roster(&invite, &keys(1, 100), String::new(), UNIX).unwrap();
    let roster = founder.roster.clone().unwrap();
    let mut admission = Admission::to(&roster, &id(7), None);
    let invitation = RosterInvitation { roster: roster.id(), key: key(50), peers: Vec::new() };
    admission.offer(&invitation, &key(7), None);
    for (me, has_claim) in [(7, true), (8, false)] {
        for roster in [Some(roster.clone()), None] {
            let admission = Some(admission.clone());
            let persisted = PersistedSecrets { roster, admission, ..Default::default() };
            let node = Secrets::new(id(me), wanted("old", &[]), BTreeSet::new(), persisted);
            assert_eq!(node.needs_sponsor(now), has_claim);
        }
    }
}

/// Rotates the secret: add, use, remove.
fn replace(node: &mut Secrets, fresh: &str) {
    for change in [SecretChange::Add(None), SecretChange::Use, SecretChange::Remove] {
        assert!(node.offer(changed(node, change, fresh)));
    }
}

fn secrets_of(wanted: &ActiveNetworks) -> String {
    let secrets = wanted.all().map(|network| network.invitation().secret);
    secrets.collect::<Vec<_>>().join(" ")
}

/// Returns the version that `node` gives a caller with `secret` and no keyring.
fn request(node: &Secrets, caller: u8, secret: &str, is_known: bool) -> Result<u64, Refusal> {
    let proof = network(secret).prove(&id(caller), &node.me);
    let response = node.tell(Caller::Peer { id: &id(caller), is_known }, Some(&proof), 0)?;
    Ok(response.map_or(0, |keyring| keyring.version))
}

#[test]
fn rotation_adds_uses_and_removes() {
    let (mut first, mut second) = (node(1, "old"), node(2, "old"));
    for (change, secrets) in [
        (SecretChange::Add(None), "old new"),
        (SecretChange::Use, "new old"),
        (SecretChange::Remove, "new"),
    ] {
        let keyring = changed(&first, change, "new");
        assert!(first.offer(keyring.clone()) && second.offer(keyring.clone()));
        assert!(!second.offer(keyring), "it isn't newer");
        assert_eq!([&first, &second].map(|it| secrets_of(&it.wanted())), [secrets, secrets]);
    }
    assert!(second.is_configured_replaced());
    let again = first.changed(
        SecretChange::Add(Some("old".to_owned())),
        &key(100),
        |_| BTreeSet::new(),
        String::new(),
        UNIX,
    );
    assert_eq!(again, Err(Refusal::Replaced));
}

#[test]
fn use_is_idempotent() {
    let mut node = node(1, "old");
    for change in [SecretChange::Add(None), SecretChange::Use] {
        let keyring = changed(&node, change, "new");
        assert!(node.offer(keyring));
    }
    assert_eq!(changed(&node, SecretChange::Use, ""), *node.keyring().unwrap());
}

#[test]
fn rejects_untrusted_operator_and_foreign_keyring() {
    let mut node = node(1, "old");
    let good = changed(&node, SecretChange::Add(None), "new");
    let forged = Keyring { operator: id(66), version: good.version + 9, ..(*good).clone() };
    assert!(!node.offer(SignedKeyring::sign(forged, &key(66)).unwrap()));
    let mut elsewhere = (*good).clone();
    elsewhere.secrets.retain(|it| it.secret != "old");
    elsewhere.secrets[0].state = SecretState::Used;
    assert!(!node.offer(SignedKeyring::sign(elsewhere, &key(100)).unwrap()));
    assert_eq!(node.version(), 0);
    assert!(node.offer(good));
}

#[test]
fn old_secret_gets_keyring_only_for_known_members() {
    let mut node = node(1, "old");
    for change in [SecretChange::Add(None), SecretChange::Use, SecretChange::Remove] {
        let keyring = changed(&node, change, "new");
        assert!(node.offer(keyring));
    }
    let version = node.version();
    assert_eq!(request(&node, 2, "old", false), Ok(version), "the keyring names it");
    assert_eq!(request(&node, 9, "old", true), Err(Refusal::NotMember), "a stranger can get known");
    assert_eq!(request(&node, 9, "old", false), Err(Refusal::NotMember));
    assert_eq!(request(&node, 9, "new", false), Ok(version), "it knows the newest secret");
    assert_eq!(request(&node, 2, "other", true), Err(Refusal::NotMember));
}

#[test]
fn compromised_secret_gets_keyring_only_for_confirmed_members() {
    let mut node = node(1, "old");
    let change = |node: &mut Secrets, change, fresh: &str, in_new: &[u8]| {
        let known = |network: &Network| match &*network.invitation().secret {
            "old" => [2, 3, 66, 67].map(id).into(),
            _ => in_new.iter().copied().map(id).collect(),
        };
        let keyring = node.changed(change, &key(100), known, fresh.to_owned(), UNIX).unwrap();
        assert!(node.offer(keyring));
    };
    let exclusion = Exclusion::new(&[id(66)].into(), &[2, 3].map(id).into());
    change(&mut node, SecretChange::Exclude(exclusion), "new", &[]);
    assert_eq!(secrets_of(&node.wanted()), "old new");
    for step in [None, Some(SecretChange::Use), Some(SecretChange::Remove)] {
        if let Some(step) = step {
            change(&mut node, step, "", &[2, 3]);
        }
        assert!([1, 2, 3].iter().all(|member| request(&node, *member, "old", false).is_ok()));
        for thief in [66, 67, 68] {
            assert_eq!(request(&node, thief, "old", true), Err(Refusal::NotMember));
        }
    }
    // A node invited with the new secret is an ordinary member in the next rotation.
    change(&mut node, SecretChange::Add(None), "third", &[2, 3, 4]);
    assert!(request(&node, 4, "new", false).is_ok());
    assert_eq!(request(&node, 67, "old", true), Err(Refusal::NotMember));
    assert_eq!(request(&node, 66, "new", true), Err(Refusal::NotMember), "it is revoked");
}

#[test]
fn rejects_default_empty_and_oversized_secrets() {
    let node = node(1, "old");
    for (secret, refusal) in [
        (id_proto::DEFAULT_SECRET.to_owned(), Refusal::InvalidSecret),
        (String::new(), Refusal::InvalidSecret),
        ("x".repeat(1025), Refusal::InvalidSecret),
    ] {
        let add = SecretChange::Add(Some(secret));
        let made = node.changed(add, &key(100), |_| BTreeSet::new(), String::new(), UNIX);
        assert_eq!(made, Err(refusal));
    }
}

#[test]
fn stale_config_resolves_to_new_secret() {
    let mut persisted = node(1, "old");
    replace(&mut persisted, "new");
    for (configured, secrets, is_replaced) in [
        (wanted("old", &[]), "new", true),
        (wanted("new", &[]), "new", false),
        (wanted("new", &["old"]), "new", false),
        (wanted("new", &["third"]), "new third", false),
        (wanted("other", &[]), "other", false),
    ] {
        let node = restarted(&persisted, configured);
        assert_eq!(secrets_of(&node.wanted()), secrets);
        assert_eq!(node.is_configured_replaced(), is_replaced, "{secrets}");
    }
}

#[test]
fn secrets_stay_removed_after_keyring_evicts_them() {
    let configured = wanted("old", &["spare"]);
    let mut node = restarted(&node(1, "old"), configured.clone());
    for fresh in (0..3 * MAX_SECRETS).map(|n| n.to_string()) {
        replace(&mut node, &fresh);
        for node in [&node, &restarted(&node, configured.clone())] {
            assert_eq!(secrets_of(&node.wanted()), fresh);
            assert!(node.is_configured_replaced() && node.keyring().is_some());
            assert_eq!(request(node, 9, "old", false), Err(Refusal::NotMember));
        }
    }
}

#[test]
fn config_rotates_secret_on_reload_or_restart() {
    let (mut reloaded, mut started) = (node(1, "old"), node(1, "old"));
    for (configured, secrets, is_replaced) in [
        (wanted("old", &["new"]), "old new", false),
        (wanted("new", &["old"]), "new old", false),
        // The rotation is abandoned before its last step, and restarted.
        (wanted("old", &[]), "old", false),
        (wanted("new", &["old"]), "new old", false),
        (wanted("new", &[]), "new", false),
        // A stale configuration is restored.
        (wanted("old", &[]), "new", true),
        (wanted("old", &["new"]), "new", true),
        // The old secret is accepted again for a machine that was missed.
        (wanted("new", &["old"]), "new old", false),
        (wanted("other", &[]), "other", false),
    ] {
        started = restarted(&started, configured.clone());
        reloaded.configure(configured);
        for node in [&reloaded, &started] {
            assert_eq!(secrets_of(&node.wanted()), secrets);
            assert_eq!(node.is_configured_replaced(), is_replaced, "{secrets}");
        }
    }
}

#[test]
fn config_replaces_keyring_secret() {
    let mut node = node(1, "old");
    replace(&mut node, "new");
    let keyring = node.keyring().cloned().unwrap();
    node.configure(wanted("new", &["third"]));
    node.configure(wanted("third", &["new"]));
    assert!(!node.offer(keyring), "a stale keyring must not undo the change");
    assert_eq!(secrets_of(&node.wanted()), "third new");
}

#[test]
fn rotation_removes_config_only_secret() {
    let mut node = node(1, "old");
    replace(&mut node, "new");
    node.configure(wanted("new", &["spare"]));
    replace(&mut node, "third");
    assert_eq!(secrets_of(&node.wanted()), "third");
}

#[test]
fn public_network_has_no_secret_to_change() {
    let public = ActiveNetworks { used: Network::public(), accepted: Vec::new() };
    let node = Secrets::new(id(1), public, [id(100)].into(), PersistedSecrets::default());
    let change = node.changed(
        SecretChange::Add(None),
        &key(100),
        |_| BTreeSet::new(),
        "new".to_owned(),
        UNIX,
    );
    assert_eq!(change, Err(Refusal::Public));
}

#[test]
fn node_completes_an_interrupted_exclusion() {
    let mut node = node(1, "old");
    assert!(node.offer(changed(&node, exclusion(&[66]), "new")));
    let old = network("old").tag();
    assert_eq!(node.restrictions(&[], 0).confined, [old].into());
    assert!(node.unfinished().contains(&Unfinished::CompromisedSecret));
    assert!(!node.settle(&keys(1, 100), String::new, UNIX));
    assert!(node.settle(&keys(1, 100), String::new, node.next_due(UNIX).unwrap()));
    assert_eq!(secrets_of(&node.wanted()), "new");
    assert!(!node.unfinished().contains(&Unfinished::CompromisedSecret));
    for late in [SecretChange::Use, SecretChange::Remove] {
        assert_eq!(changed(&node, late, ""), *node.keyring().unwrap());
    }
}

#[test]
fn concurrent_exclusions_merge_into_a_new_secret() {
    let [mut first, mut second] = [1, 2].map(|seed| node(seed, "old"));
    assert!(first.offer(changed(&first, exclusion(&[66]), "a")));
    assert!(second.offer(changed(&second, exclusion(&[67]), "b")));
    assert!(first.pull(&second) && first.is_revoked(&id(67)));
    assert!(first.unfinished().contains(&Unfinished::Conflict));
    assert!(first.settle(&keys(1, 100), || "c".to_owned(), UNIX) && second.pull(&first));
    assert_eq!([&first, &second].map(|it| secrets_of(&it.wanted())), ["c", "c"]);
    assert_eq!(second.keyring().unwrap().excluded, [66, 67].map(id).into());
}

#[test]
fn excluded_operator_key_is_distrusted() {
    let mut node = node(1, "old");
    node.trust([100, 101].map(id).into(), None);
    assert!(node.offer(changed(&node, exclusion(&[66, 101]), "new")));
    let later = Keyring {
        operator: id(101),
        version: node.version() + 1,
        ..Keyring::clone(node.keyring().unwrap())
    };
    assert!(!node.offer(SignedKeyring::sign(later, &key(101)).unwrap()));
    assert_eq!(node.operators(), [id(100)].into());
}

#[test]
fn roster_is_accepted_only_from_a_trusted_founder() {
    let (founder, mut trusting, mut wary) = (founder(), node(2, "old"), node(3, "old"));
    wary.trust(BTreeSet::new(), None);
    assert!(trusting.pull(&founder) && !wary.pull(&founder));
    assert_eq!(trusting.summary(), founder.summary());
    assert_eq!(secrets_of(&founder.wanted()), "old", "adoption keeps the secret");
}

#[test]
fn roster_gives_secrets_to_members_only() {
    let (mut founder, mut offline, mut unlisted) = (founder(), node(2, "old"), node(9, "old"));
    assert!(offline.pull(&founder) && unlisted.pull(&founder));
    assert!(unlisted.roster().is_some() && unlisted.keyring().is_none());
    for n in 0..2 * MAX_SECRETS as u8 {
        let revoke = RosterChange::Revoke { keys: vec![id(50 + n)], with_members: false };
        founder.change_roster(&revoke, &keys(1, 100), n.to_string(), UNIX).unwrap();
    }
    assert!(offline.pull(&founder) && !unlisted.pull(&founder));
    assert_eq!(secrets_of(&offline.wanted()), "15", "a member needs no old secret to return");
    assert_eq!(secrets_of(&restarted(&offline, wanted("other", &[])).wanted()), "15");
}

#[test]
fn member_without_its_keyring_serves_only_members_after_a_revocation() {
    let (mut founder, mut member, mut guest) = (founder(), node(2, "old"), node(9, "new"));
    guest.configure(wanted("new", &["old"]));
    let damaged =
        |it: &Secrets| restarted(&Secrets { keyring: None, ..it.clone() }, wanted("old", &[]));
    let serves = |it: &Secrets, seed| {
        let list = it.restrictions(&[], 0).narrow(&AccessList::default(), it.wanted().used.tag());
        list.admits(&id(seed))
    };
    assert!(member.pull(&founder) && serves(&damaged(&member), 8));

    let revoke = RosterChange::Revoke { keys: vec![id(3)], with_members: false };
    founder.change_roster(&revoke, &keys(1, 100), "new".to_owned(), UNIX).unwrap();
    assert!(member.pull(&founder));
    let mut member = damaged(&member);
    assert!(serves(&member, 1) && !serves(&member, 8));
    assert!(member.pull(&founder) && serves(&member, 8));
    assert!(guest.pull(&founder) && guest.keyring().is_none() && serves(&guest, 8));
}

#[test]
fn keyring_beside_a_roster_lists_only_the_operators() {
    let (mut founder, mut member) = (founder(), node(3, "old"));
    let change = |founder: &mut Secrets, change, fresh: &str| {
        founder.change_roster(&change, &keys(1, 100), fresh.to_owned(), UNIX).unwrap();
    };
    let revoke = |seed| RosterChange::Revoke { keys: vec![id(seed)], with_members: false };
    change(&mut founder, RosterChange::Admit((10..50).map(|it| (id(it), None)).collect()), "");
    change(&mut founder, RosterChange::AddOperator(id(2)), "");
    change(&mut founder, revoke(10), "new");
    assert_eq!(founder.keyring().unwrap().members, [id(1), id(2)].into());
    assert!(member.pull(&founder));

    let (keyring, history) = (member.keyring.clone(), member.history.clone());
    let admission = Some(Admission::to(member.roster().unwrap(), &id(3), None));
    let persisted = PersistedSecrets { keyring, history, admission, ..Default::default() };
    let mut damaged = Secrets::new(id(3), wanted("old", &[]), BTreeSet::new(), persisted);
    assert!(damaged.has_lost_roster() && damaged.is_listed(&id(2), 0));
    change(&mut founder, revoke(11), "newer");
    assert!(damaged.pull(&founder) && damaged.is_listed(&id(12), 0));
    assert_eq!(secrets_of(&damaged.wanted()), "newer");
}

#[test]
fn receipt_confirms_a_secret_only_after_its_save() {
    let (mut founder, mut member, now) = (founder(), node(2, "old"), UNIX.as_secs());
    let revoke = RosterChange::Revoke { keys: vec![id(3)], with_members: false };
    founder.change_roster(&revoke, &keys(1, 100), "new".to_owned(), UNIX).unwrap();
    let held =
        |secret, is_saved| vec![id_proto::HeldSecret { tag: network(secret).tag(), is_saved }];
    let ask = |caller: &Secrets, server: &Secrets| {
        let request = caller.receipt_request(&server.me, [0; 16]);
        let proofs = [request.proof.as_slice(), &request.more_proofs].concat();
        server.held_for(peer(&caller.me), &proofs, now)
    };
    assert_eq!(ask(&founder, &member), Ok(held("old", true)));
    assert!(member.pull(&founder));
    for is_saved in [false, true] {
        assert_eq!(ask(&founder, &member), Ok(held("new", false)));
        member.begin_save();
        member.end_save(is_saved);
    }
    assert_eq!(ask(&founder, &member), Ok(held("new", true)));
    for thief in [3, 9] {
        assert_eq!(ask(&node(thief, "old"), &member), Err(Refusal::NotMember));
        assert!(!member.is_entitled_to_newest(&id(thief), now));
    }
    assert!(founder.is_entitled_to_newest(&id(2), now));
}

#[test]
fn only_the_signer_serves_unlisted_callers_during_a_change() {
    let (mut signer, mut member) = (node(1, "old"), node(2, "old"));
    let known = |_: &Network| [id(2)].into();
    signer.change(SecretChange::Add(None), &keys(1, 100), known, "new".to_owned(), UNIX).unwrap();
    assert!(member.pull(&signer));
    assert_eq!(request(&signer, 9, "old", true), Ok(signer.version()));
    assert_eq!(request(&member, 9, "old", true), Ok(0), "it may have been off");
}

#[test]
fn untrusted_machine_gives_up_its_own_change() {
    let (mut operator, mut stray) = (node(1, "old"), node(2, "old"));
    replace(&mut operator, "new");
    stray.trust([id(100)].into(), Some(id(102)));
    for change in [SecretChange::Add(None), SecretChange::Use, SecretChange::Remove] {
        stray
            .change(change, &keys(2, 102), |_| [id(1)].into(), "own".to_owned(), UNIX * 2)
            .unwrap();
    }
    assert!(!operator.pull(&stray) && stray.pull(&operator));
    assert_eq!(stray.summary(), operator.summary());
}

#[test]
fn revoked_node_stops_dialling_until_its_revocation_becomes_void() {
    use id_proto::roster::RosterChange::{AddOperator, Adopt, Revoke};
    let now = UNIX.as_secs();
    let [mut senior, mut junior, mut laptop] = [1, 2, 3].map(|seed| node(seed, "old"));
    let change = |by: &mut Secrets, seed, change| {
        by.change_roster(&change, &keys(seed, 100), format!("new-{seed}"), UNIX).unwrap();
    };
    let pull = |to: &mut Secrets, from: &Secrets| {
        let response = from.respond(Caller::Owner, &to.request(&from.me, true, now), now);
        to.merge_from(&from.me, response.unwrap(), now)
    };
    change(&mut senior, 1, Adopt([1, 2, 3].map(|seed| (id(seed), None)).into()));
    change(&mut senior, 1, AddOperator(id(2)));
    assert!(pull(&mut junior, &senior) && pull(&mut laptop, &senior));

    change(&mut junior, 2, Revoke { keys: vec![id(3)], with_members: false });
    let before = laptop.summary();
    assert_eq!(junior.revocation_notice(&id(1), before), None);
    let notice = junior.revocation_notice(&id(3), before).unwrap();
    assert_eq!((notice.summary, notice.records.len(), notice.keyrings.len()), (before, 2, 0));
    let mut unsigned = notice.clone();
    unsigned.records.clear();
    assert!(!laptop.merge_from(&id(2), unsigned, now) && laptop.merge_from(&id(2), notice, now));
    assert_eq!(laptop.restrictions(&[], now).denied, [id(1), id(2), id(3)].into());
    assert_eq!(laptop.summary(), before, "the notice is not part of the roster");

    change(&mut senior, 1, Revoke { keys: vec![id(2)], with_members: false });
    assert!(pull(&mut laptop, &senior));
    assert_eq!(laptop.restrictions(&[], now).denied, [id(2)].into());
}

#[test]
fn secret_is_unsaved_until_a_write_covers_it() {
    let mut node = node(1, "old");
    let is_saved =
        |node: &Secrets, secret| !node.unsaved_secrets().contains(&network(secret).tag());
    replace(&mut node, "second");
    assert!(is_saved(&node, "old") && !is_saved(&node, "second"));
    node.begin_save();
    node.end_save(false);
    assert!(!is_saved(&node, "second"));
    node.begin_save();
    replace(&mut node, "third");
    node.end_save(true);
    assert!(is_saved(&node, "second") && !is_saved(&node, "third"));
    node.begin_save();
    node.end_save(true);
    assert!(is_saved(&node, "third"));
}

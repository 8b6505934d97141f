use super::*;

const UNIX: Duration = Duration::from_secs(1_800_000_000);

fn key(seed: u8) -> SecretKey {
    SecretKey::from_bytes(&[seed; 32])
}

fn id(seed: u8) -> PublicKey {
    key(seed).public()
}

fn network(secret: &str) -> Network {
    Network::derive("office", secret).unwrap()
}

fn wanted(used: &str, accepted: &[&str]) -> Wanted {
    Wanted { used: network(used), accepted: accepted.iter().map(|it| network(it)).collect() }
}

/// A node that trusts the operator 100.
fn node(seed: u8, used: &str) -> Secrets {
    Secrets::new(id(seed), wanted(used, &[]), [id(100)].into(), Earlier::default())
}

fn changed(node: &Secrets, change: SecretChange, fresh: &str) -> SignedKeyring {
    let known = |_: &Network| [1, 2, 3].map(id).into();
    node.changed(change, &key(100), known, fresh.to_owned(), UNIX).unwrap()
}

fn restarted(node: &Secrets, configured: Wanted) -> Secrets {
    let (keyring, history) = (node.keyring.clone(), node.history.clone());
    let earlier = Earlier { keyring, history, used: Some(node.wanted().used) };
    Secrets::new(node.me, configured, node.trusted.clone(), earlier)
}

/// Takes all three steps.
fn replace(node: &mut Secrets, fresh: &str) {
    for change in [SecretChange::Add(None), SecretChange::Use, SecretChange::Remove] {
        assert!(node.offer(changed(node, change, fresh)));
    }
}

fn shown(wanted: &Wanted) -> String {
    let secrets = wanted.all().map(|network| network.invitation().secret);
    secrets.collect::<Vec<_>>().join(" ")
}

/// What a caller that knows `secret` and no keyring is told by `node`.
fn tells(node: &Secrets, caller: u8, secret: &str, is_known: bool) -> Result<u64, Refusal> {
    let proof = network(secret).prove(&id(caller), &node.me);
    let told = node.tell(&id(caller), Some(&proof), 0, || is_known)?;
    Ok(told.map_or(0, |keyring| keyring.version))
}

#[test]
fn secret_is_added_used_and_the_old_one_removed() {
    let (mut first, mut second) = (node(1, "old"), node(2, "old"));
    for (change, secrets) in [
        (SecretChange::Add(None), "old new"),
        (SecretChange::Use, "new old"),
        (SecretChange::Remove, "new"),
    ] {
        let keyring = changed(&first, change, "new");
        assert!(first.offer(keyring.clone()) && second.offer(keyring.clone()));
        assert!(!second.offer(keyring), "it isn't newer");
        assert_eq!([&first, &second].map(|it| shown(&it.wanted())), [secrets, secrets]);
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
fn who_says_twice_that_the_new_secret_is_to_be_used_keeps_it() {
    let mut node = node(1, "old");
    for change in [SecretChange::Add(None), SecretChange::Use] {
        let keyring = changed(&node, change, "new");
        assert!(node.offer(keyring));
    }
    assert_eq!(changed(&node, SecretChange::Use, ""), *node.keyring().unwrap());
}

#[test]
fn only_a_trusted_operators_keyring_of_the_same_network_counts() {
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
fn latecomer_is_told_if_it_was_a_member_and_a_stranger_is_not() {
    let mut node = node(1, "old");
    for change in [SecretChange::Add(None), SecretChange::Use, SecretChange::Remove] {
        let keyring = changed(&node, change, "new");
        assert!(node.offer(keyring));
    }
    let version = node.version();
    assert_eq!(tells(&node, 2, "old", false), Ok(version), "the keyring names it");
    assert_eq!(tells(&node, 9, "old", true), Ok(version), "this node knew it");
    assert_eq!(tells(&node, 9, "old", false), Err(Refusal::NotMember));
    assert_eq!(tells(&node, 9, "new", false), Ok(version), "it knows the newest secret");
    assert_eq!(tells(&node, 2, "other", true), Err(Refusal::NotMember));
}

#[test]
fn after_a_theft_only_those_are_told_whom_the_operator_has_confirmed() {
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
    assert_eq!(shown(&node.wanted()), "old new");
    for step in [None, Some(SecretChange::Use), Some(SecretChange::Remove)] {
        if let Some(step) = step {
            change(&mut node, step, "", &[2, 3]);
        }
        assert!([1, 2, 3].iter().all(|member| tells(&node, *member, "old", false).is_ok()));
        for thief in [66, 67, 68] {
            assert_eq!(tells(&node, thief, "old", true), Err(Refusal::NotMember));
        }
    }
    // Who was invited with the new secret is a member like all others when that is changed.
    change(&mut node, SecretChange::Add(None), "third", &[2, 3, 4]);
    assert!(tells(&node, 4, "new", false).is_ok() && tells(&node, 5, "new", true).is_ok());
    assert_eq!(tells(&node, 67, "old", true), Err(Refusal::NotMember));
    assert_eq!(tells(&node, 66, "new", true), Err(Refusal::NotMember), "it is shut out");
}

#[test]
fn no_secret_is_one_that_everybody_knows_or_was_replaced() {
    let node = node(1, "old");
    for (secret, refusal) in [
        (id_proto::DEFAULT_SECRET.to_owned(), Refusal::NoSecret),
        (String::new(), Refusal::NoSecret),
        ("x".repeat(1025), Refusal::NoSecret),
    ] {
        let add = SecretChange::Add(Some(secret));
        let made = node.changed(add, &key(100), |_| BTreeSet::new(), String::new(), UNIX);
        assert_eq!(made, Err(refusal));
    }
}

#[test]
fn settings_of_before_the_change_lead_to_the_new_secret_and_others_to_another_network() {
    let mut earlier = node(1, "old");
    replace(&mut earlier, "new");
    for (configured, secrets, is_replaced) in [
        (wanted("old", &[]), "new", true),
        (wanted("new", &[]), "new", false),
        (wanted("new", &["old"]), "new", false),
        (wanted("new", &["third"]), "new third", false),
        (wanted("other", &[]), "other", false),
    ] {
        let node = restarted(&earlier, configured);
        assert_eq!(shown(&node.wanted()), secrets);
        assert_eq!(node.is_configured_replaced(), is_replaced, "{secrets}");
    }
}

#[test]
fn configured_secrets_stay_removed_when_the_keyring_has_no_place_for_them() {
    let configured = wanted("old", &["spare"]);
    let mut node = restarted(&node(1, "old"), configured.clone());
    for fresh in (0..3 * MAX_SECRETS).map(|n| n.to_string()) {
        replace(&mut node, &fresh);
        for node in [&node, &restarted(&node, configured.clone())] {
            assert_eq!(shown(&node.wanted()), fresh);
            assert!(node.is_configured_replaced() && node.keyring().is_some());
            assert_eq!(tells(node, 9, "old", false), Err(Refusal::NotMember));
        }
    }
}

#[test]
fn settings_alone_change_a_secret_too_by_reloads_or_restarts() {
    let (mut reloaded, mut started) = (node(1, "old"), node(1, "old"));
    for (configured, secrets, is_replaced) in [
        (wanted("old", &["new"]), "old new", false),
        (wanted("new", &["old"]), "new old", false),
        // It is given up before the last step, and begun again.
        (wanted("old", &[]), "old", false),
        (wanted("new", &["old"]), "new old", false),
        (wanted("new", &[]), "new", false),
        // Old files come back.
        (wanted("old", &[]), "new", true),
        (wanted("old", &["new"]), "new", true),
        // For a machine that was forgotten.
        (wanted("new", &["old"]), "new old", false),
        (wanted("other", &[]), "other", false),
    ] {
        started = restarted(&started, configured.clone());
        reloaded.configure(configured);
        for node in [&reloaded, &started] {
            assert_eq!(shown(&node.wanted()), secrets);
            assert_eq!(node.is_configured_replaced(), is_replaced, "{secrets}");
        }
    }
}

#[test]
fn settings_change_a_secret_that_an_operator_has_made() {
    let mut node = node(1, "old");
    replace(&mut node, "new");
    let keyring = node.keyring().cloned().unwrap();
    node.configure(wanted("new", &["third"]));
    node.configure(wanted("third", &["new"]));
    assert!(!node.offer(keyring), "a peer that is a step behind takes it back");
    assert_eq!(shown(&node.wanted()), "third new");
}

#[test]
fn operator_removes_a_secret_that_only_the_settings_accept() {
    let mut node = node(1, "old");
    replace(&mut node, "new");
    node.configure(wanted("new", &["spare"]));
    replace(&mut node, "third");
    assert_eq!(shown(&node.wanted()), "third");
}

#[test]
fn public_network_has_no_secret_to_change() {
    let public = Wanted { used: Network::public(), accepted: Vec::new() };
    let node = Secrets::new(id(1), public, [id(100)].into(), Earlier::default());
    let change = node.changed(
        SecretChange::Add(None),
        &key(100),
        |_| BTreeSet::new(),
        "new".to_owned(),
        UNIX,
    );
    assert_eq!(change, Err(Refusal::Public));
}

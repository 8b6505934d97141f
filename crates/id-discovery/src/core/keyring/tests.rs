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

fn changed(node: &Secrets, change: SecretChange, fresh: &str) -> SignedKeyring {
    let known = |_: &Network| [1, 2, 3].map(id).into();
    node.changed(change, &key(100), known, fresh.to_owned(), UNIX).unwrap()
}

fn restarted(node: &Secrets, configured: ActiveNetworks) -> Secrets {
    let (keyring, history) = (node.keyring.clone(), node.history.clone());
    let persisted = PersistedSecrets { keyring, history, used: Some(node.wanted().used) };
    Secrets::new(node.me, configured, node.trusted.clone(), persisted)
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
    let response = node.tell(&id(caller), Some(&proof), 0, || is_known)?;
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
    assert_eq!(request(&node, 9, "old", true), Ok(version), "this node knew it");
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
    assert!(request(&node, 4, "new", false).is_ok() && request(&node, 5, "new", true).is_ok());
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

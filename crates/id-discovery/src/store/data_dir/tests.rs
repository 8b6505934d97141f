use std::fs;

use id_proto::{Network, PeerAnnouncement, SignedAnnouncement, Ticket, iroh_base::SecretKey};

use super::*;

fn open() -> (tempfile::TempDir, DataDir) {
    let dir = tempfile::tempdir().unwrap();
    let data = DataDir::open(dir.path().join("data")).unwrap();
    (dir, data)
}

fn quarantined_files(data: &DataDir) -> Vec<String> {
    let names = fs::read_dir(data.path()).unwrap();
    let names = names.map(|file| file.unwrap().file_name().into_string().unwrap());
    names.filter(|name| name.contains(".corrupt-")).collect()
}

fn announcement(seed: u8) -> SignedAnnouncement {
    let key = SecretKey::from_bytes(&[seed; 32]);
    let announcement = PeerAnnouncement {
        node_id: key.public(),
        name: None,
        blob_count: 0,
        timestamp_secs: 1,
        seq: 1,
        network_tag: Network::public().tag(),
        interval_secs: 30,
        addrs: Vec::new(),
        agent: String::new(),
    };
    SignedAnnouncement::sign(announcement, &key).unwrap()
}

#[test]
fn identity_is_stable_and_private() {
    let (_dir, data) = open();
    let key = data.identity().unwrap();
    assert_eq!(data.identity().unwrap().to_bytes(), key.to_bytes());
    #[cfg(unix)]
    {
        use std::os::unix::fs::PermissionsExt;
        let mode = fs::metadata(data.path().join("identity")).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
    }
}

#[test]
fn open_removes_only_unfinished_files() {
    let (_dir, data) = open();
    let (path, floor) = (data.path().to_owned(), 7);
    data.reserve_seq(floor).unwrap();
    fs::write(path.join(".tmpX.unfinished"), "half of").unwrap();
    fs::write(path.join("mine"), "all of it").unwrap();
    drop(data);
    let data = DataDir::open(&path).unwrap();
    let mut names: Vec<_> =
        fs::read_dir(&path).unwrap().map(|file| file.unwrap().file_name()).collect();
    names.sort();
    assert_eq!(names, ["lock", "mine", "seq"]);
    assert_eq!(data.seq_floor(), floor);
}

#[test]
fn operator_key_is_stable_and_private() {
    let (_dir, data) = open();
    assert!(operator_key(data.path()).unwrap().is_none());
    let key = data.make_operator_key().unwrap();
    assert_eq!(data.make_operator_key().unwrap().to_bytes(), key.to_bytes());
    assert_eq!(operator_key(data.path()).unwrap().unwrap().to_bytes(), key.to_bytes());
    assert_ne!(key.to_bytes(), data.identity().unwrap().to_bytes());
    assert!(cli_key(data.path()).is_none(), "the CLI key is separate");
    #[cfg(unix)]
    {
        use std::os::unix::fs::PermissionsExt;
        let path = data.path().join("operator-key");
        let mode = fs::metadata(&path).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        fs::set_permissions(&path, fs::Permissions::from_mode(0o644)).unwrap();
        for error in [data.make_operator_key().err(), operator_key(data.path()).err()] {
            assert!(matches!(error, Some(DataDirError::LooseMode { mode: 0o644, .. })));
        }
    }
}

#[cfg(unix)]
#[test]
fn readable_key_file_is_rejected() {
    use std::os::unix::fs::PermissionsExt;
    let (_dir, data) = open();
    data.identity().unwrap();
    let path = data.path().join("identity");
    fs::set_permissions(&path, fs::Permissions::from_mode(0o640)).unwrap();
    let error = data.identity().unwrap_err();
    assert!(matches!(error, DataDirError::LooseMode { mode: 0o640, .. }), "{error}");
}

#[test]
fn corrupt_identity_is_reported_and_preserved() {
    let (_dir, data) = open();
    data.identity().unwrap();
    let path = data.path().join("identity");
    for damaged in ["", "not a key", &"zz".repeat(32), &"a".repeat(1000)] {
        fs::write(&path, damaged).unwrap();
        let error = data.identity().unwrap_err();
        assert!(matches!(error, DataDirError::CorruptIdentity(_)), "{error}");
        assert!(error.to_string().contains("identity"));
        assert_eq!(fs::read_to_string(&path).unwrap(), damaged);
    }
}

#[test]
fn lock_excludes_second_instance() {
    let (_dir, data) = open();
    let path = data.path().to_owned();
    assert!(matches!(DataDir::open(&path), Err(DataDirError::InUse(_))));
    drop(data);
    DataDir::open(&path).unwrap();
}

#[test]
fn reserved_seq_persists_and_never_decreases() {
    let (_dir, data) = open();
    assert_eq!(data.seq_floor(), 0);
    data.reserve_seq(42).unwrap();
    assert_eq!(data.seq_floor(), 42);
    data.reserve_seq(41).unwrap();
    assert_eq!(data.seq_floor(), 42, "another network has used more");
}

#[test]
fn port_persists_and_invalid_port_is_ignored() {
    let (_dir, data) = open();
    assert_eq!(data.last_port(), None);
    data.save_port(4433).unwrap();
    assert_eq!(data.last_port(), Some(4433));
    for wrong in ["", "0", "70000", "port", "4433 and much more than fits"] {
        fs::write(data.path().join("port"), wrong).unwrap();
        assert_eq!(data.last_port(), None, "{wrong}");
    }
}

#[test]
fn corrupt_seq_file_is_quarantined() {
    let (_dir, data) = open();
    fs::write(data.path().join("seq"), "many").unwrap();
    assert_eq!(data.seq_floor(), 0);
    assert_eq!(quarantined_files(&data).len(), 1);
}

#[test]
fn network_persists_and_corruption_is_an_error() {
    let (_dir, data) = open();
    assert_eq!(last_network(data.path()).unwrap(), None);
    let [office, guild] = ["office", "guild"].map(|topic| Network::derive(topic, "s").unwrap());
    assert_eq!(data.save_network(&office).unwrap(), None, "there was none");
    assert_eq!(last_network(data.path()).unwrap(), Some(office.invitation()));
    assert_eq!(data.save_network(&office).unwrap(), None, "it is the same");
    assert_eq!(data.save_network(&guild).unwrap(), Some(office.invitation()));
    for damaged in [
        "",
        "idticket",
        &Ticket { network_tag: guild.tag(), peers: vec![], invitation: None }.to_string(),
    ] {
        fs::write(data.path().join("network"), damaged).unwrap();
        let error = last_network(data.path()).unwrap_err();
        assert!(matches!(error, DataDirError::CorruptNetwork(_)), "{error}");
    }
}

#[test]
fn peers_survive_a_restart() {
    let (_dir, data) = open();
    assert!(data.load_peers().is_empty());
    let saved = [announcement(1), announcement(2)];
    data.save_peers(&saved).unwrap();
    assert_eq!(data.load_peers(), saved);
}

#[test]
fn corrupt_peers_file_is_quarantined() {
    let (_dir, data) = open();
    data.save_peers(&[announcement(1)]).unwrap();
    let path = data.path().join("peers");
    let whole = fs::read(&path).unwrap();
    let mut flipped = whole.clone();
    flipped[40] ^= 1;
    let damaged = [whole[..whole.len() - 1].to_vec(), flipped, vec![0; 10], vec![0; 1 << 20]];
    for (i, damaged) in damaged.into_iter().enumerate() {
        fs::write(&path, damaged).unwrap();
        assert!(data.load_peers().is_empty());
        assert!(!path.exists());
        assert_eq!(quarantined_files(&data).len(), i + 1);
    }
}

#[cfg(feature = "daemon")]
#[test]
fn corrupt_runtime_file_is_reported_then_quarantined() {
    let (_dir, data) = open();
    let path = data.path().join("node.json");
    fs::write(&path, "{").unwrap();
    let error = RuntimeFile::read(data.path()).unwrap_err();
    assert!(error.to_string().contains("node.json"), "{error}");

    let runtime = RuntimeFile {
        node_id: SecretKey::from_bytes(&[1; 32]).public(),
        addrs: vec!["127.0.0.1:1".parse().unwrap()],
        pid: 1,
        topic: "t".to_owned(),
        network_tag: Network::public().tag().to_string(),
        http: None,
        host: None,
    };
    data.write_runtime_file(&runtime).unwrap();
    assert_eq!(RuntimeFile::read(data.path()).unwrap(), Some(runtime));
    assert_eq!(quarantined_files(&data).len(), 1);
    data.remove_runtime_file().unwrap();
    data.remove_runtime_file().unwrap();
    assert_eq!(RuntimeFile::read(data.path()).unwrap(), None);
}

#[cfg(feature = "daemon")]
#[test]
fn runtime_file_of_an_earlier_release_is_read() {
    let id = "8a88e3dd7409f195fd52db2d3cba5d72ca6709bf1d94121bf3748801b40f6f5c";
    let earlier =
        format!(r#"{{"node_id":"{id}","addrs":[],"pid":1,"topic":"t","network_tag":"00"}}"#);
    let runtime = RuntimeFile::parse(earlier.as_bytes()).unwrap();
    assert_eq!((runtime.http, &runtime.host), (None, &None));
    assert!(!String::from_utf8(runtime.to_json()).unwrap().contains("http"));
}

#[cfg(unix)]
#[test]
fn fs_group_access_is_revoked_and_other_loose_modes_are_refused() {
    use std::os::unix::fs::PermissionsExt;
    let dir = tempfile::tempdir().unwrap();
    let key = dir.path().join("identity");
    let id = DataDir::open(dir.path()).unwrap().identity().unwrap().public();
    for (dir_mode, key_mode, is_accepted) in [
        (0o2770, 0o660, true),
        (0o2777, 0o660, true),
        (0o2770, 0o664, false),
        (0o2750, 0o660, false),
        (0o770, 0o660, false),
    ] {
        fs::set_permissions(dir.path(), fs::Permissions::from_mode(dir_mode)).unwrap();
        fs::set_permissions(&key, fs::Permissions::from_mode(key_mode)).unwrap();
        let loaded = DataDir::open(dir.path()).unwrap().identity().ok().map(|key| key.public());
        let mode = fs::metadata(&key).unwrap().permissions().mode() & 0o777;
        let expected = if is_accepted { (Some(id), 0o600) } else { (None, key_mode) };
        assert_eq!((loaded, mode), expected, "{dir_mode:o} {key_mode:o}");
    }
}

#[test]
fn failed_reservation_can_be_repeated() {
    let dir = tempfile::tempdir().unwrap();
    let data = DataDir::open(dir.path()).unwrap();
    let obstacle = data.path().join("seq");
    fs::create_dir(&obstacle).unwrap();
    data.reserve_seq(42).unwrap_err();
    fs::remove_dir(&obstacle).unwrap();
    data.reserve_seq(42).unwrap();
    assert_eq!(data.seq_floor(), 42);
}

/// procfs has no `fsync`.
#[cfg(target_os = "linux")]
#[test]
fn directory_that_cannot_be_synced_is_no_error() {
    let refusal = std::fs::File::open("/proc").unwrap().sync_all().unwrap_err();
    assert_eq!(refusal.kind(), std::io::ErrorKind::InvalidInput);
    super::files::sync_dir("/proc".as_ref()).unwrap();
    super::files::sync_dir("/proc/missing".as_ref()).unwrap_err();
}

#[test]
fn failed_reservation_is_kept_for_a_retry() {
    let home = tempfile::tempdir().unwrap();
    let (dir, file) = (DataDir::open(home.path()).unwrap(), home.path().join("seq"));
    dir.reserve_seq(u64::MAX - 2).unwrap();
    assert_eq!(dir.take_unreserved_seq(), None);
    // A file cannot replace a directory.
    std::fs::remove_file(&file).and_then(|()| std::fs::create_dir(&file)).unwrap();
    dir.reserve_seq(u64::MAX - 1).unwrap_err();
    std::fs::remove_dir(&file).unwrap();
    dir.reserve_seq(dir.take_unreserved_seq().unwrap()).unwrap();
    assert_eq!(std::fs::read_to_string(file).unwrap().trim(), (u64::MAX - 1).to_string());
    assert_eq!(dir.take_unreserved_seq(), None);
}

use std::{fs, sync::Arc};

use tempfile::TempDir;

use super::{super::found, *};
use crate::store::data_dir::pending_enrolment;

/// A data directory whose blobs and saved settings are each one word.
struct Machine {
    dir: Arc<DataDir>,
    _home: TempDir,
}

impl Machine {
    fn new() -> Self {
        let home = tempfile::tempdir().unwrap();
        Self { dir: DataDir::open(home.path()).unwrap().into(), _home: home }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn found(&self, topic: &str) -> Network {
        found(&self.dir, topic, None).unwrap();
        self.dir.network().unwrap().unwrap()
    }

    fn start(&self, network: &Network) -> Network {
        start(&self.dir, &SecretSettings::of(network.clone())).unwrap().0
    }

    fn start_accepting(&self, network: &Network, accepted: &Network) {
        let accepted = vec![accepted.clone()];
        start(&self.dir, &SecretSettings { accepted, ..SecretSettings::of(network.clone()) })
            .unwrap();
    }

    fn store(&self, word: &str) {
        fs::create_dir(self.path("blobs")).unwrap();
        for file in ["blobs/word", "saved.toml"] {
            fs::write(self.path(file), word).unwrap();
        }
    }

    fn stored(&self) -> Option<String> {
        let [blobs, settings] =
            ["blobs/word", "saved.toml"].map(|it| fs::read_to_string(self.path(it)).ok());
        assert_eq!(blobs, settings);
        blobs
    }
}

fn office(secret: &str) -> Network {
    Network::derive("office", secret).unwrap()
}

#[test]
fn each_private_network_keeps_its_belongings() {
    let machine = Machine::new();
    let networks = [office("ours"), office("theirs"), Network::derive("lab", "ours").unwrap()];
    for (n, network) in networks.iter().enumerate() {
        machine.start(network);
        assert_eq!(machine.stored(), None);
        machine.store(&n.to_string());
    }
    machine.start(&Network::public());
    assert_eq!((machine.stored(), pending_enrolment(machine.dir.path())), (None, None));
    for n in [1, 0, 0, 2, 1] {
        machine.start(&networks[n]);
        assert_eq!(machine.stored(), Some(n.to_string()));
    }
}

#[test]
fn new_secret_beside_the_accepted_one_is_the_same_network() {
    let machine = Machine::new();
    machine.start(&office("old"));
    machine.store("ours");
    machine.start_accepting(&office("new"), &office("old"));
    machine.start(&office("new"));
    assert_eq!(machine.stored().as_deref(), Some("ours"));
    assert!(previous::all(machine.dir.path()).is_empty());

    machine.start(&office("newer"));
    assert_eq!(machine.stored(), None);
    machine.start_accepting(&office("newer"), &office("new"));
    assert_eq!(machine.stored().as_deref(), Some("ours"));
}

#[test]
fn roster_outranks_an_unknown_secret_only_while_the_node_is_in_it() {
    let machine = Machine::new();
    let ours = machine.found("office");
    machine.store("ours");
    assert_eq!(machine.start(&office("theirs")).tag(), ours.tag());
    assert_eq!(machine.stored().as_deref(), Some("ours"));
    machine.start(&Network::public());
    assert_eq!(machine.start(&office("theirs")).tag(), office("theirs").tag());
    assert_eq!(machine.stored(), None);
    assert_eq!(machine.found("office").tag(), ours.tag());
    assert_eq!(machine.stored().as_deref(), Some("ours"));
}

#[test]
fn secret_of_an_earlier_network_leaves_a_roster_of_its_name() {
    for has_new_identity in [false, true] {
        let machine = Machine::new();
        machine.start(&office("ours"));
        machine.store("ours");
        if has_new_identity {
            machine.dir.set_aside().unwrap();
        } else {
            machine.start(&Network::public());
        }
        machine.found("office");
        machine.store("theirs");
        assert_eq!(machine.start(&office("ours")).tag(), office("ours").tag());
        assert_eq!(machine.stored().as_deref(), Some("ours"));
    }
}

/// Release 0.1.6 changed only the file `network` for a start in an open network.
#[test]
fn files_that_followed_into_the_public_network_are_withdrawn() {
    let machine = Machine::new();
    machine.found("office");
    machine.store("ours");
    machine.dir.save_network(&Network::public()).unwrap();
    machine.start(&Network::public());
    assert_eq!(machine.stored(), None);
    machine.found("office");
    assert_eq!(machine.stored().as_deref(), Some("ours"));
}

#[test]
fn new_roster_under_an_old_name_gets_nothing() {
    let machine = Machine::new();
    machine.found("office");
    machine.store("ours");
    let kept = machine.dir.set_aside().unwrap();
    machine.found("office");
    assert_eq!(machine.stored(), None);
    assert_eq!(fs::read_to_string(kept.join("blobs/word")).unwrap(), "ours");
}

#[test]
fn public_belongings_make_room_for_a_return() {
    let machine = Machine::new();
    machine.start(&office("ours"));
    machine.store("ours");
    machine.start(&Network::public());
    machine.store("public");
    for (network, word) in [(office("ours"), "ours"), (Network::public(), "public")] {
        machine.start(&network);
        assert_eq!(machine.stored().as_deref(), Some(word));
    }
    machine.start(&office("new"));
    assert_eq!(machine.stored().as_deref(), Some("public"), "nothing is in their way");
}

#[test]
fn deleted_record_does_not_publish_the_belongings() {
    let machine = Machine::new();
    let ours = machine.found("office");
    machine.store("ours");
    for file in ["network", "roster", "admission"] {
        fs::remove_file(machine.path(file)).unwrap();
    }
    machine.start(&Network::public());
    assert_eq!(machine.stored(), None);
    machine.start(&ours);
    assert_eq!(machine.stored().as_deref(), Some("ours"));
}

/// A crash while leaving or returning leaves some of the network's files in place.
#[test]
fn interrupted_switch_neither_leaks_nor_loses_belongings() {
    const FILES: [&str; 4] = ["network", "keyring", "roster", "admission"];
    for n_removed in 0..=FILES.len() {
        for next in [None, Some(office("theirs")), Some(Network::public())] {
            let machine = Machine::new();
            let ours = machine.found("office");
            machine.store("ours");
            let kept = machine.dir.leave_network().unwrap();
            for file in &FILES[n_removed..] {
                fs::hard_link(kept.join(file), machine.path(file)).unwrap();
            }
            let entered = machine.start(next.as_ref().unwrap_or(&ours));
            assert_eq!(machine.stored().is_some(), entered.tag() == ours.tag(), "{n_removed}");
            machine.start(&ours);
            assert_eq!(machine.stored().as_deref(), Some("ours"), "{n_removed}");
            assert!(Stored::read(machine.dir.path()).unwrap().member().is_some(), "{n_removed}");
        }
    }
}

#[test]
fn later_belongings_are_not_overwritten() {
    let machine = Machine::new();
    machine.start(&office("old"));
    machine.store("old");
    machine.start(&office("new"));
    machine.store("new");
    machine.start_accepting(&office("new"), &office("old"));
    assert_eq!(machine.stored().as_deref(), Some("new"));
    for file in ["previous-1/blobs/word", "previous-1/saved.previous.toml"] {
        assert_eq!(fs::read_to_string(machine.path(file)).unwrap(), "old");
    }
}

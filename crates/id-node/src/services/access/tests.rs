//! Compares the members that access rules admit with a model of the operator's actions and rules.

use id_proto::{
    Network,
    iroh_base::SecretKey,
    roster::{RecordAction, RosterChange, RosterId, SignedRecord, Voucher},
};
use id_settings::service::parse_all;
use proptest::{collection::vec, prelude::*, sample::Index};

use super::*;
use crate::services::{Config, registry::Registry};

const NOW: u64 = 1_800_000_000;
const LEASE: u32 = 3600;
const GROUP: &str = "admins";

pub(in crate::services) fn member(seed: u8, name: &str, invitation: &str) -> Identity {
    let text = |it: &str| (!it.is_empty()).then(|| it.to_owned());
    let id = key(seed).public();
    Identity {
        id,
        name: text(name),
        is_vouched: true,
        invitation: text(invitation),
        is_on_roster: true,
        is_entitled: true,
    }
}

#[test]
fn roster_rule_denotes_only_current_members() {
    let mut office = Office::new();
    office.join(2, None, None, Some(60));
    let rule = ["@*".parse().unwrap()];
    let allows =
        |seed, now| Identity::in_roster(&office.roster, key(seed).public(), now).is_among(&rule);
    assert_eq!([allows(1, NOW + 60), allows(2, NOW)], [true; 2]);
    assert_eq!([allows(2, NOW + 60), allows(3, NOW)], [false; 2]);
    assert_eq!((rule[0].to_string(), unmatched(None, &rule, NOW).len()), ("@*".to_owned(), 1));
}

#[test]
fn only_a_star_admits_nodes_off_the_roster() {
    let mut office = Office::new();
    office.join(2, None, None, Some(60));
    let callers = [(1, NOW + 60), (2, NOW), (2, NOW + 60), (3, NOW)];
    let callers = callers.map(|(n, now)| Identity::in_roster(&office.roster, key(n).public(), now));
    let any = ["*".parse().unwrap()];
    assert_eq!(callers.each_ref().map(|it| it.is_among(&[])), [true, true, false, false]);
    assert_eq!(callers.each_ref().map(|it| it.is_among(&any)), [true; 4]);
    assert_eq!((any[0].to_string(), unmatched(None, &any, NOW).len()), ("*".to_owned(), 0));
}

fn key(seed: u8) -> SecretKey {
    SecretKey::from_bytes(&[seed; 32])
}

#[derive(Debug, Clone)]
enum Step {
    JoinNamed,
    JoinReusable,
    /// A machine with an unnamed invitation chooses a name of its own.
    JoinUnnamed,
    /// A machine with an unnamed invitation takes this many digits of a member's id as its name.
    JoinAsPrefix(Index, usize),
    Rename(Index),
    MakePermanent(Index),
    Revoke(Index),
}

/// A form in which an access rule can refer to a machine.
#[derive(Debug, Clone)]
enum Rule {
    Name(Index),
    Id(Index),
    Prefix(Index, usize),
    Invitation(Index),
}

/// The model's record of a machine.
#[derive(Debug)]
struct Machine {
    id: PublicKey,
    /// `None` if the machine took a prefix of a member's id as its name.
    name: Option<String>,
    group: Option<String>,
    is_ephemeral: bool,
    is_revoked: bool,
}

struct Office {
    roster: Roster,
    machines: Vec<Machine>,
}

impl Office {
    fn new() -> Self {
        let (founder, network) = (key(0).public(), Network::derive("office", "s").unwrap().tag());
        let found = RecordAction::Found { founder, network, topic: "office".to_owned() };
        let found = SignedRecord::sign(RosterId::UNFOUNDED, found, NOW, &key(255)).unwrap();
        let roster = Roster::new(RosterId(found.hash()), vec![found], NOW).unwrap();
        let mut office = Self { roster, machines: Vec::new() };
        office.perform(1, &Step::JoinNamed);
        office
    }

    fn apply(&mut self, change: &RosterChange) -> bool {
        self.roster.apply(change, &key(0), NOW).is_ok()
    }

    fn join(&mut self, n: u8, group: Option<String>, own: Option<String>, lease_secs: Option<u32>) {
        let (invitation, id, roster) = (key(n + 100), key(n).public(), self.roster.id());
        let (valid_secs, name) = (60, group.clone());
        let invite =
            RosterChange::Invite { key: invitation.public(), name, valid_secs, lease_secs };
        assert!(self.apply(&invite));
        let voucher = Voucher::sign(&invitation, roster, &id);
        let join = RecordAction::Join { voucher, name: own };
        let join = SignedRecord::sign(roster, join, NOW, &key(n)).unwrap();
        let records = self.roster.records().cloned().chain([join]).collect();
        self.roster = Roster::new(roster, records, NOW).unwrap();
        let name = self.roster.member(&id, NOW).unwrap().name.clone();
        let is_ephemeral = lease_secs.is_some();
        self.machines.push(Machine { id, name, group, is_ephemeral, is_revoked: false });
    }

    fn perform(&mut self, n: u8, step: &Step) {
        let name = Some(format!("host{n}"));
        match step {
            Step::JoinNamed => self.join(n, name, None, None),
            Step::JoinReusable => self.join(n, Some(GROUP.to_owned()), None, Some(LEASE)),
            Step::JoinUnnamed => self.join(n, None, name, None),
            Step::JoinAsPrefix(of, len) => {
                let prefix = of.get(&self.machines).id.to_string()[..*len].to_owned();
                self.join(n, None, Some(prefix), None);
                self.machines.last_mut().unwrap().name = None;
            }
            Step::Rename(at) => {
                let id = at.get(&self.machines).id;
                if self.apply(&RosterChange::Admit(vec![(id, name.clone())])) {
                    at.get_mut(&mut self.machines).name = name;
                } else {
                    let machine = at.get(&self.machines);
                    assert!(machine.is_ephemeral || machine.is_revoked);
                }
            }
            Step::MakePermanent(at) => {
                let Machine { id, name, is_ephemeral, .. } = at.get(&self.machines);
                if *is_ephemeral && self.apply(&RosterChange::Admit(vec![(*id, name.clone())])) {
                    let machine = at.get_mut(&mut self.machines);
                    (machine.is_ephemeral, machine.group) = (false, None);
                }
            }
            Step::Revoke(at) => {
                let keys = vec![at.get(&self.machines).id];
                assert!(self.apply(&RosterChange::Revoke { keys, with_members: false }));
                at.get_mut(&mut self.machines).is_revoked = true;
            }
        }
    }

    /// Returns the text of a rule, and the machines that it is meant to admit.
    fn write(&self, rule: &Rule) -> (String, Vec<PublicKey>) {
        match rule {
            Rule::Name(at) | Rule::Id(at) => {
                let machine = at.get(&self.machines);
                let name = machine.name.as_ref().filter(|_| matches!(rule, Rule::Name(_)));
                (name.map_or(machine.id.to_string(), |it| it.to_uppercase()), vec![machine.id])
            }
            // A prefix admits no machine: the parser rejects it, or it is reported as matching no
            // member.
            Rule::Prefix(at, len) => (at.get(&self.machines).id.to_string()[..*len].into(), vec![]),
            Rule::Invitation(at) => {
                let group = at.get(&self.machines).group.as_deref().unwrap_or(GROUP);
                let members = self.machines.iter().filter(|it| it.group.as_deref() == Some(group));
                (format!("@{group}"), members.map(|it| it.id).collect())
            }
        }
    }
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        Just(Step::JoinNamed),
        Just(Step::JoinReusable),
        Just(Step::JoinUnnamed),
        (any::<Index>(), prefix_len()).prop_map(|(of, len)| Step::JoinAsPrefix(of, len)),
        any::<Index>().prop_map(Step::Rename),
        any::<Index>().prop_map(Step::MakePermanent),
        any::<Index>().prop_map(Step::Revoke),
    ]
}

fn rule() -> impl Strategy<Value = Rule> {
    prop_oneof![
        any::<Index>().prop_map(Rule::Name),
        any::<Index>().prop_map(Rule::Id),
        (any::<Index>(), prefix_len()).prop_map(|(of, len)| Rule::Prefix(of, len)),
        any::<Index>().prop_map(Rule::Invitation),
    ]
}

fn prefix_len() -> impl Strategy<Value = usize> {
    prop_oneof![Just(7), Just(10), Just(12), 4..64_usize]
}

proptest! {
    #[test]
    fn admitted_set_is_the_intended_one(steps in vec(step(), 0..12), rules in vec(rule(), 1..4)) {
        let mut office = Office::new();
        (2..).zip(&steps).for_each(|(n, step)| office.perform(n, step));
        let (texts, meant): (Vec<_>, Vec<_>) = rules.iter().map(|it| office.write(it)).unzip();
        let Ok(specs) = parse_all(&[format!("db=1,allow={}", texts.join(",allow="))]) else {
            prop_assert!(rules.iter().any(|it| matches!(it, Rule::Prefix(..))), "{texts:?}");
            return Ok(());
        };
        let (mut registry, spec) = (Registry::default(), specs[0].clone());
        registry.configure(Config { specs, ..Config::default() });
        for now in [NOW + 61, NOW + u64::from(LEASE)] {
            let has_lapsed = now == NOW + u64::from(LEASE);
            let is_member = |it: &&Machine| !(it.is_revoked || it.is_ephemeral && has_lapsed);
            let members: Vec<_> = office.machines.iter().filter(is_member).map(|it| it.id).collect();
            for id in office.machines.iter().map(|it| it.id) {
                prop_assert_eq!(office.roster.member(&id, now).is_some(), members.contains(&id));
            }
            for id in &members {
                let caller = Identity::in_roster(&office.roster, *id, now);
                let is_admitted = registry.authorise(&spec.name, &caller).is_ok();
                prop_assert_eq!(is_admitted, meant.concat().contains(id), "{:?} {:?}", texts, caller);
            }
            let is_empty = |ids: &&Vec<_>| !ids.iter().any(|id| members.contains(id));
            let empty = spec.allow.iter().zip(&meant).filter(|(_, ids)| is_empty(ids));
            let empty: Vec<_> = empty.map(|(principal, _)| principal).collect();
            prop_assert_eq!(unmatched(Some(&office.roster), &spec.allow, now), empty);
        }
    }
}

#[test]
fn name_of_an_open_invitation_is_matched() {
    let mut office = Office::new();
    for (seed, name, lease_secs) in [(50, "attic", None), (51, "web", Some(LEASE))] {
        let (key, name) = (key(seed).public(), Some(name.to_owned()));
        assert!(office.apply(&RosterChange::Invite { key, name, valid_secs: 60, lease_secs }));
    }
    let list = ["attic", "@attic", "@web", "web", "atic"].map(|it| it.parse().unwrap());
    assert_eq!(unmatched(Some(&office.roster), &list, NOW), [&list[3], &list[4]]);
    assert_eq!(unmatched(Some(&office.roster), &list, NOW + 61).len(), list.len());
    assert_eq!(unmatched(None, &list, NOW).len(), list.len());
}

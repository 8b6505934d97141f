//! The specification of access: who is entitled, from the operators' commands and the true time.
//!
//! It uses nothing of the product. Machines and invitations are numbers, times are seconds, and the
//! facts come from the history, never from a node's own judgement. Where docs/reference/security.md
//! or roster.md state a limit, the verdict names that [`Limit`], and both outcomes are allowed.

use std::collections::BTreeSet;

/// The lease of every reusable invitation.
pub(super) const LEASE: u64 = 24 * 3600;
/// The time around a deadline in which machines may disagree. Rosters drop records by the hour.
const MARGIN: u64 = 2 * 3600;

/// A revocation that an operator has commanded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Order {
    Machine(usize),
    Invitation(usize),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    /// It must be a member, or become one soon after it has reached a member.
    Entitled,
    /// A node that has saved all these orders must not list it, nor give it a secret.
    Barred(Option<Order>, Option<Order>),
    Either(Limit),
}

/// What a machine asks of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Resource {
    /// A service without `allow`. The same rule decides whether the node chooses it as a host.
    Service,
    /// The node's files, for which `id-cli` dials under a new id.
    Files,
}

/// The documented limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Limit {
    /// A lease or an invitation is about to end, or has just ended.
    Deadline,
    /// It returned through a member that had not received the revocation of its invitation.
    UninformedMember,
    /// An operator closed its invitation without knowing of its join or of its last renewal.
    UnknownToOperator,
    /// With a closed invitation, it was cut off from all permanent members for much of its lease.
    CutOff,
    /// A wrong clock showed its lease or its invitation as running.
    WrongClock,
    /// It joined at a member that was being revoked, or whose lease had ended.
    BarredSponsor,
    /// A node has lost its roster before a keyring listed a revocation, or before an operator that
    /// was offline had closed an invitation.
    NoKeyringYet,
}

#[derive(Debug)]
pub(super) struct Invitation {
    pub(super) expires: u64,
    pub(super) is_reusable: bool,
}

#[derive(Debug, Default)]
struct Subject {
    is_permanent: bool,
    /// The invitations that it holds, the newest last.
    invitations: Vec<usize>,
    /// When it last ran with the right time, and when it last did so beside a permanent member.
    ran_at: u64,
    met_at: u64,
    /// Whether its lease has certainly ended while it was off.
    has_lapsed: bool,
    /// When it first ran again since, and so could sign itself a new lease.
    returned_at: Option<u64>,
    /// The machines that may hold that lease.
    carriers: BTreeSet<usize>,
    /// The running operators that have had company without learning of its join, and still lack it.
    overlooked_by: BTreeSet<usize>,
    doubt: Option<Limit>,
}

/// The true state of one machine.
#[derive(Debug, Default)]
pub(super) struct Facts {
    /// Its side of the partition, if it runs.
    pub(super) side: Option<u8>,
    pub(super) has_wrong_clock: bool,
    pub(super) is_operator: bool,
    /// The machines whose current join it has received.
    pub(super) joins: BTreeSet<usize>,
}

#[derive(Debug, Default)]
pub(super) struct Model {
    now: u64,
    subjects: Vec<Option<Subject>>,
    pub(super) invitations: Vec<Invitation>,
    pub(super) orders: BTreeSet<Order>,
    /// The orders that each machine has saved, or has said that it has.
    pub(super) saved: Vec<BTreeSet<Order>>,
}

impl Model {
    pub(super) fn new(n_machines: usize, n_permanent: usize, now: u64) -> Self {
        let founding =
            |at| (at < n_permanent).then(|| Subject { is_permanent: true, ..Subject::default() });
        let (subjects, saved) =
            ((0..n_machines).map(founding).collect(), vec![BTreeSet::new(); n_machines]);
        Self { now, subjects, saved, ..Self::default() }
    }

    /// A sponsor has admitted `machine`.
    pub(super) fn joined(&mut self, machine: usize, invitation: usize) {
        let (invitations, ran_at, met_at) = (vec![invitation], self.now, self.now);
        let is_permanent = !self.invitations[invitation].is_reusable;
        self.subjects[machine] =
            Some(Subject { is_permanent, invitations, ran_at, met_at, ..Subject::default() });
    }

    /// An ephemeral member was given another invitation. It uses its last two.
    pub(super) fn gave(&mut self, machine: usize, invitation: usize) {
        let subject = self.subjects[machine].as_mut().unwrap();
        subject.invitations.retain(|it| *it != invitation);
        subject.invitations.push(invitation);
    }

    pub(super) fn excuse(&mut self, machine: usize, limit: Limit) {
        self.subjects[machine].iter_mut().for_each(|it| _ = it.doubt.get_or_insert(limit));
    }

    pub(super) fn is_founding(&self, machine: usize) -> bool {
        self.subjects[machine].as_ref().is_some_and(|it| it.invitations.is_empty())
    }

    pub(super) fn is_permanent(&self, machine: usize) -> bool {
        self.subjects[machine].as_ref().is_some_and(|it| it.is_permanent)
    }

    pub(super) fn invitations_of(&self, machine: usize) -> &[usize] {
        self.subjects[machine].as_ref().map_or(&[], |it| &it.invitations)
    }

    /// Returns whether an invitation will certainly admit machines for a while.
    pub(super) fn is_open(&self, invitation: usize) -> bool {
        self.now + MARGIN < self.invitations[invitation].expires
            && !self.orders.contains(&Order::Invitation(invitation))
    }

    /// Returns whether the invitation that an ephemeral member was given last is open.
    fn can_return(&self, subject: &Subject) -> bool {
        !subject.is_permanent && subject.invitations.last().is_some_and(|it| self.is_open(*it))
    }

    pub(super) fn verdict(&self, machine: usize) -> Verdict {
        let Some(subject) = &self.subjects[machine] else { return Verdict::Barred(None, None) };
        if self.orders.contains(&Order::Machine(machine)) {
            return Verdict::Barred(Some(Order::Machine(machine)), None);
        }
        if self.can_return(subject) {
            return Verdict::Entitled;
        }
        if let Some(limit) = subject.doubt {
            return Verdict::Either(limit);
        }
        if !subject.has_lapsed {
            return Verdict::Entitled;
        }
        // Each of its invitations expired before it returned, or else was revoked.
        let since = subject.returned_at.unwrap_or(u64::MAX).min(self.now - LEASE);
        let unexpired = subject
            .invitations
            .iter()
            .filter(|it| since <= self.invitations[**it].expires + MARGIN);
        let orders: Vec<_> = unexpired.map(|it| Order::Invitation(*it)).collect();
        match orders.len() <= 2 && orders.iter().all(|it| self.orders.contains(it)) {
            true => Verdict::Barred(orders.first().copied(), orders.get(1).copied()),
            false => Verdict::Either(Limit::Deadline),
        }
    }

    /// Returns whether `node` must refuse `machine`.
    pub(super) fn bars(&self, node: usize, machine: usize) -> bool {
        let Verdict::Barred(one, other) = self.verdict(machine) else { return false };
        one.iter().chain(&other).all(|it| self.saved[node].contains(it))
    }

    /// Returns whether `node` must withhold `resource` from `machine`. Services end with
    /// membership. Files end only with the secret, which a revocation replaces.
    pub(super) fn withholds(&self, node: usize, machine: usize, resource: Resource) -> bool {
        match resource {
            Resource::Service => self.bars(node, machine),
            Resource::Files => self.saved[node].contains(&Order::Machine(machine)),
        }
    }

    /// Records that the time is `now`. The `facts` have held since the last call, or begin now.
    pub(super) fn observe(&mut self, now: u64, facts: &[Facts]) {
        self.now = now;
        for machine in 0..facts.len() {
            if self.subjects[machine].is_some() && !self.is_founding(machine) {
                self.follow_lease(machine, facts);
                self.follow_closure(machine, facts);
            }
        }
    }

    fn follow_lease(&mut self, machine: usize, facts: &[Facts]) {
        let (now, subject) = (self.now, self.subjects[machine].as_ref().unwrap());
        if subject.is_permanent {
            return;
        }
        let is_running = facts[machine].side.is_some() && !facts[machine].has_wrong_clock;
        let is_beside = |one: usize, other: usize| {
            facts[one].side.is_some() && facts[one].side == facts[other].side
        };
        let is_member = |it: usize| !matches!(self.verdict(it), Verdict::Barred(..));
        let is_host = |it: usize| {
            self.is_founding(it)
                && is_member(it)
                && !facts[it].has_wrong_clock
                && facts[it].joins.contains(&machine)
        };
        let has_met =
            is_running && (0..facts.len()).any(|it| is_beside(it, machine) && is_host(it));
        let may_return = |it: &usize| {
            now <= self.invitations[*it].expires + MARGIN
                && !self.orders.contains(&Order::Invitation(*it))
        };
        let may_return = subject.invitations.iter().any(may_return);

        // A node that lacks the revocation accepts the lease, and members accept it from each other.
        let mut carriers = subject.carriers.clone();
        let is_uninformed = |it: usize| !self.bars(it, machine);
        if subject.has_lapsed && facts[machine].side.is_some() {
            carriers.insert(machine);
        }
        let infected = (0..facts.len())
            .filter(|it| is_uninformed(*it) && carriers.iter().any(|by| is_beside(*by, *it)));
        carriers.extend(infected.collect::<Vec<_>>());
        let (absence, solitude) = (now - subject.ran_at, now - subject.met_at);
        let doubt = match subject.has_lapsed {
            // It signs a new lease, which counts once a member has it.
            true if may_return => None,
            true if facts.iter().any(|it| it.side.is_some() && it.has_wrong_clock) => {
                Some(Limit::WrongClock)
            }
            true if carriers.iter().any(|it| *it != machine && is_member(*it)) => {
                Some(Limit::UninformedMember)
            }
            true => None,
            // A running member has between a half and a whole lease left.
            false if facts[machine].side.is_none() || self.can_return(subject) => None,
            false if absence > LEASE / 4 + MARGIN => Some(Limit::Deadline),
            false if solitude > LEASE / 4 + MARGIN => Some(Limit::CutOff),
            false => None,
        };

        let subject = self.subjects[machine].as_mut().unwrap();
        (subject.doubt, subject.carriers) = (subject.doubt.or(doubt), carriers);
        if facts[machine].side.is_none() {
            subject.has_lapsed |= absence > LEASE + MARGIN;
        } else if subject.has_lapsed && may_return {
            (subject.has_lapsed, subject.met_at, subject.returned_at) = (false, 0, None);
            subject.carriers.clear();
        } else if subject.has_lapsed {
            subject.returned_at.get_or_insert(now);
        }
        subject.ran_at = if is_running { now } else { subject.ran_at };
        subject.met_at = if has_met { now } else { subject.met_at };
    }

    /// After any revocation, an operator closes the invitations that are not open, once it has the
    /// company of other members. Only the users that it then knows stay.
    fn follow_closure(&mut self, machine: usize, facts: &[Facts]) {
        let is_unaware = |it: &usize| {
            facts[*it].is_operator
                && facts[*it].side.is_some()
                && !facts[*it].joins.contains(&machine)
        };
        let has_unaware_company = |operator: &usize| {
            let company: Vec<_> =
                facts.iter().filter(|it| it.side == facts[*operator].side).collect();
            company.len() > 1 && company.iter().all(|it| !it.joins.contains(&machine))
        };
        // An operator that has agreed with its company does not wait for members that it meets later.
        let subject = self.subjects[machine].as_mut().unwrap();
        subject.overlooked_by.retain(|it| is_unaware(it));
        subject
            .overlooked_by
            .extend((0..facts.len()).filter(is_unaware).filter(has_unaware_company));

        let subject = self.subjects[machine].as_ref().unwrap();
        if self.orders.is_empty()
            || subject.has_lapsed
            || subject.invitations.iter().all(|it| self.is_open(*it))
        {
            return;
        }
        let is_revoked =
            subject.invitations.iter().any(|it| self.orders.contains(&Order::Invitation(*it)));
        if !subject.overlooked_by.is_empty()
            || is_revoked && (0..facts.len()).any(|it| is_unaware(&it))
        {
            self.excuse(machine, Limit::UnknownToOperator);
        }
    }
}

//! Arguments of the roster commands: `invite`, `members`, `revoke` and `operators`.

use std::time::Duration;

use clap::{Args, Subcommand};
use id_client::id_proto::HostPort;

use super::{NetworkArgs, NodeArg, secret::SecretStepArgs};

const INVITE_EXAMPLES: &str = "\
Examples:
  id-cli invite --name attic --expires 1h      for one machine: `id-node join INVITATION`
  id-cli invite --name attic --replace         for a reinstalled machine; revokes the old one
  id-cli invite --name web --reusable --expires 90d
                                               for autoscaling; members are named web-1a2b3c4d

The invitation contains no network secret, but admits whichever machine uses it first. Any member
that it names can admit the machine while this one is offline.";

const MEMBERS_EXAMPLES: &str = "\
Examples:
  id-cli members                               members, open invitations and revoked machines
  id-cli members --json | jq -r '.members[].name'
  id-cli members adopt                         give a network with a shared secret a roster
  id-cli members admit 9f86… --name db         admit or rename a machine

Exit codes: 0 success, 3 a change is unfinished.";

const REVOKE_EXAMPLES: &str = "\
Examples:
  id-cli revoke 9f86…                          a stolen machine, by name or id
  id-cli revoke --invitation web               admit no more machines with this invitation
  id-cli revoke --invitation web --with-members

A revocation is permanent, and replaces the network's secret. The node completes it even if this
command is interrupted.
Exit codes: 0 in force on all live members, 3 not yet.";

const OPERATORS_EXAMPLES: &str = "\
Examples:
  id-cli operators                             the machines that may invite and revoke
  id-cli operators add 9f86…
  id-cli operators remove 9f86…                permanently; the machine stays a member

If two operators remove each other, the one listed first stays.";

/// A subcommand that reads or changes the roster.
#[derive(Debug, Subcommand)]
pub(crate) enum RosterCommand {
    /// Print an invitation for a new member
    Invite(InviteArgs),
    /// List the members of a private network
    Members(MembersArgs),
    /// Revoke a member or an invitation
    Revoke(RevokeArgs),
    /// List, add or remove operators
    Operators(OperatorsArgs),
}

impl RosterCommand {
    /// Returns the arguments of the innermost subcommand.
    pub(crate) fn common_mut(&mut self) -> &mut SecretStepArgs {
        match self {
            Self::Invite(args) => &mut args.common,
            Self::Revoke(args) => &mut args.common,
            Self::Members(args) => match &mut args.change {
                None => &mut args.common,
                Some(MembersChange::Adopt(args)) => &mut args.common,
                Some(MembersChange::Admit(args)) => &mut args.common,
            },
            Self::Operators(args) => match &mut args.change {
                None => &mut args.common,
                Some(OperatorsChange::Add(args) | OperatorsChange::Remove { args, .. }) => {
                    &mut args.common
                }
            },
        }
    }

    pub(crate) fn network_mut(&mut self) -> &mut NetworkArgs {
        &mut self.common_mut().network
    }
}

#[derive(Debug, Args)]
#[command(after_long_help = INVITE_EXAMPLES)]
pub(crate) struct InviteArgs {
    /// Name to reserve for the machine [default: the one that it chooses]
    #[arg(long, value_parser = parse_name)]
    pub(crate) name: Option<String>,

    /// How long the invitation is valid, such as 30m or 7d
    #[arg(long, value_name = "TIME", default_value = "1d", value_parser = parse_time)]
    pub(crate) expires: Duration,

    /// Admit any number of ephemeral members
    #[arg(long)]
    pub(crate) reusable: bool,

    /// How long a stopped ephemeral member stays at most [default: 1d]
    #[arg(long, value_name = "TIME", requires = "reusable", value_parser = parse_lease)]
    pub(crate) lease: Option<u32>,

    /// First revoke the member or open invitation that has this name
    #[arg(long, requires = "name", conflicts_with = "reusable")]
    pub(crate) replace: bool,

    /// Host at which the machine reaches a member, such as a forwarded port; repeatable
    ///
    /// With a DNS name for the members, a reusable invitation also works while this machine is off.
    #[arg(long, value_name = "HOST[:PORT]")]
    pub(crate) via: Vec<HostPort>,

    /// Don't prompt for --replace in a terminal
    #[arg(short, long)]
    pub(crate) yes: bool,

    #[command(flatten)]
    pub(crate) common: SecretStepArgs,
}

#[derive(Debug, Args)]
#[command(after_long_help = MEMBERS_EXAMPLES, args_conflicts_with_subcommands = true)]
pub(crate) struct MembersArgs {
    #[command(subcommand)]
    pub(crate) change: Option<MembersChange>,

    /// Print a JSON document
    #[arg(long)]
    pub(crate) json: bool,

    #[command(flatten)]
    pub(crate) common: SecretStepArgs,
}

#[derive(Debug, Subcommand)]
pub(crate) enum MembersChange {
    /// Start a roster that admits the known nodes, with this machine as operator
    #[command(after_long_help = MEMBERS_EXAMPLES)]
    Adopt(AdoptArgs),
    /// Admit a node that already has the secret, or rename a member
    #[command(after_long_help = MEMBERS_EXAMPLES)]
    Admit(AdmitArgs),
}

#[derive(Debug, Args)]
pub(crate) struct AdoptArgs {
    /// Revoke these nodes instead of admitting them, which replaces the secret
    #[arg(long, value_name = "NODE", num_args = 1..)]
    pub(crate) except: Vec<NodeArg>,

    /// Don't prompt to confirm the members
    #[arg(short, long)]
    pub(crate) yes: bool,

    #[command(flatten)]
    pub(crate) common: SecretStepArgs,
}

#[derive(Debug, Args)]
pub(crate) struct AdmitArgs {
    /// Node to admit
    #[arg(value_name = "NODE")]
    pub(crate) member: NodeArg,

    /// Name to reserve for it [default: its current one]
    #[arg(long, value_parser = parse_name)]
    pub(crate) name: Option<String>,

    #[command(flatten)]
    pub(crate) common: SecretStepArgs,
}

#[derive(Debug, Args)]
#[command(after_long_help = REVOKE_EXAMPLES)]
pub(crate) struct RevokeArgs {
    /// Nodes to revoke
    #[arg(value_name = "NODE", required_unless_present = "invitation")]
    pub(crate) nodes: Vec<NodeArg>,

    /// Invitation to revoke, by name or id; repeatable
    #[arg(long, value_name = "NAME")]
    pub(crate) invitation: Vec<String>,

    /// Also remove the members that used these invitations
    #[arg(long, requires = "invitation")]
    pub(crate) with_members: bool,

    /// Close these invitations even if the node reaches no other member
    #[arg(long, requires = "invitation")]
    pub(crate) force: bool,

    /// Don't prompt in a terminal
    #[arg(short, long)]
    pub(crate) yes: bool,

    #[command(flatten)]
    pub(crate) common: SecretStepArgs,
}

#[derive(Debug, Args)]
#[command(after_long_help = OPERATORS_EXAMPLES, args_conflicts_with_subcommands = true)]
pub(crate) struct OperatorsArgs {
    #[command(subcommand)]
    pub(crate) change: Option<OperatorsChange>,

    /// Print a JSON document
    #[arg(long)]
    pub(crate) json: bool,

    #[command(flatten)]
    pub(crate) common: SecretStepArgs,
}

#[derive(Debug, Subcommand)]
pub(crate) enum OperatorsChange {
    /// Let a member invite and revoke
    #[command(after_long_help = OPERATORS_EXAMPLES)]
    Add(OperatorArgs),
    /// End an operator's authority, and replace the secret
    #[command(after_long_help = OPERATORS_EXAMPLES)]
    Remove {
        #[command(flatten)]
        args: OperatorArgs,
        /// Don't prompt in a terminal
        #[arg(short, long)]
        yes: bool,
    },
}

#[derive(Debug, Args)]
pub(crate) struct OperatorArgs {
    /// The member
    #[arg(value_name = "NODE")]
    pub(crate) member: NodeArg,

    #[command(flatten)]
    pub(crate) common: SecretStepArgs,
}

fn parse_name(name: &str) -> Result<String, String> {
    id_discovery::daemon::check_name(name).map(|()| name.to_owned())
}

fn parse_time(text: &str) -> Result<Duration, String> {
    const TEN_YEARS: u64 = 3653 * 24 * 3600;
    let time = id_settings::duration::parse(text);
    let time = time.filter(|it| (1..=TEN_YEARS).contains(&it.as_secs()));
    time.ok_or_else(|| "expected a time from 1s to 10years, such as 30m, 12h or 7d".to_owned())
}

fn parse_lease(text: &str) -> Result<u32, String> {
    // Each renewal reaches every node.
    const MIN_LEASE: u32 = 10;
    let secs = u32::try_from(parse_time(text)?.as_secs()).ok().filter(|it| *it >= MIN_LEASE);
    secs.ok_or_else(|| format!("expected at least {MIN_LEASE}s"))
}

//! Arguments of `secret`.

use std::{path::PathBuf, time::Duration};

use clap::{Args, Subcommand};
use id_client::id_proto::iroh_base::PublicKey;

use super::{NetworkArgs, NodeArg, parse_duration};

const EXAMPLES: &str = "\
Examples:
  id-cli secret add                            accept a new secret on all nodes
  id-cli secret use                            put it into new tickets
  id-cli secret remove                         stop accepting the old one
  id-cli secret exclude 9f86…                  all three steps, revoking a stolen machine

Without a roster, applies to nodes that trust this machine's operator-key: they joined with a
ticket from here, or list it in --secret-operator. `id-cli secret status` shows the key's id, and
the nodes that lack a secret.
Exit codes: 0 all nodes have the newest secret, 3 some lack it, or a change is unfinished.";

/// Arguments of `secret`.
#[derive(Debug, Args)]
#[command(after_long_help = EXAMPLES)]
pub(crate) struct SecretArgs {
    #[command(subcommand)]
    pub(crate) step: SecretStep,
}

/// A subcommand of `secret`.
#[derive(Debug, Subcommand)]
pub(crate) enum SecretStep {
    /// Show which nodes have which secret
    #[command(after_long_help = EXAMPLES)]
    Status(SecretStatusArgs),
    /// Print the secret, for configuration files
    #[command(after_long_help = EXAMPLES)]
    Show(SecretShowArgs),
    /// Accept a new secret on all nodes
    #[command(after_long_help = EXAMPLES)]
    Add(SecretAddArgs),
    /// Use the new secret in tickets
    #[command(after_long_help = EXAMPLES)]
    Use(SecretStepArgs),
    /// Stop accepting the old secret
    ///
    /// Nodes that lack the new secret are cut off.
    #[command(after_long_help = EXAMPLES)]
    Remove(SecretRemoveArgs),
    /// Revoke nodes, and replace the secret that they know
    #[command(after_long_help = EXAMPLES)]
    Exclude(SecretExcludeArgs),
}

impl SecretStep {
    pub(crate) fn common(&self) -> &SecretStepArgs {
        match self {
            Self::Status(args) => &args.common,
            Self::Show(args) => &args.common,
            Self::Add(args) => &args.common,
            Self::Use(args) => args,
            Self::Remove(args) => &args.common,
            Self::Exclude(args) => &args.common,
        }
    }

    pub(crate) fn network_mut(&mut self) -> &mut NetworkArgs {
        match self {
            Self::Status(args) => &mut args.common.network,
            Self::Show(args) => &mut args.common.network,
            Self::Add(args) => &mut args.common.network,
            Self::Use(args) => &mut args.network,
            Self::Remove(args) => &mut args.common.network,
            Self::Exclude(args) => &mut args.common.network,
        }
    }
}

#[derive(Debug, Args)]
pub(crate) struct SecretStatusArgs {
    /// Print a JSON document
    #[arg(long)]
    pub(crate) json: bool,

    #[command(flatten)]
    pub(crate) common: SecretStepArgs,
}

#[derive(Debug, Args)]
pub(crate) struct SecretShowArgs {
    #[command(flatten)]
    pub(crate) common: SecretStepArgs,
}

#[derive(Debug, Args)]
pub(crate) struct SecretAddArgs {
    /// Read the new secret from this file [default: a random one]
    #[arg(long, value_name = "FILE")]
    pub(crate) new_secret_file: Option<PathBuf>,

    #[command(flatten)]
    pub(crate) common: SecretStepArgs,
}

#[derive(Debug, Args)]
pub(crate) struct SecretRemoveArgs {
    /// Don't prompt, even if some nodes lack the new secret
    #[arg(short, long)]
    pub(crate) yes: bool,

    #[command(flatten)]
    pub(crate) common: SecretStepArgs,
}

#[derive(Debug, Args)]
pub(crate) struct SecretExcludeArgs {
    /// Nodes to revoke
    #[arg(required = true, value_name = "NODE")]
    pub(crate) nodes: Vec<NodeArg>,

    /// Keep only these nodes and this machine's [default: all known nodes]
    #[arg(long, value_name = "NODE", num_args = 1..)]
    pub(crate) keep: Vec<NodeArg>,

    /// Also stop trusting this key, which a revoked machine holds; repeatable
    #[arg(long, value_name = "KEY", value_parser = parse_key)]
    pub(crate) operator: Vec<PublicKey>,

    /// Don't prompt to confirm the remaining nodes
    #[arg(short, long)]
    pub(crate) yes: bool,

    #[command(flatten)]
    pub(crate) common: SecretStepArgs,
}

/// Arguments of every subcommand.
#[derive(Debug, Clone, Args)]
pub(crate) struct SecretStepArgs {
    /// How long to wait for the other nodes
    #[arg(long, value_name = "TIME", default_value = "20", value_parser = parse_duration)]
    pub(crate) timeout: Duration,

    #[command(flatten)]
    pub(crate) network: NetworkArgs,
}

fn parse_key(text: &str) -> Result<PublicKey, &'static str> {
    text.trim().parse().map_err(|_| "expected 64 hex digits, as in `id-cli secret status`")
}

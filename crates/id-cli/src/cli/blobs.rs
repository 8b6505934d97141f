//! Arguments of the file store commands.

use std::{ffi::OsString, path::PathBuf, str::FromStr, time::Duration};

use clap::{Args, Subcommand};
use id_client::id_proto::{BlobName, ParsePeerError};

use super::{NetworkArgs, NodeArg, NodeArgs, ReplArgs, parse_duration};
use crate::{known::Purpose, progress::ProgressMode};

const PUT_EXAMPLES: &str = "\
Examples:
  id-cli put report.pdf                        store it on this machine's node
  id-cli put report.pdf:2026/report --force    store it under another name, overwriting it
  id-cli put *.pdf --to idticket… --key key    store them on another node, which allows this key
  id-cli put -r photos                         store all files below a folder, as photos/…
  id-cli put -r photos:2026/photos notes.txt   under other names, and a file beside them

An interrupted put resumes where it stopped. Symbolic links and empty folders are left out, as are
private keys, nodes' data directories and files with their secrets; each is reported on stderr.
To store a file whose name contains a colon, add a name: a:b.txt:b.txt";

const GET_EXAMPLES: &str = "\
Examples:
  id-cli get report.pdf                        from this machine's node, into report.pdf
  id-cli get 2026/report:/tmp/r.pdf --from idticket…
  id-cli get report.pdf --from any             from any peer, if all that have it agree
  id-cli get report.pdf:- | sha256sum
  id-cli get -r photos                         everything under photos/, into ./photos
  id-cli get -r 2026/photos:~/x                into x in your home folder

All data is verified against the blob's hash. An interrupted get resumes from .NAME.part-HASH beside
the file. With -r, existing files with the same content aren't fetched again.
Files get their stored mode, but a replaced file never becomes readable to more users.
To fetch a NAME that contains a colon, add another colon: a:b.txt:";

const CAT_EXAMPLES: &str = "\
Examples:
  id-cli cat notes.txt
  id-cli cat notes.txt --from any | less";

const LS_EXAMPLES: &str = "\
Examples:
  id-cli ls                                    the blobs on this machine's node
  id-cli ls photos/                            the blobs whose names begin with photos/
  id-cli ls --at idticket… --json | jq -r '.blobs[].name'

Each line has size and name on a terminal; otherwise hash, size in bytes and name.";

const RM_EXAMPLES: &str = "\
Examples:
  id-cli rm report.pdf
  id-cli rm report.pdf notes.txt --at idticket… --key key
  id-cli rm -r photos                          everything under photos/, and the name photos

A blob without a name is deleted from the node's disk after a while.";

const MV_EXAMPLES: &str = "\
Examples:
  id-cli mv report.pdf 2026/report.pdf";

const CP_EXAMPLES: &str = "\
Examples:
  id-cli cp report.pdf report-final.pdf        two names for one blob";

const FIND_EXAMPLES: &str = "\
Examples:
  id-cli find report                           exact match, then prefix, then the rest
  id-cli find report --limit 1 --json | jq -r '.blobs[0].hash'";

/// The file store commands.
#[derive(Debug, Subcommand)]
pub(crate) enum BlobCommand {
    /// Store files on a node
    Put(PutArgs),
    /// Fetch a file from a node
    Get(GetArgs),
    /// Print a file from a node
    Cat(CatArgs),
    /// List the names of the blobs on a node
    Ls(LsArgs),
    /// Remove names
    Rm(RmArgs),
    /// Rename a blob
    Mv(MvArgs),
    /// Add a second name to a blob
    Cp(CpArgs),
    /// Search the names, best match first
    Find(FindArgs),
}

impl BlobCommand {
    pub(super) fn node_args(&mut self) -> NodeArgs<'_> {
        match self {
            Self::Put(args) => NodeArgs {
                purpose: Purpose::Transfer,
                ..NodeArgs::query(&mut args.to, &mut args.ask.network)
            },
            Self::Get(GetArgs { from, ask, .. }) | Self::Cat(CatArgs { from, ask, .. }) => {
                let node = match from {
                    Some(From::Node(node)) => Some(node),
                    Some(From::Any) | None => None,
                };
                NodeArgs { purpose: Purpose::Transfer, ..NodeArgs::query(node, &mut ask.network) }
            }
            Self::Ls(LsArgs { at, .. })
            | Self::Rm(RmArgs { at, .. })
            | Self::Mv(MvArgs { names: FromTo { at, .. } })
            | Self::Cp(CpArgs { names: FromTo { at, .. } })
            | Self::Find(FindArgs { at, .. }) => NodeArgs::query(&mut at.at, &mut at.ask.network),
        }
    }

    /// Returns the target node and network arguments, for the REPL to fill in its defaults.
    pub(super) fn target(
        &mut self,
        session: &ReplArgs,
    ) -> (Option<&mut Option<NodeArg>>, &mut NetworkArgs) {
        match self {
            Self::Put(args) => (Some(&mut args.to), &mut args.ask.network),
            Self::Get(GetArgs { from, ask, .. }) | Self::Cat(CatArgs { from, ask, .. }) => {
                if let (None, Some(node)) = (&from, &session.node) {
                    *from = Some(From::Node(node.clone()));
                }
                (None, &mut ask.network)
            }
            Self::Ls(LsArgs { at, .. })
            | Self::Rm(RmArgs { at, .. })
            | Self::Mv(MvArgs { names: FromTo { at, .. } })
            | Self::Cp(CpArgs { names: FromTo { at, .. } })
            | Self::Find(FindArgs { at, .. }) => (Some(&mut at.at), &mut at.ask.network),
        }
    }
}

/// Arguments of `put`.
#[derive(Debug, Args)]
#[command(after_long_help = PUT_EXAMPLES)]
pub(crate) struct PutArgs {
    /// Files to store, each with an optional name [default: the file name]
    #[arg(value_name = "FILE[:NAME]", required = true)]
    pub(crate) files: Vec<OsString>,

    /// Store folders recursively, as FOLDER/…
    #[arg(short, long)]
    pub(crate) recursive: bool,

    /// Node to store them on [default: this machine's node]
    #[arg(long, value_name = "NODE")]
    pub(crate) to: Option<NodeArg>,

    /// Allow a node of a public network, where anyone can read the files
    #[arg(long)]
    pub(crate) public: bool,

    /// Also store private keys, such as those of ssh and TLS, and known files of passwords
    #[arg(long)]
    pub(crate) include_private_keys: bool,

    /// Also store nodes' data directories, and files with their secrets or invitations
    #[arg(long)]
    pub(crate) include_secrets: bool,

    /// Replace a name that refers to another blob
    #[arg(short, long)]
    pub(crate) force: bool,

    /// Print a JSON document
    #[arg(long)]
    pub(crate) json: bool,

    /// Progress display on stderr
    #[arg(long, value_enum, value_name = "MODE", default_value_t = ProgressMode::Auto)]
    pub(crate) progress: ProgressMode,

    #[command(flatten)]
    pub(crate) ask: StoreArgs,
}

/// Arguments of `get`.
#[derive(Debug, Args)]
#[command(after_long_help = GET_EXAMPLES)]
pub(crate) struct GetArgs {
    /// Blob to fetch, and the file to write or - for stdout
    ///
    /// The file defaults to the last part of the name.
    #[arg(value_name = "NAME|HASH[:PATH|-]")]
    pub(crate) blob: String,

    /// Fetch all blobs under NAME/ into the folder PATH; `.` fetches everything
    #[arg(short, long)]
    pub(crate) recursive: bool,

    /// Node to fetch from, or `any` for any peer that has it [default: this machine's node]
    ///
    /// `any` fails if peers have different files of that name. In a public network, it needs a hash,
    /// and a node needs its whole id.
    #[arg(long, value_name = "NODE|any")]
    pub(crate) from: Option<From>,

    /// Overwrite an existing file
    #[arg(short, long)]
    pub(crate) force: bool,

    /// Print a JSON document
    #[arg(long)]
    pub(crate) json: bool,

    /// Progress display on stderr
    #[arg(long, value_enum, value_name = "MODE", default_value_t = ProgressMode::Auto)]
    pub(crate) progress: ProgressMode,

    #[command(flatten)]
    pub(crate) ask: StoreArgs,
}

/// Arguments of `cat`.
#[derive(Debug, Args)]
#[command(after_long_help = CAT_EXAMPLES)]
pub(crate) struct CatArgs {
    /// Blob name or hash
    #[arg(value_name = "NAME|HASH")]
    pub(crate) blob: String,

    /// Node to fetch from, or `any` for any peer that has it [default: this machine's node]
    #[arg(long, value_name = "NODE|any")]
    pub(crate) from: Option<From>,

    #[command(flatten)]
    pub(crate) ask: StoreArgs,
}

/// Arguments of `ls`.
#[derive(Debug, Args)]
#[command(after_long_help = LS_EXAMPLES)]
pub(crate) struct LsArgs {
    /// List only names that begin with this
    #[arg(value_name = "PREFIX")]
    pub(crate) prefix: Option<BlobName>,

    /// Start after this name
    #[arg(long, value_name = "NAME")]
    pub(crate) after: Option<BlobName>,

    /// Maximum number of names
    #[arg(long, value_name = "N", default_value_t = u32::MAX, hide_default_value = true)]
    pub(crate) limit: u32,

    #[command(flatten)]
    pub(crate) at: AtArgs,
}

/// Arguments of `rm`.
#[derive(Debug, Args)]
#[command(after_long_help = RM_EXAMPLES)]
pub(crate) struct RmArgs {
    /// Names to remove
    #[arg(value_name = "NAME", required = true)]
    pub(crate) names: Vec<BlobName>,

    /// Also remove all names under NAME/; `.` removes everything
    #[arg(short, long)]
    pub(crate) recursive: bool,

    #[command(flatten)]
    pub(crate) at: AtArgs,
}

/// Arguments of `mv`.
#[derive(Debug, Args)]
#[command(after_long_help = MV_EXAMPLES)]
pub(crate) struct MvArgs {
    #[command(flatten)]
    pub(crate) names: FromTo,
}

/// Arguments of `cp`.
#[derive(Debug, Args)]
#[command(after_long_help = CP_EXAMPLES)]
pub(crate) struct CpArgs {
    #[command(flatten)]
    pub(crate) names: FromTo,
}

/// The source and destination names of `mv` and `cp`.
#[derive(Debug, Args)]
pub(crate) struct FromTo {
    /// Existing name
    #[arg(value_name = "NAME")]
    pub(crate) name: BlobName,

    /// New name
    #[arg(value_name = "NEW")]
    pub(crate) new: BlobName,

    /// Replace a name that refers to another blob
    #[arg(short, long)]
    pub(crate) force: bool,

    #[command(flatten)]
    pub(crate) at: AtArgs,
}

/// Arguments of `find`.
#[derive(Debug, Args)]
#[command(after_long_help = FIND_EXAMPLES)]
pub(crate) struct FindArgs {
    /// Text to find in names; case-sensitive
    #[arg(value_name = "TEXT")]
    pub(crate) query: BlobName,

    /// Maximum number of names
    #[arg(long, value_name = "N", default_value_t = u32::MAX, hide_default_value = true)]
    pub(crate) limit: u32,

    #[command(flatten)]
    pub(crate) at: AtArgs,
}

/// The target node and output format of a command about names.
#[derive(Debug, Args)]
pub(crate) struct AtArgs {
    /// Node to query [default: this machine's node]
    #[arg(long, value_name = "NODE")]
    pub(crate) at: Option<NodeArg>,

    /// Print a JSON document
    #[arg(long)]
    pub(crate) json: bool,

    #[command(flatten)]
    pub(crate) ask: StoreArgs,
}

/// Connection arguments of the file store commands.
#[derive(Debug, Args)]
pub(crate) struct StoreArgs {
    /// Authenticate with the secret key in this file
    ///
    /// The file has 64 hex digits, and only you may read it. Defaults to the operator-key of this
    /// machine's node.
    #[arg(long, value_name = "FILE")]
    pub(crate) key: Option<PathBuf>,

    /// Response timeout
    #[arg(long, value_name = "TIME", default_value = "10", value_parser = parse_duration)]
    pub(crate) timeout: Duration,

    #[command(flatten)]
    pub(crate) network: NetworkArgs,
}

/// The source of a blob.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum From {
    /// Any peer that has it.
    Any,
    /// The given node.
    Node(NodeArg),
}

impl FromStr for From {
    type Err = ParsePeerError;

    fn from_str(s: &str) -> Result<Self, Self::Err> {
        match s {
            "any" => Ok(Self::Any),
            node => node.parse().map(Self::Node),
        }
    }
}

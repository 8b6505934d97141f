//! Arguments of the commands about blobs and their names.

use std::{ffi::OsString, path::PathBuf, str::FromStr, time::Duration};

use clap::{Args, Subcommand};
use id_client::id_proto::{BlobName, ParsePeerError, PeerRef};

use super::{NetworkArgs, ReplArgs, parse_secs};
use crate::progress::ProgressMode;

const PUT_EXAMPLES: &str = "\
Examples:
  id-cli put report.pdf                        store it on this machine's node
  id-cli put report.pdf:2026/report --force    store it under another name, replacing that
  id-cli put *.pdf --to idticket… --key key    store them on another node, which allows this key
  id-cli put -r photos                         store all files below a folder, as photos/…
  id-cli put -r photos:2026/photos notes.txt   under other names, and a file beside them

An interrupted put continues where it stopped. Folders are stored without symbolic links and empty folders;
they are named on stderr. To store a file whose name contains a colon, add a name:
a:b.txt:b.txt";

const GET_EXAMPLES: &str = "\
Examples:
  id-cli get report.pdf                        from this machine's node, into report.pdf
  id-cli get 2026/report:/tmp/r.pdf --from idticket…
  id-cli get report.pdf --from any             from whichever peer has it
  id-cli get report.pdf:- | sha256sum
  id-cli get -r photos                         all files whose names begin with photos/, into photos
  id-cli get -r 2026/photos:/tmp/x             into /tmp/x

All data is verified against the blob's hash. An interrupted get continues where it stopped; until it is
complete, the data is in .NAME.part-HASH beside the file. Files that are there already with the same content
aren't fetched again. To fetch a NAME that contains a colon, add
another colon: a:b.txt:";

const CAT_EXAMPLES: &str = "\
Examples:
  id-cli cat notes.txt
  id-cli cat notes.txt --from any | less";

const LS_EXAMPLES: &str = "\
Examples:
  id-cli ls                                    the blobs on this machine's node
  id-cli ls photos/                            those whose names begin with photos/
  id-cli ls --at idticket… --json | jq -r '.blobs[].name'

On a terminal, each line has the size and the name; elsewhere the hash, the size in bytes and the name.";

const RM_EXAMPLES: &str = "\
Examples:
  id-cli rm report.pdf
  id-cli rm report.pdf notes.txt --at idticket… --key key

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

/// What can be done with the blobs that a node holds, and with their names.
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
    /// The node that is asked and how, to be filled in from the session where the line is silent.
    pub(super) fn asked(
        &mut self,
        session: &ReplArgs,
    ) -> (Option<&mut Option<PeerRef>>, &mut NetworkArgs) {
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
#[command(after_help = PUT_EXAMPLES)]
pub(crate) struct PutArgs {
    /// Files to store, and their names there [default: the file name]
    #[arg(value_name = "FILE[:NAME]", required = true)]
    pub(crate) files: Vec<OsString>,

    /// Store folders: all files below them, as FOLDER/…
    #[arg(short, long)]
    pub(crate) recursive: bool,

    /// Node to store them on [default: this machine's node]
    #[arg(long, value_name = "NODE")]
    pub(crate) to: Option<PeerRef>,

    /// Also store data directories and files that contain secrets
    #[arg(long)]
    pub(crate) include_secrets: bool,

    /// Replace a name that refers to another blob
    #[arg(short, long)]
    pub(crate) force: bool,

    /// Print a JSON document
    #[arg(long)]
    pub(crate) json: bool,

    /// What to show on stderr meanwhile
    #[arg(long, value_enum, value_name = "MODE", default_value_t = ProgressMode::Auto)]
    pub(crate) progress: ProgressMode,

    #[command(flatten)]
    pub(crate) ask: KeeperArgs,
}

/// Arguments of `get`.
#[derive(Debug, Args)]
#[command(after_help = GET_EXAMPLES)]
pub(crate) struct GetArgs {
    /// Blob name or hash, and the file to write, or - for stdout [default: the last part of the name]
    #[arg(value_name = "NAME|HASH[:PATH|-]")]
    pub(crate) blob: String,

    /// Fetch a folder: all blobs whose names begin with NAME/, into PATH. `.` fetches all names
    #[arg(short, long)]
    pub(crate) recursive: bool,

    /// Node to fetch from, or `any` for any peer that has it [default: this machine's node]
    #[arg(long, value_name = "NODE|any")]
    pub(crate) from: Option<From>,

    /// Overwrite an existing file
    #[arg(short, long)]
    pub(crate) force: bool,

    /// Print a JSON document
    #[arg(long)]
    pub(crate) json: bool,

    /// What to show on stderr meanwhile
    #[arg(long, value_enum, value_name = "MODE", default_value_t = ProgressMode::Auto)]
    pub(crate) progress: ProgressMode,

    #[command(flatten)]
    pub(crate) ask: KeeperArgs,
}

/// Arguments of `cat`.
#[derive(Debug, Args)]
#[command(after_help = CAT_EXAMPLES)]
pub(crate) struct CatArgs {
    /// Blob name or hash
    #[arg(value_name = "NAME|HASH")]
    pub(crate) blob: String,

    /// Node to fetch from, or `any` for any peer that has it [default: this machine's node]
    #[arg(long, value_name = "NODE|any")]
    pub(crate) from: Option<From>,

    #[command(flatten)]
    pub(crate) ask: KeeperArgs,
}

/// Arguments of `ls`.
#[derive(Debug, Args)]
#[command(after_help = LS_EXAMPLES)]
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
#[command(after_help = RM_EXAMPLES)]
pub(crate) struct RmArgs {
    /// Names to remove
    #[arg(value_name = "NAME", required = true)]
    pub(crate) names: Vec<BlobName>,

    #[command(flatten)]
    pub(crate) at: AtArgs,
}

/// Arguments of `mv`.
#[derive(Debug, Args)]
#[command(after_help = MV_EXAMPLES)]
pub(crate) struct MvArgs {
    #[command(flatten)]
    pub(crate) names: FromTo,
}

/// Arguments of `cp`.
#[derive(Debug, Args)]
#[command(after_help = CP_EXAMPLES)]
pub(crate) struct CpArgs {
    #[command(flatten)]
    pub(crate) names: FromTo,
}

/// Two names, of which the second comes to lead to where the first does.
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
#[command(after_help = FIND_EXAMPLES)]
pub(crate) struct FindArgs {
    /// Text to find in names; case-sensitive
    #[arg(value_name = "TEXT")]
    pub(crate) query: BlobName,

    /// Maximum number of names
    #[arg(long, value_name = "N", default_value_t = 100)]
    pub(crate) limit: u32,

    #[command(flatten)]
    pub(crate) at: AtArgs,
}

/// Whose names are meant, and how to print them.
#[derive(Debug, Args)]
pub(crate) struct AtArgs {
    /// Node to ask [default: this machine's node]
    #[arg(long, value_name = "NODE")]
    pub(crate) at: Option<PeerRef>,

    /// Print a JSON document
    #[arg(long)]
    pub(crate) json: bool,

    #[command(flatten)]
    pub(crate) ask: KeeperArgs,
}

/// How to ask a node that keeps blobs.
#[derive(Debug, Args)]
pub(crate) struct KeeperArgs {
    /// Secret key to ask with: a file with 64 hex digits that only you can read [default: the operator key of
    /// this machine's node]
    #[arg(long, value_name = "FILE")]
    pub(crate) key: Option<PathBuf>,

    /// How long to wait for the node, in seconds
    #[arg(long, value_name = "SECS", default_value = "10", value_parser = parse_secs)]
    pub(crate) timeout: Duration,

    #[command(flatten)]
    pub(crate) network: NetworkArgs,
}

/// Where a blob comes from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum From {
    /// Whoever has it.
    Any,
    /// This node.
    Node(PeerRef),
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

//! Arguments of the commands for services.

use std::{
    net::{Ipv4Addr, SocketAddr},
    path::PathBuf,
    time::Duration,
};

use clap::{Args, Subcommand};
use id_client::id_proto::services::{Principal, ServiceName};

use super::parse_duration;

const SERVICES_EXAMPLES: &str = "\
Examples:
  id-cli services                              all services, and why one is not up
  id-cli services web --json                   exits with 3 unless one instance is up";

const CONNECT_EXAMPLES: &str = "\
Examples:
  ssh -o ProxyCommand='id-cli connect %h ssh' cellar
  id-cli connect cellar redis
  id-cli connect worker-1 job --fail-fast      ends within seconds if worker-1 crashes

Exit codes: 1 refused or interrupted by a failure, 2 unknown member or service, 3 failing or
draining, 5 unreachable, or lost with --fail-fast.";

const FORWARD_EXAMPLES: &str = "\
Examples:
  id-cli forward 8000 web                      any member that offers web
  id-cli forward 5432 db --on cellar           only that member
  id-cli forward 0 web --on @workers           members of that invitation, on a free port

Prints the address, and runs until it is interrupted. If the node restarts, the port opens again.
Every user of this machine can connect to it.";

const DRAIN_EXAMPLES: &str = "\
Examples:
  id-cli drain web --wait 60                   then restart the backend
  id-cli drain web --undo

The service stays drained when the node restarts.";

/// A command for services.
#[derive(Debug, Subcommand)]
pub(crate) enum ServiceCommand {
    /// List the services of a private network
    #[command(after_long_help = SERVICES_EXAMPLES)]
    Services {
        /// List only this service
        service: Option<ServiceName>,
        /// Print a JSON document
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        local: LocalArgs,
    },
    /// Join stdin and stdout to a member's service
    #[command(after_long_help = CONNECT_EXAMPLES)]
    Connect {
        /// Name or node id of the member
        #[arg(value_name = "MEMBER")]
        host: String,
        /// Name of the service
        service: ServiceName,
        /// Exit with 5 as soon as the member is lost, instead of waiting up to three minutes for it
        #[arg(long)]
        fail_fast: bool,
        #[command(flatten)]
        local: LocalArgs,
    },
    /// Forward a local port to the healthy instances of a service
    #[command(after_long_help = FORWARD_EXAMPLES)]
    Forward {
        /// Port or loopback address to listen on; 0 for a free port
        #[arg(value_name = "PORT", value_parser = parse_listen)]
        listen: SocketAddr,
        /// Name of the service
        service: ServiceName,
        /// Use only these members: names, node ids, or @INVITATION; * includes unlisted nodes
        #[arg(long, value_name = "MEMBER,…", value_delimiter = ',')]
        on: Vec<Principal>,
        #[command(flatten)]
        local: LocalArgs,
    },
    /// Stop new connections to a service of this machine
    #[command(after_long_help = DRAIN_EXAMPLES)]
    Drain {
        /// Name of the service
        service: ServiceName,
        /// Wait this long for forwarded connections to end; exit with 4 if some remain
        #[arg(long, value_name = "TIME", value_parser = parse_duration)]
        wait: Option<Duration>,
        /// Take new connections again
        #[arg(long, conflicts_with = "wait")]
        undo: bool,
        #[command(flatten)]
        local: LocalArgs,
    },
}

/// The way to this machine's node.
#[derive(Debug, Args)]
pub(crate) struct LocalArgs {
    /// Data directory of this machine's node
    #[arg(long, value_name = "DIR", env = id_client::local::variables::of_client(), hide_env_values = true)]
    pub(crate) data_dir: Option<PathBuf>,

    /// Fail unless this machine's node runs, as this command always does
    #[arg(long = "local", hide_short_help = true)]
    _local: bool,

    /// Key that the node's --service-user names [default: the one in its data directory]
    #[arg(long, value_name = "FILE", env = "ID_CLI_KEY", hide_env_values = true)]
    pub(crate) key: Option<PathBuf>,
}

fn parse_listen(text: &str) -> Result<SocketAddr, &'static str> {
    let on_loopback = |port: u16| SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    let addr = text.parse().map(on_loopback).or_else(|_| text.parse()).ok();
    addr.filter(|it| it.ip().is_loopback())
        .ok_or("expected a port, or a loopback address such as [::1]:8000")
}

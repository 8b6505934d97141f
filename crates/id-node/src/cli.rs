//! The components of the `id-node` binary: its subcommands, logging, signals and reloading.

pub(crate) mod change;
#[cfg(feature = "dht")]
pub(crate) mod dht_server;
pub(crate) mod enrolment;
pub(crate) mod generated;
pub(crate) mod heap;
pub(crate) mod hints;
pub(crate) mod listeners;
pub(crate) mod logging;
pub(crate) mod network;
pub(crate) mod owner;
pub(crate) mod peer_log;
mod probe;
pub(crate) mod reload;
pub(crate) mod runtime_files;
mod saved;
#[cfg(unix)]
pub(crate) mod service_manager;
pub(crate) mod show;
pub(crate) mod signals;
pub(crate) mod startup;
pub(crate) mod target;
pub(crate) mod warnings;
#[cfg(windows)]
pub(crate) mod windows_service;

#[cfg(feature = "blobs")]
use id_discovery::{BlobStore, DataDir};

#[cfg(windows)]
pub(crate) use self::windows_service::status as service_manager;
pub(crate) use id_settings::{Args, Command, Config, Given, Settings};

/// Exit code for a runtime failure.
pub(crate) const EXIT_FAILURE: u8 = 1;
/// Exit code for invalid flags or configuration.
pub(crate) const EXIT_USAGE: u8 = 2;

/// Returns a blob store in the data directory, or in memory if there is none.
#[cfg(feature = "blobs")]
pub(crate) fn blob_store(data_dir: Option<&DataDir>) -> BlobStore {
    data_dir.map_or(BlobStore::Memory, |dir| BlobStore::Disk(dir.path().join("blobs")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_of_the_manual_parse() {
        id_harness::manual::check("id-node", |words| {
            Args::command_line().try_get_matches_from(words).err().filter(clap::Error::use_stderr)
        });
    }
}

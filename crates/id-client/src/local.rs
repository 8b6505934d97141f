//! Finds this machine's node, reads the parts of its data directory that clients need, and connects
//! to its socket.
//!
//! `id-discovery` writes these files, and `id-cli` reads them too. They share this module, which is
//! not a stable interface: programs use [`Target::local`](crate::Target::local).

mod error;
pub mod files;
mod host;
pub mod keyring_file;
mod location;
pub mod lock;
mod node;
mod runtime_file;
mod secrets;
pub mod socket;
pub mod variables;

pub use self::{
    error::DataDirError,
    host::{host_name, other_host},
    keyring_file::KEYRING,
    location::{
        SERVICE_DIR, SERVICE_RUNTIME_DIR, WINDOWS_DATA, WINDOWS_RUNTIME, as_created,
        default_data_dir, service_dir, service_dirs, service_instance, service_runtime_dir,
        windows_root,
    },
    node::LocalNode,
    runtime_file::{RuntimeFile, RuntimeFileError},
    secrets::{
        CLI_KEY, ENROLLING, NETWORK, cli_key, is_set_up, is_used, last_network, load_key,
        pending_enrolment,
    },
};

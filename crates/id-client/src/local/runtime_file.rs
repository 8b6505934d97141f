//! `node.json`: the running instance's addresses, for programs on the same machine.

use std::{
    fs::{self, File},
    io::{self, Write},
    net::SocketAddr,
    path::{Path, PathBuf},
};

use id_proto::iroh_base::{EndpointAddr, PublicKey, TransportAddr};
use serde::{Deserialize, Serialize};

use super::files;

/// Maximum length of the file. Origin: this is ten times the largest file that a node writes.
const MAX_LEN: u64 = 16 * 1024;

/// The content of `node.json`. Unknown fields are ignored, so that later releases can add some.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RuntimeFile {
    /// The node's id.
    #[serde(with = "as_text")]
    pub node_id: PublicKey,
    /// The addresses at which local programs can dial the node.
    pub addrs: Vec<SocketAddr>,
    /// The node's process id.
    pub pid: u32,
    /// The topic's name; the secret is never written.
    pub topic: String,
    /// The network's tag, in hex.
    pub network_tag: String,
    /// The local address of the HTTP server, if there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub http: Option<SocketAddr>,
    /// The host name of the node's machine, since a data directory may be on a network file system.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
}

/// An error from reading `node.json`. The file is left unchanged.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RuntimeFileError {
    /// The file is corrupt.
    #[error("corrupt file {path}: {why}")]
    Corrupt {
        /// The file.
        path: PathBuf,
        /// The parse error.
        why: String,
    },
    /// An I/O operation failed.
    #[error("{path}: {why}")]
    Io {
        /// The file.
        path: PathBuf,
        /// The underlying error.
        why: io::Error,
    },
}

impl RuntimeFile {
    /// The file's name.
    #[doc(hidden)]
    pub const NAME: &str = "node.json";

    /// Reads the file in `data_dir`. Returns `None` if it is missing, which means that no node
    /// runs.
    pub fn read(data_dir: &Path) -> Result<Option<Self>, RuntimeFileError> {
        let path = data_dir.join(Self::NAME);
        let corrupt = |why: String| RuntimeFileError::Corrupt { path: path.clone(), why };
        match files::read_bounded(&path, MAX_LEN) {
            Ok(None) => Ok(None),
            Ok(Some(bytes)) => Self::parse(&bytes).map(Some).map_err(corrupt),
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                Err(corrupt(error.to_string()))
            }
            Err(why) => Err(RuntimeFileError::Io { path: path.clone(), why }),
        }
    }

    /// Parses the file's content, which may have up to 16 KiB.
    ///
    /// # Errors
    ///
    /// Returns a human-readable description of the fault.
    pub fn parse(bytes: &[u8]) -> Result<Self, String> {
        if bytes.len() as u64 > MAX_LEN {
            return Err("file too large".to_owned());
        }
        serde_json::from_slice(bytes).map_err(|error| error.to_string())
    }

    /// Returns the address that a local endpoint can dial.
    pub fn endpoint_addr(&self) -> EndpointAddr {
        EndpointAddr::from_parts(self.node_id, self.addrs.iter().copied().map(TransportAddr::Ip))
    }

    /// Writes the file into `dir`, readable by all local users. It contains no secret.
    pub fn publish(&self, dir: &Path) -> io::Result<()> {
        let (path, unfinished) = (dir.join(Self::NAME), dir.join("node.json.unfinished"));
        // An earlier run may have left the temporary file. Remove it and use `create_new`, which
        // never follows a symbolic link.
        let _ = fs::remove_file(&unfinished);
        let mut file = File::create_new(&unfinished)?;
        #[cfg(unix)]
        file.set_permissions(std::os::unix::fs::PermissionsExt::from_mode(0o644))?;
        file.write_all(&self.to_json())?;
        drop(file);
        fs::rename(unfinished, path)
    }

    /// Returns the file's content.
    pub fn to_json(&self) -> Vec<u8> {
        let mut json = serde_json::to_vec_pretty(self).expect("plain fields encode");
        json.push(b'\n');
        json
    }
}

mod as_text {
    use id_proto::iroh_base::PublicKey;
    use serde::{Deserialize, Deserializer, Serializer, de::Error};

    pub(super) fn serialize<S: Serializer>(id: &PublicKey, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(id)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<PublicKey, D::Error> {
        String::deserialize(from)?.parse().map_err(D::Error::custom)
    }
}

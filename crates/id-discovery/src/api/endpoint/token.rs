//! Reads the token that admits endpoints to an operator's own relays.

use std::{env, path::Path};

use anyhow::{Context, Result, ensure};

use crate::store::secret_file::read_secret;

/// The name of the credential, and of the node's copy in its data directory.
const FILE: &str = "relay-token";

/// Returns the token in `ID_RELAY_TOKEN`, or else the service manager's credential.
///
/// # Errors
///
/// If the credential is unreadable, or the token is invalid.
pub fn configured_token() -> Result<Option<String>> {
    let variable = env::var("ID_RELAY_TOKEN").ok().filter(|token| !token.is_empty());
    let file = env::var_os("CREDENTIALS_DIRECTORY").map(|dir| Path::new(&dir).join(FILE));
    let token = match (variable, file.filter(|file| file.exists())) {
        (Some(token), _) => token.trim().to_owned(),
        (None, Some(file)) => read_secret(&file).context("can't read the relay token")?,
        (None, None) => return Ok(None),
    };
    ensure!(
        token.chars().all(|c| c.is_ascii_alphanumeric() || "-._~+/=".contains(c)),
        "invalid relay token: expected letters, digits and -._~+/="
    );
    Ok(Some(token))
}

/// Returns the token that a node has saved in its data directory, if it is readable.
pub fn saved_token(data_dir: &Path) -> Option<String> {
    read_secret(&data_dir.join(FILE)).ok()
}

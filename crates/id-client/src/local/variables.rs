//! The environment variables that select a data directory.
//!
//! `ID_DATA_DIR` is for all programs, and takes precedence. Without it, each program prefers its own
//! variable, and follows that of the other one.

use std::{
    env,
    path::{Path, PathBuf},
};

/// The variable of all programs.
pub const DATA_DIR: &str = "ID_DATA_DIR";

/// The variable of `id-node`.
pub const NODE_DATA_DIR: &str = "ID_NODE_DATA_DIR";

/// The variable of `id-cli`.
pub const CLI_DATA_DIR: &str = "ID_CLI_DATA_DIR";

/// Returns the directory that a variable names, without a line end. An empty one counts as unset.
pub fn dir_in(variable: &str) -> Option<PathBuf> {
    let value = env::var_os(variable)?;
    let trimmed = value.to_str().map(|text| text.trim_end_matches(['\r', '\n']).into());
    Some(trimmed.unwrap_or(value)).filter(|it| !it.is_empty()).map(PathBuf::from)
}

/// Returns the variable that selects the directory of `id-node`.
pub fn of_node() -> &'static str {
    first_set(&[DATA_DIR, NODE_DATA_DIR])
}

/// Returns the variable that selects the node for `id-cli` and the libraries.
pub fn of_client() -> &'static str {
    first_set(&[DATA_DIR, CLI_DATA_DIR, NODE_DATA_DIR])
}

/// Returns a warning if `id-node` acts on `node_dir`, and the variables give `id-cli` another one.
pub fn mismatch(node_dir: &Path) -> Option<String> {
    let resolve = |dir: &Path| dir.canonicalize().or_else(|_| std::path::absolute(dir)).ok();
    let variable = of_client();
    let client_dir = dir_in(variable).filter(|dir| resolve(dir) != resolve(node_dir))?;
    Some(format!(
        "id-node uses {}, but id-cli uses {} ({variable}): set {DATA_DIR} to select one for both",
        node_dir.display(),
        client_dir.display()
    ))
}

fn first_set(variables: &[&'static str]) -> &'static str {
    variables.iter().copied().find(|it| dir_in(it).is_some()).unwrap_or(DATA_DIR)
}

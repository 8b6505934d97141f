//! Keeps the settings of whoever runs a test away from the programs under test.

use std::{env, process::Command};

/// Variables of service managers that name directories of a node.
const OF_SERVICE_MANAGERS: [&str; 2] = ["STATE_DIRECTORY", "CREDENTIALS_DIRECTORY"];

/// Whether a variable of this name changes what our programs do.
pub fn is_setting(name: &str) -> bool {
    name.starts_with("ID_")
        || name == "RUST_LOG"
        || OF_SERVICE_MANAGERS.contains(&name)
        || ["HTTPS_PROXY", "NO_PROXY"].iter().any(|it| name.eq_ignore_ascii_case(it))
}

/// Removes every such variable from the environment of `command`, but for those that were set on it.
pub fn forget_settings(command: &mut Command) {
    let set: Vec<_> = command.get_envs().map(|(name, _)| name.to_owned()).collect();
    for (name, _) in env::vars_os() {
        if name.to_str().is_some_and(is_setting) && !set.contains(&name) {
            command.env_remove(name);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_are_told_from_other_variables() {
        assert!(["ID_NODE_NAME", "RUST_LOG", "STATE_DIRECTORY"].into_iter().all(is_setting));
        assert!(!["PATH", "HOME", "IDLE"].into_iter().any(is_setting));
    }
}

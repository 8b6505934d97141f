//! The advice that follows an error.

use std::io::{self, ErrorKind};

use anyhow::{Error, anyhow};
use id_client::local::other_host;
use id_discovery::DataDirError;
use id_settings::Layers;

/// Appends a hint to errors for which one is known.
pub(crate) fn with_hint(error: Error) -> Error {
    match hint(&error) {
        Some(advice) => anyhow!("{error:#}; {advice}"),
        None => error,
    }
}

/// Like [`with_hint`], but also names the variable or the line that has set an unusable address.
pub(crate) fn with_origin(error: Error, layers: &Layers) -> Error {
    match error.is::<DataDirError>() || hint(&error).is_none() {
        true => with_hint(error),
        false => layers.blame(&with_hint(error)),
    }
}

fn hint(error: &Error) -> Option<String> {
    match error.downcast_ref() {
        Some(DataDirError::Io { why, .. }) => return Some(data_dir_advice(why.kind())),
        Some(DataDirError::NoLocks { .. }) => {
            return Some("use a --data-dir on a local disk, or --ephemeral".to_owned());
        }
        Some(DataDirError::InUse(dir)) => {
            return Some(format!(
                "it runs on {}, which shares that directory: give each machine its own with \
                 ID_DATA_DIR",
                other_host(dir)?
            ));
        }
        _ => {}
    }
    // An error about a setting starts with its flag.
    let flag = error.chain().find_map(|error| {
        let text = error.to_string();
        text.starts_with("--").then(|| text.split(':').next().unwrap_or_default().to_owned())
    });
    let kind = error.chain().find_map(|error| error.downcast_ref::<io::Error>())?.kind();
    // Reading a file fails with that kind too.
    let is_of_socket = error
        .chain()
        .map(ToString::to_string)
        .any(|it| it.contains("can't bind") || it.contains("can't listen"));
    let advice = bind_advice(kind, flag.as_deref().unwrap_or("--bind"));
    advice.filter(|_| is_of_socket || kind != ErrorKind::PermissionDenied)
}

/// Returns the advice for an I/O error in the data directory. It omits `--ephemeral`, which would
/// replace the node's identity.
fn data_dir_advice(kind: ErrorKind) -> String {
    const ELSEWHERE: &str = "use a --data-dir that this user can write to";
    match user_id().filter(|_| kind == ErrorKind::PermissionDenied) {
        Some(uid) => format!(
            "this process runs as user {uid}: run it as the data directory's owner, or {ELSEWHERE}; \
             if the directory exists and no service uses it, take it over with `chown -R {uid}`"
        ),
        None => ELSEWHERE.to_owned(),
    }
}

/// Appends a hint to `error` if this user may not read a file that must stay private.
pub(super) fn with_owner_hint(error: io::Error) -> Error {
    match user_id().filter(|_| error.kind() == ErrorKind::PermissionDenied) {
        Some(uid) => anyhow!(
            "{error}; this process runs as user {uid}: change the file's owner with `chown {uid}`, \
             and let that user enter its directory"
        ),
        None => error.into(),
    }
}

#[cfg(unix)]
fn user_id() -> Option<u32> {
    Some(nix::unistd::geteuid().as_raw())
}

#[cfg(not(unix))]
fn user_id() -> Option<u32> {
    None
}

/// Returns the advice for a bind error. `flag` is the one that set the address.
pub(super) fn bind_advice(kind: ErrorKind, flag: &str) -> Option<String> {
    match kind {
        ErrorKind::AddrInUse if flag.ends_with("port") => {
            Some(format!("the port is in use: set {flag} to another one"))
        }
        ErrorKind::AddrInUse => Some(format!(
            "the port is in use: set {flag} to another port, or to port 0 for a free one"
        )),
        ErrorKind::AddrNotAvailable => Some(format!(
            "this machine has no such address: set {flag} to a local address, or to 0.0.0.0 for all"
        )),
        ErrorKind::PermissionDenied if cfg!(target_os = "linux") => Some(format!(
            "only root may use this port: set {flag} to a port from 1024, or lower the sysctl \
             net.ipv4.ip_unprivileged_port_start"
        )),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use anyhow::Context;

    use super::*;

    #[test]
    fn bind_and_data_dir_errors_get_hints() {
        let failed = |kind| Err::<(), _>(io::Error::from(kind)).context("can't bind").unwrap_err();
        assert!(hint(&failed(ErrorKind::AddrInUse)).unwrap().contains("set --bind to another"));
        let http = failed(ErrorKind::AddrInUse).context("--http: can't listen on 127.0.0.1:80");
        assert!(hint(&http).unwrap().contains("set --http to another"));
        assert!(hint(&failed(ErrorKind::AddrNotAvailable)).unwrap().contains("no such address"));
        assert_eq!(hint(&failed(ErrorKind::OutOfMemory)), None);
        let why = io::Error::from(ErrorKind::PermissionDenied);
        let dir: Error = DataDirError::Io { path: "/var".into(), why }.into();
        assert!(hint(&dir).unwrap().contains("--data-dir"));
        let why = io::Error::from(ErrorKind::Unsupported);
        let remote: Error = DataDirError::NoLocks { path: "/mnt".into(), why }.into();
        assert!(hint(&remote).unwrap().contains("local disk"));
        let in_use: Error = DataDirError::InUse("/var".into()).into();
        assert_eq!(hint(&in_use), None, "the error contains its own hint");
    }

    #[cfg(unix)]
    #[test]
    fn only_permission_errors_name_user_and_chown() {
        let uid = user_id().unwrap();
        for kind in [ErrorKind::PermissionDenied, ErrorKind::ReadOnlyFilesystem] {
            let dir = DataDirError::Io { path: "/var".into(), why: kind.into() };
            for error in [with_hint(dir.into()), with_owner_hint(kind.into())] {
                let text = error.to_string();
                let has_advice = text.contains(&format!("user {uid}:")) && text.contains("`chown ");
                assert_eq!(has_advice, kind == ErrorKind::PermissionDenied, "{text}");
                assert!(!text.contains("--ephemeral"), "{text}");
            }
        }
    }
}

//! Detection of other programs' private keys, which `put` must not publish.
//!
//! Keys are recognised by name or content. A file's mode depends on the umask, and is ignored.

use std::path::{self, Path};

use super::secrets::read;

/// The default names of ssh's and GnuPG's keys.
const NAMES: [&str; 7] =
    ["id_rsa", "id_dsa", "id_ecdsa", "id_ecdsa_sk", "id_ed25519", "id_ed25519_sk", "secring.gpg"];
const EXTENSIONS: [&str; 6] = ["key", "p12", "pfx", "ppk", "jks", "keystore"];
/// The ends of the paths at which common programs keep passwords and tokens.
const CREDENTIALS: [&str; 11] = [
    ".aws/credentials",
    ".docker/config.json",
    ".kube/config",
    ".git-credentials",
    ".netrc",
    ".pgpass",
    ".pypirc",
    "key4.db",
    "logins.json",
    "Login Data",
    ".cargo/credentials.toml",
];
/// Shortest line of base64 that counts as a key. Origin: PEM wraps lines at 64 characters, and no
/// key is shorter.
const MIN_BODY_LEN: usize = 64;

/// Returns whether `file` is or contains a private key, or is a known store of passwords. Keys are
/// small, unlike the presentations that share the extension `.key`.
pub(super) fn is_private_key(file: &Path) -> bool {
    path::absolute(file).is_ok_and(|file| CREDENTIALS.iter().any(|end| file.ends_with(end)))
        || read(file)
            .is_some_and(|text| has_key_name(file) || has_pem_key(&text) || has_age_key(&text))
}

fn has_key_name(file: &Path) -> bool {
    let has_extension = |it| file.extension().is_some_and(|own| own.eq_ignore_ascii_case(it));
    NAMES.iter().any(|name| file.ends_with(name)) || EXTENSIONS.into_iter().any(has_extension)
}

/// Returns whether `text` has a private key of PEM, OpenSSH or OpenPGP, also inside a string. A
/// label without a body, as in source code, is not a key.
fn has_pem_key(text: &str) -> bool {
    let is_base64 = |c: char| c.is_ascii_alphanumeric() || "+/=".contains(c);
    let mut blocks = text.split("-----BEGIN ").skip(1).filter_map(|it| it.split_once("-----"));
    blocks.any(|(label, rest)| {
        let body = rest.split_once("-----END ").map_or(rest, |(body, _)| body);
        label.contains("PRIVATE KEY")
            && body.split(|c| !is_base64(c)).any(|line| line.len() >= MIN_BODY_LEN)
    })
}

fn has_age_key(text: &str) -> bool {
    text.lines().any(|line| line.starts_with("AGE-SECRET-KEY-1"))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn keys_match_by_name_or_content() {
        let dir = tempfile::tempdir().unwrap();
        let pem =
            |label, body: &str| format!("-----BEGIN {label}-----\n{body}\n-----END {label}-----");
        let body = "A".repeat(64);
        fs::create_dir(dir.path().join(".aws")).unwrap();
        for (name, text, is_key) in [
            ("id_ed25519", String::new(), true),
            ("client.P12", "binary".to_owned(), true),
            ("crawler.key", "ab".repeat(32), true),
            ("github", pem("OPENSSH PRIVATE KEY", &body), true),
            ("backup.asc", pem("PGP PRIVATE KEY BLOCK", &body), true),
            ("both.pem", pem("CERTIFICATE", &body) + &pem("EC PRIVATE KEY", &body), true),
            ("account.json", format!("{:?}", pem("PRIVATE KEY", &body)), true),
            ("keys.txt", "# created\nAGE-SECRET-KEY-1QQ".to_owned(), true),
            (".aws/credentials", "[default]".to_owned(), true),
            ("key4.db", "x".repeat(1 << 20), true),
            ("credentials", "of a witness".to_owned(), false),
            ("id_ed25519.pub", format!("ssh-ed25519 {body}"), false),
            ("chain.pem", pem("CERTIFICATE", &body), false),
            ("manual.md", pem("PRIVATE KEY", "…") + &body, false),
            ("talk.key", "x".repeat(1 << 20), false),
        ] {
            fs::write(dir.path().join(name), text).unwrap();
            assert_eq!(is_private_key(&dir.path().join(name)), is_key, "{name}");
        }
    }
}

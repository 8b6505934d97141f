//! The access lists, from flags and files.

use std::{
    collections::BTreeSet,
    fs::File,
    io::{self, Read},
    path::Path,
};

use anyhow::{Context, Result, ensure};
use id_discovery::{
    AccessList, DataDir, DataDirError,
    daemon::{MAX_LIST_LEN, parse_ids, parse_list},
};
use id_proto::iroh_base::PublicKey;

use super::{Options, Settings};

type Open<'a> = &'a dyn Fn(&str, &Path) -> io::Result<File>;

impl Settings {
    /// Returns the access lists, extended by the keys in the data directory: `operator-key`, with
    /// which `id-cli` imports peers, and, if there is an allow list, `cli-key`, with which it sends
    /// requests. Creates missing keys.
    pub fn access_with_keys(&self, dir: Option<&DataDir>) -> Result<AccessList, DataDirError> {
        let mut access = self.access.clone();
        let Some(dir) = dir else {
            return Ok(access);
        };
        let operator = dir.make_operator_key()?.public();
        access.operators.insert(operator);
        access.own.insert(operator);
        match access.allow {
            Some(_) => drop(access.own.insert(dir.make_cli_key()?.public())),
            None => dir.remove_cli_key()?,
        }
        Ok(access)
    }
}

/// Reads the access lists. `open` opens the file that a key names.
pub(super) fn read(options: &Options, open: Open<'_>) -> Result<AccessList> {
    let deny = [
        options.deny.as_deref().map(|ids| listed("--deny", ids)),
        options.deny_file.as_deref().map(|file| in_file("deny-file", file, open)),
    ];
    let allow = [
        options.allow.as_deref().map(|ids| listed("--allow", ids)),
        options.allow_file.as_deref().map(|file| in_file("allow-file", file, open)),
    ];
    if let Some(Ok(allow)) = &allow[0] {
        // An empty list is easily mistaken for "allow all".
        ensure!(!allow.is_empty(), "--allow: expected at least one node id");
    }
    let operators = options.operator.as_deref().map(|ids| listed("--admin", ids)).transpose()?;
    let writers = options.allow_write.as_deref().map(|ids| listed("--allow-write", ids));
    let writers = writers.transpose()?;
    Ok(AccessList {
        deny: union(deny)?.unwrap_or_default(),
        allow: union(allow)?,
        operators: operators.unwrap_or_default(),
        writers: writers.unwrap_or_default(),
        own: BTreeSet::new(),
    })
}

fn listed(flag: &str, ids: &str) -> Result<BTreeSet<PublicKey>> {
    parse_ids(ids).with_context(|| flag.to_owned())
}

fn in_file(key: &str, file: &Path, open: Open<'_>) -> Result<BTreeSet<PublicKey>> {
    let read = || {
        let mut bytes = Vec::new();
        open(key, file)?.take(MAX_LIST_LEN + 1).read_to_end(&mut bytes)?;
        parse_list(&bytes)
    };
    read().with_context(|| format!("--{key} {}", file.display()))
}

/// Returns the union of the lists, or `None` if there is no list.
fn union(lists: [Option<Result<BTreeSet<PublicKey>>>; 2]) -> Result<Option<BTreeSet<PublicKey>>> {
    let lists: Vec<_> = lists.into_iter().flatten().collect::<Result<_>>()?;
    Ok(lists.into_iter().reduce(|mut all, more| {
        all.extend(more);
        all
    }))
}

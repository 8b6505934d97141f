//! The settings that a reload can change.

use std::{
    collections::BTreeSet,
    fs::File,
    io::{self, Read},
    path::Path,
};

use anyhow::{Context, Result, anyhow, ensure};
use id_discovery::{
    AccessList, DataDir, DataDirError,
    daemon::{MAX_LIST_LEN, check_name, parse_ids, parse_list},
};
use id_proto::{
    Network,
    iroh_base::{EndpointAddr, PublicKey},
};

use super::{log::LogLevel, options::Options, parse_bootstrap};

/// The keys of the options behind [`Live`].
pub const KEYS: [&str; 9] = [
    "name",
    "bootstrap",
    "deny",
    "deny-file",
    "allow",
    "allow-file",
    "operator",
    "allow-write",
    "log-level",
];

type Open<'a> = &'a dyn Fn(&str, &Path) -> io::Result<File>;

/// The settings that a running node applies on reload.
#[derive(Debug, Clone)]
pub struct Live {
    pub access: AccessList,
    pub name: Option<String>,
    pub bootstrap: Vec<EndpointAddr>,
    pub log_level: LogLevel,
}

impl Live {
    pub fn new(options: &Options, network: &Network) -> Result<Self> {
        Self::read(options, network, &|_, file| File::open(file))
    }

    /// Like [`Self::new`], but `open` opens the file that a key names.
    pub(super) fn read(options: &Options, network: &Network, open: Open<'_>) -> Result<Self> {
        let bootstrap = parse_bootstrap(options.bootstrap.as_deref())?;
        Ok(Self {
            access: access(options, open)?,
            name: name(options.name.clone(), network)?,
            bootstrap: bootstrap.iter().flat_map(|peer| peer.addrs()).cloned().collect(),
            log_level: options.layer().log_level(),
        })
    }

    /// Returns the access lists, extended by the keys in the data directory: `operator-key`, with
    /// which `id-cli` imports peers, and, if there is an allow list, `cli-key`, with which it sends
    /// requests. Creates missing keys.
    pub fn access(&self, dir: Option<&DataDir>) -> Result<AccessList, DataDirError> {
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

/// Returns the name to announce; an empty one means none. The default is the host name, but only on
/// a private network, so that strangers don't learn it.
fn name(name: Option<String>, network: &Network) -> Result<Option<String>> {
    let Some(name) = name else { return Ok(machine_name().filter(|_| network.is_private())) };
    if name.is_empty() {
        return Ok(None);
    }
    check_name(&name).map_err(|why| anyhow!("--name: {why}"))?;
    Ok(Some(name))
}

fn machine_name() -> Option<String> {
    let name = gethostname::gethostname().into_string().ok()?;
    Some(name).filter(|name| check_name(name).is_ok() && name != "localhost")
}

fn access(options: &Options, open: Open<'_>) -> Result<AccessList> {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn live_keys_are_options() {
        let options = Options::default().values();
        assert!(KEYS.iter().all(|key| options.contains_key(*key) && crate::settings::reloads(key)));
    }
}

//! Addresses of host names, from `getaddrinfo` unless that is musl's.
//!
//! One call serves both IP versions: a separate one for IPv6 would go on to the name servers for a
//! host that has only an IPv4 address in the hosts file.

use std::{
    collections::BTreeMap,
    net::IpAddr,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use dns_lookup::{AddrFamily, AddrInfoHints, LookupErrorKind, SockType, getaddrinfo};
use tokio::sync::{Semaphore, watch};

use super::{IS_MUSL, IpVersion, records};

/// Maximum number of running calls, each of which blocks a thread. Origin: this covers all seeds
/// and the targets of two SRV names.
const MAX_THREADS: usize = 128;
/// Maximum number of cached names. Origin: a guess; a limit is needed because peers choose the host
/// names of their relays.
const MAX_NAMES: usize = 1024;
/// How long addresses are cached. Origin: iroh gives up on a lookup before the system tries its
/// second name server. It retries within this time, and then finds the late result.
const LIFETIME: Duration = Duration::from_secs(30);

/// A name, and the only IP version to look up, if any.
type Question = (String, Option<IpVersion>);
/// The addresses of a name, which are none if it does not exist; or the reason for a failure.
type Addresses = Result<Vec<IpAddr>, String>;
/// The result of a call and its time, once it has ended.
type Call = watch::Receiver<Option<(Addresses, Instant)>>;

/// The running calls and recent results.
#[derive(Debug)]
pub(super) struct AddressCache {
    calls: Mutex<BTreeMap<Question, Call>>,
    threads: Arc<Semaphore>,
}

impl Default for AddressCache {
    fn default() -> Self {
        Self { calls: Mutex::default(), threads: Semaphore::new(MAX_THREADS).into() }
    }
}

impl AddressCache {
    /// Returns an empty cache that shares this one's limit of threads.
    pub(super) fn renewed(&self) -> Self {
        Self { calls: Mutex::default(), threads: self.threads.clone() }
    }

    /// Drops the results. Running calls are still shared.
    pub(super) fn clear(&self) {
        self.lock().retain(|_, call| call.borrow().is_none());
    }

    pub(super) fn lookup(
        &self,
        host: &str,
        only: Option<IpVersion>,
    ) -> impl Future<Output = Addresses> + use<> {
        let call = self.call((host.to_owned(), only));
        async move {
            let ended = call?.wait_for(Option::is_some).await.ok().and_then(|it| it.clone());
            ended.ok_or("the resolver's thread has ended")?.0
        }
    }

    fn call(&self, question: Question) -> Result<Call, String> {
        let mut calls = self.lock();
        let has_room = calls.len() < MAX_NAMES;
        calls.retain(|_, call| match &*call.borrow() {
            Some((Ok(ips), at)) => has_room && !ips.is_empty() && at.elapsed() < LIFETIME,
            Some((Err(_), _)) => false,
            None => call.has_changed().is_ok(),
        });
        if let Some(call) = calls.get(&question) {
            return Ok(call.clone());
        }
        let permit = self.threads.clone().try_acquire_owned().map_err(|_| "too many lookups")?;
        let ((result, call), (name, only)) = (watch::channel(None), question.clone());
        // Use a detached thread instead of `spawn_blocking`: the call cannot be cancelled, and a
        // runtime waits for its blocking threads when it is dropped.
        let thread = std::thread::Builder::new().name("getaddrinfo".to_owned()).spawn(move || {
            result.send_replace(Some((resolve(&name, only), Instant::now())));
            drop(permit);
        });
        thread.map_err(|error| error.to_string())?;
        Ok(calls.entry(question).or_insert(call).clone())
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<Question, Call>> {
        self.calls.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn resolve(host: &str, only: Option<IpVersion>) -> Addresses {
    if IS_MUSL {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        return runtime
            .map_err(|error| error.to_string())?
            .block_on(records::addresses(host, only));
    }
    let result = match only {
        None => dns_lookup::lookup_host(host).map(Iterator::collect),
        Some(version) => {
            let family =
                if version == IpVersion::V4 { AddrFamily::Inet } else { AddrFamily::Inet6 };
            let (address, socktype) = (family.into(), SockType::Stream.into());
            let hints = AddrInfoHints { address, socktype, ..AddrInfoHints::default() };
            let found = getaddrinfo(Some(host), None, Some(hints));
            found.map(|all| all.flatten().map(|it| it.sockaddr.ip()).collect())
        }
    };
    match result {
        Ok(ips) => Ok(ips),
        Err(error) => match error.kind() {
            LookupErrorKind::NoName | LookupErrorKind::NoData => Ok(Vec::new()),
            _ => Err(std::io::Error::from(error).to_string()),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn lookup_of_one_version_omits_the_other() {
        let cache = AddressCache::default();
        for (host, version) in [("127.0.0.1", IpVersion::V4), ("::1", IpVersion::V6)] {
            assert_eq!(cache.lookup(host, Some(version)).await, Ok(vec![host.parse().unwrap()]));
        }
        let other = cache.lookup("127.0.0.1", Some(IpVersion::V6)).await;
        assert!(other.unwrap_or_default().iter().all(IpAddr::is_ipv6));
    }
}

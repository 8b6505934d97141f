//! Parallel signature verification, one page for each core at a time.

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
    thread,
};

use id_proto::PeersPage;
use tokio::sync::Semaphore;

use crate::entry::{Validator, VerifiedEntry};

/// A page, and the selection of its entries to verify in advance.
#[derive(Debug)]
pub(crate) struct UncheckedPage {
    page: PeersPage,
    validator: Validator,
    news: BTreeSet<usize>,
}

/// A page, and the entries that were verified in advance. The others are still unchecked.
#[derive(Debug)]
pub(crate) struct CheckedPage {
    pub(crate) page: PeersPage,
    pub(crate) now_unix_secs: u64,
    /// The valid entries, by index in the page.
    pub(crate) good: HashMap<usize, VerifiedEntry>,
}

impl UncheckedPage {
    pub(crate) fn new(page: PeersPage, validator: Validator, news: BTreeSet<usize>) -> Self {
        Self { page, validator, news }
    }

    /// Returns the number of entries to verify.
    pub(crate) fn n_news(&self) -> usize {
        self.news.len()
    }

    /// Divides the selected entries among `n` copies, whose results [`CheckedPage::merge`] joins.
    pub(crate) fn split(self, n: usize) -> impl Iterator<Item = Self> {
        (0..n).map(move |part| {
            let news = self.news.iter().copied().skip(part).step_by(n).collect();
            Self::new(self.page.clone(), self.validator.clone(), news)
        })
    }

    /// Verifies the selected entries. Blocks for some tens of milliseconds on a full page.
    pub(crate) fn check(self) -> CheckedPage {
        let Self { page, validator, news } = self;
        let items = page.items().enumerate().filter(|(nth, _)| news.contains(nth));
        let (nths, items): (Vec<_>, Vec<_>) = items.unzip();
        let checked = nths.into_iter().zip(validator.check_all(items.into_iter()));
        let good = checked.filter_map(|(nth, entry)| Some((nth, entry.ok()?))).collect();
        CheckedPage { page, now_unix_secs: validator.now_unix_secs, good }
    }
}

impl CheckedPage {
    /// Adds the entries of another part of the same page.
    pub(crate) fn merge(mut self, other: Self) -> Self {
        self.good.extend(other.good);
        self
    }
}

/// A limit of one verification job for each core, shared by all clones.
///
/// Jobs run on the runtime's blocking threads or, in browsers, on the page's thread. A waiting
/// caller holds one page. A cancelled caller leaves at most one job, which runs to completion.
#[derive(Debug, Clone)]
pub(crate) struct Checker {
    free: Arc<Semaphore>,
    n_threads: usize,
}

impl Checker {
    pub(crate) fn new() -> Self {
        let n_threads = thread::available_parallelism().map_or(1, usize::from);
        Self { free: Arc::new(Semaphore::new(n_threads)), n_threads }
    }

    /// Returns the maximum number of concurrent jobs.
    pub(crate) fn n_threads(&self) -> usize {
        self.n_threads
    }

    /// Runs `check` when a thread is free.
    pub(crate) async fn run<T>(self, check: impl FnOnce() -> T + Send + 'static) -> T
    where
        T: Send + 'static,
    {
        let permit = self.free.acquire_owned().await.expect("the semaphore is never closed");
        in_background(move || {
            let _permit = permit;
            check()
        })
        .await
    }
}

#[cfg(not(all(target_family = "wasm", target_os = "unknown")))]
async fn in_background<T: Send + 'static>(check: impl FnOnce() -> T + Send + 'static) -> T {
    let checked = tokio::task::spawn_blocking(check);
    match checked.await.map_err(|error| error.try_into_panic()) {
        Ok(checked) => checked,
        Err(Ok(panicked)) => std::panic::resume_unwind(panicked),
        // The runtime is shutting down, and will drop the caller.
        Err(Err(_)) => std::future::pending().await,
    }
}

/// Runs the job inline, because a web page has no other thread.
#[cfg(all(target_family = "wasm", target_os = "unknown"))]
async fn in_background<T>(check: impl FnOnce() -> T) -> T {
    check()
}

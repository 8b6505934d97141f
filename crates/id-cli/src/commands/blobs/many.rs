//! Concurrent processing of many files, and abbreviated lists for messages.

use std::{
    pin::pin,
    sync::atomic::{AtomicBool, Ordering},
};

use anyhow::Result;
use futures::{FutureExt, StreamExt, future::ready, stream};

use crate::{context::CommandContext, stderr};

/// Runs `work` on up to `n_at_once` items concurrently, and starts no more after a failure. Returns
/// the results in item order, and the first error.
pub(super) async fn in_order<'a, I, T, F>(
    items: &'a [I],
    n_at_once: usize,
    work: impl Fn(&'a I) -> F,
) -> (Vec<T>, Option<anyhow::Error>)
where
    F: Future<Output = Result<T>>,
{
    let has_failed = AtomicBool::new(false);
    let work = |item| {
        work(item).inspect(|done| {
            has_failed.fetch_or(done.is_err(), Ordering::Relaxed);
        })
    };
    let goes_on = |_: &&I| ready(!has_failed.load(Ordering::Relaxed));
    let mut outcomes = pin!(stream::iter(items).take_while(goes_on).map(work).buffered(n_at_once));
    let (mut done, mut failed) = (Vec::new(), None);
    while let Some(outcome) = outcomes.next().await {
        match outcome {
            Ok(outcome) => done.push(outcome),
            Err(error) => drop(failed.get_or_insert(error)),
        }
    }
    (done, failed)
}

/// Maximum number of items listed without `-v`.
const MAX_NAMED: usize = 10;

/// Joins items into one abbreviated line.
pub(super) fn some_of(things: &[String], ctx: &CommandContext) -> String {
    let (named, n_more) = named(things, ctx);
    let more =
        if n_more > 0 { format!("; and {n_more} more (-v lists all)") } else { String::new() };
    format!("{}{more}", named.join("; "))
}

/// Warns of skipped files.
pub(super) fn warn_left_out(things: &[String], ctx: &CommandContext) {
    let (named, n_more) = named(things, ctx);
    named.iter().for_each(|thing| stderr::warning(&format!("left out {thing}")));
    if n_more > 0 {
        stderr::warning(&format!("left out {n_more} more (-v lists all)"));
    }
}

fn named<'a>(things: &'a [String], ctx: &CommandContext) -> (&'a [String], usize) {
    let n_named = if ctx.is_verbose { things.len() } else { things.len().min(MAX_NAMED) };
    (&things[..n_named], things.len() - n_named)
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use super::*;

    #[tokio::test]
    async fn first_failure_stops_new_work() {
        let begun = Mutex::new(Vec::new());
        let work = |n: &'static u32| {
            begun.lock().unwrap().push(*n);
            async move {
                // The first takes longer than the second.
                for _ in *n..4 {
                    tokio::task::yield_now().await;
                }
                if *n == 2 { Err(anyhow::anyhow!("no")) } else { Ok(*n) }
            }
        };
        let (done, failed) = in_order(&[1, 2, 3, 4, 5, 6], 3, work).await;
        assert_eq!((done, failed.unwrap().to_string()), (vec![1, 3], "no".to_owned()));
        assert_eq!(*begun.lock().unwrap(), [1, 2, 3]);
    }
}

//! Many files: worked on at once, and named without flooding a terminal.

use std::{
    pin::pin,
    sync::atomic::{AtomicBool, Ordering},
};

use anyhow::Result;
use futures::{FutureExt, StreamExt, future::ready, stream};

use crate::{context::CommandContext, stderr};

/// Does `work` with each item, so much at once, and begins nothing more when something has failed. Returns what was done, in
/// the order of the items, and the first error.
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

/// How many of many things are named. `-v` names all.
const MAX_NAMED: usize = 10;

/// Names things in one line.
pub(super) fn some_of(things: &[String], host: &CommandContext) -> String {
    let (named, n_more) = named(things, host);
    let more =
        if n_more > 0 { format!("; and {n_more} more (-v lists all)") } else { String::new() };
    format!("{}{more}", named.join("; "))
}

/// Says what isn't put or got although it was meant.
pub(super) fn warn_left_out(things: &[String], host: &CommandContext) {
    let (named, n_more) = named(things, host);
    named.iter().for_each(|thing| stderr::warning(&format!("left out {thing}")));
    if n_more > 0 {
        stderr::warning(&format!("left out {n_more} more (-v lists all)"));
    }
}

fn named<'a>(things: &'a [String], host: &CommandContext) -> (&'a [String], usize) {
    let n_named = if host.is_verbose { things.len() } else { things.len().min(MAX_NAMED) };
    (&things[..n_named], things.len() - n_named)
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use super::*;

    #[tokio::test]
    async fn work_goes_on_in_order_up_to_the_first_failure() {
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

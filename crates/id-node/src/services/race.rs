//! Staggered attempts, as in Happy Eyeballs (RFC 8305).

use std::time::Duration;

use futures::{StreamExt, stream::FuturesUnordered};
use tokio::time::sleep;

/// Time after which the next attempt starts beside a silent one. Origin: RFC 8305.
pub(super) const ATTEMPT_DELAY: Duration = Duration::from_millis(250);

/// Returns the first success, or all errors in the order of their arrival. The next attempt starts
/// after a failure, or after `delay`. The caller's timeout bounds their number.
pub(super) async fn first_ok<T, E>(
    attempts: impl IntoIterator<Item = impl Future<Output = Result<T, E>>>,
    delay: Duration,
) -> Result<T, Vec<E>> {
    let (mut untried, mut running) = (attempts.into_iter().peekable(), FuturesUnordered::new());
    let mut errors = Vec::new();
    loop {
        running.extend(untried.next());
        tokio::select! {
            result = running.next() => match result {
                Some(Ok(value)) => return Ok(value),
                Some(Err(error)) => errors.push(error),
                None => return Err(errors),
            },
            () = sleep(delay), if untried.peek().is_some() => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use super::*;

    #[tokio::test]
    async fn silent_attempts_do_not_hide_a_later_one() {
        let attempt = async |n| match n {
            0..30 => pending().await,
            30 => Err(n),
            _ => Ok(n),
        };
        assert_eq!(first_ok((0..32).map(attempt), Duration::from_millis(1)).await, Ok(31));
        assert_eq!(first_ok([30, 30].map(attempt), Duration::MAX).await, Err(vec![30, 30]));
    }
}

//! Tries several peers without waiting for the timeout of each, as RFC 8305 ("Happy Eyeballs") does.

use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};

/// Calls `attempt` for each candidate in order and returns the first success, cancelling the other attempts.
///
/// The next attempt starts when one fails, or after `attempt_delay` without a result. Earlier attempts keep running.
///
/// Returns the last error if all fail, and `no_candidates_error` if there are no candidates.
pub async fn first_success<C, T, E, A>(
    candidates: impl IntoIterator<Item = C>,
    attempt_delay: Duration,
    no_candidates_error: E,
    attempt: impl Fn(C) -> A,
) -> Result<T, E>
where
    A: Future<Output = Result<T, E>>,
{
    let mut candidates = candidates.into_iter().peekable();
    let mut attempts = FuturesUnordered::new();
    let mut failure = no_candidates_error;
    loop {
        if let Some(candidate) = candidates.next() {
            attempts.push(attempt(candidate));
        }
        let delay = if candidates.peek().is_some() { attempt_delay } else { Duration::MAX };
        match tokio::time::timeout(delay, attempts.next()).await {
            Ok(Some(Ok(value))) => return Ok(value),
            Ok(Some(Err(error))) => failure = error,
            Ok(None) => return Err(failure),
            Err(_) => {}
        }
    }
}

//! Tries several candidates for one result, so that a hung one delays it only briefly.

use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;

/// Returns the first success of `attempt`, or all errors in the order in which they occurred. The
/// next candidate starts when an attempt fails, or after `delay`. Without a delay, all start at once.
pub(crate) async fn first_success<C, T, E, F: Future<Output = Result<T, E>>>(
    candidates: Vec<C>,
    delay: Duration,
    attempt: impl Fn(C) -> F,
) -> Result<T, Vec<E>> {
    let at_once = if delay.is_zero() { candidates.len() } else { 1 };
    let (mut waiting, mut errors) = (candidates.into_iter(), Vec::new());
    let mut attempts = FuturesUnordered::new();
    loop {
        attempts.extend(waiting.by_ref().take(at_once).map(&attempt));
        let ended = match waiting.len() {
            0 => Ok(attempts.next().await),
            _ => tokio::time::timeout(delay, attempts.next()).await,
        };
        match ended {
            Ok(Some(Ok(success))) => return Ok(success),
            Ok(Some(Err(error))) => errors.push(error),
            Ok(None) => return Err(errors),
            Err(_) => {}
        }
    }
}

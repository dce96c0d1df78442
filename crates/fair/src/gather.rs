//! Runs a future for each entry of a request.

use futures::future::BoxFuture;
use futures::stream::{self, StreamExt as _};

use crate::pacer::Pacer;

/// Returns the results in order, and passes each to `note` first. Unlike `join_all`, it has at most
/// `at_once` futures in memory, and works in steps even if none of them ever waits.
pub fn gather<'a, T: Send + 'a, F: Future<Output = T> + Send + 'a>(
    futures: impl Iterator<Item = F> + Send + 'a,
    at_once: usize,
    mut note: impl FnMut(&T) + Send + 'a,
) -> BoxFuture<'a, Vec<T>> {
    let mut results = Vec::with_capacity(futures.size_hint().0);
    let mut running = stream::iter(futures).buffered(at_once);
    Box::pin(async move {
        let mut pacer = Pacer::start();
        while let Some(result) = running.next().await {
            note(&result);
            results.push(result);
            pacer.pause().await;
        }
        results
    })
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use futures::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn few_futures_exist_and_results_keep_their_order() {
        let (created, mut most) = (AtomicUsize::new(0), 0);
        let futures = (0..100_usize).map(|at| {
            created.fetch_add(1, Ordering::Relaxed);
            async move {
                for _ in 0..at % 3 {
                    tokio::task::yield_now().await;
                }
                at
            }
        });
        let note = |at: &usize| most = usize::max(most, created.load(Ordering::Relaxed) - at);
        let results = gather(futures, 8, note).await;
        assert_eq!(results, (0..100).collect::<Vec<usize>>());
        assert_eq!(most, 8);
    }

    #[tokio::test]
    async fn futures_that_never_wait_take_several_steps() {
        let futures = (0..10_000_000).map(|_| std::future::ready(()));
        assert!(gather(futures, 8, |()| {}).now_or_never().is_none());
    }
}

//! openraft's runtime: Tokio, except that openraft's RPC timeouts are raised, so that `network.rs`
//! decides the real timeouts.
//!
//! By default openraft waits only one heartbeat interval for the response to an append or a vote
//! request ([`crate::config::openraft_lease`]). Voters that need longer to sync their disk could
//! then never keep a leader.

use std::time::Duration;

use openraft::{AsyncRuntime, OptionalSend as Sendable, TokioRuntime as Tokio};

/// Time that a voter may take to sync its disk and respond. openraft's own timeouts are raised to
/// at least this value.
pub(crate) const SYNC_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Runtime;

impl AsyncRuntime for Runtime {
    type JoinError = <Tokio as AsyncRuntime>::JoinError;
    type JoinHandle<T: Sendable + 'static> = <Tokio as AsyncRuntime>::JoinHandle<T>;
    type Sleep = <Tokio as AsyncRuntime>::Sleep;
    type Instant = <Tokio as AsyncRuntime>::Instant;
    type TimeoutError = <Tokio as AsyncRuntime>::TimeoutError;
    type Timeout<R, F: Future<Output = R> + Sendable> = tokio::time::Timeout<F>;
    type ThreadLocalRng = <Tokio as AsyncRuntime>::ThreadLocalRng;
    type OneshotSender<T: Sendable> = <Tokio as AsyncRuntime>::OneshotSender<T>;
    type OneshotReceiver<T: Sendable> = <Tokio as AsyncRuntime>::OneshotReceiver<T>;
    type OneshotReceiverError = <Tokio as AsyncRuntime>::OneshotReceiverError;

    fn timeout<R, F: Future<Output = R> + Sendable>(limit: Duration, call: F) -> Self::Timeout<R, F> {
        Tokio::timeout(limit.max(SYNC_TIMEOUT), call)
    }

    fn timeout_at<R, F: Future<Output = R> + Sendable>(end: Self::Instant, call: F) -> Self::Timeout<R, F> {
        Tokio::timeout_at(end, call)
    }

    fn spawn<F>(task: F) -> Self::JoinHandle<F::Output>
    where
        F: Future + Sendable + 'static,
        F::Output: Sendable + 'static,
    {
        Tokio::spawn(task)
    }

    fn sleep(time: Duration) -> Self::Sleep {
        Tokio::sleep(time)
    }

    fn sleep_until(end: Self::Instant) -> Self::Sleep {
        Tokio::sleep_until(end)
    }

    fn is_panic(error: &Self::JoinError) -> bool {
        Tokio::is_panic(error)
    }

    fn thread_rng() -> Self::ThreadLocalRng {
        Tokio::thread_rng()
    }

    fn oneshot<T: Sendable>() -> (Self::OneshotSender<T>, Self::OneshotReceiver<T>) {
        Tokio::oneshot()
    }
}

//! Repeats calls that may succeed later, or at another broker.

use std::time::Duration;

use tidelog_types::ErrorCode;
use tokio::time::Instant;

use crate::client::Client;
use crate::connection::Channel;
use crate::error::{Error, Result};
use crate::wire::RefusalWithHint;

/// Time for which a request that fails with an unknown-topic error is retried, in case the broker's
/// metadata is lagging.
pub(super) const METADATA_LAG: Duration = Duration::from_millis(400);
/// Another attempt is made only if at least this much time is left. With less, the attempt would
/// probably time out, and its timeout error would hide the more useful error of the previous
/// attempt.
const SHORTEST_ATTEMPT: Duration = Duration::from_millis(500);

/// Time for which a call may fail before a warning with the reason is logged.
const WARN_AFTER: Duration = Duration::from_secs(1);
/// Timeout for one broker, which may itself wait for a new coordinator. When it expires, another
/// broker is tried.
pub(super) const QUEUE_ATTEMPT_TIMEOUT: Duration = Duration::from_secs(15);

/// Retries with backoff until a deadline.
pub(crate) struct Retry {
    /// Time at which to log a warning that the call is still failing. `None` once the warning was
    /// logged.
    warn_at: Option<Instant>,
    deadline: Instant,
    pauses: crate::backoff::Delays,
}

impl Retry {
    pub(crate) fn within(timeout: Duration) -> Self {
        let now = Instant::now();
        Self {
            warn_at: Some(now + WARN_AFTER),
            deadline: now + timeout,
            pauses: crate::backoff::delays(),
        }
    }

    /// Returns the time left until the deadline, as the timeout for the next attempt. It is at
    /// least 50 ms, so that every call gets at least one attempt.
    pub(crate) fn left(&self) -> Duration {
        self.deadline
            .saturating_duration_since(Instant::now())
            .max(Duration::from_millis(50))
    }

    /// Waits before the next attempt. Returns `error` if it is not retriable, or if there is no
    /// time for another attempt.
    pub(crate) async fn backoff(&mut self, error: Error) -> Result<()> {
        if !error.is_retriable() {
            return Err(error);
        }
        self.pause(error).await
    }

    /// Like [`backoff`](Self::backoff), for a caller that has decided to retry `error`.
    pub(super) async fn pause(&mut self, error: Error) -> Result<()> {
        let wake = Instant::now() + self.pauses.next().unwrap_or(crate::backoff::LONGEST);
        if wake + SHORTEST_ATTEMPT > self.deadline {
            return Err(error);
        }
        if self.warn_at.is_some_and(|at| at <= Instant::now()) {
            self.warn_at = None;
            let left = self.deadline.saturating_duration_since(Instant::now());
            tracing::warn!(%error, "request failed; retrying for up to {} s", left.as_secs());
        }
        crate::runtime::sleep_until(wake).await;
        Ok(())
    }
}

/// Finds the one broker that serves a call, by following the refusals of the others.
#[derive(Debug, Clone, Default)]
pub(crate) struct Redirects {
    address: Option<String>,
}

impl Redirects {
    /// Retries a call for at most `timeout`. `attempt` is the timeout of one attempt.
    pub(crate) async fn call<T, F: Future<Output = Result<T, RefusalWithHint>>>(
        &mut self,
        client: &Client,
        (timeout, attempt): (Duration, Duration),
        call: impl Fn(Channel, Duration) -> F,
    ) -> Result<T> {
        let (inner, mut tries, mut was_redirected) = (&client.inner, Retry::within(timeout), false);
        self.address.take_if(|address| inner.metadata.is_sick(address));
        loop {
            inner.metadata.check_cluster()?;
            let address = self.address.take().or_else(|| inner.metadata.address(None));
            let address = address.ok_or_else(|| inner.metadata.unreachable())?;
            let channel = inner.connections.to(&address)?;
            let calling = call(channel.clone(), tries.left().min(attempt));
            let refusal = match inner.metadata.unless_sick(channel, |_| calling).await {
                Ok(response) => {
                    self.address = Some(address);
                    return Ok(response);
                }
                Err(refusal) => refusal,
            };
            if !refusal.error.needs_metadata() && !refusal.error.is_lost_connection() {
                self.address = Some(address);
            } else if let Some(hint) = refusal.leader {
                let named = Some(hint.address).filter(|named| !named.is_empty());
                self.address = named.or_else(|| inner.address_of(hint.broker).ok());
                // Only the first is followed at once, because two brokers may name each other.
                if !std::mem::replace(&mut was_redirected, true) {
                    continue;
                }
            } else {
                inner.metadata.request_refresh();
            }
            tries.backoff(refusal.error).await?;
        }
    }
}

pub(super) fn is_unknown_queue(error: &Error) -> bool {
    error.code() == Some(ErrorCode::GroupIdNotFound)
}

/// Decides whether an error is worth another attempt. An unknown name is, for a moment: it may just
/// have been created through another broker.
#[derive(Debug)]
pub(crate) struct LagAllowance {
    is_unknown: fn(&Error) -> bool,
    unknown_since: Option<Instant>,
}

impl LagAllowance {
    /// Allows for an unknown queue or topic.
    pub(crate) fn for_queues() -> Self {
        Self {
            is_unknown: |error| is_unknown_queue(error) || error.is_unknown_topic(),
            unknown_since: None,
        }
    }

    /// Returns `error` unless the call should be repeated.
    pub(crate) fn check(&mut self, error: &Error) -> Result<()> {
        let is_repeated = if (self.is_unknown)(error) {
            self.unknown_since.get_or_insert_with(Instant::now).elapsed() < METADATA_LAG
        } else {
            error.is_retriable()
        };
        if is_repeated {
            Ok(())
        } else {
            Err(error.clone().into_final())
        }
    }
}

/// A [`Retry`] with a [`LagAllowance`].
pub(crate) struct LagRetry {
    tries: Retry,
    lag: LagAllowance,
}

impl LagRetry {
    pub(crate) fn for_queues(timeout: Duration) -> Self {
        Self {
            tries: Retry::within(timeout),
            lag: LagAllowance::for_queues(),
        }
    }

    pub(super) fn for_topics(timeout: Duration) -> Self {
        let mut retry = Self::for_queues(timeout);
        retry.lag.is_unknown = Error::is_unknown_topic;
        retry
    }

    pub(crate) fn left(&self) -> Duration {
        self.tries.left()
    }

    pub(crate) async fn backoff(&mut self, error: Error) -> Result<()> {
        self.lag.check(&error)?;
        self.tries.pause(error).await
    }

    /// Makes each attempt at the next broker. `attempt` is the timeout of one. A short call also
    /// leaves a broker that gets marked as sick.
    pub(super) async fn call_any_broker<T, F: Future<Output = Result<T>>>(
        mut self,
        client: &Client,
        attempt: Duration,
        call: impl Fn(Channel, Duration) -> F,
    ) -> Result<T> {
        loop {
            let channel = client.inner.any_channel()?;
            let calling = Box::pin(call(channel.clone(), self.left().min(attempt)));
            let result = if [super::ATTEMPT_TIMEOUT, QUEUE_ATTEMPT_TIMEOUT].contains(&attempt) {
                client.inner.metadata.unless_sick(channel, |_| calling).await
            } else {
                calling.await
            };
            match result {
                Ok(response) => return Ok(response),
                Err(error) => self.backoff(error).await?,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::ErrorKind;

    #[tokio::test(start_paused = true)]
    async fn every_attempt_has_time_for_response() {
        let refused = || Error::new(ErrorKind::Refused(ErrorCode::NotController), "nobody leads");
        let mut tries = Retry::within(Duration::from_secs(3));
        let mut attempts = 1;
        while tries.backoff(refused()).await.is_ok() {
            assert!(tries.left() >= SHORTEST_ATTEMPT, "{:?}", tries.left());
            attempts += 1;
        }
        assert!(attempts > 2, "{attempts}");
    }
}

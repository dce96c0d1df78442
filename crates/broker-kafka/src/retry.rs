//! Retries the operations whose errors some Kafka clients do not retry.

use std::time::Duration;

use tidelog_types::{ErrorCode, Refusal};
use tokio::time::{Instant, sleep};

/// Pause between attempts of an operation that failed with a "not ready yet" error.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// Retries `attempt` for at most `within` while it fails with the code `not_yet`. The broker
/// retries because some Kafka clients do not. Each attempt is passed the remaining time.
pub(crate) async fn retry_until_ready<A, F>(
    within: Duration,
    not_yet: ErrorCode,
    mut attempt: impl FnMut(Duration) -> F,
) -> Result<A, Refusal>
where
    F: Future<Output = Result<A, Refusal>>,
{
    let deadline = Instant::now() + within;
    loop {
        match attempt(deadline.duration_since(Instant::now())).await {
            Err(refused) if refused.code == not_yet && Instant::now() + RETRY_INTERVAL < deadline => {
                sleep(RETRY_INTERVAL).await;
            }
            done => return done,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn kafka_w26_coordinator_load_is_hidden_from_client() {
        const WITHIN: Duration = Duration::from_secs(1);
        let loading = ErrorCode::CoordinatorLoadInProgress;
        let ready_after = async |attempts: u32, otherwise: ErrorCode| {
            let mut tried = 0;
            let attempt = |_| {
                tried += 1;
                let refused = Refusal::new(if tried < 3 { loading } else { otherwise }, "");
                std::future::ready(if tried == attempts {
                    Ok(tried)
                } else {
                    Err(refused)
                })
            };
            let found = retry_until_ready(WITHIN, loading, attempt).await;
            found.map_err(|refused| refused.code)
        };
        assert_eq!(ready_after(5, loading).await, Ok(5));
        let began = Instant::now();
        assert_eq!(ready_after(u32::MAX, loading).await, Err(loading));
        assert!(began.elapsed() <= WITHIN);
        let other = ErrorCode::NotCoordinator;
        assert_eq!(
            ready_after(5, other).await,
            Err(other),
            "that is for the client to know"
        );
    }
}

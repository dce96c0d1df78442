//! Waits for a condition instead of a fixed time.

use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};

/// Interval between two checks of a condition.
const INTERVAL: Duration = Duration::from_millis(20);

/// Retries `probe` until it returns a value. If the deadline passes, fails with the probe's last
/// error.
pub async fn until<T>(
    what: &str,
    deadline: Duration,
    mut probe: impl AsyncFnMut() -> Result<T>,
) -> Result<T> {
    let end = Instant::now() + deadline;
    loop {
        match probe().await {
            Ok(value) => return Ok(value),
            Err(error) if Instant::now() >= end => {
                return Err(anyhow!("waited {deadline:?} for {what}: {error:#}"));
            }
            Err(_) => tokio::time::sleep(INTERVAL).await,
        }
    }
}

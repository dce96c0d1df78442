//! Waits for a condition instead of a fixed time.

use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};

/// The shortest pause between two checks of a condition.
const MIN_PAUSE: Duration = Duration::from_millis(20);
/// The longest pause. Measurements, which are optimised, must see a change at once.
const MAX_PAUSE: Duration = if cfg!(debug_assertions) {
    Duration::from_millis(250)
} else {
    MIN_PAUSE
};

/// Retries `probe` until it returns a value. If the deadline passes, fails with the probe's last
/// error.
pub async fn until<T>(
    what: &str,
    deadline: Duration,
    mut probe: impl AsyncFnMut() -> Result<T>,
) -> Result<T> {
    let end = Instant::now() + deadline;
    loop {
        let begun = Instant::now();
        match probe().await {
            Ok(value) => return Ok(value),
            Err(error) if Instant::now() >= end => {
                return Err(anyhow!("waited {deadline:?} for {what}: {error:#}"));
            }
            // A probe that starts a program would otherwise take a whole core from the brokers.
            Err(_) => tokio::time::sleep((8 * begun.elapsed()).clamp(MIN_PAUSE, MAX_PAUSE)).await,
        }
    }
}

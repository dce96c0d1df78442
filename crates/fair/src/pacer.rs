//! Cuts a loop into steps.

use std::time::{Duration, Instant};

const STEP: Duration = Duration::from_millis(1);

/// Lets other work run during a loop whose rounds differ in cost. It has the start of the step.
#[derive(Debug)]
pub struct Pacer(Instant);

impl Pacer {
    pub fn start() -> Self {
        Self(Instant::now())
    }

    /// Yields if the step has taken a millisecond.
    pub async fn pause(&mut self) {
        if self.0.elapsed() >= STEP {
            tokio::task::yield_now().await;
            self.0 = Instant::now();
        }
    }
}

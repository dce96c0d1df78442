//! Keeps a value that is costly to make, so that all requests of one login share it.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// Age up to which a value is used again.
const MAX_AGE: Duration = Duration::from_secs(2);

pub(crate) struct Cache<T> {
    /// The value, and the number of times that it was declared out of date.
    newest: Mutex<(Option<Entry<T>>, u64)>,
    making: tokio::sync::Mutex<()>,
}

/// A value, and the time at which it was made.
type Entry<T> = (Arc<T>, Instant);

impl<T> Default for Cache<T> {
    fn default() -> Self {
        Self {
            newest: Mutex::default(),
            making: tokio::sync::Mutex::default(),
        }
    }
}

impl<T> Cache<T> {
    /// Returns a fresh value. `make` gets the previous one, and runs for one caller at a time.
    pub(crate) async fn get<E, F>(&self, make: impl FnOnce(Option<Arc<T>>) -> F) -> Result<Arc<T>, E>
    where
        F: Future<Output = Result<T, E>>,
    {
        let _making = self.making.lock().await;
        let (previous, forgotten) = self.newest.lock().clone();
        if let Some((fresh, _)) = previous.as_ref().filter(|(_, made)| made.elapsed() < MAX_AGE) {
            return Ok(Arc::clone(fresh));
        }
        let made = Arc::new(make(previous.map(|(value, _)| value)).await?);
        let mut newest = self.newest.lock();
        if newest.1 == forgotten {
            newest.0 = Some((Arc::clone(&made), Instant::now()));
        }
        Ok(made)
    }

    pub(crate) fn forget(&self) {
        let mut newest = self.newest.lock();
        *newest = (None, newest.1 + 1);
    }
}

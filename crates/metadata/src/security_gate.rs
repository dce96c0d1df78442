//! Keeps changes of users and rules from sending another command back again and again.
//!
//! At the leader, commands pass this gate in their order of arrival, and a security change passes
//! it alone. A command that is sent back keeps its place while its broker checks the rights again,
//! so no further change comes between. The gate only orders commands: each is still checked.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hasher};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

/// Maximum number of commands inside the gate.
const PLACES: u32 = 1024;
/// Time for which a place is kept. A command that has lost its rights never returns.
const RETURN_WAIT: Duration = Duration::from_millis(250);

pub(crate) type Place = OwnedSemaphorePermit;

pub(crate) struct SecurityGate {
    places: Arc<Semaphore>,
    /// The places of the commands that were sent back, by their hash, each with its deadline.
    kept: Arc<Mutex<BTreeMap<u64, (Instant, Place)>>>,
}

impl SecurityGate {
    pub(crate) fn new() -> Self {
        Self {
            places: Arc::new(Semaphore::new(PLACES as usize)),
            kept: Arc::default(),
        }
    }

    /// Returns the place that was kept for an encoded command, or waits for a new one.
    pub(crate) async fn enter(&self, command: &[u8], changes_security: bool) -> Place {
        let key = hash(command);
        let kept = self.kept.lock().remove(&key);
        if let Some((_, place)) = kept {
            return place;
        }
        let count = if changes_security { PLACES } else { 1 };
        let place = Arc::clone(&self.places).acquire_many_owned(count).await;
        place.expect("the semaphore is never closed")
    }

    /// Keeps the place of a command that is sent back.
    pub(crate) fn keep(&self, command: &[u8], place: Place) {
        let (key, until) = (hash(command), Instant::now() + RETURN_WAIT);
        let kept = Arc::clone(&self.kept);
        kept.lock().insert(key, (until, place));
        tokio::spawn(async move {
            tokio::time::sleep_until(until).await;
            kept.lock().retain(|_, (deadline, _)| *deadline > until);
        });
    }
}

fn hash(command: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    hasher.write(command);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures::FutureExt;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn security_change_waits_briefly_for_a_returning_command() {
        for changes_security in [false, true] {
            let gate = SecurityGate::new();
            gate.keep(b"ada", gate.enter(b"ada", changes_security).await);
            let mut change = pin!(gate.enter(b"eve", true));
            assert!(change.as_mut().now_or_never().is_none());
            let place = gate.enter(b"ada", changes_security).now_or_never().unwrap();
            gate.keep(b"ada", place);
            assert!(change.as_mut().now_or_never().is_none());
            assert!(tokio::time::timeout(2 * RETURN_WAIT, change).await.is_ok());
        }
    }
}

//! Repeats and counts the changes to users, rights and certificates.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use parking_lot::Mutex;
use tidelog_client::ErrorCode;

/// Timeout for one step, which may span several faults.
pub(super) const TIMEOUT: Duration = Duration::from_mins(3);
/// Time between two changes of one kind.
pub(super) const PACE: Duration = Duration::from_millis(500);

/// Counts changes by kind.
#[derive(Clone, Default)]
pub(super) struct Counts(pub(super) Arc<Mutex<BTreeMap<&'static str, usize>>>);

impl Counts {
    pub(super) fn add(&self, kind: &'static str) {
        *self.0.lock().entry(kind).or_default() += 1;
    }
}

/// Repeats a call until it succeeds. Returns `None` if what it removes is gone already, which an
/// earlier attempt may have done.
pub(super) async fn insist<T, F>(what: &str, call: impl Fn() -> F) -> Result<Option<T>>
where
    F: Future<Output = tidelog_client::Result<T>>,
{
    let end = tokio::time::Instant::now() + TIMEOUT;
    loop {
        match call().await {
            Ok(value) => return Ok(Some(value)),
            Err(error)
                if matches!(
                    error.code(),
                    Some(ErrorCode::ResourceNotFound | ErrorCode::DuplicateResource)
                ) =>
            {
                return Ok(None);
            }
            Err(error) if error.is_denied() || tokio::time::Instant::now() > end => {
                return Err(error).context(what.to_owned());
            }
            Err(_) => tokio::time::sleep(PACE).await,
        }
    }
}

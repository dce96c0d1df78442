//! Repeats calls while faults go on.

use std::time::Duration;

use anyhow::{Context, Result};
use tidelog_client::ErrorCode;

/// Timeout for one step, which may span several faults.
pub const TIMEOUT: Duration = Duration::from_mins(3);
/// Time between two attempts.
const PAUSE: Duration = Duration::from_millis(500);

/// Repeats a call until it succeeds. Returns `None` if what it removes is gone already, which an
/// earlier attempt may have done.
pub async fn insist<T, F>(what: &str, call: impl Fn() -> F) -> Result<Option<T>>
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
            Err(_) => tokio::time::sleep(PAUSE).await,
        }
    }
}

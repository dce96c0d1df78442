//! The error of the application's own code.

use std::any::Any;
use std::fmt;
use std::time::Duration;

use crate::error::{Error, ErrorKind};

type Cause = Box<dyn std::error::Error + Send + Sync>;

/// The reason why a handler has not finished a record. `?` converts any error into one, and the
/// record is then retried. An error of [`ErrorKind::Decode`] is permanent.
///
/// ```
/// use tidelog_client::Failure;
///
/// fn amount(text: &str) -> Result<u32, Failure> {
///     text.parse().map_err(Failure::permanent)
/// }
/// assert!(amount("twelve").unwrap_err().is_permanent());
/// ```
#[derive(Debug)]
pub struct Failure {
    cause: Cause,
    is_permanent: bool,
}

impl Failure {
    /// Creates a failure that no retry would cure.
    pub fn permanent(cause: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Self {
        Self {
            cause: cause.into(),
            is_permanent: true,
        }
    }

    /// Returns true if the record is not retried.
    pub const fn is_permanent(&self) -> bool {
        self.is_permanent
    }

    pub(crate) fn timed_out(limit: Duration) -> Self {
        format!("it was cancelled after {limit:?}").into()
    }

    pub(crate) fn panicked(panic: &(dyn Any + Send)) -> Self {
        let text = panic.downcast_ref::<String>().map(String::as_str);
        let text = text.or_else(|| panic.downcast_ref::<&str>().copied());
        format!("it panicked: {}", text.unwrap_or("no message")).into()
    }
}

impl<E: Into<Cause>> From<E> for Failure {
    fn from(cause: E) -> Self {
        let cause: Cause = cause.into();
        let own = cause.downcast_ref::<Error>();
        Self {
            is_permanent: own.is_some_and(|error| error.kind() == ErrorKind::Decode),
            cause,
        }
    }
}

/// Shows the error, and its sources.
impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.cause.fmt(f)?;
        let mut sources = std::iter::successors(self.cause.source(), |error| error.source());
        sources.try_for_each(|source| write!(f, ": {source}"))
    }
}

//! The options of a consumer. Names are Kafka's, in snake_case.

use std::time::Duration;

use tidelog_types::Isolation;
use tidelog_types::limits::{MAX_FETCH_BYTES, MAX_FETCH_WAIT_MS};

use crate::error::{Error, Result};
use crate::offsets::OffsetAt;

/// The position to use if no offset is committed, or if the current position is outside the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum OffsetReset {
    /// The log start: reads all available records. This is the default for a group.
    #[default]
    Earliest,
    /// The high watermark: reads only new records. This is the default without a group, where it
    /// applies only to a position beyond the end.
    Latest,
    /// No reset: [`Consumer::recv`](crate::Consumer::recv) returns OFFSET_OUT_OF_RANGE, and the
    /// application must seek.
    None,
}

impl OffsetReset {
    pub(super) fn at(self) -> Option<OffsetAt> {
        match self {
            Self::Earliest => Some(OffsetAt::Earliest),
            Self::Latest => Some(OffsetAt::Latest),
            Self::None => None,
        }
    }
}

/// The position at which reading starts.
///
/// ```
/// use tidelog_client::{OffsetAt, consumer::StartAt};
///
/// assert_eq!(StartAt::from(42), StartAt::Offset(42));
/// assert_eq!(StartAt::from(OffsetAt::Earliest), StartAt::At(OffsetAt::Earliest));
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StartAt {
    /// At this offset.
    Offset(u64),
    /// At an offset that the leader looks up.
    At(OffsetAt),
}

impl From<u64> for StartAt {
    fn from(offset: u64) -> Self {
        Self::Offset(offset)
    }
}

impl From<OffsetAt> for StartAt {
    fn from(at: OffsetAt) -> Self {
        Self::At(at)
    }
}

/// Maximum number of prefetched bytes, unless `fetch_max_bytes` is larger.
const PREFETCH_BYTES: usize = 64 * 1024 * 1024;

/// The fetch settings of a consumer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct FetchOptions {
    pub(super) min_bytes: u32,
    pub(super) max_wait: Duration,
    pub(super) max_bytes: u32,
    pub(super) max_partition_bytes: u32,
    pub(super) auto_offset_reset: OffsetReset,
    /// If `None`, [`Self::on_trimmed`] derives it from `auto_offset_reset`.
    pub(super) on_trimmed: Option<OffsetReset>,
    pub(super) isolation: Isolation,
}

impl Default for FetchOptions {
    fn default() -> Self {
        Self {
            min_bytes: 1,
            max_wait: Duration::from_millis(500),
            max_bytes: MAX_FETCH_BYTES,
            max_partition_bytes: 1024 * 1024,
            auto_offset_reset: OffsetReset::Latest,
            on_trimmed: None,
            isolation: Isolation::Committed,
        }
    }
}

impl FetchOptions {
    pub(super) fn check(&self) -> Result<()> {
        if self.max_bytes == 0 || self.max_partition_bytes == 0 {
            return Err(Error::invalid(
                "fetch_max_bytes and max_partition_fetch_bytes must be above 0",
            ));
        }
        if self.max_wait > Duration::from_millis(MAX_FETCH_WAIT_MS.into()) {
            return Err(Error::invalid(format!(
                "fetch_max_wait must be at most {MAX_FETCH_WAIT_MS} ms"
            )));
        }
        Ok(())
    }

    /// Returns the reset policy for records that were deleted before they were read. The default is
    /// the log start, or an error if `auto_offset_reset` is none.
    pub(super) fn on_trimmed(&self) -> OffsetReset {
        let fallback = match self.auto_offset_reset {
            OffsetReset::Earliest | OffsetReset::Latest => OffsetReset::Earliest,
            OffsetReset::None => OffsetReset::None,
        };
        self.on_trimmed.unwrap_or(fallback)
    }

    /// Returns the maximum number of bytes that may be buffered or in flight.
    pub(super) fn budget_bytes(&self) -> usize {
        PREFETCH_BYTES.max(self.max_bytes as usize)
    }
}

/// Defines the setters that both consumer builders share.
macro_rules! fetch_setters {
    () => {
        /// Sets the minimum number of bytes that a leader waits for before it responds to a fetch;
        /// 1 by default.
        #[must_use]
        pub fn fetch_min_bytes(mut self, bytes: u32) -> Self {
            self.fetch.min_bytes = bytes;
            self
        }

        /// Sets the longest time that a leader holds a fetch; 500 ms by default, 30 s at most.
        #[must_use]
        pub fn fetch_max_wait(mut self, wait: std::time::Duration) -> Self {
            self.fetch.max_wait = wait;
            self
        }

        /// Sets the maximum size of a fetch response; 50 MiB by default. The first batch is
        /// returned even if it is larger.
        #[must_use]
        pub fn fetch_max_bytes(mut self, bytes: u32) -> Self {
            self.fetch.max_bytes = bytes;
            self
        }

        /// Sets the maximum number of bytes per partition, both in a fetch response and in the
        /// prefetch buffer; 1 MiB by default. The first batch is returned even if it is larger.
        #[must_use]
        pub fn max_partition_fetch_bytes(mut self, bytes: u32) -> Self {
            self.fetch.max_partition_bytes = bytes;
            self
        }

        /// Sets whether the records of open and aborted transactions are read too; false by
        /// default. Without them, a partition is read up to its first open transaction.
        #[must_use]
        pub fn read_uncommitted(mut self, uncommitted: bool) -> Self {
            use tidelog_types::Isolation;
            self.fetch.isolation = if uncommitted {
                Isolation::Uncommitted
            } else {
                Isolation::Committed
            };
            self
        }

        /// Sets where to start if no offset is committed, or if the position is beyond the end of
        /// the log. The default is the log start in a group, and otherwise the end.
        #[must_use]
        pub fn auto_offset_reset(mut self, reset: OffsetReset) -> Self {
            self.fetch.auto_offset_reset = reset;
            self
        }

        /// Sets where to continue if records were deleted before they were read, either by
        /// retention or by an admin. The default is the log start, so that no remaining record is
        /// skipped. If [`auto_offset_reset`](Self::auto_offset_reset) is none, the default is to
        /// return an error instead. When records are missed, their offsets are logged as a warning.
        #[must_use]
        pub fn on_trimmed(mut self, reset: OffsetReset) -> Self {
            self.fetch.on_trimmed = Some(reset);
            self
        }
    };
}
pub(super) use fetch_setters;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_options_are_refused() {
        assert!(FetchOptions::default().check().is_ok());
        let endless = FetchOptions {
            max_wait: Duration::from_mins(1),
            ..FetchOptions::default()
        };
        assert!(endless.check().unwrap_err().message().contains("30000 ms"));
        let nothing = FetchOptions {
            max_bytes: 0,
            ..FetchOptions::default()
        };
        assert!(nothing.check().is_err());
    }
}

//! The values of a producer's options, with their defaults and limits.

use std::time::Duration;

use tidelog_producer::SendQueueSettings;
use tidelog_record::{Compression, CompressionError, HEADER_BYTES};
use tidelog_types::limits::MAX_MAX_MESSAGE_BYTES;

use super::topics::queue::BatchSettings;
use crate::acks::Acks;
use crate::error::{Error, Result};

/// Number of batches per partition that a broker remembers for an idempotent producer (R9).
const MAX_IN_FLIGHT_IDEMPOTENT: usize = 5;
/// Maximum number of in-flight batches per partition without idempotence.
const MAX_IN_FLIGHT: usize = 1_000;
/// Upper limit for the buffer memory, in bytes.
const MAX_BUFFER_MEMORY: usize = u32::MAX as usize;

/// The validated producer options.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Settings {
    pub(crate) acks: Acks,
    pub(crate) idempotent: bool,
    pub(crate) linger: Duration,
    pub(crate) batch_size: usize,
    pub(crate) buffer_memory: usize,
    pub(crate) max_request_size: usize,
    pub(crate) max_in_flight: usize,
    pub(crate) delivery_timeout: Duration,
    pub(crate) request_timeout: Duration,
    pub(crate) compression: Compression,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            acks: Acks::All,
            idempotent: true,
            linger: Duration::ZERO,
            batch_size: 256 * 1024,
            buffer_memory: 32 * 1024 * 1024,
            max_request_size: 1024 * 1024,
            max_in_flight: MAX_IN_FLIGHT_IDEMPOTENT,
            delivery_timeout: Duration::from_mins(2),
            request_timeout: Duration::from_secs(30),
            compression: Compression::None,
        }
    }
}

impl Settings {
    pub(crate) fn check(&self) -> Result<()> {
        let bound = |name: &str, value: usize, min: usize, max: usize| {
            if (min..=max).contains(&value) {
                return Ok(());
            }
            Err(Error::invalid(format!(
                "{name} = {value} is out of range; use {min} to {max}"
            )))
        };
        if self.idempotent && self.acks != Acks::All {
            return Err(Error::invalid(
                "idempotence requires acks from all in-sync replicas; use Acks::All, or \
                 enable_idempotence(false)",
            ));
        }
        if !self.compression.is_built_in() {
            let codec = self.compression;
            return Err(Error::invalid(CompressionError::NotBuiltIn { codec }.to_string()));
        }
        let in_flight_limit = if self.idempotent {
            MAX_IN_FLIGHT_IDEMPOTENT
        } else {
            MAX_IN_FLIGHT
        };
        let min_bytes = HEADER_BYTES + 1;
        bound(
            "max_in_flight_requests_per_partition",
            self.max_in_flight,
            1,
            in_flight_limit,
        )?;
        bound(
            "max_request_size",
            self.max_request_size,
            min_bytes,
            MAX_MAX_MESSAGE_BYTES as usize,
        )?;
        bound("batch_size", self.batch_size, 0, MAX_MAX_MESSAGE_BYTES as usize)?;
        bound("buffer_memory", self.buffer_memory, min_bytes, MAX_BUFFER_MEMORY)?;
        if self.request_timeout.is_zero() {
            return Err(Error::invalid("request_timeout must be above zero"));
        }
        if self.delivery_timeout <= self.linger {
            return Err(Error::invalid(format!(
                "delivery_timeout ({:?}) must be longer than linger ({:?})",
                self.delivery_timeout, self.linger
            )));
        }
        Ok(())
    }

    pub(crate) fn send_queue(&self) -> SendQueueSettings {
        SendQueueSettings {
            idempotent: self.idempotent,
            max_in_flight: self.max_in_flight as u64,
        }
    }

    pub(crate) fn batches(&self) -> BatchSettings {
        BatchSettings {
            compression: self.compression,
            // `max_request_size` limits batches as well as single records.
            batch_size: self.batch_size.min(self.max_request_size),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(change: fn(&mut Settings)) -> String {
        let mut settings = Settings::default();
        change(&mut settings);
        settings.check().unwrap_err().message().to_owned()
    }

    #[test]
    fn conflicting_options_are_refused_by_name() {
        Settings::default().check().unwrap();
        assert!(refused(|options| options.acks = Acks::Leader).contains("enable_idempotence(false)"));
        assert!(
            refused(|options| options.max_in_flight = 6)
                .contains("max_in_flight_requests_per_partition = 6 is out of range; use 1 to 5")
        );
        assert!(
            refused(|options| options.max_request_size = 0).contains("max_request_size = 0 is out of range")
        );
        assert!(refused(|options| options.linger = Duration::from_secs(200)).contains("delivery_timeout"));
        assert!(refused(|options| options.request_timeout = Duration::ZERO).contains("request_timeout"));
        assert!(refused(|options| options.buffer_memory = 1).contains("buffer_memory"));
        let leader = Settings {
            acks: Acks::Leader,
            idempotent: false,
            max_in_flight: 100,
            ..Settings::default()
        };
        leader.check().unwrap();
    }
}

//! Keeps clients from writing dead letters, and AMQP's `user-id`.
//!
//! A redrive trusts [`ORIGIN_HEADER`], an exchange [`TRAIL_HEADER`], and an AMQP consumer the user
//! in a message's properties, so only brokers may store them. Programs rightly forward records with
//! all their headers, so a client's batch is not refused. Those headers get other names.

use crate::{Batch, BatchError, DEFAULT_OPENED_BYTES, HEADER_BYTES, ProducedError};

/// The header with the ids of the queue and the topic in which a dead letter's original died.
pub const ORIGIN_HEADER: &str = "__dlq.errors.ids";
/// The name of that header in a record from a client.
pub const COPIED_ORIGIN_HEADER: &str = "__dlq.copied.ids";
/// The ids of the queues in which a record has died since its last rejection, between commas. A
/// dead-letter exchange gives those no copy, because it would go round for ever.
pub const TRAIL_HEADER: &str = "__dlq.errors.trail";
const COPIED_TRAIL_HEADER: &str = "__dlq.copied.trail";

const PROPERTIES_HEADER: &str = "amqp.properties";
/// The name of AMQP's properties in a client's record, if they name a user.
pub const UNVERIFIED_HEADER: &str = "amqp.unverified";
/// The flag of `user-id` in the second byte of those properties.
const HAS_USER: u8 = 1 << 4;
// The names are replaced in place.
const _: () = assert!(ORIGIN_HEADER.len() == COPIED_ORIGIN_HEADER.len());
const _: () = assert!(TRAIL_HEADER.len() == COPIED_TRAIL_HEADER.len());
const _: () = assert!(PROPERTIES_HEADER.len() == UNVERIFIED_HEADER.len());

/// Returns the name under which a client's header is stored, if only brokers may write its own.
pub fn copied_name(name: &[u8], value: Option<&[u8]>) -> Option<&'static str> {
    let has_user = || matches!(value, Some([_, flags, ..]) if flags & HAS_USER != 0);
    if name == ORIGIN_HEADER.as_bytes() {
        Some(COPIED_ORIGIN_HEADER)
    } else if name == TRAIL_HEADER.as_bytes() {
        Some(COPIED_TRAIL_HEADER)
    } else {
        (name == PROPERTIES_HEADER.as_bytes() && has_user()).then_some(UNVERIFIED_HEADER)
    }
}

impl Batch {
    /// True if the [check of its records](Self::record_check) found a header of brokers.
    pub const fn claims_origin(&self) -> bool {
        self.claims_origin
    }

    /// Gives headers their [`copied_name`], and changes nothing else in the records. Fails if
    /// the batch exceeds `max_bytes` once it is compressed again.
    pub fn without_origins(&self, max_bytes: u32) -> Result<Self, ProducedError> {
        let records = self.open(DEFAULT_OPENED_BYTES)?;
        let mut bytes = [&[0; HEADER_BYTES], &records.payload()[..]].concat();
        for record in &records {
            for header in record?.headers() {
                let Some(name) = copied_name(header.key, header.value) else {
                    continue;
                };
                let at = HEADER_BYTES + (header.key.as_ptr().addr() - records.payload().as_ptr().addr());
                bytes[at..at + header.key.len()].copy_from_slice(name.as_bytes());
            }
        }
        let mut batch = self.with_records(bytes, records.record_count())?;
        batch.has_ids = self.has_ids;
        let size_bytes = batch.bytes().len();
        if size_bytes > max_bytes as usize {
            return Err(BatchError::TooLarge {
                size_bytes,
                max_bytes,
            }
            .into());
        }
        Ok(batch)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{BatchBuilder, Compression, HeaderRef, NewRecord};

    fn checked(codec: Compression, name: &str) -> Batch {
        let (mut builder, value) = (BatchBuilder::new(codec), Some(ORIGIN_HEADER.as_bytes()));
        for names in [&["a"][..], &[name, "b", name], &[]] {
            let headers = names.iter().map(|key| HeaderRef { key, value });
            builder
                .append(NewRecord::new(7, value, value).with_headers(headers))
                .unwrap();
        }
        builder.build(None).unwrap().checked().unwrap()
    }

    #[test]
    fn only_the_headers_name_changes_in_every_codec() {
        for codec in Compression::ALL.into_iter().filter(|codec| codec.is_built_in()) {
            let (forged, copied) = (
                checked(codec, ORIGIN_HEADER),
                checked(codec, COPIED_ORIGIN_HEADER),
            );
            assert!(forged.claims_origin() && !copied.claims_origin(), "{codec}");
            assert_eq!(forged.without_origins(1000).unwrap(), copied, "{codec}");
            assert!(forged.without_origins(70).is_err(), "{codec}");
            let retried = checked(codec, TRAIL_HEADER);
            assert!(retried.claims_origin(), "{codec}");
            assert_eq!(
                retried.without_origins(1000).unwrap(),
                checked(codec, COPIED_TRAIL_HEADER)
            );
        }
    }
}

//! Keeps clients from writing dead letters.
//!
//! A redrive trusts the header [`ORIGIN_HEADER`], so only brokers may store it. Programs rightly
//! forward dead letters with all their headers, so a client's batch is not refused. Its header is
//! stored as [`COPIED_ORIGIN_HEADER`].

use crate::{Batch, BatchError, DEFAULT_OPENED_BYTES, HEADER_BYTES, ProducedError};

/// The header with the ids of the queue and the topic in which a dead letter's original died.
pub const ORIGIN_HEADER: &str = "__dlq.errors.ids";
/// The name of that header in a record from a client.
pub const COPIED_ORIGIN_HEADER: &str = "__dlq.copied.ids";

// The name is replaced in place.
const _: () = assert!(ORIGIN_HEADER.len() == COPIED_ORIGIN_HEADER.len());

impl Batch {
    /// True if the [check of its records](Self::record_check) found [`ORIGIN_HEADER`].
    pub const fn claims_origin(&self) -> bool {
        self.claims_origin
    }

    /// Renames every [`ORIGIN_HEADER`], and changes nothing else in the records. Fails if the batch
    /// exceeds `max_bytes` once it is compressed again.
    pub fn without_origins(&self, max_bytes: u32) -> Result<Self, ProducedError> {
        let records = self.open(DEFAULT_OPENED_BYTES)?;
        let mut bytes = [&[0; HEADER_BYTES], &records.payload()[..]].concat();
        for record in &records {
            for header in record?
                .headers()
                .filter(|header| header.key == ORIGIN_HEADER.as_bytes())
            {
                let at = HEADER_BYTES + (header.key.as_ptr().addr() - records.payload().as_ptr().addr());
                bytes[at..at + header.key.len()].copy_from_slice(COPIED_ORIGIN_HEADER.as_bytes());
            }
        }
        let batch = self.with_records(bytes, records.record_count())?;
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
        }
    }
}

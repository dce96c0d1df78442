//! Splits concatenated batches, as returned by a fetch.

use std::iter::FusedIterator;

use bytes::Bytes;

use crate::{Batch, BatchError, BatchHeader};

/// Splits bytes that hold any number of whole batches into batches that share the buffer. Checks
/// the framing but not the CRCs. To check a CRC, call [`Batch::view`] and then `check_crc`.
pub fn split(bytes: Bytes) -> Split {
    Split { rest: bytes }
}

/// Iterator returned by [`split`]. It ends after the first error, because the start of the next
/// batch is then unknown.
#[derive(Debug, Clone)]
pub struct Split {
    rest: Bytes,
}

impl Iterator for Split {
    type Item = Result<Batch, BatchError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.rest.is_empty() {
            return None;
        }
        let batch = BatchHeader::read(&self.rest).and_then(|header| {
            let declared = header.size_bytes as usize;
            if declared > self.rest.len() {
                return Err(BatchError::Truncated {
                    declared,
                    actual: self.rest.len(),
                });
            }
            Ok(Batch::sealed(header, self.rest.split_to(declared)))
        });
        if batch.is_err() {
            self.rest.clear();
        }
        Some(batch)
    }
}

impl FusedIterator for Split {}

//! A framed batch: one header and exactly the payload that it declares.

use bytes::Bytes;
use tidelog_types::{BatchInfo, BatchKind};

use crate::compress::decompress;
use crate::header::checksum;
use crate::iter::{RecordIter, Records};
use crate::{BatchError, BatchHeader, Compression, HEADER_BYTES, OpenError, marker};

/// A borrowed batch. Its framing has been checked. The CRC is checked only on request.
#[derive(Debug, Clone, Copy)]
pub struct BatchView<'a> {
    header: BatchHeader,
    bytes: &'a [u8],
}

impl<'a> BatchView<'a> {
    /// Creates a view of bytes that must be exactly one batch.
    pub fn new(bytes: &'a [u8]) -> Result<Self, BatchError> {
        let header = BatchHeader::read(bytes)?;
        check_size(&header, bytes.len())?;
        Ok(Self { header, bytes })
    }

    /// The decoded header.
    pub const fn header(&self) -> &BatchHeader {
        &self.header
    }

    /// Converts the header to `BatchInfo`, the summary that other crates use.
    pub fn info(&self) -> BatchInfo {
        let mut info = self.header.info();
        if self.header.attributes.is_control()
            && let Some(marker) = marker::read(&self.header, self.payload())
        {
            (info.producer, info.kind) = (None, BatchKind::Marker(marker));
        }
        info
    }

    /// The whole batch.
    pub const fn as_bytes(&self) -> &'a [u8] {
        self.bytes
    }

    /// Returns the raw payload, which may be compressed.
    pub fn payload(&self) -> &'a [u8] {
        &self.bytes[HEADER_BYTES..]
    }

    /// Verifies the checksum in one pass over the batch, without allocating.
    pub fn check_crc(&self) -> Result<(), BatchError> {
        let computed = checksum(self.bytes);
        if computed == self.header.crc {
            Ok(())
        } else {
            Err(BatchError::Crc {
                stored: self.header.crc,
                computed,
            })
        }
    }

    /// Returns the records of an uncompressed batch, borrowed from the batch. Returns `None` for a
    /// compressed batch, which must be [opened](Batch::open) instead.
    pub fn records(&self) -> Option<RecordIter<'a>> {
        (self.header.attributes.compression() == Some(Compression::None))
            .then(|| RecordIter::new(&self.header, self.payload()))
    }
}

/// An owned batch, cheap to clone. Its framing has been checked. Further guarantees depend on how
/// it was created: by [`Batch::from_producer`], [`Batch::from_log`], [`Batch::framed`] or a
/// builder.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Batch {
    header: BatchHeader,
    bytes: Bytes,
    pub(crate) claims_origin: bool,
    pub(crate) has_ids: bool,
}

impl Batch {
    /// Wraps bytes that must be exactly one batch, without checking the CRC. Use it for bytes that
    /// were verified earlier, such as cached batches.
    pub fn framed(bytes: Bytes) -> Result<Self, BatchError> {
        let header = *BatchView::new(&bytes)?.header();
        Ok(Self::sealed(header, bytes))
    }

    /// Creates a batch from `bytes` and from the header that was just encoded into those bytes.
    pub(crate) fn sealed(header: BatchHeader, bytes: Bytes) -> Self {
        debug_assert_eq!(BatchHeader::read(&bytes), Ok(header));
        Self {
            header,
            bytes,
            claims_origin: false,
            has_ids: false,
        }
    }

    /// The decoded header.
    pub const fn header(&self) -> &BatchHeader {
        &self.header
    }

    /// Converts the header to `BatchInfo`, the summary that other crates use.
    pub fn info(&self) -> BatchInfo {
        self.view().info()
    }

    /// The whole batch.
    pub const fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// The whole batch, without a clone.
    pub fn into_bytes(self) -> Bytes {
        self.bytes
    }

    /// Returns a borrowed view of the batch.
    pub fn view(&self) -> BatchView<'_> {
        BatchView {
            header: self.header,
            bytes: &self.bytes,
        }
    }

    /// Makes the records readable. An uncompressed payload is not copied. A compressed payload is
    /// decompressed to at most `limit_bytes`, capped at
    /// [`MAX_OPENED_BYTES`](crate::MAX_OPENED_BYTES). Decompression fails as soon as the output
    /// exceeds that limit. A marker has no records for readers.
    pub fn open(&self, limit_bytes: usize) -> Result<Records, OpenError> {
        if self.header.attributes.is_control() {
            let header = BatchHeader {
                record_count: 0,
                ..self.header
            };
            return Ok(Records::new(header, Bytes::new()));
        }
        let compression = self
            .header
            .attributes
            .compression()
            .ok_or(BatchError::Compression {
                number: self.header.attributes.compression_number(),
            })?;
        let payload = self.bytes.slice(HEADER_BYTES..);
        let payload = match compression {
            Compression::None => payload,
            // A batch that compaction has emptied has no payload to decompress, whatever its codec.
            _ if self.header.record_count == 0 && payload.is_empty() => payload,
            _ => decompress(compression, &payload, limit_bytes)?.into(),
        };
        Ok(Records::new(self.header, payload))
    }
}

pub(crate) fn check_size(header: &BatchHeader, actual: usize) -> Result<(), BatchError> {
    let declared = header.size_bytes as usize;
    match actual {
        _ if actual < declared => Err(BatchError::Truncated { declared, actual }),
        _ if actual > declared => Err(BatchError::Trailing { declared, actual }),
        _ => Ok(()),
    }
}

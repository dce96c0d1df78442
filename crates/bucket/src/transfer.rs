//! The parts of requests that clouds and directories share.

use std::collections::VecDeque;

use bytes::{Buf as _, Bytes};
use futures::stream::BoxStream;
use tidelog_archive::objects::{BucketError, FailureKind};

/// Number of objects in one request of a listing or a deletion.
pub(crate) const PAGE: usize = 1000;
/// Maximum size of an object that is read whole.
const MAX_WHOLE_BYTES: u64 = 2 << 30;

pub(crate) struct Item {
    /// Relative to the bucket's prefix.
    pub(crate) path: String,
    pub(crate) size_bytes: u64,
    pub(crate) written_ms: i64,
}

/// A listing. Its first page of fewer than [`PAGE`] items is its last.
pub(crate) type Pages = BoxStream<'static, Result<Vec<Item>, BucketError>>;

pub(crate) fn damaged(text: impl Into<String>) -> BucketError {
    BucketError::new(FailureKind::Damaged, text)
}

pub(crate) fn too_short() -> BucketError {
    damaged("the object is shorter than it was written")
}

pub(crate) fn missing() -> BucketError {
    BucketError::new(FailureKind::Missing, "the object does not exist")
}

pub(crate) fn check_whole(size_bytes: u64) -> Result<(), BucketError> {
    if size_bytes > MAX_WHOLE_BYTES {
        return Err(damaged("the object is larger than 2 GiB"));
    }
    Ok(())
}

/// Compares an object with the bytes that were written, as it arrives.
pub(crate) struct Comparison(VecDeque<Bytes>);

impl Comparison {
    pub(crate) fn new(parts: Vec<Bytes>) -> Self {
        Self(parts.into_iter().filter(|part| !part.is_empty()).collect())
    }

    pub(crate) fn feed(&mut self, mut chunk: &[u8]) -> Result<(), BucketError> {
        let differs = || damaged("the store returned other bytes than were written");
        while !chunk.is_empty() {
            let part = self.0.front_mut().ok_or_else(differs)?;
            let count = part.len().min(chunk.len());
            chunk = chunk.strip_prefix(&part[..count]).ok_or_else(differs)?;
            part.advance(count);
            self.0.pop_front_if(|part| part.is_empty());
        }
        Ok(())
    }

    pub(crate) fn finish(self) -> Result<(), BucketError> {
        if self.0.is_empty() {
            Ok(())
        } else {
            Err(too_short())
        }
    }
}

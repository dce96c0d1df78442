//! Offsets that an application commits explicitly.

/// An offset to commit, with a metadata string that is stored with it.
///
/// ```
/// use tidelog_client::consumer::OffsetAndMetadata;
///
/// assert_eq!(OffsetAndMetadata::from(42), OffsetAndMetadata::new(42));
/// assert_eq!(OffsetAndMetadata::new(42).metadata("checkpoint 7").metadata, "checkpoint 7");
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OffsetAndMetadata {
    /// The offset to resume from: the offset of the last processed record, plus one.
    pub offset: u64,
    /// Application-defined metadata of at most 4096 bytes. It is returned with the committed
    /// offset.
    pub metadata: String,
}

impl OffsetAndMetadata {
    /// Creates an offset without metadata.
    pub fn new(offset: u64) -> Self {
        Self {
            offset,
            metadata: String::new(),
        }
    }

    /// Sets the metadata string.
    #[must_use]
    pub fn metadata(mut self, metadata: impl Into<String>) -> Self {
        self.metadata = metadata.into();
        self
    }
}

impl From<u64> for OffsetAndMetadata {
    fn from(offset: u64) -> Self {
        Self::new(offset)
    }
}

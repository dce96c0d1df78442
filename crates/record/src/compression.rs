//! Compression codecs, and limits on the decompressed size of a batch.

use std::fmt;
use std::str::FromStr;

use thiserror::Error;

/// Hard limit on the size of a decompressed payload and of a batch being built, in bytes. It is
/// four times the highest allowed max.message.bytes.
pub const MAX_OPENED_BYTES: usize = 4 * tidelog_types::limits::MAX_MAX_MESSAGE_BYTES as usize;
/// Maximum decompressed size of a batch that readers accept, in bytes. A broker therefore accepts
/// no more than this from a producer. It is twice the highest `max.message.bytes`, and 32 times the
/// default. Text does not compress by a factor of 32.
pub const DEFAULT_OPENED_BYTES: usize = 32 * 1024 * 1024;

const _: () = assert!(DEFAULT_OPENED_BYTES <= MAX_OPENED_BYTES);

/// The compression codec of a batch, with Kafka's numbers and names.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
#[repr(u8)]
pub enum Compression {
    /// Records are not compressed.
    #[default]
    None = 0,
    /// Compresses better than snappy and lz4, but is slower than both.
    Gzip = 1,
    /// Fast. Uses the framing of xerial's snappy-java, as Kafka does.
    Snappy = 2,
    /// Fast. Uses the LZ4 frame format.
    Lz4 = 3,
    /// Compresses best, at a speed close to lz4.
    Zstd = 4,
}

impl Compression {
    /// All codecs, ordered by number.
    pub const ALL: [Self; 5] = [Self::None, Self::Gzip, Self::Snappy, Self::Lz4, Self::Zstd];

    /// Returns the codec for a number from a batch's attributes.
    pub fn from_number(number: u8) -> Option<Self> {
        Self::ALL.get(usize::from(number)).copied()
    }

    /// Returns Kafka's name of the codec.
    pub const fn name(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Gzip => "gzip",
            Self::Snappy => "snappy",
            Self::Lz4 => "lz4",
            Self::Zstd => "zstd",
        }
    }

    /// True if this program was built with support for the codec.
    pub const fn is_built_in(self) -> bool {
        match self {
            Self::None => true,
            Self::Gzip => cfg!(feature = "gzip"),
            Self::Snappy => cfg!(feature = "snappy"),
            Self::Lz4 => cfg!(feature = "lz4"),
            Self::Zstd => cfg!(feature = "zstd"),
        }
    }
}

impl fmt::Display for Compression {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// Error for an unknown compression name.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("{0:?} is not a compression type; use none, gzip, snappy, lz4 or zstd")]
pub struct UnknownCompression(pub String);

impl FromStr for Compression {
    type Err = UnknownCompression;

    fn from_str(name: &str) -> Result<Self, UnknownCompression> {
        Self::ALL
            .into_iter()
            .find(|codec| codec.name() == name)
            .ok_or_else(|| UnknownCompression(name.to_owned()))
    }
}

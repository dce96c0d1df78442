//! A hash of a history, used to compare two runs. It can also hash any printable value.

use std::fmt::{self, Debug, Write};

use crate::event::Event;

/// Hashes events into a number. Two different histories collide with a probability of 1 in 2^64.
/// For a given version of this crate, the result is the same on every machine.
///
/// The hash is FNV-1a over the lines that [`Event`] renders. Text written to the digest is hashed
/// unchanged.
#[derive(Debug, Clone)]
pub struct Digest(u64);

impl Default for Digest {
    fn default() -> Self {
        Self::new()
    }
}

impl Digest {
    const BASIS: u64 = 0xcbf2_9ce4_8422_2325;
    const PRIME: u64 = 0x0000_0100_0000_01b3;

    /// Creates an empty digest.
    pub const fn new() -> Self {
        Self(Self::BASIS)
    }

    /// Adds the next event.
    pub fn take(&mut self, event: &Event) {
        writeln!(self, "{event}").expect("a hash takes every text");
    }

    /// Returns the hash of everything added so far.
    pub const fn value(&self) -> u64 {
        self.0
    }

    /// Returns the hash of a whole history.
    pub fn of(history: &[Event]) -> u64 {
        let mut digest = Self::new();
        for event in history {
            digest.take(event);
        }
        digest.value()
    }

    /// Returns the hash of a value's `Debug` output.
    pub fn of_value(value: &impl Debug) -> u64 {
        let mut digest = Self::new();
        write!(digest, "{value:?}").expect("a hash takes every text");
        digest.value()
    }
}

impl Write for Digest {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        for byte in text.bytes() {
            self.0 = (self.0 ^ u64::from(byte)).wrapping_mul(Self::PRIME);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::script::{history, read, send};

    #[test]
    fn digest_is_deterministic_and_distinguishes_histories() {
        let one = history([send(1, 1, &[10, 11]), read(1, 0, 1, &[(0, 10)])]);
        let other = history([send(1, 1, &[10, 11]), read(1, 0, 1, &[(0, 11)])]);
        let mut later = one.clone();
        later[1].at += std::time::Duration::from_nanos(1);
        assert_ne!(Digest::of(&one), Digest::of(&other));
        assert_ne!(Digest::of(&one), Digest::of(&later));
        assert_ne!(Digest::of(&one), Digest::of(&one[..1]));
        assert_eq!(Digest::of(&[]), 0xcbf2_9ce4_8422_2325);
        // FNV-1a of "a", from its authors' test vectors.
        let mut digest = Digest::new();
        digest.write_str("a").unwrap();
        assert_eq!(digest.value(), 0xaf63_dc4c_8601_ec8c);
        assert_eq!(Digest::of_value(&format_args!("a")), digest.value());
    }
}

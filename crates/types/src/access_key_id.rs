//! The public name of an access key.

use std::fmt;
use std::str::FromStr;

const PREFIX: &str = "TIDE";
const DIGITS: usize = 16;

/// Names an access key, and is no secret. Its text has 20 capitals and digits, as AWS's ids have.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct AccessKeyId(pub u64);

/// A text that is no [`AccessKeyId`]. The error leaves the text out, because it may be the secret.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("an access key's id is {PREFIX} and {DIGITS} hex digits in capitals")]
pub struct InvalidAccessKeyId;

impl FromStr for AccessKeyId {
    type Err = InvalidAccessKeyId;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let is_digit = |byte| matches!(byte, b'0'..=b'9' | b'A'..=b'F');
        text.strip_prefix(PREFIX)
            .filter(|digits| digits.len() == DIGITS && digits.bytes().all(is_digit))
            .and_then(|digits| u64::from_str_radix(digits, 16).ok())
            .map(Self)
            .ok_or(InvalidAccessKeyId)
    }
}

impl fmt::Display for AccessKeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{PREFIX}{:0DIGITS$X}", self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn id_has_exactly_one_spelling() {
        assert_eq!(AccessKeyId(0xab).to_string(), "TIDE00000000000000AB");
        assert_eq!("TIDE00000000000000AB".parse(), Ok(AccessKeyId(0xab)));
        for bad in ["", "TIDEAB", "TIDE00000000000000ab", "TIDE+0000000000000AB"] {
            assert_eq!(bad.parse::<AccessKeyId>(), Err(InvalidAccessKeyId));
        }
    }
}

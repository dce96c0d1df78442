//! Base64 for logins. The crate `base64` would be built twice, because tonic has an older version.

const DIGITS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";

/// Encodes with the standard alphabet and padding.
pub(crate) fn encode(bytes: &[u8]) -> String {
    let mut text = String::new();
    for chunk in bytes.chunks(3) {
        let bits = (0..3).fold(0, |bits, at| {
            bits << 8 | usize::from(*chunk.get(at).unwrap_or(&0))
        });
        text.extend((0..=chunk.len()).map(|at| char::from(DIGITS[bits >> (18 - 6 * at) & 63])));
        text.extend(std::iter::repeat_n('=', 3 - chunk.len()));
    }
    text
}

/// Decodes the alphabet for URLs, without padding.
pub(crate) fn decode_url_safe(text: &str) -> Option<Vec<u8>> {
    let digits = DIGITS[..62].iter().chain(b"-_");
    let mut bytes = Vec::new();
    for chunk in text.as_bytes().chunks(4) {
        let mut bits = 0;
        for (at, digit) in chunk.iter().enumerate() {
            bits |= digits.clone().position(|known| known == digit)? << (18 - 6 * at);
        }
        bytes.extend((1..chunk.len()).map(|at| (bits >> (24 - 8 * at)) as u8));
    }
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use base64::Engine as _;
    use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};

    use super::*;

    proptest::proptest! {
        #[test]
        fn both_directions_agree_with_the_library(bytes: Vec<u8>) {
            assert_eq!(encode(&bytes), STANDARD.encode(&bytes));
            assert_eq!(decode_url_safe(&URL_SAFE_NO_PAD.encode(&bytes)), Some(bytes));
        }
    }

    #[test]
    fn foreign_character_is_refused() {
        assert_eq!(decode_url_safe("ab+d"), None);
    }
}

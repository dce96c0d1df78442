//! Resolves the escapes in JSON. Python writes `ü` as `\u00fc`, and Go writes `&` as `\u0026`.

/// Returns the bytes with their escapes resolved, if they begin like JSON and have any. This is
/// done twice, for JSON that was put into a string of JSON.
pub(super) fn unescaped(bytes: &[u8]) -> Option<Vec<u8>> {
    let is_json = matches!(bytes.trim_ascii_start().first(), Some(b'{' | b'[' | b'"'));
    if !is_json || !bytes.contains(&b'\\') {
        return None;
    }
    let mut plain = bytes.to_vec();
    for _ in 0..2 {
        resolve(&mut plain);
    }
    Some(plain)
}

/// Works in place, because no character is longer than its escape. A malformed escape stays.
fn resolve(bytes: &mut Vec<u8>) {
    let (mut read, mut written) = (0, 0);
    while read < bytes.len() {
        if let Some((character, length)) = escape(&bytes[read..]) {
            written += character.encode_utf8(&mut bytes[written..]).len();
            read += length;
        } else {
            bytes[written] = bytes[read];
            (read, written) = (read + 1, written + 1);
        }
    }
    bytes.truncate(written);
}

/// Returns the character and the length of the escape at the start of `bytes`.
fn escape(bytes: &[u8]) -> Option<(char, usize)> {
    let [b'\\', letter, ..] = bytes else { return None };
    let simple = match letter {
        b'"' | b'\\' | b'/' => char::from(*letter),
        b'b' => '\u{8}',
        b'f' => '\u{c}',
        b'n' => '\n',
        b'r' => '\r',
        b't' => '\t',
        _ => {
            let units = bytes.as_chunks::<6>().0.iter().take(2).map_while(|unit| {
                let digit = |sum: u16, byte: &u8| Some(16 * sum + char::from(*byte).to_digit(16)? as u16);
                unit.strip_prefix(b"\\u")?.iter().try_fold(0, digit)
            });
            let character = char::decode_utf16(units).next()?.ok()?;
            return Some((character, 6 * character.len_utf16()));
        }
    };
    Some((simple, 2))
}

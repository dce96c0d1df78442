//! Finds the record boundaries in JSON input. Records may be one per line, span several lines, or
//! be elements of one array.

use super::line::Line;

/// Splits text into JSON values incrementally.
#[derive(Debug, Default)]
pub(super) struct Values {
    /// Number of complete lines so far.
    lines: u64,
    value: Value,
}

/// The partly read current value.
#[derive(Debug, Default)]
struct Value {
    bytes: Vec<u8>,
    /// The line on which the value started.
    line: u64,
    /// Nesting depth of open objects and arrays.
    depth: usize,
    in_text: bool,
    /// True if the next byte of a string is escaped.
    escaped: bool,
    /// The last byte that was not whitespace.
    last: u8,
}

impl Values {
    /// Consumes more input and appends each completed value to `into`. The brackets of an enclosing
    /// array and the commas between values are skipped. A value that is not a JSON object ends at
    /// the end of its line.
    pub(super) fn take(&mut self, text: &[u8], into: &mut Vec<Line>) {
        for byte in text {
            let value = &mut self.value;
            self.lines += u64::from(*byte == b'\n');
            if value.bytes.is_empty() {
                if byte.is_ascii_whitespace() || matches!(byte, b'[' | b']' | b',') {
                    continue;
                }
                value.line = self.lines + 1;
            }
            value.bytes.push(*byte);
            if value.ends(*byte) {
                into.extend(self.end());
            }
        }
    }

    /// Takes the current value, if one has started. Also used for an unfinished value at the end of
    /// the input.
    pub(super) fn end(&mut self) -> Option<Line> {
        let Value { bytes, line, .. } = std::mem::take(&mut self.value);
        (!bytes.is_empty()).then(|| Line {
            number: line,
            bytes: bytes.into(),
        })
    }

    /// Returns the current value's size in bytes and the number of the line on which it starts.
    pub(super) fn begun(&self) -> (usize, u64) {
        (self.value.bytes.len(), self.value.line)
    }
}

impl Value {
    /// Consumes a byte. Returns true if it ends the value.
    fn ends(&mut self, byte: u8) -> bool {
        if self.in_text {
            // A string cannot contain a newline, so this one is unterminated.
            if byte == b'\n' {
                return true;
            }
            self.in_text = self.escaped || byte != b'"';
            self.escaped = !self.escaped && byte == b'\\';
            return false;
        }
        let before = self.last;
        if !byte.is_ascii_whitespace() {
            self.last = byte;
        }
        match byte {
            b'"' => self.in_text = true,
            // A `{` is not valid here, so the current object must be unterminated. End the value
            // now, so that the error is reported without reading the rest of the input.
            b'{' if self.depth > 0 && !matches!(before, b':' | b',' | b'[') => return true,
            b'\n' => return self.depth == 0,
            b'{' | b'[' => self.depth += 1,
            b'}' | b']' => {
                self.depth = self.depth.saturating_sub(1);
                return self.depth == 0;
            }
            _ => {}
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn values(text: &str) -> Vec<(u64, String)> {
        let (mut values, mut found) = (Values::default(), Vec::new());
        for piece in text.as_bytes().chunks(3) {
            values.take(piece, &mut found);
        }
        found.extend(values.end());
        let text = |line: Line| (line.number, String::from_utf8(line.bytes.to_vec()).unwrap());
        found.into_iter().map(text).collect()
    }

    fn found(text: &str) -> Vec<String> {
        values(text).into_iter().map(|(_, value)| value).collect()
    }

    #[test]
    fn records_are_found_in_any_layout() {
        let (a, b) = (r#"{"value":"a, ]}\" {"}"#, r#"{"headers":[{"key":"h"}]}"#);
        for text in [
            format!("{a}\n{b}\n"),
            format!("{a}{b}"),
            format!("[{a},{b}]\n"),
            format!("[\n  {a},\n  {b}\n]\n"),
            format!("\n{a}\r\n\r\n{b}"),
        ] {
            assert_eq!(found(&text), [a, b], "{text}");
        }
        assert_eq!(
            values("[\n{\n\"value\": \"a\"\n}\n,\n{}]"),
            [(2, "{\n\"value\": \"a\"\n}".to_owned()), (6, "{}".to_owned())]
        );
        assert!(found(" \n[]\n").is_empty());
    }

    #[test]
    fn malformed_value_is_reported_at_its_start() {
        assert_eq!(
            values("{}\nplain words\n{}"),
            [
                (1, "{}".to_owned()),
                (2, "plain words\n".to_owned()),
                (3, "{}".to_owned())
            ]
        );
        let broken = values("{\"value\":\"a\"\n{\"value\":\"b\"}\n");
        assert_eq!(broken[0], (1, "{\"value\":\"a\"\n{".to_owned()));
        assert_eq!(values("{\n\"value\":")[0].0, 1);
    }
}

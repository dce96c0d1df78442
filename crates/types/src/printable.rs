//! Escapes untrusted text so that it displays safely on one line.
//!
//! Names may contain any UTF-8. Printed raw to a terminal, a line break can forge a line, an escape
//! sequence can recolour or erase other lines, and a bidirectional mark can reorder the adjacent
//! text.

use std::fmt::{self, Write as _};

/// True if a character displays as itself and does not affect the text around it.
pub fn is_printable(c: char) -> bool {
    !(c.is_control()
        || matches!(
            c,
            // Line and paragraph separators, and bidirectional marks, embeddings, overrides and
            // isolates.
            '\u{2028}' | '\u{2029}' | '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}'
        ))
}

/// Displays a string with all non-printable characters escaped, as in `\n` and `\u{1b}`.
#[derive(Debug, Clone, Copy)]
pub struct Printable<'a>(pub &'a str);

impl fmt::Display for Printable<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for c in self.0.chars() {
            if is_printable(c) {
                f.write_char(c)?;
            } else if c.is_control() {
                write!(f, "{}", c.escape_default())?;
            } else {
                write!(f, "{}", c.escape_unicode())?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_terminal_control_characters_are_escaped() {
        for (text, shown) in [
            ("Gruppe ü/1 \\ \"日本\" 🦀", "Gruppe ü/1 \\ \"日本\" 🦀"),
            ("a\nforged", "a\\nforged"),
            ("\x1b[2J\x07\r\t", "\\u{1b}[2J\\u{7}\\r\\t"),
            (
                "abc\u{202e}fed\u{2066}\u{2028}",
                "abc\\u{202e}fed\\u{2066}\\u{2028}",
            ),
        ] {
            assert_eq!(Printable(text).to_string(), shown);
            assert_eq!(text.chars().all(is_printable), text == shown);
        }
    }
}

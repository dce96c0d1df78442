//! Standard output that a terminal cannot take for commands. Records, schemas and names come from
//! other users. A pipe or a file gets the bytes unchanged.

use std::fmt::Write as _;
use std::io::{self, IsTerminal, Write};
use std::sync::LazyLock;

use tidelog_types::printable::is_printable;

static IS_TERMINAL: LazyLock<bool> = LazyLock::new(|| io::stdout().is_terminal());

/// Writes to standard output, and flushes it.
pub(super) fn write(bytes: &[u8]) -> io::Result<()> {
    let shown = IS_TERMINAL.then(|| escaped(bytes));
    let mut out = io::stdout().lock();
    out.write_all(shown.as_ref().map_or(bytes, String::as_bytes))?;
    out.flush()
}

/// Keeps lines and tabs. Characters get JSON's escapes, so JSON keeps its meaning.
fn escaped(bytes: &[u8]) -> String {
    let mut shown = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        let mut chars = chunk.valid().chars();
        while let Some(c) = chars.next() {
            if is_printable(c) || matches!(c, '\n' | '\t') || (c == '\r' && chars.as_str().starts_with('\n'))
            {
                shown.push(c);
            } else {
                _ = write!(shown, "\\u{:04x}", u32::from(c));
            }
        }
        _ = write!(shown, "{}", chunk.invalid().escape_ascii());
    }
    shown
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_lines_and_tabs_reach_a_terminal() {
        assert_eq!(
            escaped(b"a\tb\r\n\x1b[2J\r\x9b\n"),
            "a\tb\r\n\\u001b[2J\\u000d\\x9b\n"
        );
        let text = "é\u{9b}\u{202e}";
        let shown = escaped(&serde_json::to_vec(text).unwrap());
        assert!(shown.chars().all(is_printable));
        assert_eq!(serde_json::from_str::<String>(&shown).unwrap(), text);
    }
}

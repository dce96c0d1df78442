//! Names and paths in the commands that messages suggest.

use std::fmt;

use crate::printable::Printable;

/// True if every shell takes this text as it is, and a rule sees no wildcard in it.
pub fn is_plain(text: &str) -> bool {
    text.chars()
        .all(|c| c.is_ascii_alphanumeric() || "._-@/:".contains(c))
}

/// Displays a value as one word of a POSIX shell, in quotes if it needs them.
#[derive(Debug, Clone, Copy)]
pub struct ShellWord<T>(pub T);

impl<T: fmt::Display> fmt::Display for ShellWord<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = self.0.to_string();
        if is_plain(&text) && !text.is_empty() {
            return f.write_str(&text);
        }
        write!(f, "'{}'", Printable(&text.replace('\'', r"'\''")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unusual_text_becomes_one_quoted_word() {
        for (text, word) in [
            ("/var/lib/a-1", "/var/lib/a-1"),
            ("", "''"),
            ("my data; $HOME", "'my data; $HOME'"),
            ("ada's\n", r"'ada'\''s\n'"),
        ] {
            assert_eq!(ShellWord(text).to_string(), word);
        }
    }
}

//! Counts in messages.

use std::fmt::Display;

/// Formats a count and a noun whose plural ends in "s": "1 member", "2 members".
#[must_use]
pub fn plural(count: impl Display, noun: &str) -> String {
    let count = count.to_string();
    let ending = if count == "1" { "" } else { "s" };
    format!("{count} {noun}{ending}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_one_is_singular() {
        let counted = [0, 1, 2, 11].map(|count| plural(count, "member"));
        assert_eq!(counted, ["0 members", "1 member", "2 members", "11 members"]);
    }
}

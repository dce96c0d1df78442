//! The advice at the end of a message.
//!
//! A message reads "what happened; what to do". Errors cross the network as text, so the first
//! semicolon is all that separates the two parts for the receiver.

/// Returns what `message` says before its advice.
#[must_use]
pub fn without_advice(message: &str) -> &str {
    message.split_once("; ").map_or(message, |(fact, _)| fact)
}

/// Returns `message` with `advice` in place of its own advice.
#[must_use]
pub fn with_advice(message: &str, advice: &str) -> String {
    format!("{}; {advice}", without_advice(message))
}

/// Returns `message` unchanged if it has advice, and otherwise with `advice` added.
#[must_use]
pub fn with_default_advice(message: &str, advice: &str) -> String {
    if without_advice(message) == message {
        with_advice(message, advice)
    } else {
        message.to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn message_ends_with_one_piece_of_advice() {
        let (bare, advised) = ("the disk is full", "the disk is full; delete topics; retry");
        assert_eq!([bare, advised].map(without_advice), [bare, bare]);
        assert_eq!(with_advice(bare, "wait"), "the disk is full; wait");
        assert_eq!(with_advice(advised, "wait"), "the disk is full; wait");
        assert_eq!(with_default_advice(bare, "wait"), "the disk is full; wait");
        assert_eq!(with_default_advice(advised, "wait"), advised);
    }
}

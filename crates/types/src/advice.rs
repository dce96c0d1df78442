//! The advice at the end of a message.
//!
//! A message reads "what happened; what to do". Names and paths may contain semicolons too, so the
//! advice travels beside the whole message, and is never searched for in it.

use std::fmt::Display;

const SEPARATOR: &str = "; ";

/// An error whose text may end with advice.
pub trait HasAdvice: Display {
    /// Returns the advice at the end of the text. Empty if there is none.
    fn advice(&self) -> &str;

    /// Returns the text without its advice.
    fn fact(&self) -> String {
        without_advice(&self.to_string(), self.advice()).to_owned()
    }
}

/// A message that knows where its advice begins. One that is made from a string has no advice.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub struct Explanation {
    text: String,
    fact_bytes: usize,
}

impl Explanation {
    /// Joins a fact and its advice, which may be empty.
    pub fn new(fact: impl Into<String>, advice: impl AsRef<str>) -> Self {
        let (mut text, advice): (String, &str) = (fact.into(), advice.as_ref());
        let fact_bytes = text.len();
        if !advice.is_empty() {
            text.extend([SEPARATOR, advice]);
        }
        Self { text, fact_bytes }
    }

    /// Takes a whole message. It has no advice unless it ends with `advice`.
    pub fn from_whole(text: String, advice: &str) -> Self {
        let fact_bytes = without_advice(&text, advice).len();
        Self { text, fact_bytes }
    }

    /// Takes the text and the advice of an error.
    pub fn of(error: &dyn HasAdvice) -> Self {
        Self::from_whole(error.to_string(), error.advice())
    }

    /// Returns the whole message.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Returns the message with `advice` in place of its own.
    #[must_use]
    pub fn with_advice(&self, advice: &str) -> Self {
        Self::new(&self.text[..self.fact_bytes], advice)
    }

    /// Returns the message with `advice` added, unless it has its own.
    #[must_use]
    pub fn or_advice(&self, advice: &str) -> Self {
        if self.advice().is_empty() {
            self.with_advice(advice)
        } else {
            self.clone()
        }
    }

    /// Returns the message after `what` and a colon.
    #[must_use]
    pub fn context(&self, what: impl Display) -> Self {
        self.after(format_args!("{what}: "))
    }

    /// Returns the message as the rest of a sentence that begins with `opening`.
    #[must_use]
    pub fn after(&self, opening: impl Display) -> Self {
        Self::from_whole(format!("{opening}{self}"), self.advice())
    }
}

impl HasAdvice for Explanation {
    fn advice(&self) -> &str {
        self.text
            .get(self.fact_bytes + SEPARATOR.len()..)
            .unwrap_or_default()
    }
}

impl From<String> for Explanation {
    fn from(fact: String) -> Self {
        Self::new(fact, "")
    }
}

impl From<&str> for Explanation {
    fn from(fact: &str) -> Self {
        Self::new(fact, "")
    }
}

impl From<Explanation> for String {
    fn from(explanation: Explanation) -> Self {
        explanation.text
    }
}

/// Returns `message` without `advice`, or whole if it does not end with that advice.
pub fn without_advice<'a>(message: &'a str, advice: &str) -> &'a str {
    let rest = message.strip_suffix(advice).filter(|_| !advice.is_empty());
    rest.and_then(|rest| rest.strip_suffix(SEPARATOR))
        .unwrap_or(message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn message_ends_with_one_piece_of_advice() {
        let fact = "group a; b is full";
        let bare = Explanation::from(fact);
        let advised = Explanation::new(fact, "stop members; retry");
        for message in [&bare, &advised] {
            assert_eq!(message.fact(), fact);
            assert_eq!(message.with_advice("wait").as_str(), "group a; b is full; wait");
            assert_eq!(message.context("c; d").fact(), "c; d: group a; b is full");
        }
        assert_eq!(bare.or_advice("wait").as_str(), "group a; b is full; wait");
        assert_eq!(advised.or_advice("wait"), advised);
    }

    #[test]
    fn advice_that_does_not_end_message_cuts_nothing() {
        for (text, advice) in [("a; b", "c"), ("a; bc", "c"), ("a; ", ""), ("", "c")] {
            let message = Explanation::from_whole(text.to_owned(), advice);
            assert_eq!(message, Explanation::from(text));
        }
    }
}

//! The kinds of values that settings take.

use std::time::Duration;

use crate::names::TopicName;

/// The values that brokers take for a setting. The kind also decides the syntax of a short option.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// A whole number from a minimum to a maximum.
    Number(u64, u64),
    /// A whole number from a minimum to a maximum, or -1 for no limit.
    Limit(i64, i64),
    /// Milliseconds from 0 to a maximum.
    Time(Duration),
    /// Milliseconds from 1 to a maximum. An empty value and -1 mean none.
    TimeOrNone(Duration),
    /// A fraction from 0 to 1.
    Ratio,
    /// `true` or `false`, in any case.
    Flag,
    /// Exactly one of these words.
    OneOf(&'static [&'static str]),
    /// The name of a topic for dead letters, or an empty value.
    DeadLetterTopic,
    /// A position in a log. The setting's own rule parses it.
    Start,
    /// Items between commas. The setting's own rule parses them.
    List,
    /// Any other text. The setting's own rule parses it.
    Text,
}

impl Kind {
    /// Checks a value. The error describes the allowed values.
    pub fn check(self, value: &str) -> Result<(), String> {
        let (is_allowed, allowed) = match self {
            Self::Number(min, max) => (
                value
                    .parse::<u64>()
                    .is_ok_and(|number| (min..=max).contains(&number)),
                format!("a number from {min} to {max}"),
            ),
            Self::Limit(min, max) => (
                value == "-1"
                    || value
                        .parse::<i64>()
                        .is_ok_and(|number| (min..=max).contains(&number)),
                format!("a number from {min} to {max}, or -1 for no limit"),
            ),
            Self::Time(max) => return Self::Number(0, max.as_millis() as u64).check(value),
            Self::TimeOrNone(_) if matches!(value, "" | "-1") => return Ok(()),
            Self::TimeOrNone(max) => return Self::Number(1, max.as_millis() as u64).check(value),
            Self::Ratio => (
                value
                    .parse::<f64>()
                    .is_ok_and(|ratio| (0.0..=1.0).contains(&ratio)),
                "a number from 0 to 1".to_owned(),
            ),
            Self::Flag => (
                value.to_ascii_lowercase().parse::<bool>().is_ok(),
                "true or false".to_owned(),
            ),
            Self::OneOf(words) => (
                words.contains(&value),
                format!("one of \"{}\"", words.join("\", \"")),
            ),
            Self::DeadLetterTopic => (
                value.is_empty() || value.parse::<TopicName>().is_ok(),
                "a topic's name".to_owned(),
            ),
            Self::Start | Self::List | Self::Text => return Ok(()),
        };
        if is_allowed { Ok(()) } else { Err(allowed) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kinds_take_the_spellings_of_stored_commands() {
        let second = Duration::from_secs(1);
        for (kind, good, bad) in [
            (Kind::Number(0, 9), ["0", "+9", "09"], ["-0", "10", ""]),
            (Kind::Limit(0, 9), ["-1", "-0", "9"], ["-01", "10", ""]),
            (Kind::Time(second), ["0", "+1", "1000"], ["-1", "1001", "1s"]),
            (
                Kind::TimeOrNone(second),
                ["", "-1", "1000"],
                ["0", "1001", "none"],
            ),
            (Kind::Flag, ["true", "False", "TRUE"], ["yes", "1", ""]),
        ] {
            assert_eq!(good.map(|value| kind.check(value).is_ok()), [true; 3], "{kind:?}");
            assert_eq!(bad.map(|value| kind.check(value).is_ok()), [false; 3], "{kind:?}");
        }
    }
}

//! The values of settings as users write them, and the help texts of short options.

use tidelog_types::setting::{Kind, Setting};

use crate::units::{duration, exact_duration};

/// The word for an empty value.
pub(crate) const NONE: &str = "none";

/// Returns the help of a short option: the setting's meaning, its values and its default.
pub fn help(setting: &Setting) -> String {
    let (meaning, default) = (setting.meaning, shown_default(setting));
    let values = match setting.kind {
        Kind::Number(min, max) => format!("From {min} to {max}"),
        Kind::Limit(min, max) => format!("From {min} to {max}, or `unlimited`"),
        Kind::Time(max) | Kind::TimeOrNone(max) => format!("Up to {}", exact_duration(max.as_millis())),
        Kind::OneOf(words) => format!("One of {}", words.join(", ")),
        Kind::DeadLetterTopic => {
            "Use `none`, or a topic, which is created with a queue of its name".to_owned()
        }
        Kind::Start => {
            return format!(
                "{meaning} Use `beginning`, `latest`, or an age such as -1h; needed if they have records"
            );
        }
        Kind::List => return format!("{meaning} Repeatable; '' empties the list"),
        Kind::Ratio | Kind::Flag | Kind::Text => return format!("{meaning} By default {default}"),
    };
    format!("{meaning} {values}; by default {default}")
}

/// Converts the text of a short option into the value that brokers take.
pub(crate) fn stored_value(kind: Kind, text: &str) -> Result<String, String> {
    match kind {
        Kind::TimeOrNone(_) | Kind::DeadLetterTopic | Kind::Text if text == NONE => Ok(String::new()),
        Kind::Time(_) | Kind::TimeOrNone(_) => Ok(duration(text)?.as_millis().to_string()),
        Kind::Limit(..) if matches!(text, "unlimited" | "-1") => Ok("-1".to_owned()),
        Kind::Limit(min, max) if text.parse::<u32>().is_err() => Err(format!(
            "{text:?} is not a valid number; use {min} to {max}, or unlimited"
        )),
        Kind::Number(min, max) => match text.parse::<u64>() {
            Ok(number) if kind.check(text).is_ok() => Ok(number.to_string()),
            _ => Err(format!("{text:?} is not a valid number; use {min} to {max}")),
        },
        Kind::Start => start(text),
        Kind::Limit(..)
        | Kind::Ratio
        | Kind::Flag
        | Kind::OneOf(_)
        | Kind::DeadLetterTopic
        | Kind::List
        | Kind::Text => Ok(text.to_owned()),
    }
}

fn start(text: &str) -> Result<String, String> {
    match (text, text.strip_prefix('-').map(duration)) {
        ("beginning" | "earliest", _) => Ok("earliest".to_owned()),
        ("latest" | "end", _) => Ok("latest".to_owned()),
        (_, Some(Ok(age))) => Ok(format!("by_duration:PT{}S", age.as_secs_f64())),
        _ => Err(format!(
            "{text:?} is not a valid start position for a queue; use beginning, latest, or an age such as \
             -1h"
        )),
    }
}

/// Converts a value that brokers report into the text of its short option, such as `30s` or `none`.
pub fn shown_value(kind: Kind, stored: &str) -> String {
    match (kind, stored.parse::<u128>()) {
        (Kind::List, _) if stored.is_empty() => "''".to_owned(),
        _ if stored.is_empty() => NONE.to_owned(),
        (Kind::Time(_) | Kind::TimeOrNone(_), Ok(millis)) => exact_duration(millis),
        (Kind::Limit(..), _) if stored == "-1" => "unlimited".to_owned(),
        (Kind::Start, _) => match stored.strip_prefix("by_duration:").map(duration) {
            Some(Ok(age)) => format!("-{}", exact_duration(age.as_millis())),
            _ if stored == "earliest" => "beginning".to_owned(),
            _ => stored.to_owned(),
        },
        _ => stored.to_owned(),
    }
}

/// Returns the value of a new queue or topic, as its flag or else its config takes it.
fn shown_default(setting: &Setting) -> String {
    match (setting.kind, setting.option) {
        _ if setting.initial.is_empty() => NONE.to_owned(),
        (Kind::Limit(..), None) => setting.initial.to_owned(),
        _ => shown_value(setting.kind, setting.initial),
    }
}

#[cfg(test)]
mod tests;

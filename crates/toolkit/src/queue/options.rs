//! The short options of a queue, and the configs that they stand for.

use std::collections::BTreeMap;

use tidelog_client::{NewQueue, QueueChange};

use crate::units::{duration, without_unit};

const DEAD_LETTER_TOPIC: &str = "errors.deadletterqueue.topic.name";
/// The value that switches off a limit or a dead-letter topic.
const NONE: &str = "none";

/// A queue's settings as users write them. Durations are texts such as `30s`. Brokers check the
/// ranges.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct QueueOptions {
    pub lock: Option<String>,
    /// A number of deliveries, or `unlimited`.
    pub attempts: Option<String>,
    /// A topic, which is created with a queue of its name if they are missing; or `none`.
    pub dead_letters: Option<String>,
    /// `beginning`, `latest`, or an age such as `-1h`.
    pub from: Option<String>,
    pub backoff: Option<String>,
    pub max_backoff: Option<String>,
    pub delay: Option<String>,
    /// A duration, or `none`.
    pub ttl: Option<String>,
    /// True if the topics' `retention.ms` is to wait for the queue.
    pub hold: Option<bool>,
    /// Patterns of subjects, of which a record must match one.
    pub subjects: Vec<String>,
    /// `NAME=VALUE` for each header that a record must have.
    pub headers: Vec<String>,
    /// `key` or `none`.
    pub order: Option<String>,
    /// `key`, `header:NAME` or `none`.
    pub fair: Option<String>,
    pub max_priority: Option<u8>,
    /// Configs by name. Their values may have units.
    pub configs: Vec<(String, String)>,
}

impl QueueOptions {
    pub fn new_queue(&self, name: &str, topics: &[String]) -> Result<NewQueue, String> {
        let queue = NewQueue::new(name, topics);
        let configs = self.to_configs()?.into_iter();
        let queue = configs.fold(queue, |queue, (name, value)| queue.config(name, value));
        Ok(self
            .dead_letter_topic()
            .into_iter()
            .fold(queue, NewQueue::dead_letters))
    }

    /// Returns the change that sets these options, and resets the configs in `remove`.
    pub fn change(&self, remove: &[String]) -> Result<QueueChange, String> {
        let configs = self.to_configs()?;
        if let Some(name) = remove.iter().find(|name| configs.contains_key(*name)) {
            return Err(format!(
                "config {name} cannot be both set and reset in one request; choose one"
            ));
        }
        let change = remove.iter().fold(QueueChange::default(), QueueChange::remove);
        let change = (configs.into_iter()).fold(change, |change, (name, value)| change.set(name, value));
        Ok(self
            .dead_letter_topic()
            .into_iter()
            .fold(change, QueueChange::dead_letters))
    }

    fn dead_letter_topic(&self) -> Option<&str> {
        (self.dead_letters.as_deref()).filter(|topic| !["", NONE].contains(topic))
    }

    /// Returns the configs, as brokers take them.
    pub fn to_configs(&self) -> Result<BTreeMap<String, String>, String> {
        type Parser = fn(&str) -> Result<String, String>;
        let hold = self.hold.map(|hold| hold.to_string());
        let max_priority = self.max_priority.map(|priority| priority.to_string());
        let list = |items: &[String]| (!items.is_empty()).then(|| items.join(","));
        let (subjects, headers) = (list(&self.subjects), list(&self.headers));
        let options: [(&str, &Option<String>, &str, Parser); 14] = [
            ("subjects", &subjects, "share.filter.subjects", as_given),
            ("headers", &headers, "share.filter.headers", as_given),
            ("order", &self.order, "share.order", name_or_none),
            ("fair", &self.fair, "share.fair", name_or_none),
            ("max priority", &max_priority, "share.priority.max", as_given),
            ("lock", &self.lock, "share.record.lock.duration.ms", millis),
            ("attempts", &self.attempts, "share.delivery.count.limit", attempts),
            (
                "dead letters",
                &self.dead_letters,
                DEAD_LETTER_TOPIC,
                name_or_none,
            ),
            ("from", &self.from, "share.auto.offset.reset", start),
            ("backoff", &self.backoff, "share.retry.backoff.ms", millis),
            (
                "max backoff",
                &self.max_backoff,
                "share.retry.backoff.max.ms",
                millis,
            ),
            ("delay", &self.delay, "share.delay.ms", millis),
            ("ttl", &self.ttl, "share.message.ttl.ms", millis_or_none),
            ("hold", &hold, "share.retention.hold", name_or_none),
        ];
        let mut configs = BTreeMap::new();
        for (option, text, name, parse) in options {
            if let Some(text) = text {
                let value = parse(text).map_err(|error| format!("invalid `{option}` setting: {error}"))?;
                configs.insert(name.to_owned(), value);
            }
        }
        for (name, value) in &self.configs {
            if configs.insert(name.clone(), without_unit(name, value)).is_some() {
                return Err(format!(
                    "config {name} is given both as an option and as a config entry; remove one of them"
                ));
            }
        }
        Ok(configs)
    }
}

fn millis(text: &str) -> Result<String, String> {
    Ok(duration(text)?.as_millis().to_string())
}

fn millis_or_none(text: &str) -> Result<String, String> {
    if text == NONE {
        Ok(String::new())
    } else {
        millis(text)
    }
}

#[expect(clippy::unnecessary_wraps, reason = "all options' parsers have one type")]
fn name_or_none(text: &str) -> Result<String, String> {
    Ok(if text == NONE { "" } else { text }.to_owned())
}

#[expect(clippy::unnecessary_wraps, reason = "all options' parsers have one type")]
fn as_given(text: &str) -> Result<String, String> {
    Ok(text.to_owned())
}

fn attempts(text: &str) -> Result<String, String> {
    match text {
        "unlimited" | "-1" => Ok("-1".to_owned()),
        _ if text.parse::<u32>().is_ok() => Ok(text.to_owned()),
        _ => Err(format!(
            "{text:?} is not a valid number of delivery attempts; use 1 to 1000, or unlimited"
        )),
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_become_configs_without_units() {
        let options = QueueOptions {
            lock: Some("1m".into()),
            attempts: Some("unlimited".into()),
            dead_letters: Some("none".into()),
            from: Some("-1h".into()),
            ttl: Some("none".into()),
            hold: Some(false),
            configs: vec![("share.delay.ms".into(), "2s".into())],
            ..QueueOptions::default()
        };
        let configs = options.to_configs().unwrap();
        let values: Vec<&str> = configs.values().map(String::as_str).collect();
        assert_eq!(
            values,
            ["", "by_duration:PT3600S", "2000", "-1", "", "60000", "false"]
        );
    }

    #[test]
    fn contradictions_and_bare_numbers_are_refused() {
        let mut options = QueueOptions {
            delay: Some("5".into()),
            ..QueueOptions::default()
        };
        assert!(
            options
                .to_configs()
                .unwrap_err()
                .starts_with("invalid `delay` setting: \"5\" has no unit")
        );
        options.delay = Some("5s".into());
        let reset = options.change(&["share.delay.ms".into()]);
        assert!(reset.unwrap_err().contains("both set and reset"));
        options.configs = vec![("share.delay.ms".into(), "1".into())];
        assert!(options.to_configs().unwrap_err().contains("is given both"));
    }
}

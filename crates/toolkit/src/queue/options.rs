//! The short options of a queue, and the configs that they stand for.

use std::collections::BTreeMap;

use tidelog_client::NewQueue;
use tidelog_client::admin::v1;
use tidelog_types::setting::queue::{DEAD_LETTER_TOPIC, SETTINGS};

use crate::admin::dead_letters_to;
use crate::settings::{NONE, stored_value};
use crate::units::without_unit;

/// A queue's settings as users write them. Brokers check the ranges.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct QueueOptions {
    /// The texts of short options, such as `30s` or `unlimited`, by the names of their configs.
    pub short: BTreeMap<&'static str, String>,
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
    pub fn change(&self, remove: &[String]) -> Result<v1::AlterQueueRequest, String> {
        let configs = self.to_configs()?;
        if let Some(name) = remove.iter().find(|name| configs.contains_key(*name)) {
            return Err(format!(
                "config {name} cannot be both set and reset in one request; choose one"
            ));
        }
        let mut change = self.dead_letter_topic().map_or_default(dead_letters_to);
        // The topic's name stays as it was written.
        change.set = configs.into_iter().chain(change.set).collect();
        change.remove = remove.to_vec();
        Ok(change)
    }

    /// Returns the topic that is created, with a queue of its name, if they are missing.
    fn dead_letter_topic(&self) -> Option<&str> {
        let topic = self.short.get(DEAD_LETTER_TOPIC).map(String::as_str);
        topic.filter(|topic| !["", NONE].contains(topic))
    }

    /// Returns the configs, as brokers take them.
    pub fn to_configs(&self) -> Result<BTreeMap<String, String>, String> {
        let mut configs = BTreeMap::new();
        for (setting, option) in SETTINGS.options() {
            if let Some(text) = self.short.get(setting.name) {
                let value = stored_value(setting.kind, text).map_err(|error| {
                    format!("invalid `{}` setting: {error}", option.field.replace('_', " "))
                })?;
                configs.insert(setting.name.to_owned(), value);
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

#[cfg(test)]
mod tests {
    use tidelog_types::setting::queue::{
        DELAY_MS, DELIVERY_LIMIT, LOCK_MS, RETENTION_HOLD, START, TIME_TO_LIVE_MS,
    };

    use super::*;

    #[test]
    fn options_become_configs_without_units() {
        let options = QueueOptions {
            short: BTreeMap::from([
                (LOCK_MS, "1m".into()),
                (DELIVERY_LIMIT, "unlimited".into()),
                (DEAD_LETTER_TOPIC, "none".into()),
                (START, "-1h".into()),
                (TIME_TO_LIVE_MS, "none".into()),
                (RETENTION_HOLD, "false".into()),
            ]),
            configs: vec![("share.delay.ms".into(), "2s".into())],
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
            short: BTreeMap::from([(DELAY_MS, "5".into())]),
            ..QueueOptions::default()
        };
        assert!(
            options
                .to_configs()
                .unwrap_err()
                .starts_with("invalid `delay` setting: \"5\" has no unit")
        );
        options.short.insert(DELAY_MS, "5s".into());
        let reset = options.change(&["share.delay.ms".into()]);
        assert!(reset.unwrap_err().contains("both set and reset"));
        options.configs = vec![("share.delay.ms".into(), "1".into())];
        assert!(options.to_configs().unwrap_err().contains("is given both"));
    }
}

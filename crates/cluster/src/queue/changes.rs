//! Completes and checks a request's configs before it becomes a command. Stored commands must be
//! decided as they always were, so these rules apply only to new requests.

use std::collections::BTreeMap;

use tidelog_types::{ErrorCode, Refusal};

use super::QueueImage;
use super::configs::{
    BACKOFF_MS, DELAY_MS, MAX_BACKOFF_MS, QueueSettings, RETENTION_HOLD, SETTINGS, TIME_TO_LIVE_MS,
};

/// Prepares the configs of a new queue, and returns their meaning.
pub fn prepare_new(configs: &mut BTreeMap<String, String>) -> Result<QueueSettings, Refusal> {
    complete(BTreeMap::new(), configs)
}

/// Prepares a change, and returns the queue's settings after it.
pub fn prepare(
    queue: &QueueImage,
    set: &mut BTreeMap<String, String>,
    remove: &mut Vec<String>,
) -> Result<QueueSettings, Refusal> {
    // A queue of Kafka's or SQS's clients begins without a hold. Any other has it stored.
    let is_from_sqs = queue.extras.notes.contains_key(crate::queue::extras::SQS_NOTE);
    let holds_by_default =
        !queue.follows_members && !is_from_sqs && queue.configs.contains_key(RETENTION_HOLD);
    if holds_by_default
        && !set.contains_key(RETENTION_HOLD)
        && remove.iter().any(|name| name == RETENTION_HOLD)
    {
        remove.retain(|name| name != RETENTION_HOLD);
        set.insert(
            RETENTION_HOLD.to_owned(),
            SETTINGS.initial_of(RETENTION_HOLD).to_owned(),
        );
    }
    let mut kept = queue.configs.clone();
    kept.retain(|name, _| !remove.contains(name));
    let settings = complete(kept, set)?;
    remove.retain(|name| name != MAX_BACKOFF_MS || !set.contains_key(name));
    Ok(settings)
}

fn complete(
    mut all: BTreeMap<String, String>,
    set: &mut BTreeMap<String, String>,
) -> Result<QueueSettings, Refusal> {
    QueueSettings::validated(set)?;
    let is_own_maximum = |value| all.get(BACKOFF_MS) != Some(value);
    let has_maximum = set.contains_key(MAX_BACKOFF_MS) || all.get(MAX_BACKOFF_MS).is_some_and(is_own_maximum);
    all.extend(set.clone());
    let mut settings = QueueSettings::trusted(&all);
    // A maximum that is the default, or the old back-off, must not shorten the new one.
    if let Some(backoff) = set
        .get(BACKOFF_MS)
        .filter(|_| settings.backoff > settings.max_backoff && !has_maximum)
    {
        set.insert(MAX_BACKOFF_MS.to_owned(), backoff.clone());
        settings.max_backoff = settings.backoff;
    }
    let sets_times = set.contains_key(DELAY_MS) || set.contains_key(TIME_TO_LIVE_MS);
    if let Some(time_to_live) = settings
        .time_to_live
        .filter(|time| sets_times && *time <= settings.delay)
    {
        let text = format!(
            "every record would expire before its delivery, because {TIME_TO_LIVE_MS}={} is not above \
             {DELAY_MS}={}, and both count from the record's append",
            time_to_live.as_millis(),
            settings.delay.as_millis()
        );
        return Err(Refusal::new(ErrorCode::InvalidConfig, text)
            .with_advice("raise the time to live, or lower the delay"));
    }
    Ok(settings)
}

#[cfg(test)]
mod tests {
    use tidelog_types::QueueId;

    use super::*;
    use crate::queue::QueueExtras;

    fn one(name: &str, value: &str) -> BTreeMap<String, String> {
        [(name.to_owned(), value.to_owned())].into()
    }

    fn queue(configs: BTreeMap<String, String>, follows_members: bool) -> QueueImage {
        QueueImage {
            id: QueueId::from_slice(&[1; 16]).unwrap(),
            name: "payment".parse().unwrap(),
            topics: Vec::new(),
            follows_members,
            settings: QueueSettings::trusted(&configs),
            configs,
            extras: QueueExtras::default(),
        }
    }

    #[test]
    fn deleted_hold_returns_to_the_default_of_its_queue() {
        for (value, is_from_kafka) in [("true", false), ("false", false), ("true", true)] {
            let (mut set, mut remove) = (BTreeMap::new(), vec![RETENTION_HOLD.to_owned()]);
            let settings = prepare(
                &queue(one(RETENTION_HOLD, value), is_from_kafka),
                &mut set,
                &mut remove,
            );
            assert_eq!(settings.unwrap().holds_retention, !is_from_kafka);
            assert_eq!(
                (set.is_empty(), remove.is_empty()),
                (is_from_kafka, !is_from_kafka)
            );
        }
    }

    #[test]
    fn time_to_live_must_outlast_the_delay() {
        let mut stored = queue(one(DELAY_MS, "3000"), false);
        let takes =
            |queue: &QueueImage, name, value| prepare(queue, &mut one(name, value), &mut Vec::new()).is_ok();
        assert!(!takes(&stored, TIME_TO_LIVE_MS, "3000") && takes(&stored, TIME_TO_LIVE_MS, "4000"));
        stored.configs.extend(one(TIME_TO_LIVE_MS, "2000"));
        assert!(takes(&stored, BACKOFF_MS, "1") && !takes(&stored, DELAY_MS, "2500"));
        assert!(prepare_new(&mut stored.configs).is_err());
    }

    #[test]
    fn long_backoff_raises_the_default_maximum() {
        let mut configs = one(BACKOFF_MS, "3600000");
        prepare_new(&mut configs).unwrap();
        assert_eq!(configs[MAX_BACKOFF_MS], "3600000");
        let mut longer = one(BACKOFF_MS, "7200000");
        prepare(&queue(configs, false), &mut longer, &mut Vec::new()).unwrap();
        assert_eq!(longer[MAX_BACKOFF_MS], "7200000");
    }
}

//! A queue's configs: their names, values and meaning. Where Kafka has the config, it has Kafka's
//! name.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use tidelog_types::{ErrorCode, Refusal, TopicName};

use super::filter::Filter;
use crate::configs::EffectiveConfig;

pub const LOCK_MS: &str = "share.record.lock.duration.ms";
pub const DELIVERY_LIMIT: &str = "share.delivery.count.limit";
pub const MAX_LOCKS: &str = "share.partition.max.record.locks";
pub const START: &str = "share.auto.offset.reset";
pub const ISOLATION_LEVEL: &str = "share.isolation.level";
pub const DEAD_LETTER_TOPIC: &str = "errors.deadletterqueue.topic.name";
pub const COPY_CONTENT: &str = "errors.deadletterqueue.copy.record.enable";
pub const BACKOFF_MS: &str = "share.retry.backoff.ms";
pub const MAX_BACKOFF_MS: &str = "share.retry.backoff.max.ms";
pub const DELAY_MS: &str = "share.delay.ms";
pub const TIME_TO_LIVE_MS: &str = "share.message.ttl.ms";
pub const RETENTION_HOLD: &str = "share.retention.hold";
pub const SUBJECTS: &str = "share.filter.subjects";
pub const HEADERS: &str = "share.filter.headers";
pub const ORDER: &str = "share.order";
pub const FAIR: &str = "share.fair";
pub const MAX_PRIORITY: &str = "share.priority.max";

/// The configs of every queue, with their defaults. An empty value means none.
const DEFAULTS: [(&str, &str); 17] = [
    (COPY_CONTENT, "true"),
    (DEAD_LETTER_TOPIC, ""),
    (START, "latest"),
    (DELAY_MS, "0"),
    (DELIVERY_LIMIT, "5"),
    (FAIR, ""),
    (HEADERS, ""),
    (SUBJECTS, ""),
    (ISOLATION_LEVEL, "read_committed"),
    (TIME_TO_LIVE_MS, ""),
    (ORDER, ""),
    (MAX_LOCKS, "2000"),
    (MAX_PRIORITY, "0"),
    (LOCK_MS, "30000"),
    (RETENTION_HOLD, "false"),
    (MAX_BACKOFF_MS, "900000"),
    (BACKOFF_MS, "0"),
];

/// Kafka's configs of share groups that are stored without effect.
pub const WITHOUT_EFFECT: [&str; 3] = [
    "share.assignment.interval.ms",
    "share.heartbeat.interval.ms",
    "share.session.timeout.ms",
];

pub const MAX_LOCK: Duration = Duration::from_hours(12);
/// Maximum delay of a record, and maximum back-off.
pub const MAX_DELAY: Duration = Duration::from_hours(14 * 24);
const MAX_TIME_TO_LIVE: Duration = Duration::from_hours(10 * 366 * 24);
/// Maximum length of a value, in bytes. It is also the most that an error quotes.
const MAX_VALUE_BYTES: usize = 255;
/// Maximum length of either part of a filter, in bytes.
const MAX_FILTER_BYTES: usize = 3000;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QueueSettings {
    /// Time for which a worker holds a record, unless it asks for another.
    pub lock: Duration,
    /// Number of deliveries after which a record is dead. `None` means no limit.
    pub delivery_limit: Option<u32>,
    /// Maximum number of acquired records of one partition.
    pub max_locks: u32,
    pub start: QueueStart,
    /// Pause after a record's first failure. It doubles with each delivery, up to `max_backoff`.
    pub backoff: Duration,
    pub max_backoff: Duration,
    /// Time from a record's timestamp until its first delivery.
    pub delay: Duration,
    /// Time from a record's timestamp until it is dead, unless it is acquired.
    pub time_to_live: Option<Duration>,
    /// Without one, dead records stay in the queue.
    pub dead_letter_topic: Option<TopicName>,
    /// False if a dead letter has only the headers that point to its original.
    pub copies_content: bool,
    /// True if the topics' `retention.ms` waits for unfinished records.
    pub holds_retention: bool,
    pub filter: Arc<Filter>,
    pub ranking: Precedence,
}

/// The rules by which a record can go before an older one, or must wait for it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Precedence {
    /// True if a record waits for the older ones of its key.
    pub orders_by_key: bool,
    /// Higher priorities count as this one.
    pub max_priority: u8,
    /// If set, the tenant with the fewest acquired records is served first.
    pub tenant: Option<Tenant>,
}

impl Precedence {
    /// True if the newest record may be the next to go.
    pub const fn lets_overtake(&self) -> bool {
        self.max_priority > 0 || self.tenant.is_some()
    }
}

/// The part of a record that names its tenant.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Tenant {
    Key,
    Header(Arc<str>),
}

/// Where a new queue begins in each partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum QueueStart {
    Latest,
    Earliest,
    /// At the first record whose timestamp is at most this old.
    Ago(Duration),
}

impl Default for QueueSettings {
    fn default() -> Self {
        Self {
            lock: Duration::from_secs(30),
            delivery_limit: Some(5),
            max_locks: 2000,
            start: QueueStart::Latest,
            backoff: Duration::ZERO,
            max_backoff: Duration::from_mins(15),
            delay: Duration::ZERO,
            time_to_live: None,
            dead_letter_topic: None,
            copies_content: true,
            holds_retention: false,
            filter: Arc::default(),
            ranking: Precedence::default(),
        }
    }
}

impl QueueSettings {
    /// Validates configs, and returns their meaning.
    pub fn validated(configs: &BTreeMap<String, String>) -> Result<Self, Refusal> {
        let mut settings = Self::default();
        for (name, value) in configs {
            check_name(name)?;
            settings.set(name, value).map_err(|allowed| {
                let text = format!("{name} cannot be \"{value:.MAX_VALUE_BYTES$}\"; use {allowed}");
                Refusal::new(ErrorCode::InvalidConfig, text)
            })?;
        }
        Ok(settings)
    }

    /// Returns the meaning of stored configs. Those that this version does not know are skipped.
    pub fn trusted(configs: &BTreeMap<String, String>) -> Self {
        let mut settings = Self::default();
        for (name, value) in configs {
            let _ = settings.set(name, value);
        }
        settings
    }

    /// True if brokers hold or copy the topics' records in their own name. The user who sets that
    /// needs rights on those topics.
    pub const fn acts_on_topics(&self) -> bool {
        self.holds_retention || self.dead_letter_topic.is_some()
    }

    /// Takes over one config. The error describes the allowed values.
    fn set(&mut self, name: &str, value: &str) -> Result<(), String> {
        match name {
            SUBJECTS | HEADERS if value.len() > MAX_FILTER_BYTES => {
                return Err(format!("at most {MAX_FILTER_BYTES} bytes"));
            }
            SUBJECTS => Arc::make_mut(&mut self.filter).set_subjects(value)?,
            HEADERS => Arc::make_mut(&mut self.filter).set_headers(value)?,
            _ if value.len() > MAX_VALUE_BYTES => return Err(format!("at most {MAX_VALUE_BYTES} bytes")),
            LOCK_MS => self.lock = milliseconds(value, 0, MAX_LOCK)?,
            DELIVERY_LIMIT if value == "-1" => self.delivery_limit = None,
            DELIVERY_LIMIT => {
                let limit = number(value, 1..=1000).map_err(|range| range + ", or -1 for no limit")?;
                self.delivery_limit = Some(limit as u32);
            }
            MAX_LOCKS => self.max_locks = number(value, 1..=100_000)? as u32,
            START => {
                let allowed = "latest, earliest, or an age such as by_duration:PT12H";
                self.start = start(value).ok_or(allowed)?;
            }
            ISOLATION_LEVEL if value == "read_committed" => {}
            ISOLATION_LEVEL => return Err("read_committed: queues deliver only committed records".into()),
            DEAD_LETTER_TOPIC if value.is_empty() => self.dead_letter_topic = None,
            DEAD_LETTER_TOPIC => self.dead_letter_topic = Some(value.parse().or(Err("a topic's name"))?),
            COPY_CONTENT => self.copies_content = flag(value)?,
            BACKOFF_MS => self.backoff = milliseconds(value, 0, MAX_DELAY)?,
            MAX_BACKOFF_MS => self.max_backoff = milliseconds(value, 0, MAX_DELAY)?,
            DELAY_MS => self.delay = milliseconds(value, 0, MAX_DELAY)?,
            TIME_TO_LIVE_MS if matches!(value, "" | "-1") => self.time_to_live = None,
            TIME_TO_LIVE_MS => self.time_to_live = Some(milliseconds(value, 1, MAX_TIME_TO_LIVE)?),
            RETENTION_HOLD => self.holds_retention = flag(value)?,
            ORDER if matches!(value, "" | "none" | "key") => self.ranking.orders_by_key = value == "key",
            ORDER => return Err("key or none".into()),
            FAIR if matches!(value, "" | "none") => self.ranking.tenant = None,
            FAIR => self.ranking.tenant = Some(tenant(value).ok_or("key, header:NAME or none")?),
            MAX_PRIORITY => self.ranking.max_priority = number(value, 0..=255)? as u8,
            _ => drop(number(value, 0..=i32::MAX as u64)?),
        }
        Ok(())
    }
}

/// Refuses a name that is no config of a queue.
pub fn check_name(name: &str) -> Result<(), Refusal> {
    if DEFAULTS.iter().any(|(known, _)| *known == name) || WITHOUT_EFFECT.contains(&name) {
        return Ok(());
    }
    let known = DEFAULTS.map(|(known, _)| known).join(", ");
    let text = format!("\"{name:.MAX_VALUE_BYTES$}\" is not a queue config; use one of {known}");
    Err(Refusal::new(ErrorCode::InvalidConfig, text))
}

/// Returns the value of every config, followed by those that were set without effect.
pub fn effective(configs: &BTreeMap<String, String>) -> Vec<EffectiveConfig> {
    let stored = WITHOUT_EFFECT
        .into_iter()
        .filter(|name| configs.contains_key(*name));
    let all = DEFAULTS.into_iter().chain(stored.map(|name| (name, "")));
    all.map(|(name, default)| EffectiveConfig {
        name,
        value: configs.get(name).map_or(default, String::as_str).to_owned(),
        is_default: !configs.contains_key(name),
    })
    .collect()
}

fn number(value: &str, range: RangeInclusive<u64>) -> Result<u64, String> {
    let found = value.parse().ok().filter(|number| range.contains(number));
    found.ok_or_else(|| format!("a number from {} to {}", range.start(), range.end()))
}

fn milliseconds(value: &str, min_ms: u64, max: Duration) -> Result<Duration, String> {
    number(value, min_ms..=max.as_millis() as u64).map(Duration::from_millis)
}

fn flag(value: &str) -> Result<bool, &'static str> {
    value.to_ascii_lowercase().parse().or(Err("true or false"))
}

fn tenant(value: &str) -> Option<Tenant> {
    match value.strip_prefix("header:") {
        Some(name) => (!name.is_empty()).then(|| Tenant::Header(name.into())),
        None => (value == "key").then_some(Tenant::Key),
    }
}

fn start(value: &str) -> Option<QueueStart> {
    match value {
        "latest" => Some(QueueStart::Latest),
        "earliest" => Some(QueueStart::Earliest),
        _ => age(value.strip_prefix("by_duration:")?).map(QueueStart::Ago),
    }
}

/// Parses an ISO 8601 duration of days, hours, minutes and seconds, such as `P1DT12H`.
fn age(text: &str) -> Option<Duration> {
    let text = text.to_ascii_uppercase();
    let text = text
        .strip_prefix('P')
        .filter(|rest| rest.ends_with(['D', 'H', 'M', 'S']))?;
    let (days, time) = text.split_once('T').unwrap_or((text, ""));
    let mut seconds = 0.0;
    let parts: [(&str, &[(char, f64)]); 2] = [
        (days, &[('D', 86_400.0)]),
        (time, &[('H', 3600.0), ('M', 60.0), ('S', 1.0)]),
    ];
    for (mut rest, units) in parts {
        for (unit, length) in units {
            if let Some((amount, after)) = rest.split_once(*unit) {
                seconds += amount.parse::<f64>().ok().filter(|amount| *amount >= 0.0)? * length;
                rest = after;
            }
        }
        rest.is_empty().then_some(())?;
    }
    Duration::try_from_secs_f64(seconds)
        .ok()
        .filter(|age| *age <= 10 * MAX_TIME_TO_LIVE)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn one(name: &str, value: &str) -> Result<QueueSettings, Refusal> {
        QueueSettings::validated(&[(name.to_owned(), value.to_owned())].into())
    }

    #[test]
    fn listed_defaults_are_the_default_settings() {
        for (name, value) in DEFAULTS {
            assert_eq!(one(name, value), Ok(QueueSettings::default()), "{name}");
        }
    }

    #[test]
    fn bad_value_is_refused_with_the_allowed_ones() {
        let refused = one(LOCK_MS, "31536000000").unwrap_err();
        assert_eq!(refused.code, ErrorCode::InvalidConfig);
        assert!(refused.message.ends_with("from 0 to 43200000"), "{refused}");
        for (name, value) in [
            (DELIVERY_LIMIT, "0"),
            (DEAD_LETTER_TOPIC, "a b"),
            (RETENTION_HOLD, "yes"),
            (TIME_TO_LIVE_MS, "0"),
            (ORDER, "offset"),
            (FAIR, "header:"),
            (MAX_PRIORITY, "256"),
            (SUBJECTS, "order*"),
            ("share.sort", "key"),
        ] {
            assert!(one(name, value).is_err(), "{name}={value}");
        }
        assert!(one(START, &"x".repeat(100_000)).unwrap_err().message.len() < 500);
    }

    #[test]
    fn start_takes_an_iso_duration() {
        assert_eq!(age("P1DT2H3M4.5S"), Some(Duration::from_millis(93_784_500)));
        assert_eq!(age("pt90m"), Some(Duration::from_mins(90)));
        for bad in ["", "P", "PT", "P1M", "PT-1H", "PT1S2H", "1H", "PT1e99S"] {
            assert_eq!(age(bad), None, "{bad}");
        }
    }
}

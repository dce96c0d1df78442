//! A queue as its client declared it. A second declaration is compared with this and not with the
//! configs, so an operator can change those.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use tidelog_types::setting::queue::{self as config, MAX_TIME_TO_LIVE};
use tidelog_types::{ErrorCode, Refusal};

use super::dead_letters::DeadLetterExchange;
use super::names::{MAX_NAME_BYTES, Vhost, is_line_break};
use super::refusals::{check_equal, invalid_argument, short_text};
use super::value::{Arguments, Value};
use crate::configs::{RETENTION_BYTES, RETENTION_MS};
use crate::ids::FeatureLevel;

/// Stands for a time to live of 0 in a stored queue, so that a waiting consumer gets the message.
pub(crate) const INSTANT_TTL: Duration = Duration::from_millis(50);
const MAX_TIME_MS: i64 = MAX_TIME_TO_LIVE.as_millis() as i64;
/// The deliveries of a message in a quorum queue that declares no limit, as in RabbitMQ 4.
const QUORUM_DELIVERIES: u32 = 21;
/// The arguments that 1.0.0 neither stored nor compared, so declarations may differ in them.
const UNCOMPARED: [&str; 3] = ["x-queue-type", "x-dead-letter-strategy", "x-consumer-timeout"];
const NOT_FOR_STREAMS: [&str; 11] = [
    "x-dead-letter-exchange",
    "x-dead-letter-routing-key",
    "x-dead-letter-strategy",
    "x-delivery-limit",
    "x-expires",
    "x-max-length",
    "x-max-priority",
    "x-message-ttl",
    "x-overflow",
    "x-queue-mode",
    "x-single-active-consumer",
];

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QueueDeclaration {
    pub vhost: Vhost,
    /// The name within the vhost. If it is empty, the broker chooses one.
    pub name: String,
    pub durable: bool,
    /// True if the queue goes with its last consumer.
    pub auto_delete: bool,
    /// The arguments that have an effect.
    pub arguments: Arguments,
    /// The meaning of `arguments`.
    pub options: QueueOptions,
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct QueueOptions {
    /// It may be 0.
    pub message_ttl: Option<Duration>,
    /// Time without a consumer or another use after which the queue is deleted.
    pub expires: Option<Duration>,
    pub max_length: Option<u64>,
    /// Size of the waiting messages' bodies. For a stream, the size of its log.
    pub max_bytes: Option<u64>,
    pub overflow: Overflow,
    pub max_priority: u8,
    /// Number of deliveries, the first included.
    pub delivery_limit: Option<u32>,
    pub dead_letter_exchange: Option<DeadLetterExchange>,
    pub single_active_consumer: bool,
    /// True if the queue hands out nothing, and each consumer reads its topic instead.
    pub is_stream: bool,
    /// Time for which a stream keeps a message.
    pub max_age: Option<Duration>,
}

/// The way in which a queue keeps to its maximum length.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Overflow {
    /// The oldest available messages are dead.
    #[default]
    DropHead,
    RejectPublish,
    /// Like `RejectPublish`, and a refused message goes to the dead-letter exchange.
    RejectPublishDlx,
}

impl Overflow {
    pub const fn name(self) -> &'static str {
        match self {
            Self::DropHead => "drop-head",
            Self::RejectPublish => "reject-publish",
            Self::RejectPublishDlx => "reject-publish-dlx",
        }
    }

    pub(crate) fn from_name(name: &str) -> Option<Self> {
        [Self::DropHead, Self::RejectPublish, Self::RejectPublishDlx]
            .into_iter()
            .find(|one| one.name() == name)
    }
}

impl QueueDeclaration {
    /// Validates a declaration. Stored ones are read through this too, so it must never get
    /// stricter about an argument that it keeps.
    pub fn new(
        vhost: &Vhost,
        name: &str,
        durable: bool,
        auto_delete: bool,
        arguments: &Arguments,
    ) -> Result<Self, Refusal> {
        if name.len() > MAX_NAME_BYTES {
            let text = format!("a queue's name cannot have more than {MAX_NAME_BYTES} bytes");
            return Err(Refusal::new(ErrorCode::InvalidRequest, text));
        }
        let (mut options, mut kept) = (QueueOptions::default(), Arguments::new());
        options.is_stream = arguments.get("x-queue-type").and_then(Value::as_str) == Some("stream");
        if options.is_stream && (!durable || auto_delete) {
            let property = if durable { "auto-delete" } else { "non-durable" };
            return Err(vhost.no_stream_property(name, property));
        }
        for (argument, value) in arguments {
            let has_effect = options
                .read(vhost, argument, value)
                .map_err(|advice| invalid_argument(&vhost.subject("queue", name), argument, &advice))?;
            if has_effect {
                kept.insert(argument.clone(), value.clone());
            }
        }
        Ok(Self {
            vhost: vhost.clone(),
            name: name.replace(is_line_break, ""),
            durable,
            auto_delete,
            arguments: kept,
            options,
        })
    }

    /// Refuses a second declaration that differs from this one.
    pub fn check_equivalent(&self, received: &Self) -> Result<(), Refusal> {
        let (subject, both) = (received.subject(), [received, self]);
        check_equal(&subject, "durable", both.map(|one| Some(one.durable)))?;
        check_equal(&subject, "auto_delete", both.map(|one| Some(one.auto_delete)))?;
        let kind = |one: &Self| {
            Some(if one.options.is_stream {
                "stream"
            } else {
                "classic"
            })
        };
        check_equal(&subject, "x-queue-type", both.map(kind))?;
        let names = self.arguments.keys().chain(received.arguments.keys());
        let mut names = names.filter(|name| !UNCOMPARED.contains(&name.as_str()));
        names.try_for_each(|name| check_equal(&subject, name, both.map(|one| one.arguments.get(name))))
    }

    /// Refuses arguments that a queue with these configs, and no declaration, would not obey.
    pub(crate) fn check_met_by(&self, configs: &BTreeMap<String, String>) -> Result<(), Refusal> {
        let (subject, options) = (self.subject(), &self.options);
        check_equal(
            &subject,
            "x-expires",
            [options.expires.map(|time| time.as_millis()), None],
        )?;
        check_equal(
            &subject,
            "x-queue-type",
            [options.is_stream.then_some("stream"), None],
        )?;
        check_equal(
            &subject,
            "x-single-active-consumer",
            [options.single_active_consumer.then_some(true), None],
        )?;
        for (name, wanted) in options.configs() {
            let current = configs
                .get(name)
                .map_or(config::SETTINGS.default_of(name), String::as_str);
            check_equal(&subject, name, [Some(wanted.as_str()), Some(current)])
                .map_err(|refusal| refusal.with_advice("set that config with `tidelog queue alter`"))?;
        }
        Ok(())
    }

    /// True if the queue's own topic goes with it, at once and without erasure.
    pub const fn is_temporary(&self) -> bool {
        !self.durable || self.auto_delete || self.options.expires.is_some()
    }

    /// Returns the configs by which a stream's topic keeps its messages.
    pub fn retention(&self) -> [(&'static str, Option<String>); 2] {
        let options = &self.options;
        [
            (
                RETENTION_MS,
                options.max_age.map(|age| age.as_millis().to_string()),
            ),
            (
                RETENTION_BYTES,
                options.max_bytes.map(|bytes| bytes.max(1).to_string()),
            ),
        ]
    }

    /// Returns the configs of a new stored queue, as far as the level has them.
    pub fn configs(&self, level: FeatureLevel) -> BTreeMap<String, String> {
        if self.options.is_stream {
            return BTreeMap::new();
        }
        let defaults = [
            (config::RETENTION_HOLD, "true"),
            (config::DELIVERY_LIMIT, "-1"),
            (config::MAX_LOCKS, "100000"),
            // A dead record that stayed would hold the topic's retention for ever.
            (config::DROP_DEAD, "true"),
        ];
        let mut configs = BTreeMap::from(defaults.map(|(name, value)| (name.to_owned(), value.to_owned())));
        configs.extend(
            self.options
                .configs()
                .map(|(name, value)| (name.to_owned(), value)),
        );
        if config::SETTINGS
            .get(config::QUEUE_TYPE)
            .is_some_and(|setting| setting.level <= level.0)
        {
            configs.extend(
                self.uncompared_configs()
                    .map(|(name, value)| (name.to_owned(), value)),
            );
        }
        configs
    }

    /// Returns the strategy for the time in which the queue has a dead-letter exchange.
    pub fn dead_letter_strategy(&self) -> Option<&str> {
        let strategy = self
            .arguments
            .get("x-dead-letter-strategy")
            .and_then(Value::as_str);
        // As in RabbitMQ: with drop-head, no length would limit the letters that wait.
        strategy.filter(|_| self.options.overflow == Overflow::RejectPublish)
    }

    fn uncompared_configs(&self) -> impl Iterator<Item = (&'static str, String)> {
        let [kind, _, timeout] = UNCOMPARED.map(|name| self.arguments.get(name));
        let mut all = Vec::new();
        if kind.and_then(Value::as_str) == Some("quorum") {
            // No user has chosen the default limit, so it must not drop a message.
            let has_default = !self.arguments.contains_key("x-delivery-limit");
            all.push((config::QUEUE_TYPE, "quorum".to_owned()));
            all.push((config::KEEP_AT_LIMIT, has_default.to_string()));
            all.extend(has_default.then(|| (config::DELIVERY_LIMIT, QUORUM_DELIVERIES.to_string())));
        }
        if let Some(strategy) = self.dead_letter_strategy()
            && self.options.dead_letter_exchange.is_some()
        {
            all.push((config::DEAD_LETTER_STRATEGY, strategy.to_owned()));
        }
        if let Some(Value::Integer(ms @ 1..=MAX_TIME_MS)) = timeout {
            all.push((config::CONSUMER_TIMEOUT_MS, ms.to_string()));
        }
        all.into_iter()
    }

    fn subject(&self) -> String {
        self.vhost.subject("queue", &self.name)
    }
}

impl QueueOptions {
    /// Takes the next argument by name, and returns whether it has an effect. The error is advice.
    fn read(&mut self, vhost: &Vhost, argument: &str, value: &Value) -> Result<bool, String> {
        let time = |min: i64| integer(value, min..=MAX_TIME_MS).map(Duration::from_millis);
        match (argument, value) {
            _ if self.is_stream && NOT_FOR_STREAMS.contains(&argument) => {
                return Err(
                    "remove it: a stream keeps its messages by x-max-age and x-max-length-bytes".into(),
                );
            }
            ("x-max-age", _) if self.is_stream => {
                let age = value.as_str().and_then(parse_age);
                self.max_age = Some(age.ok_or("use a number and Y, M, D, h, m or s, such as 7D")?);
            }
            ("x-max-length-bytes", _) => self.max_bytes = Some(integer(value, 0..=i64::MAX)?),
            ("x-message-ttl", _) => self.message_ttl = Some(time(0)?),
            ("x-expires", _) => self.expires = Some(time(1)?),
            ("x-max-length", _) => self.max_length = Some(integer(value, 0..=i64::MAX)?),
            ("x-max-priority", _) => self.max_priority = integer(value, 0..=255)? as u8,
            // NServiceBus means no limit by 100,000.
            ("x-delivery-limit", Value::Integer(..0 | 100_000)) => {}
            ("x-delivery-limit", _) => self.delivery_limit = Some(integer(value, 0..=999)? as u32 + 1),
            ("x-overflow", _) => {
                let overflow = value.as_str().and_then(Overflow::from_name);
                self.overflow = overflow.ok_or("use drop-head, reject-publish or reject-publish-dlx")?;
            }
            ("x-single-active-consumer", Value::Bool(flag)) => self.single_active_consumer = *flag,
            ("x-single-active-consumer", _) => return Err("use true or false".into()),
            ("x-dead-letter-exchange", _) => {
                let (vhost, exchange) = (vhost.clone(), short_text(value)?.to_owned());
                self.dead_letter_exchange = Some(DeadLetterExchange {
                    vhost,
                    exchange,
                    key: None,
                });
            }
            ("x-dead-letter-routing-key", _) => {
                let target = self
                    .dead_letter_exchange
                    .as_mut()
                    .ok_or("set x-dead-letter-exchange too")?;
                target.key = Some(short_text(value)?.to_owned());
            }
            ("x-consumer-timeout", Value::Integer(_)) => {}
            // RabbitMQ exports this word for a queue that was declared without a type.
            ("x-queue-type", _) if value.as_str() == Some("undefined") => return Ok(false),
            ("x-queue-type" | "x-dead-letter-strategy", _) => check_hint(argument, value)?,
            _ => return check_hint(argument, value).map(|()| false),
        }
        Ok(true)
    }

    fn configs(&self) -> impl Iterator<Item = (&'static str, String)> {
        let ttl = self
            .message_ttl
            .map(|ttl| if ttl.is_zero() { INSTANT_TTL } else { ttl });
        let all = [
            (
                config::TIME_TO_LIVE_MS,
                ttl.map(|ttl| ttl.as_millis().to_string()),
            ),
            (config::MAX_LENGTH, self.max_length.map(|max| max.to_string())),
            (config::MAX_BYTES, self.max_bytes.map(|max| max.to_string())),
            (
                config::OVERFLOW,
                (self.overflow != Overflow::DropHead).then(|| self.overflow.name().to_owned()),
            ),
            (
                config::MAX_PRIORITY,
                (self.max_priority > 0).then(|| self.max_priority.to_string()),
            ),
            (
                config::DELIVERY_LIMIT,
                self.delivery_limit.map(|max| max.to_string()),
            ),
            (
                config::DEAD_LETTER_EXCHANGE,
                self.dead_letter_exchange.as_ref().map(ToString::to_string),
            ),
        ];
        all.into_iter().filter_map(|(name, value)| Some((name, value?)))
    }
}

/// Checks an argument that sets no option. Like RabbitMQ, it passes those that it does not know.
fn check_hint(argument: &str, value: &Value) -> Result<(), String> {
    let allowed: &[&str] = match argument {
        "x-queue-type" => &["classic", "quorum", "stream"],
        "x-queue-mode" => &["default", "lazy"],
        "x-dead-letter-strategy" => &["at-most-once", "at-least-once"],
        "x-queue-leader-locator" => &["client-local", "balanced", "random", "least-leaders"],
        "x-queue-version" => return integer(value, 1..=2).map(drop),
        "x-max-in-memory-length" | "x-max-in-memory-bytes" | "x-quorum-initial-group-size" => {
            return integer(value, 0..=i64::MAX).map(drop);
        }
        _ => return Ok(()),
    };
    match value.as_str() {
        Some(word) if allowed.contains(&word) => Ok(()),
        _ => Err(format!("use one of {}", allowed.join(", "))),
    }
}

/// Parses an age as RabbitMQ's streams take it, such as `7D`. A month has 30 days.
pub fn parse_age(text: &str) -> Option<Duration> {
    const DAY: u64 = 86_400;
    let (count, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let units = [
        ("Y", 365 * DAY),
        ("M", 30 * DAY),
        ("D", DAY),
        ("h", 3600),
        ("m", 60),
        ("s", 1),
    ];
    let (_, seconds) = units.into_iter().find(|(name, _)| *name == unit)?;
    let count = count.parse::<u32>().ok().filter(|count| *count > 0)?;
    Some(Duration::from_secs(u64::from(count) * seconds).min(100 * MAX_TIME_TO_LIVE))
}

fn integer(value: &Value, range: RangeInclusive<i64>) -> Result<u64, String> {
    match value {
        Value::Integer(number) if range.contains(number) => Ok(number.unsigned_abs()),
        _ => Err(format!(
            "use an integer from {} to {}",
            range.start(),
            range.end()
        )),
    }
}

#[cfg(test)]
mod tests;

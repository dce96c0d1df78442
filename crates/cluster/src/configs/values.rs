//! Checks single configs: those of the table, and Kafka's that have no effect here.

use std::collections::BTreeMap;

use tidelog_types::setting::topic::{COMPRESSION_TYPE, SETTINGS};
use tidelog_types::{ErrorCode, Refusal};

use super::is_known;

/// Kafka configs that have no effect without a bucket, with Kafka's defaults. They cover segment
/// files, tiered storage, compression, replication throttling and timestamp validation. The last
/// two exist only in Kafka before 4.0.
pub const WITHOUT_EFFECT: &[(&str, &str)] = &[
    ("compression.gzip.level", "-1"),
    ("compression.lz4.level", "9"),
    ("compression.zstd.level", "3"),
    ("errors.deadletterqueue.group.enable", "false"),
    ("file.delete.delay.ms", "60000"),
    ("flush.messages", "9223372036854775807"),
    ("flush.ms", "9223372036854775807"),
    ("follower.replication.throttled.replicas", ""),
    ("index.interval.bytes", "4096"),
    ("leader.replication.throttled.replicas", ""),
    ("local.retention.bytes", "-2"),
    ("local.retention.ms", "-2"),
    ("max.decompressed.message.bytes", "2147483639"),
    ("message.timestamp.after.max.ms", "3600000"),
    ("message.timestamp.before.max.ms", "9223372036854775807"),
    ("preallocate", "false"),
    ("remote.copy.lag.bytes", "-1"),
    ("remote.copy.lag.ms", "0"),
    ("remote.log.copy.disable", "false"),
    ("remote.log.delete.on.disable", "false"),
    ("remote.storage.enable", "false"),
    ("segment.bytes", "1073741824"),
    ("segment.index.bytes", "10485760"),
    ("segment.jitter.ms", "0"),
    ("segment.ms", "604800000"),
    ("message.downconversion.enable", "true"),
    ("message.timestamp.difference.max.ms", "9223372036854775807"),
];

/// The subset of `WITHOUT_EFFECT` that feature level 2 already accepts.
pub(crate) const FILE_CONFIGS: [&str; 9] = [
    "file.delete.delay.ms",
    "flush.messages",
    "flush.ms",
    "index.interval.bytes",
    "preallocate",
    "segment.bytes",
    "segment.index.bytes",
    "segment.jitter.ms",
    "segment.ms",
];

/// Writes booleans as `true` and `false`. Kafka takes any case, and Python and YAML tools send
/// `True`. Call this before proposing a command: stored ones must be decided as they always were.
pub fn with_lowercase_flags(mut configs: BTreeMap<String, String>) -> BTreeMap<String, String> {
    for value in configs.values_mut() {
        if value.eq_ignore_ascii_case("true") || value.eq_ignore_ascii_case("false") {
            value.make_ascii_lowercase();
        }
    }
    configs
}

/// Validates one config. If `all` is set, accepts everything that Kafka accepts. Otherwise accepts
/// only the configs and values that are allowed at feature level 2.
pub(super) fn validate(key: &str, value: &str, all: bool) -> Result<(), Refusal> {
    let without_effect = WITHOUT_EFFECT.iter().find(|(name, _)| *name == key);
    match (key, SETTINGS.get(key)) {
        (COMPRESSION_TYPE, _) if !all => default_only(key, value, "broker-side compression"),
        (_, Some(setting)) => setting.kind.check(value).map_err(|allowed| {
            let unit = match key.rsplit('.').next() {
                Some("ms") => " (milliseconds)",
                Some("bytes") => " (bytes)",
                _ => "",
            };
            invalid(format!("{key} = {:?} is not allowed", quoted(value)))
                .with_advice(format!("use {allowed}{unit}"))
        }),
        (_, None) => match without_effect {
            Some((_, default)) if all => check_type(key, value, default),
            Some(_) if FILE_CONFIGS.contains(&key) => number_or_flag(key, value),
            _ => Err(no_config(key)),
        },
    }
}

/// Refuses an unknown config name.
pub(super) fn check_name(key: &str) -> Result<(), Refusal> {
    if is_known(key) {
        Ok(())
    } else {
        Err(no_config(key))
    }
}

/// Checks the value of a config that has no effect here: it must have the same type as Kafka's
/// default. The value is never used, so its range is not checked.
fn check_type(key: &str, value: &str, default: &str) -> Result<(), Refusal> {
    let is_replica = |text: &str| {
        let is_number = |part: &str| part.parse::<u32>().is_ok();
        text.split_once(':')
            .is_some_and(|(partition, broker)| is_number(partition) && is_number(broker))
    };
    let (fits, what) = match default {
        "" => (
            value.is_empty() || value == "*" || value.split(',').all(is_replica),
            "* or a list of partition:broker",
        ),
        "true" | "false" => (value.parse::<bool>().is_ok(), "true or false"),
        _ => (value.parse::<i64>().is_ok(), "a number"),
    };
    if fits {
        return Ok(());
    }
    Err(invalid(format!("{key} = {:?} is not {what}", quoted(value))))
}

/// Accepts any number or boolean. Tidelog versions without feature level 3 validate `FILE_CONFIGS`
/// this way.
fn number_or_flag(key: &str, value: &str) -> Result<(), Refusal> {
    if value.parse::<i64>().is_ok() || value.parse::<bool>().is_ok() {
        return Ok(());
    }
    let what = if key == "preallocate" {
        "true or false"
    } else {
        "a whole number without a unit"
    };
    Err(invalid(format!("{key} = {:?} must be {what}", quoted(value))))
}

fn no_config(key: &str) -> Refusal {
    match key {
        "partitions" | "num.partitions" => return creation_only(key, "number of partitions"),
        "replication.factor" | "default.replication.factor" => {
            return creation_only(key, "replication factor");
        }
        _ => {}
    }
    invalid(format!("{:?} is not a topic config in this version", quoted(key))).with_advice("omit it")
}

/// Refuses every value but the default, whose behaviour is the only one that is implemented.
fn default_only(key: &str, value: &str, what: &str) -> Result<(), Refusal> {
    let default = SETTINGS.default_of(key);
    if value == default {
        Ok(())
    } else {
        Err(invalid(format!(
            "{key} = {:?} is not allowed, because {what} is not supported yet",
            quoted(value)
        ))
        .with_advice(format!("omit {key}, or set it to {default}")))
    }
}

fn creation_only(key: &str, what: &str) -> Refusal {
    invalid(format!("{key} is not a topic config"))
        .with_advice(format!("the {what} can be chosen only when a topic is created"))
}

/// Truncates a refused value, so that the error message stays short.
pub(super) fn quoted(value: &str) -> String {
    value.chars().take(100).collect()
}

pub(super) fn invalid(message: String) -> Refusal {
    Refusal::new(ErrorCode::InvalidConfig, message)
}

//! Allowed values and defaults of individual configs.

use std::collections::BTreeMap;

use tidelog_types::limits::MAX_MAX_MESSAGE_BYTES;
use tidelog_types::{ErrorCode, Refusal};

use super::{
    CLEANUP_POLICY, COMPRESSION_TYPE, DELETE, DELETE_DELAY_MS, DELETE_RETENTION_MS, KEY_SCHEMA_VALIDATION,
    MAX_COMPACTION_LAG_MS, MAX_MESSAGE_BYTES, MESSAGE_ID_WINDOW_MS, MESSAGE_TIMESTAMP_TYPE,
    MIN_CLEANABLE_DIRTY_RATIO, MIN_COMPACTION_LAG_MS, MIN_INSYNC_REPLICAS, POLICIES, RETENTION_BYTES,
    RETENTION_MS, UNCLEAN_LEADER_ELECTION, UNLIMITED, VALUE_SCHEMA_VALIDATION, is_known,
};

/// Kafka configs that have no effect here, with Kafka's defaults. They cover segment files, tiered
/// storage, compression, replication throttling and timestamp validation. The last two exist only
/// in Kafka before 4.0.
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

/// Compression types that Kafka's brokers accept. Tidelog stores records as the producer sent them.
const COMPRESSIONS: &[&str] = &["producer", "uncompressed", "gzip", "snappy", "lz4", "zstd"];
/// Maximum time for which a deleted topic can be restored: thirty days. A deleted topic uses disk
/// space until it is purged.
const MAX_DELETE_DELAY_MS: u32 = 30 * 24 * 60 * 60 * 1000;
/// Maximum time for which a leader remembers a message id: one hour.
const MAX_MESSAGE_ID_WINDOW_MS: u32 = 60 * 60 * 1000;
/// Default time for which tombstones are kept (`delete.retention.ms`): one day.
const DEFAULT_DELETE_RETENTION_MS: &str = "86400000";
/// Default of `max.compaction.lag.ms`: no limit.
const DEFAULT_MAX_COMPACTION_LAG_MS: &str = "9223372036854775807";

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
    match key {
        MAX_MESSAGE_BYTES => in_range(key, value, 1, MAX_MAX_MESSAGE_BYTES),
        DELETE_DELAY_MS => in_range(key, value, 0, MAX_DELETE_DELAY_MS),
        MESSAGE_ID_WINDOW_MS => in_range(key, value, 0, MAX_MESSAGE_ID_WINDOW_MS),
        MIN_INSYNC_REPLICAS => in_range(key, value, 1, i16::MAX as u32),
        UNCLEAN_LEADER_ELECTION => one_of(key, value, &["true", "false"]),
        KEY_SCHEMA_VALIDATION | VALUE_SCHEMA_VALIDATION => {
            one_of(key, value, &["none", "id", "record", "json"])
        }
        CLEANUP_POLICY => one_of(key, value, POLICIES),
        MESSAGE_TIMESTAMP_TYPE => honoured_only(key, value, "timestamping at log append time"),
        COMPRESSION_TYPE if all => one_of(key, value, COMPRESSIONS),
        COMPRESSION_TYPE => honoured_only(key, value, "broker-side compression"),
        RETENTION_MS => limit(key, value, "milliseconds"),
        RETENTION_BYTES => limit(key, value, "bytes"),
        MIN_CLEANABLE_DIRTY_RATIO => share(key, value),
        DELETE_RETENTION_MS | MIN_COMPACTION_LAG_MS => in_range(key, value, 0, u32::MAX),
        MAX_COMPACTION_LAG_MS => in_range(key, value, 1, i64::MAX.unsigned_abs()),
        _ => match without_effect {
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
    invalid(format!(
        "{:?} is not a topic config in this version; omit it",
        quoted(key)
    ))
}

fn in_range(key: &str, value: &str, min: u64, max: impl Into<u64>) -> Result<(), Refusal> {
    let max = max.into();
    let fits = value
        .parse::<u64>()
        .is_ok_and(|number| (min..=max).contains(&number));
    if fits {
        Ok(())
    } else {
        Err(invalid(format!(
            "{key} = {:?} is not allowed; use a number from {min} to {max}",
            quoted(value)
        )))
    }
}

fn share(key: &str, value: &str) -> Result<(), Refusal> {
    if value
        .parse::<f64>()
        .is_ok_and(|share| (0.0..=1.0).contains(&share))
    {
        Ok(())
    } else {
        Err(invalid(format!(
            "{key} = {:?} is not a number from 0 to 1",
            quoted(value)
        )))
    }
}

fn limit(key: &str, value: &str, unit: &str) -> Result<(), Refusal> {
    let is_limit = value.parse::<i64>().is_ok_and(|number| number >= 0);
    if is_limit || value == UNLIMITED {
        Ok(())
    } else {
        Err(invalid(format!(
            "{key} = {:?} must be a number of {unit} from 0 to {}, or {UNLIMITED} for no limit",
            quoted(value),
            i64::MAX
        )))
    }
}

fn one_of(key: &str, value: &str, allowed: &[&str]) -> Result<(), Refusal> {
    if allowed.contains(&value) {
        Ok(())
    } else {
        Err(invalid(format!(
            "{key} = {:?} must be one of {}",
            quoted(value),
            allowed
                .iter()
                .map(|one| format!("{one:?}"))
                .collect::<Vec<_>>()
                .join(", ")
        )))
    }
}

/// Returns the default value of a config. For some configs only the default behaviour is
/// implemented, so the default is also the only accepted value.
pub(super) fn honoured_value(key: &str) -> Option<&'static str> {
    match key {
        CLEANUP_POLICY => Some(DELETE),
        MIN_CLEANABLE_DIRTY_RATIO => Some("0.5"),
        MIN_COMPACTION_LAG_MS | MESSAGE_ID_WINDOW_MS => Some("0"),
        MAX_COMPACTION_LAG_MS => Some(DEFAULT_MAX_COMPACTION_LAG_MS),
        DELETE_RETENTION_MS => Some(DEFAULT_DELETE_RETENTION_MS),
        KEY_SCHEMA_VALIDATION | VALUE_SCHEMA_VALIDATION => Some("none"),
        COMPRESSION_TYPE => Some("producer"),
        MESSAGE_TIMESTAMP_TYPE => Some("CreateTime"),
        RETENTION_BYTES | RETENTION_MS => Some(UNLIMITED),
        _ => None,
    }
}

fn honoured_only(key: &str, value: &str, what: &str) -> Result<(), Refusal> {
    let honoured = honoured_value(key).unwrap_or_default();
    if value == honoured {
        Ok(())
    } else {
        Err(invalid(format!(
            "{key} = {:?} is not allowed, because {what} is not supported yet; omit {key}, or set it to \
             {honoured}",
            quoted(value)
        )))
    }
}

fn creation_only(key: &str, what: &str) -> Refusal {
    invalid(format!(
        "{key} is not a topic config; the {what} can be chosen only when a topic is created"
    ))
}

/// Truncates a refused value, so that the error message stays short.
pub(super) fn quoted(value: &str) -> String {
    value.chars().take(100).collect()
}

pub(super) fn invalid(message: String) -> Refusal {
    Refusal::new(ErrorCode::InvalidConfig, message)
}

//! Describes a topic's retention in words.

use indicatif::BinaryBytes;
use tidelog_client::admin::TopicConfig;

/// Units of time in milliseconds, longest first.
const UNITS: [(&str, u64); 5] = [
    ("day", 24 * 60 * 60 * 1000),
    ("hour", 60 * 60 * 1000),
    ("minute", 60 * 1000),
    ("second", 1000),
    ("millisecond", 1),
];

/// Describes the effective retention, such as "7 days", "10 GiB a partition" or "for ever". Returns
/// "-" if the broker did not report the configs.
pub(super) fn kept(configs: &[TopicConfig]) -> String {
    let value = |name: &str| {
        let config = configs.iter().find(|config| config.name == name)?;
        Some(config.value.as_str())
    };
    let (Some(ms), Some(bytes)) = (value("retention.ms"), value("retention.bytes")) else {
        return "-".to_owned();
    };
    let policy = value("cleanup.policy").unwrap_or("delete");
    let is_compacted = policy.contains("compact");
    // Retention limits can be set without the `delete` policy, but then have no effect.
    let (ms, bytes) = if policy.contains("delete") {
        (ms, bytes)
    } else {
        ("-1", "-1")
    };
    // The value -1 means no limit. It fails to parse as an unsigned number, which yields `None`.
    let limits = [
        ms.parse().ok().map(time),
        bytes
            .parse()
            .ok()
            .map(|bytes| format!("{} a partition", BinaryBytes(bytes))),
    ];
    let limits: Vec<String> = limits.into_iter().flatten().collect();
    match (is_compacted, limits.is_empty()) {
        (false, true) => "for ever".to_owned(),
        (false, false) => limits.join(", at most "),
        (true, true) => "newest of each key".to_owned(),
        (true, false) => format!("newest of each key, {}", limits.join(", at most ")),
    }
}

/// Formats a duration in the longest unit that gives a whole number.
fn time(ms: u64) -> String {
    let fits = |(_, unit): &&(&str, u64)| ms >= *unit && ms.is_multiple_of(*unit);
    let (name, unit) = UNITS.iter().find(fits).unwrap_or(&("second", 1000));
    let count = ms / unit;
    let plural = if count == 1 { "" } else { "s" };
    format!("{count} {name}{plural}")
}

#[cfg(test)]
mod tests {
    use tidelog_client::admin::ConfigSource;

    use super::*;

    fn of(ms: &str, bytes: &str, policy: &str) -> String {
        let config = |name: &str, value: &str| TopicConfig {
            name: name.to_owned(),
            value: value.to_owned(),
            source: ConfigSource::Topic,
        };
        kept(&[
            config("retention.ms", ms),
            config("retention.bytes", bytes),
            config("cleanup.policy", policy),
        ])
    }

    #[test]
    fn retention_is_described_in_natural_units() {
        assert_eq!(of("-1", "-1", "delete"), "for ever");
        assert_eq!(of("604800000", "-1", "delete"), "7 days");
        assert_eq!(of("3600000", "-1", "delete"), "1 hour");
        assert_eq!(of("90000", "-1", "delete"), "90 seconds");
        assert_eq!(of("1500", "-1", "delete"), "1500 milliseconds");
        assert_eq!(of("0", "-1", "delete"), "0 seconds");
        assert_eq!(of("-1", "10737418240", "delete"), "10.00 GiB a partition");
        assert_eq!(
            of("86400000", "1048576", "delete"),
            "1 day, at most 1.00 MiB a partition"
        );
        assert_eq!(of("-1", "-1", "compact"), "newest of each key");
        assert_eq!(
            of("86400000", "-1", "compact,delete"),
            "newest of each key, 1 day"
        );
        assert_eq!(kept(&[]), "-", "an older broker does not tell");
    }
}

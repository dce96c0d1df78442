//! Parses topic configs with units, and finds configs that have no effect.

use tidelog_broker_server::has_no_effect;
use tidelog_client::Admin;
use tidelog_client::admin::{ConfigSource, TopicDescription};
use tidelog_cluster::configs::bucket::needs_bucket;
use tidelog_toolkit::admin::AdminExt as _;
use tidelog_toolkit::units::without_unit;

use crate::commands::cluster::status::figures;

/// Parses NAME=VALUE and converts units: `retention.ms=7d` becomes 604800000, and
/// `max.message.bytes=4MiB` 4194304. A value without a unit is left unchanged.
pub(crate) fn name_and_value(text: &str) -> Result<(String, String), String> {
    let (name, value) = text
        .split_once('=')
        .map(|(name, value)| (name.trim(), value))
        .filter(|(name, _)| !name.is_empty())
        .ok_or_else(|| format!("{text:?} is not in the form NAME=VALUE"))?;
    Ok((name.to_owned(), without_unit(name, value)))
}

/// Returns the config names in `names` that have no effect under the given `cleanup.policy`.
pub(super) fn without_effect<'a>(
    names: impl IntoIterator<Item = &'a str>,
    cleanup_policy: &str,
    has_bucket: bool,
) -> Vec<&'a str> {
    let names = names
        .into_iter()
        .filter(|name| !(has_bucket && needs_bucket(name)));
    names.filter(|name| has_no_effect(name, cleanup_policy)).collect()
}

/// True if one of `names` needs a bucket, and the cluster has one. Not every user may ask the
/// brokers, so the defaults among the topic's configs count too.
pub(super) async fn finds_bucket(admin: &Admin, topic: &str, mut names: impl Iterator<Item = &str>) -> bool {
    if !names.any(needs_bucket) {
        return false;
    }
    let reports = async { figures(admin, &admin.tools().describe_cluster().await?).await };
    match reports.await {
        Ok(reports) if !reports.is_empty() => reports.values().any(|report| report.bucket.is_some()),
        _ => admin
            .describe_topic_with_tiers(topic)
            .await
            .is_ok_and(|(topic, tiers)| !tiers.is_empty() || has_bucket_defaults(&topic)),
    }
}

fn has_bucket_defaults(topic: &TopicDescription) -> bool {
    let mut configs = topic.effective_configs.iter();
    configs.any(|config| config.source == ConfigSource::Default && needs_bucket(&config.name))
}

/// Formats a note that lists the configs that have no effect, to be appended to a result message.
/// Returns an empty string if there are none.
pub(super) fn no_effect_note(without_effect: &[&str]) -> String {
    match without_effect {
        [] => String::new(),
        names => format!(
            "; these configs have no effect on this topic: {}",
            names.join(", ")
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_config_is_a_name_and_a_value() {
        let read = |text| name_and_value(text).map(|(name, value)| format!("{name} {value}"));
        for (written, means) in [
            ("a.b=c=d", "a.b c=d"),
            ("retention.ms=1d", "retention.ms 86400000"),
            ("retention.ms=1h 30m", "retention.ms 5400000"),
            ("retention.ms=2w", "retention.ms 1209600000"),
            ("retention.ms=-1", "retention.ms -1"),
            ("retention.ms=1000", "retention.ms 1000"),
            ("max.message.bytes=4MiB", "max.message.bytes 4194304"),
            ("retention.bytes=10 GB", "retention.bytes 10000000000"),
            ("retention.bytes=-1", "retention.bytes -1"),
            // Invalid values are passed through unchanged, for the broker to reject.
            ("retention.ms=soon", "retention.ms soon"),
            ("retention.ms=-1d", "retention.ms -1d"),
            ("max.message.bytes=4 loaves", "max.message.bytes 4 loaves"),
            ("min.insync.replicas=2", "min.insync.replicas 2"),
        ] {
            assert_eq!(read(written), Ok(means.to_owned()), "{written}");
        }
        assert!(read("retention.ms").is_err() && read("=1").is_err());
    }

    #[test]
    fn configs_without_effect_are_listed() {
        let names = ["segment.bytes", "retention.ms", "max.message.bytes"];
        assert_eq!(without_effect(names, "delete", false), ["segment.bytes"]);
        assert_eq!(
            without_effect(
                ["segment.bytes", "local.retention.ms", "flush.ms"],
                "delete",
                true
            ),
            ["flush.ms"]
        );
        let idle = without_effect(names, "compact", false);
        assert_eq!(
            no_effect_note(&idle),
            "; these configs have no effect on this topic: segment.bytes, retention.ms"
        );
        assert_eq!(no_effect_note(&[]), "");
    }
}

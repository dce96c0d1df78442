//! The figures of consumer groups. Those that `kafka_exporter` has too take its names.
//!
//! Groups and partitions come and go, so the series are rebuilt for each scrape. Each coordinator
//! reports only its own groups, so every group appears once across all brokers.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;

use prometheus_client::encoding::text::encode_registry;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use tidelog_group::positions::Position;
use tidelog_group::progress::{GroupPositions, Logs, TopicPositions, TopicReport};
use tidelog_types::{GroupId, RetentionRisk, TopicName};

use super::Detail;

/// Maximum number of (group, partition) pairs reported per scrape. A group without partitions
/// counts as one pair. Pairs beyond the limit are counted in
/// `tidelog_consumergroup_partitions_left_out`.
const MAX_PARTITIONS: usize = 10_000;

pub(super) type Labels = Vec<(&'static str, String)>;
pub(super) type Series = Family<Labels, Gauge<u64, AtomicU64>>;

/// The name, the help text and the value of a gauge for each group and topic.
type Figure = (&'static str, &'static str, fn(&TopicReport, i64) -> Option<u64>);

const FIGURES: [Figure; 9] = [
    (
        "lag_sum",
        "Lag of a consumer group in a topic, in records",
        |report, _| Some(report.lag.lag).filter(|lag| *lag > 0 || report.progress.unknown_partitions == 0),
    ),
    (
        "lag_unknown_partitions",
        "Partitions of a topic that a consumer group's lag leaves out, because their leader did not respond",
        |report, _| Some(report.progress.unknown_partitions.into()),
    ),
    (
        "lost_records",
        "Records of a topic that were deleted before a consumer group had read them",
        |report, _| Some(report.lag.lost),
    ),
    (
        "offsets_beyond_end",
        "Partitions of a topic in which a consumer group's offset lies beyond the end of the log",
        |report, _| Some(report.lag.beyond_end.into()),
    ),
    (
        "oldest_record_age_seconds",
        "Time since the append of the oldest record of a topic that a consumer group has not committed",
        |report, now_ms| match &report.progress.oldest {
            Some(oldest) => Some(seconds(now_ms - oldest.appended_ms)),
            None => (report.lag.lag == 0 && report.progress.unknown_partitions == 0).then_some(0),
        },
    ),
    (
        "last_progress_timestamp_seconds",
        "Time at which a commit last changed an offset of a consumer group in a topic",
        |report, _| report.progress.moved_ms.map(seconds),
    ),
    (
        "last_loss_timestamp_seconds",
        "Time at which a consumer group last skipped records of a topic that no user had given up, or 0",
        |report, _| Some(seconds(report.progress.lost_ms.unwrap_or(0))),
    ),
    (
        "stuck",
        "1 if a consumer group runs, and its oldest record of a topic is over 15 minutes old and gets no younger",
        |report, _| Some(report.progress.is_stuck.into()),
    ),
    (
        "at_risk",
        "1 if retention may soon delete records of a topic that a consumer group has not read",
        |report, _| {
            Some(
                report
                    .progress
                    .risk
                    .is_some_and(|risk| risk != RetentionRisk::Unused)
                    .into(),
            )
        },
    ),
];

/// The figures of the groups that a broker coordinates, as of one round.
#[derive(Debug, Default)]
pub struct GroupStats {
    groups: BTreeMap<GroupId, (GroupPositions, Vec<TopicReport>)>,
    /// The groups whose partitions fit within `MAX_PARTITIONS`.
    exposed: Vec<GroupId>,
    /// Number of (group, partition) pairs omitted because `MAX_PARTITIONS` was reached.
    left_out: usize,
    logs: Logs,
    now_ms: i64,
}

impl GroupStats {
    /// Takes one list of reports for each group. The groups that were used last get their series
    /// first, so that abandoned groups cannot hide them.
    pub fn new(groups: Vec<GroupPositions>, reports: Vec<Vec<TopicReport>>, logs: Logs, now_ms: i64) -> Self {
        let mut by_use: Vec<_> = groups.iter().collect();
        by_use.sort_by_cached_key(|group| {
            let committed_ms = group.topics.iter().filter_map(|topic| topic.committed_ms).max();
            std::cmp::Reverse((group.members > 0, committed_ms))
        });
        let (mut exposed, mut room, mut left_out) = (Vec::new(), MAX_PARTITIONS, 0);
        for group in by_use {
            let pairs = group.partitions().count();
            match room.checked_sub(pairs.max(1)) {
                Some(rest) => {
                    room = rest;
                    exposed.push(group.group.clone());
                }
                None => left_out += pairs,
            }
        }
        let both = groups.into_iter().zip(reports);
        Self {
            groups: both.map(|both| (both.0.group.clone(), both)).collect(),
            exposed,
            left_out,
            logs,
            now_ms,
        }
    }

    /// Returns a group's report for each of its topics.
    pub fn topics_of(&self, group: &GroupId) -> impl Iterator<Item = (&TopicName, &TopicReport)> {
        self.pairs(group).map(|(topic, report)| (&topic.name, report))
    }

    fn pairs(&self, group: &GroupId) -> impl Iterator<Item = (&TopicPositions, &TopicReport)> + use<'_> {
        let found = self.groups.get(group).into_iter();
        found.flat_map(|(positions, reports)| positions.topics.iter().zip(reports))
    }

    fn exposed(&self) -> impl Iterator<Item = (&GroupId, &TopicPositions, &TopicReport)> {
        let groups = self.exposed.iter();
        groups.flat_map(|group| {
            self.pairs(group)
                .map(move |(topic, report)| (group, topic, report))
        })
    }

    /// Returns the known lag of the groups that have series, by topic.
    pub fn lags(&self) -> impl Iterator<Item = (&GroupId, &TopicName, u64)> {
        self.exposed()
            .map(|(group, topic, report)| (group, &topic.name, report.lag.lag))
    }

    /// Renders the metrics as text, without the EOF marker.
    pub fn expose(&self, detail: Detail) -> String {
        let mut registry = Registry::with_prefix("tidelog");
        self.register_sums(&mut registry);
        if detail == Detail::Partitions {
            self.register_partitions(&mut registry);
        }
        let mut text = String::new();
        encode_registry(&mut text, &registry).expect("writing to a String cannot fail");
        text
    }

    fn register_sums(&self, registry: &mut Registry) {
        let members = series(registry, "consumergroup_members", "Members of a consumer group");
        for group in &self.exposed {
            set(&members, vec![label(group)], self.groups[group].0.members as u64);
        }
        for (name, help, value) in FIGURES {
            let gauges = series(registry, &format!("consumergroup_{name}"), help);
            for (group, topic, report) in self.exposed() {
                if let Some(value) = value(report, self.now_ms) {
                    set(&gauges, of_topic(group, topic), value);
                }
            }
        }
        let skipped = Family::<Labels, Counter>::default();
        for (group, topic, report) in self.exposed() {
            for (reason, count) in report.progress.skipped.counts() {
                let labels = [of_topic(group, topic), vec![("reason", reason.name().to_owned())]].concat();
                skipped.get_or_create(&labels).inc_by(count);
            }
        }
        registry.register(
            "consumergroup_skipped_records",
            "Offsets of a topic that a consumer group has skipped",
            skipped,
        );
        let left_out = Gauge::<u64, AtomicU64>::default();
        left_out.set(self.left_out as u64);
        registry.register(
            "consumergroup_partitions_left_out",
            "Consumer group partitions omitted from these metrics because of the size limit",
            left_out,
        );
    }

    fn register_partitions(&self, registry: &mut Registry) {
        let offsets = series(
            registry,
            "consumergroup_current_offset",
            "The offset that a consumer group committed",
        );
        let lags = series(
            registry,
            "consumergroup_lag",
            "Lag of a consumer group in a partition, in records",
        );
        let ends = series(
            registry,
            "topic_partition_current_offset",
            "High watermark of a partition that a consumer group reads",
        );
        for (group, topic, _) in self.exposed() {
            for one in &topic.partitions {
                let place = vec![
                    ("topic", topic.name.to_string()),
                    ("partition", one.id.partition.to_string()),
                ];
                let labels = [vec![label(group)], place.clone()].concat();
                if one.position != Position::Unknown {
                    set(
                        &offsets,
                        labels.clone(),
                        one.position.offset().map_or(0, |offset| offset.0),
                    );
                }
                if let Some(log) = self.logs.get(&one.id) {
                    set(&lags, labels, one.lag(log).lag);
                    set(&ends, place, log.readable.end.0);
                }
            }
        }
    }
}

pub(super) fn series(registry: &mut Registry, name: &str, help: &str) -> Series {
    let series = Series::default();
    registry.register(name, help, series.clone());
    series
}

pub(super) fn set(series: &Series, labels: Labels, value: u64) {
    series.get_or_create(&labels).set(value);
}

fn seconds(ms: i64) -> u64 {
    ms.max(0).unsigned_abs() / 1000
}

fn label(group: &GroupId) -> (&'static str, String) {
    ("consumergroup", group.to_string())
}

fn of_topic(group: &GroupId, topic: &TopicPositions) -> Labels {
    vec![label(group), ("topic", topic.name.to_string())]
}

#[cfg(test)]
mod tests;

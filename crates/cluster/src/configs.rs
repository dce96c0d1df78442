//! Topic configs by Kafka's names: their typed values, and the rules between them.
//!
//! Kafka applications set any config that a Kafka broker accepts. So all of those are accepted,
//! stored and shown, and configs without effect here are reported as such.

use std::collections::BTreeMap;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

pub use tidelog_types::setting::topic::*;
use tidelog_types::{ErrorCode, LeaderEpoch, RecordPart, Refusal, SchemaValidation};

pub use self::former::{FormerQueues, FormerSource};
pub use self::mirrored::MirrorMark;
pub(crate) use self::values::FILE_CONFIGS;
pub use self::values::{WITHOUT_EFFECT, with_lowercase_flags};
use self::values::{check_name, invalid, quoted, validate};
use crate::ids::FeatureLevel;

pub mod bucket;
mod former;
mod mirrored;
mod values;

/// Values of `cleanup.policy`, which decides what happens to old records.
const DELETE: &str = "delete";
const COMPACT: &str = "compact";
pub(crate) const LOG_APPEND_TIME: &str = "LogAppendTime";
/// First feature level that accepts every config that Kafka's brokers accept.
const ALL_CONFIGS_LEVEL: FeatureLevel = FeatureLevel(3);
/// The feature level from which a topic records whether a user set its `retention.ms`.
const CHOSEN_RETENTION_LEVEL: FeatureLevel = FeatureLevel(4);
/// First feature level that limits the size of a topic's configs.
const LIMITED_SIZE_LEVEL: FeatureLevel = FeatureLevel(6);
/// Pairs of a config and a cleanup policy. The config takes effect only if `cleanup.policy`
/// includes that policy.
const POLICY_CONFIGS: [(&str, &str); 6] = [
    (DELETE_RETENTION_MS, COMPACT),
    (RETENTION_BYTES, DELETE),
    (RETENTION_MS, DELETE),
    (MIN_CLEANABLE_DIRTY_RATIO, COMPACT),
    (MIN_COMPACTION_LAG_MS, COMPACT),
    (MAX_COMPACTION_LAG_MS, COMPACT),
];

/// Value of `retention.ms` and `retention.bytes` that means no limit.
pub const UNLIMITED: &str = "-1";

/// Maximum number of configs that a topic may set. Larger than the number of known names.
const MAX_CONFIGS: usize = 64;

/// Returns the `retention.ms` that is written into a topic's configs at its creation. An older
/// topic without this config keeps all records.
pub fn new_topic_retention_ms() -> i64 {
    SETTINGS
        .initial_of(RETENTION_MS)
        .parse()
        .expect("the table's retention is a number")
}

/// Maximum size of a topic's configs from level 6, names and values together, in bytes.
const MAX_CONFIGS_BYTES: usize = 4096;

fn size_bytes(configs: &BTreeMap<String, String>) -> usize {
    configs.iter().map(|(name, value)| name.len() + value.len()).sum()
}

/// True if the config's value is a comma-separated list.
pub fn is_list(name: &str) -> bool {
    name == CLEANUP_POLICY || name.ends_with(".throttled.replicas")
}

/// True if the config has no effect on a topic with this `cleanup.policy`.
pub fn has_no_effect(name: &str, cleanup_policy: &str) -> bool {
    let is_idle = |(key, word): &(&str, &str)| *key == name && !cleanup_policy.contains(word);
    name == COMPRESSION_TYPE
        || WITHOUT_EFFECT.iter().any(|(known, _)| *known == name)
        || POLICY_CONFIGS.iter().any(is_idle)
}

/// True if `key` is a config that a topic may set.
pub fn is_known(key: &str) -> bool {
    NAMES.contains(&key) || WITHOUT_EFFECT.iter().any(|(known, _)| *known == key)
}

/// A topic's configs: the overrides, which are valid by construction, and defaults for the rest.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicConfigs {
    set: BTreeMap<String, String>,
    /// True if a user set `retention.ms` at feature level 4 or later. Otherwise seven days in `set`
    /// count as the default of new topics.
    is_retention_chosen: bool,
    was_held: bool,
    former_queues: FormerQueues,
    renamed_ms: Option<i64>,
    first_epoch: LeaderEpoch,
    /// It is not in `set`, because Kafka's AlterConfigs would remove it by omission.
    mirror: Option<Arc<MirrorMark>>,
    produce: ProduceConfigs,
}

/// The values that every produce request reads. They are parsed once.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
struct ProduceConfigs {
    max_message_bytes: u32,
    message_id_window_ms: i64,
    key_validation: SchemaValidation,
    value_validation: SchemaValidation,
    is_compacted: bool,
    has_append_time: bool,
}

/// The effective value of a config for a topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EffectiveConfig {
    pub name: &'static str,
    pub value: String,
    /// True if the topic does not override the config.
    pub is_default: bool,
}

impl Default for TopicConfigs {
    fn default() -> Self {
        Self::trusted(BTreeMap::new())
    }
}

impl TopicConfigs {
    /// Validates the configs to set, for a cluster at feature level `level`. `internal` is true for
    /// the cluster's own topics.
    pub fn validated(
        set: BTreeMap<String, String>,
        internal: bool,
        level: FeatureLevel,
    ) -> Result<Self, Refusal> {
        Self::validated_within(set, MAX_CONFIGS_BYTES, internal, level)
    }

    fn validated_within(
        set: BTreeMap<String, String>,
        max_bytes: usize,
        internal: bool,
        level: FeatureLevel,
    ) -> Result<Self, Refusal> {
        if level >= LIMITED_SIZE_LEVEL && size_bytes(&set) > max_bytes {
            let text = format!(
                "the topic's configs have {} bytes, but the maximum is {MAX_CONFIGS_BYTES}",
                size_bytes(&set)
            );
            return Err(
                invalid(text).with_advice("leave out the lists of throttled replicas, which have no effect")
            );
        }
        if set.len() > MAX_CONFIGS {
            return Err(invalid(format!(
                "too many configs: got {}, the maximum is {MAX_CONFIGS}",
                set.len()
            )));
        }
        for (key, value) in &set {
            validate(key, value, level >= ALL_CONFIGS_LEVEL)?;
        }
        let is_retention_chosen = level >= CHOSEN_RETENTION_LEVEL && set.contains_key(RETENTION_MS);
        let configs = Self::trusted(set).with_chosen_retention(is_retention_chosen);
        if !internal {
            if level < ALL_CONFIGS_LEVEL {
                configs.check_policy()?;
            }
            configs.check_lags()?;
        }
        Ok(configs)
    }

    /// Refuses a maximum compaction lag that is below the time for which compaction must wait.
    fn check_lags(&self) -> Result<(), Refusal> {
        let Some(max) = self.max_compaction_lag_ms() else {
            return Ok(());
        };
        for name in [MIN_COMPACTION_LAG_MS, MESSAGE_ID_WINDOW_MS] {
            if let Some(min) = self.limit(name).filter(|min| max < *min) {
                return Err(invalid(format!(
                    "{MAX_COMPACTION_LAG_MS} = {max} must not be less than {name} = {min}"
                )));
            }
        }
        Ok(())
    }

    /// Refuses configs that have no effect under the topic's cleanup policy, as Tidelog versions
    /// without feature level 3 do.
    fn check_policy(&self) -> Result<(), Refusal> {
        let Some((key, policy)) = self.without_effect().next() else {
            return Ok(());
        };
        Err(invalid(format!(
            "{key} = {} has no effect while {CLEANUP_POLICY} = {}",
            self.set[key],
            self.cleanup_policy()
        ))
        .with_advice(format!(
            "omit {key}, or set {CLEANUP_POLICY} to {policy} or to compact,delete"
        )))
    }

    /// Returns the overrides that have no effect under the topic's cleanup policy, each paired with
    /// the policy under which it would take effect.
    fn without_effect(&self) -> impl Iterator<Item = (&'static str, &'static str)> {
        let is_idle = |(key, policy): &(&str, &str)| {
            self.text(key) != SETTINGS.default_of(key) && !self.cleans_up_by(policy)
        };
        POLICY_CONFIGS.into_iter().filter(is_idle)
    }

    /// Sets `retention.ms` to seven days if that config is unset and the cleanup policy includes
    /// `delete`. Used for new topics.
    #[must_use]
    pub fn with_default_retention(mut self) -> Self {
        if self.expires() {
            let week = || new_topic_retention_ms().to_string();
            self.set.entry(RETENTION_MS.to_owned()).or_insert_with(week);
        }
        self
    }

    /// Returns these configs with `set` applied and `remove` reset to the defaults.
    ///
    /// - Removing an unknown config is refused, unless the topic has that config set. A newer
    ///   Tidelog version may have accepted it.
    /// - If the change adds `delete` to the cleanup policy and `retention.ms` is unset, the topic
    ///   gets the default retention of a new topic. From feature level 4 on, so does a topic whose
    ///   `retention.ms` is removed.
    /// - Below feature level 3, changing `cleanup.policy` drops the configs that apply only to the
    ///   old policy.
    pub fn altered(
        &self,
        set: &BTreeMap<String, String>,
        remove: &[String],
        level: FeatureLevel,
    ) -> Result<Self, Refusal> {
        let mut changed = self.set.clone();
        for key in remove {
            if set.contains_key(key) {
                let text = format!(
                    "config {:?} cannot be both set and deleted in one request",
                    quoted(key)
                );
                return Err(Refusal::new(ErrorCode::InvalidRequest, text));
            }
            if changed.remove(key).is_none() {
                check_name(key)?;
            }
        }
        changed.extend(set.clone());
        let mut changed = Self::trusted(changed);
        if level < ALL_CONFIGS_LEVEL && changed.cleanup_policy() != self.cleanup_policy() {
            let idle: Vec<_> = changed.without_effect().map(|(key, _)| key).collect();
            changed
                .set
                .retain(|key, _| set.contains_key(key) || !idle.contains(&key.as_str()));
        }
        let removes_retention = remove.iter().any(|key| key == RETENTION_MS);
        let records_choice = level >= CHOSEN_RETENTION_LEVEL;
        if (removes_retention && records_choice) || (!removes_retention && !self.expires()) {
            changed = changed.with_default_retention();
        }
        let is_chosen = set.contains_key(RETENTION_MS) || (self.is_retention_chosen && !removes_retention);
        // An earlier version may have stored more.
        let max_bytes = match size_bytes(&self.set) {
            ..=MAX_CONFIGS_BYTES => MAX_CONFIGS_BYTES,
            more => more + size_bytes(set).min(MAX_CONFIGS_BYTES / 4),
        };
        let changed =
            Self::validated_within(changed.set, max_bytes, false, level)?.with_mirror(self.mirror.clone());
        let kept_ms = |own: &Self| own.retention_ms().unwrap_or(i64::MAX);
        let was_held = self.was_held && kept_ms(&changed) >= kept_ms(self);
        Ok(changed
            .with_chosen_retention(is_chosen && records_choice)
            .with_former_hold(was_held)
            .with_former_queues(self.former_queues.clone())
            .with_renamed_ms(self.renamed_ms)
            .with_first_epoch(self.first_epoch))
    }

    /// Refuses a `min.insync.replicas` override above the replication factor, which no `acks=all`
    /// produce could ever satisfy.
    pub fn check_replicas(&self, replication_factor: u32) -> Result<(), Refusal> {
        match self.number(MIN_INSYNC_REPLICAS) {
            Some(minimum) if minimum > replication_factor => Err(invalid(format!(
                "{MIN_INSYNC_REPLICAS} = {minimum} exceeds the topic's replication factor of \
                 {replication_factor}"
            ))
            .with_advice(format!(
                "choose 1 to {replication_factor}, or create a topic with more replicas"
            ))),
            _ => Ok(()),
        }
    }

    /// Wraps configs without validating them again. Used for configs that are read from disk, or
    /// from a metadata log written by a broker that knows more configs than this one.
    pub fn trusted(set: BTreeMap<String, String>) -> Self {
        let mut configs = Self {
            set,
            is_retention_chosen: false,
            was_held: false,
            former_queues: FormerQueues::default(),
            renamed_ms: None,
            first_epoch: LeaderEpoch(0),
            mirror: None,
            produce: ProduceConfigs::default(),
        };
        configs.produce = ProduceConfigs {
            max_message_bytes: configs.value(MAX_MESSAGE_BYTES),
            message_id_window_ms: configs.limit(MESSAGE_ID_WINDOW_MS).unwrap_or_default(),
            key_validation: configs.value(KEY_SCHEMA_VALIDATION),
            value_validation: configs.value(VALUE_SCHEMA_VALIDATION),
            is_compacted: configs.cleans_up_by(COMPACT),
            has_append_time: configs.text(MESSAGE_TIMESTAMP_TYPE) == LOG_APPEND_TIME,
        };
        configs
    }

    /// Records whether a user set `retention.ms`.
    #[must_use]
    pub const fn with_chosen_retention(mut self, is_chosen: bool) -> Self {
        self.is_retention_chosen = is_chosen;
        self
    }

    #[must_use]
    pub fn with_former_queues(self, former_queues: FormerQueues) -> Self {
        Self {
            former_queues,
            ..self
        }
    }

    pub const fn former_queues(&self) -> &FormerQueues {
        &self.former_queues
    }

    #[must_use]
    pub const fn with_former_hold(mut self, was_held: bool) -> Self {
        self.was_held = was_held;
        self
    }

    /// True if the topic's own queue held its retention and is deleted. A lower `retention.ms` ends
    /// this.
    pub const fn was_held(&self) -> bool {
        self.was_held
    }

    #[must_use]
    pub const fn with_renamed_ms(mut self, renamed_ms: Option<i64>) -> Self {
        self.renamed_ms = renamed_ms;
        self
    }

    /// Returns when the topic lost its previous name, if it was restored under another.
    pub const fn renamed_ms(&self) -> Option<i64> {
        self.renamed_ms
    }

    #[must_use]
    pub const fn with_first_epoch(mut self, first_epoch: LeaderEpoch) -> Self {
        self.first_epoch = first_epoch;
        self
    }

    /// Returns the leader epoch in which the topic's partitions began. A lower one belongs to an
    /// earlier topic.
    pub const fn first_epoch(&self) -> LeaderEpoch {
        self.first_epoch
    }

    #[must_use]
    pub fn with_mirror(mut self, mirror: Option<Arc<MirrorMark>>) -> Self {
        self.mirror = mirror;
        self
    }

    /// Returns the mark of a topic that a mirror has created, even if it is promoted.
    pub const fn mirror_mark(&self) -> Option<&Arc<MirrorMark>> {
        self.mirror.as_ref()
    }

    /// Returns the name of the mirror that alone may write to the topic.
    pub fn mirror(&self) -> Option<&str> {
        let mark = self.mirror.as_ref().filter(|mark| !mark.is_promoted);
        mark.map(|mark| mark.mirror.as_str())
    }

    /// True if a leader gives each record its own time.
    pub const fn has_append_time(&self) -> bool {
        self.produce.has_append_time
    }

    /// True if a user is known to have set `retention.ms`.
    pub const fn is_retention_chosen(&self) -> bool {
        self.is_retention_chosen
    }

    /// True if `retention.ms` is the one that new topics get, and no user is known to have set it.
    pub fn has_default_retention(&self) -> bool {
        !self.is_retention_chosen && self.limit(RETENTION_MS) == Some(new_topic_retention_ms())
    }

    /// Returns the explicitly set configs, by name.
    pub const fn overrides(&self) -> &BTreeMap<String, String> {
        &self.set
    }

    /// Maximum size of a batch, in bytes.
    pub fn max_message_bytes(&self) -> u32 {
        self.produce.max_message_bytes
    }

    /// Number of in-sync replicas that an `acks=all` write needs. Defaults to 2 with three or more
    /// replicas, else to 1.
    pub fn min_insync_replicas(&self, replication_factor: u32) -> u32 {
        if replication_factor >= 3 {
            self.value(MIN_INSYNC_REPLICAS)
        } else {
            self.number(MIN_INSYNC_REPLICAS).unwrap_or(1)
        }
    }

    /// Time for which records are kept after their append, in milliseconds. `None` means forever,
    /// as when the config is unset or the policy lacks `delete`.
    pub fn retention_ms(&self) -> Option<i64> {
        self.limit(RETENTION_MS).filter(|_| self.expires())
    }

    /// Like [`Self::retention_ms`], but at least the window of message ids, because a new leader
    /// reads those from the log. A mirrored topic loses only what its source does.
    pub fn kept_ms(&self) -> Option<i64> {
        self.retention_ms()
            .filter(|_| self.mirror().is_none())
            .map(|ms| ms.max(self.produce.message_id_window_ms))
    }

    /// Time for which a record's message id makes later records with that id duplicates. Zero if
    /// the topic has no window.
    pub fn message_id_window(&self) -> Duration {
        Duration::from_millis(self.produce.message_id_window_ms.unsigned_abs())
    }

    /// Returns the check that new records' keys or values must pass.
    pub fn schema_validation(&self, part: RecordPart) -> SchemaValidation {
        match part {
            RecordPart::Key => self.produce.key_validation,
            RecordPart::Value => self.produce.value_validation,
        }
    }

    /// Size of a partition's log above which its oldest records are deleted, in bytes. `None` means
    /// unlimited, as when the config is unset or the policy lacks `delete`.
    pub fn retention_bytes(&self) -> Option<u64> {
        let limit = self
            .limit(RETENTION_BYTES)
            .filter(|_| self.expires() && self.mirror().is_none());
        limit.map(i64::unsigned_abs)
    }

    /// True if only the newest record of each key is kept.
    pub fn is_compacted(&self) -> bool {
        self.produce.is_compacted
    }

    /// True if old records are deleted by age or by log size.
    pub fn expires(&self) -> bool {
        self.cleans_up_by(DELETE)
    }

    /// Fraction of a log that must be uncompacted before a compaction starts, from 0 to 1.
    pub fn min_cleanable_dirty_ratio(&self) -> f64 {
        self.value(MIN_CLEANABLE_DIRTY_RATIO)
    }

    /// Minimum time between a record's append and its removal by compaction, in milliseconds. It
    /// covers the window of message ids.
    pub fn min_compaction_lag_ms(&self) -> i64 {
        let lag_ms = self.limit(MIN_COMPACTION_LAG_MS).unwrap_or_default();
        lag_ms.max(self.produce.message_id_window_ms)
    }

    /// True if compaction spares the newest records for `lag_ms`, as Kafka spares its active
    /// segment. A topic turns that off with a lag of its own, or by asking for quicker compaction.
    pub fn spares_newest(&self, lag_ms: i64) -> bool {
        let segment_ms = self
            .set
            .get("segment.ms")
            .and_then(|value| value.parse::<i64>().ok());
        !self.set.contains_key(MIN_COMPACTION_LAG_MS)
            && segment_ms.is_none_or(|ms| ms >= lag_ms)
            && self.max_compaction_lag_ms().is_none_or(|ms| ms >= 2 * lag_ms)
    }

    /// Maximum time that a superseded record may remain, in milliseconds. `None` means no limit.
    pub fn max_compaction_lag_ms(&self) -> Option<i64> {
        self.limit(MAX_COMPACTION_LAG_MS).filter(|lag| *lag < i64::MAX)
    }

    /// Minimum time for which a tombstone stays visible to readers, in milliseconds.
    pub fn delete_retention_ms(&self) -> i64 {
        self.value(DELETE_RETENTION_MS)
    }

    /// True if the records of the purged topic must leave every file.
    pub fn erases_on_delete(&self) -> bool {
        self.value(ERASE_ON_DELETE)
    }

    fn cleanup_policy(&self) -> &str {
        self.text(CLEANUP_POLICY)
    }

    fn cleans_up_by(&self, policy: &str) -> bool {
        self.cleanup_policy().split(',').any(|word| word == policy)
    }

    /// Time for which the topic can be restored after deletion, in milliseconds. 0 disables
    /// restoring.
    pub fn delete_delay_ms(&self) -> u32 {
        self.value(DELETE_DELAY_MS)
    }

    /// True if a replica that may lack acknowledged records can be elected when there is no other
    /// candidate.
    pub fn unclean_leader_election(&self) -> bool {
        self.value(UNCLEAN_LEADER_ELECTION)
    }

    /// Returns the effective configs of a topic with `replication_factor` replicas, in the order of
    /// [`NAMES`], followed by the overrides that have no effect.
    pub fn effective(&self, replication_factor: u32) -> Vec<EffectiveConfig> {
        let effective = |name: &&'static str| {
            let set = self.set.get(*name);
            let value = match *name {
                DELETE_DELAY_MS => self.delete_delay_ms().to_string(),
                MAX_MESSAGE_BYTES => self.max_message_bytes().to_string(),
                MIN_INSYNC_REPLICAS => self.min_insync_replicas(replication_factor).to_string(),
                UNCLEAN_LEADER_ELECTION => self.unclean_leader_election().to_string(),
                other => self.text(other).to_owned(),
            };
            EffectiveConfig {
                name,
                value,
                is_default: set.is_none(),
            }
        };
        let set = WITHOUT_EFFECT.iter().filter_map(|(name, _)| {
            Some(EffectiveConfig {
                name,
                value: self.set.get(*name)?.clone(),
                is_default: false,
            })
        });
        NAMES.iter().map(effective).chain(set).collect()
    }

    /// Returns the effective configs as a Kafka broker lists them, including every config that
    /// could be set. Applications check that a config appears in this list before they set it.
    /// The retention that a new topic was given counts as a default here.
    pub fn effective_for_kafka(&self, replication_factor: u32) -> Vec<EffectiveConfig> {
        let unset = WITHOUT_EFFECT
            .iter()
            .filter(|(name, _)| !self.set.contains_key(*name));
        let unset = unset.map(|(name, value)| EffectiveConfig {
            name,
            value: (*value).to_owned(),
            is_default: true,
        });
        let mut configs = self.effective(replication_factor);
        for config in &mut configs {
            config.is_default |= config.name == RETENTION_MS && self.has_default_retention();
        }
        configs.extend(unset);
        configs
    }

    /// Returns a config's override, or else its default.
    fn text(&self, key: &str) -> &str {
        match self.set.get(key) {
            Some(value) => value,
            None => SETTINGS.default_of(key),
        }
    }

    /// Parses a config's value. An override that this version cannot parse counts as the default.
    fn value<T: FromStr + Default>(&self, key: &str) -> T {
        let value = self.text(key).parse::<T>();
        value
            .or_else(|_| SETTINGS.default_of(key).parse())
            .unwrap_or_default()
    }

    fn limit(&self, key: &str) -> Option<i64> {
        let limit: i64 = self.text(key).parse().ok()?;
        (limit >= 0).then_some(limit)
    }

    fn number(&self, key: &str) -> Option<u32> {
        self.set.get(key)?.parse().ok()
    }
}

#[cfg(test)]
mod tests;

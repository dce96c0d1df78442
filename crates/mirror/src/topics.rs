//! Chooses the topics to copy, and keeps their partitions and configs equal to the source's.

use std::collections::{BTreeMap, BTreeSet};
use std::str::FromStr;

use anyhow::{Result, bail};
use regex::Regex;
use tidelog_client::admin::v1;
use tidelog_client::admin::v1::Mirror;
use tidelog_client::admin::v1::alter_mirror_request::Edit;
use tidelog_client::{Admin, NewTopic};
use tidelog_toolkit::admin::{AdminExt as _, MirrorTopic, id_bytes};
use tidelog_types::setting::topic::{RETENTION_MS, SETTINGS};
use tidelog_types::{ErrorCode, TopicName};

use crate::source::{Configs, Metadata, SourceTopic};

/// The configs that are copied. Kafka's defaults of others would weaken acknowledgements, or take a
/// topic out of the bucket.
const COPIED: [&str; 12] = [
    "cleanup.policy",
    "delete.retention.ms",
    "key.schema.validation",
    "max.compaction.lag.ms",
    "max.message.bytes",
    "message.id.window.ms",
    "message.timestamp.type",
    "min.cleanable.dirty.ratio",
    "min.compaction.lag.ms",
    "retention.bytes",
    "retention.ms",
    "value.schema.validation",
];

/// The problem of a login without the right to describe the cluster, and its cure.
pub(crate) const HIDDEN_GROUPS: (&str, &str) = (
    "the source may hide groups, because the login may not describe its cluster",
    "grant that right, or name all groups, as in --groups 'billing|shipping'",
);

/// The problem of a topic that the metadata lacks, and its cure.
pub(crate) const HIDDEN_TOPIC: (&str, &str) = (
    "the source lacks it, or hides it from the login",
    "grant describe on it, or leave it out with --topics, or for __consumer_offsets name all groups",
);

pub(crate) type TargetConfigs = BTreeMap<String, String>;

/// The part of a source that is copied.
#[derive(Debug, Clone)]
pub struct Selection {
    pub topics: Regex,
    pub groups: Regex,
    pub configs: Vec<ConfigOverride>,
    /// True to go on where the source may have removed tombstones before they were copied.
    pub accepts_missed_tombstones: bool,
}

/// `[TOPIC:]KEY=VALUE`, which replaces the source's value.
#[derive(Debug, Clone)]
pub struct ConfigOverride {
    topic: Option<String>,
    key: String,
    value: String,
}

impl FromStr for ConfigOverride {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (name, value) = text.split_once('=').ok_or("write KEY=VALUE or TOPIC:KEY=VALUE")?;
        let (topic, key) = name
            .split_once(':')
            .map_or((None, name), |(topic, key)| (Some(topic.to_owned()), key));
        Ok(Self {
            topic,
            key: key.to_owned(),
            value: value.to_owned(),
        })
    }
}

/// Parses a pattern that must match a whole name.
pub fn whole_name(pattern: &str) -> Result<Regex, regex::Error> {
    Regex::new(pattern).and_then(|_| Regex::new(&format!("^(?:{pattern})$")))
}

/// Returns the names of a pattern that only lists some.
fn names(pattern: &Regex) -> Option<Vec<String>> {
    let names = pattern
        .as_str()
        .strip_prefix("^(?:")?
        .strip_suffix(")$")?
        .replace("\\.", ".");
    let is_list = names
        .chars()
        .all(|one| one.is_alphanumeric() || "|._-:@/ ".contains(one));
    is_list.then(|| {
        names
            .split('|')
            .filter(|name| !name.is_empty())
            .map(str::to_owned)
            .collect()
    })
}

impl Selection {
    /// Returns the groups, if their pattern only lists names.
    pub(crate) fn group_names(&self) -> Option<Vec<String>> {
        names(&self.groups)
    }

    /// Returns the topics that the copy needs, and that the source's metadata lacks. They are named
    /// by the pattern, or among those that have `files` at the source.
    pub(crate) fn hidden<'a>(
        &self,
        metadata: &Metadata,
        files: impl Iterator<Item = &'a TopicName>,
    ) -> impl Iterator<Item = TopicName> {
        let is_needed = |name: &&TopicName| {
            self.takes(name, None)
                || (name.as_str() == TopicName::CONSUMER_OFFSETS && self.group_names().is_none())
        };
        let named = names(&self.topics)
            .into_iter()
            .flatten()
            .filter_map(|name| name.parse().ok());
        let all: BTreeSet<_> = named.chain(files.filter(is_needed).cloned()).collect();
        all.into_iter().filter(|name| !metadata.topics.contains_key(name))
    }

    pub(crate) fn takes(&self, name: &TopicName, topic: Option<&SourceTopic>) -> bool {
        let is_internal = name.as_str().starts_with("__") || topic.is_some_and(|topic| topic.is_internal);
        !is_internal && self.topics.is_match(name.as_str())
    }

    /// True if the operator has chosen what the copy keeps, so it follows no trims.
    pub(crate) fn has_own_retention(&self, name: &TopicName) -> bool {
        let mut own = self
            .configs
            .iter()
            .filter(|one| one.topic.as_deref().is_none_or(|topic| topic == name.as_str()));
        own.any(|one| one.key.starts_with("retention."))
    }

    pub(crate) fn configs(&self, name: &TopicName, source: &Configs) -> TargetConfigs {
        let copied = source
            .iter()
            .filter(|(key, (value, _))| is_copied(key) && !value.is_empty());
        let mut all: TargetConfigs = copied
            .map(|(key, (value, _))| (key.clone(), value.clone()))
            .collect();
        // Set explicitly, Kafka's default would let compaction reach the newest records.
        all.retain(|key, value| (key.as_str(), value.as_str()) != ("min.compaction.lag.ms", "0"));
        // Set explicitly, the default of both systems would no longer wait for groups.
        if matches!(source.get(RETENTION_MS), Some((value, false)) if value == default_retention()) {
            all.remove(RETENTION_MS);
        }
        // At Redpanda, this keeps tombstones for ever.
        if let Some(ms) = all.get_mut("delete.retention.ms").filter(|ms| *ms == "-1") {
            *ms = u32::MAX.to_string();
        }
        // Kafka keeps a topic without any policy for ever.
        if source
            .get("cleanup.policy")
            .is_some_and(|(policy, _)| policy.is_empty())
        {
            all.extend(["retention.ms", "retention.bytes"].map(|key| (key.to_owned(), "-1".to_owned())));
        }
        // Kafka deletes only whole segments, so it keeps up to one more than its limit.
        let size = |key: &str| source.get(key)?.0.parse::<u64>().ok();
        if let (Some(limit), Some(segment), Some(own)) = (
            size("retention.bytes"),
            size("segment.bytes"),
            all.get_mut("retention.bytes").filter(|own| *own != "-1"),
        ) {
            *own = limit
                .saturating_add(segment)
                .min(i64::MAX.unsigned_abs())
                .to_string();
        }
        for wanted in [None, Some(name.as_str())] {
            let own = self.configs.iter().filter(|one| one.topic.as_deref() == wanted);
            all.extend(own.map(|one| (one.key.clone(), one.value.clone())));
        }
        all
    }
}

fn default_retention() -> &'static str {
    SETTINGS.initial_of(RETENTION_MS)
}

pub(crate) fn is_copied(key: &str) -> bool {
    COPIED.contains(&key)
}

pub(crate) fn new_topic(name: &TopicName, source: &SourceTopic, configs: &TargetConfigs) -> NewTopic {
    let topic = NewTopic::new(name.as_str()).partitions(source.leaders.len() as u32);
    configs
        .iter()
        .fold(topic, |topic, (key, value)| topic.config(key, value))
}

/// Creates the copy of a topic, or changes it. Returns true if the list of topics has changed.
/// `configs` is `None` if they are as they were.
pub(crate) async fn follow(
    (admin, mirror): (&Admin, &Mirror),
    (name, source): (&TopicName, &SourceTopic),
    copy: Option<&MirrorTopic>,
    configs: Option<&TargetConfigs>,
) -> Result<bool> {
    let alter = async |change| {
        admin
            .tools()
            .alter_mirror(&mirror.name, mirror.epoch, change)
            .await
            .map(|_| true)
    };
    let Some(copy) = copy else {
        let Some(configs) = configs else { return Ok(false) };
        return match alter(Edit::CreateTopic(v1::MirrorTopic {
            name: name.to_string(),
            source_topic_id: id_bytes(source.id),
            partitions: (source.leaders.len() as u32).max(1),
            configs: configs.clone(),
            ..Default::default()
        }))
        .await
        {
            Err(error) if error.code() == Some(ErrorCode::TopicAlreadyExists) => bail!(
                "Tidelog has a topic of that name, which this mirror has not created; if another mirror has, use that \
                 mirror's name, and otherwise leave the topic out with --topics"
            ),
            result => Ok(result?),
        };
    };
    if !source.is(copy.source_topic_id) {
        bail!(
            "it was created again at the source; only the copy has the old records now, so save them, and delete it to copy the new topic"
        );
    }
    let count = source.leaders.len() as u32;
    let grown = v1::MirrorTopic {
        topic_id: id_bytes(copy.topic_id),
        partitions: count,
        ..Default::default()
    };
    let has_grown = count > copy.partitions && alter(Edit::Grow(grown)).await?;
    if let Some(configs) = configs {
        let own = admin.describe_topic(name.as_str()).await?.configs;
        let mut others = configs.clone();
        if own.contains_key(RETENTION_MS) {
            let retention = others.entry(RETENTION_MS.to_owned());
            retention.or_insert_with(|| default_retention().to_owned());
        }
        others.retain(|key, value| own.get(key) != Some(value));
        if !others.is_empty() {
            alter(Edit::Configure(v1::MirrorTopic {
                topic_id: id_bytes(copy.topic_id),
                configs: others,
                ..Default::default()
            }))
            .await?;
        }
    }
    Ok(has_grown)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn selection(groups: &str, configs: &[&str]) -> Selection {
        Selection {
            topics: whole_name(".*").unwrap(),
            groups: whole_name(groups).unwrap(),
            configs: configs.iter().map(|one| one.parse().unwrap()).collect(),
            accepts_missed_tombstones: false,
        }
    }

    #[test]
    fn retention_that_is_the_default_of_both_systems_stays_unset() {
        let selection = selection(".*", &[]);
        let copied = |value: &str, is_own| {
            let source = [(RETENTION_MS.to_owned(), (value.to_owned(), is_own))];
            let mut configs = selection.configs(&"t".parse().unwrap(), &source.into());
            configs.remove(RETENTION_MS)
        };
        assert_eq!(copied("604800000", false), None);
        assert_eq!(copied("604800000", true).as_deref(), Some("604800000"));
        assert_eq!(copied("3600000", false).as_deref(), Some("3600000"));
    }

    #[test]
    fn topic_that_is_named_or_has_files_must_be_in_the_metadata() {
        let metadata = Metadata {
            cluster_id: String::new(),
            shows_all_groups: true,
            topics: BTreeMap::new(),
        };
        for (topics, groups, file, hidden) in [
            ("orders", "", "other", Some("orders")),
            ("o.*", "", "other", Some("other")),
            ("o.*", ".*", "__consumer_offsets", Some("__consumer_offsets")),
            (".*", "billing", "__consumer_offsets", None),
            ("o.*", ".*", "users", None),
        ] {
            let selection = Selection {
                topics: whole_name(topics).unwrap(),
                ..selection(groups, &[])
            };
            let found = selection.hidden(&metadata, [file.parse().unwrap()].iter()).next();
            assert_eq!(found.as_ref().map(TopicName::as_str), hidden);
        }
    }

    #[test]
    fn endless_tombstones_are_kept_as_long_as_is_possible() {
        let source = [("delete.retention.ms".to_owned(), ("-1".to_owned(), true))];
        let configs = selection(".*", &[]).configs(&"t".parse().unwrap(), &source.into());
        assert_eq!(configs["delete.retention.ms"], "4294967295");
    }

    #[test]
    fn copy_keeps_as_many_bytes_as_kafka_or_as_the_operator_chooses() {
        let selection = selection(".*", &["own:retention.bytes=7"]);
        for (topic, limit, wanted) in [("t", "10", "110"), ("t", "-1", "-1"), ("own", "10", "7")] {
            let source = [("retention.bytes", limit), ("segment.bytes", "100")];
            let source = source.map(|(key, value)| (key.to_owned(), (value.to_owned(), true)));
            let name = topic.parse().unwrap();
            assert_eq!(
                selection.configs(&name, &source.into())["retention.bytes"],
                wanted
            );
            assert_eq!(selection.has_own_retention(&name), topic == "own");
        }
    }

    #[test]
    fn only_a_list_of_names_names_groups() {
        let names = |pattern| {
            let selection = selection(pattern, &[]);
            selection.group_names()
        };
        assert_eq!(
            names(r"billing|shop\.mail-1").unwrap(),
            ["billing", "shop.mail-1"]
        );
        assert_eq!(names(""), Some(Vec::new()));
        assert_eq!(
            [names(".*"), names("shop.+"), names("(a|b)-1")],
            [None, None, None]
        );
    }
}

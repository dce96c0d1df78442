//! Reads the source for one round, and puts its topics, leaders and ends on the board.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, anyhow, ensure};
use futures::{StreamExt as _, stream};
use tidelog_client::admin::v1::Mirror;
use tidelog_toolkit::admin::{AdminExt as _, MirrorExt as _, MirrorTopic, id_bytes};
use tidelog_types::{PartitionIndex, Printable, TopicId, TopicName, TopicPartition, plural};
use tokio::time::Instant;

use crate::groups;
use crate::lane::Shared;
use crate::progress::Progress;
use crate::rounds::{Commits, Offsets, Round};
use crate::source::{Configs, Edge, Metadata, Place, Source, SourceError, SourceTopic};
use crate::topics::{self, HIDDEN_GROUPS, HIDDEN_TOPIC, Selection, TargetConfigs};

/// Time between two readings of all configs.
const CONFIG_INTERVAL: Duration = Duration::from_secs(30);
const MAX_CONCURRENT_CHANGES: usize = 8;

pub(crate) struct Survey {
    pub(crate) source: Source,
    shared: Arc<Shared>,
    selection: Selection,
    /// The time up to which an earlier run has copied.
    resumed: Instant,
    /// The number of partitions that each copy had before this run.
    inherited: Option<BTreeMap<TopicId, u32>>,
    configs: BTreeMap<TopicName, TargetConfigs>,
    configs_read: Option<Instant>,
    /// The time for which each compacted topic of the source keeps its tombstones.
    tombstone_times: BTreeMap<TopicName, Duration>,
    /// The topics that were promoted. One that is deleted at Tidelog must not come back.
    released: BTreeSet<TopicName>,
    /// True if the source has groups, and none is selected although some are wanted.
    misses_groups: bool,
    /// The groups that the source had, until they are deleted at Tidelog too.
    groups: BTreeSet<String>,
    knows_copied_groups: bool,
    has_seen_all: bool,
    /// The cause for each topic that cannot be followed.
    pub(crate) problems: BTreeMap<TopicName, String>,
    /// The things that the copy lacks, and that hold nothing up.
    pub(crate) losses: Vec<String>,
}

impl Survey {
    pub(crate) fn new(source: Source, shared: Arc<Shared>, selection: Selection) -> Self {
        let (now, age) = (
            Instant::now(),
            Duration::from_millis(
                shared
                    .mirror
                    .report()
                    .round_age_ms
                    .unwrap_or(shared.mirror.age_ms),
            ),
        );
        Self {
            source,
            shared,
            selection,
            resumed: now.checked_sub(age).unwrap_or(now),
            inherited: None,
            misses_groups: false,
            groups: BTreeSet::new(),
            knows_copied_groups: false,
            has_seen_all: false,
            configs: BTreeMap::new(),
            configs_read: None,
            tombstone_times: BTreeMap::new(),
            losses: Vec::new(),
            released: BTreeSet::new(),
            problems: BTreeMap::new(),
        }
    }

    /// Returns the ends that the source has, and a round if it has given all that one needs.
    /// `mirror` is the state at Tidelog, as it was before this call. If `is_hurried`, all configs
    /// are read. Before a promotion, all brokers are asked.
    pub(crate) async fn take(
        &mut self,
        mirror: &Mirror,
        began: Duration,
        is_hurried: bool,
    ) -> Result<(Offsets, Result<Round>)> {
        // Groups come first, so that each topic which they have written to is found afterwards.
        let (groups, asked) = (self.groups().await, self.source.brokers.clone());
        let metadata = self.source.metadata(!mirror.watch().topic_ids.is_empty()).await?;
        let groups = groups.and_then(|groups| {
            ensure!(
                asked == self.source.brokers,
                "the source's brokers have just changed"
            );
            let (problem, cure) = HIDDEN_GROUPS;
            ensure!(
                metadata.shows_all_groups || self.selection.group_names().is_some(),
                "{problem}; {cure}"
            );
            let offsets = metadata
                .topics
                .iter()
                .find(|(name, _)| name.as_str() == TopicName::CONSUMER_OFFSETS);
            ensure!(
                offsets.is_none_or(|(_, own)| own.as_ref().is_ok_and(|own| !own.leaders.contains(&None))),
                "some of the source's groups have no coordinator; start its brokers"
            );
            Ok(groups)
        });
        ensure!(
            metadata.cluster_id == mirror.source_cluster_id,
            "the source now has the cluster id {}; check its address",
            Printable(&metadata.cluster_id)
        );
        let copies = self.follow(&metadata, is_hurried).await?;
        let places = self.place(&metadata, &copies);
        let asked = Instant::now();
        let starts = self.source.offsets(&places, Edge::Start).await;
        let ends = self.source.offsets(&places, Edge::End).await;
        let (mut round, mut missing) = (
            Round {
                began,
                ..Round::default()
            },
            None,
        );
        for (partition, own) in self.shared.board.lock().iter_mut() {
            let cause = match (starts.get(partition), ends.get(partition)) {
                (Some(Ok(start)), Some(Ok(end))) if start <= end => {
                    own.set_offsets(*start..*end, asked);
                    round.starts.insert(partition.clone(), *start);
                    round.ends.insert(partition.clone(), *end);
                    continue;
                }
                (Some(Err(error)), _) | (_, Some(Err(error))) => error.to_string(),
                _ => self
                    .problems
                    .get(&partition.topic)
                    .map_or("it has no leader at the source", |text| text)
                    .to_owned(),
            };
            missing.get_or_insert_with(|| anyhow!("{partition}: {cause}"));
        }
        if copies.is_empty() && self.problems.is_empty() && self.released.is_empty() {
            missing = Some(anyhow!(
                "no topic matches; check --topics, and the login's rights at the source"
            ));
        }
        // A group may have written to such a topic.
        if let Some(name) = self.problems.keys().find(|name| !copies.contains_key(*name)) {
            missing.get_or_insert_with(|| {
                anyhow!("topic {name} is not copied; cure that, or leave it out with --topics")
            });
        }
        if let Err(error) = self.check_hidden(&metadata, &copies, is_hurried).await {
            missing.get_or_insert(error);
        }
        round.copies = copies.values().map(|copy| copy.topic_id).collect();
        let target = |Place {
                          partition, topic_id, ..
                      }: &Place| {
            let copy = copies
                .get(&partition.topic)
                .filter(|copy| copy.source_topic_id == *topic_id)?;
            let promoted_end = copy.promoted_ends.get(partition.partition.0 as usize);
            let highest = if copy.is_promoted {
                *promoted_end?
            } else {
                u64::MAX
            };
            Some((partition.clone(), (copy.topic_id, highest)))
        };
        round.targets = places.iter().filter_map(target).collect();
        // Otherwise a group's last offsets in a promoted topic would be left out.
        for (partition, _) in round
            .targets
            .iter()
            .filter(|(_, (_, highest))| *highest < u64::MAX)
        {
            if let Some(Err(error)) = ends.get(partition) {
                missing.get_or_insert_with(|| anyhow!("{partition}: {error}"));
            }
        }
        for (name, _) in copies.iter().filter(|(_, copy)| !copy.promoted_ends.is_empty()) {
            let is_led =
                |own: &Result<SourceTopic, _>| own.as_ref().is_ok_and(|own| !own.leaders.contains(&None));
            if !metadata.topics.get(name).is_none_or(is_led) {
                missing.get_or_insert_with(|| anyhow!("topic {name} lacks a leader at the source"));
            }
        }
        let late = places
            .iter()
            .filter_map(|place| late_writes(place, &copies, [&starts, &ends]));
        let gaps = copies
            .values()
            .filter(|_| !self.shared.accepts_gaps)
            .filter_map(gap);
        let no_group =
            "no group of the source matches --groups; correct that pattern, or give '' to copy none";
        self.losses = late
            .chain(gaps)
            .chain(self.misses_groups.then(|| no_group.to_owned()))
            .collect();
        let watched = |topic: &TopicName| {
            copies
                .get(topic)
                .is_some_and(|copy| mirror.watch().topic_ids.contains(&id_bytes(copy.topic_id)))
        };
        let own = round
            .ends
            .iter()
            .filter(|(partition, _)| watched(&partition.topic));
        round.watch = (
            mirror.watch().number,
            own.map(|(partition, end)| (partition.clone(), *end)).collect(),
        );
        let ends = round.ends.clone();
        let whole = missing
            .map_or(groups, Err)
            .map(|groups| Round { groups, ..round });
        Ok((ends, whole))
    }

    /// Fails if the source hides a topic. Its brokers' folders show all topics, and are read until
    /// that has once been ruled out, and before a promotion.
    async fn check_hidden(
        &mut self,
        metadata: &Metadata,
        copies: &BTreeMap<TopicName, MirrorTopic>,
        is_hurried: bool,
    ) -> Result<()> {
        if self.has_seen_all && !is_hurried {
            return Ok(());
        }
        let sizes = match self.source.sizes().await {
            Err(SourceError::Refusal(..) | SourceError::Unsupported(_)) => BTreeMap::new(),
            sizes => sizes?,
        };
        let is_new = |name: &TopicName| !copies.contains_key(name) && !self.released.contains(name);
        let hidden = self
            .selection
            .hidden(metadata, sizes.keys().map(|own| &own.topic))
            .find(is_new);
        self.has_seen_all = hidden.is_none();
        let (problem, cure) = HIDDEN_TOPIC;
        hidden.map_or(Ok(()), |name| Err(anyhow!("topic {name}: {problem}; {cure}")))
    }

    async fn groups(&mut self) -> Result<BTreeMap<String, Commits>> {
        let (mut all, listed) = (BTreeMap::new(), self.source.groups().await?);
        let pattern = &self.selection.groups;
        // The source may have deleted a group while no mirror ran.
        if !self.knows_copied_groups {
            let copies = self.copies().await?;
            let is_copy = |topic: &str| {
                topic
                    .parse::<TopicName>()
                    .is_ok_and(|name| copies.contains_key(&name))
            };
            self.groups =
                groups::following(&self.shared.admin, |name| pattern.is_match(name), is_copy).await?;
            self.knows_copied_groups = true;
        }
        self.misses_groups = !(listed.is_empty()
            || pattern.is_match("")
            || listed.iter().any(|one| pattern.is_match(&one.name)));
        let commits = |name: &str, own: Result<Vec<_>, SourceError>| {
            let own = own
                .map_err(|error| anyhow!("group {}: {error}", Printable(name)))?
                .into_iter();
            anyhow::Ok(
                own.map(|(partition, offset, metadata)| (partition, (offset, metadata)))
                    .collect::<Commits>(),
            )
        };
        for group in listed {
            if self.selection.groups.is_match(&group.name) && group.kind != "share" {
                let own = commits(&group.name, self.source.group_offsets(&group).await)?;
                let name = Printable(&group.name).to_string();
                ensure!(
                    all.insert(group.name, own).is_none(),
                    "group {name} is just changing its coordinator"
                );
            }
        }
        // A group is also missing from the lists while its coordinator moves, or if it is hidden.
        self.groups
            .extend(self.selection.group_names().into_iter().flatten());
        for name in self
            .groups
            .iter()
            .filter(|name| !all.contains_key(*name))
            .cloned()
            .collect::<Vec<_>>()
        {
            let own = commits(&name, self.source.offsets_by_name(&name).await)?;
            all.insert(name, own);
        }
        self.groups.extend(all.keys().cloned());
        Ok(all)
    }

    /// Stops asking for a group that the source has deleted.
    pub(crate) fn forget(&mut self, group: &str) {
        self.groups.remove(group);
    }

    async fn copies(&self) -> Result<BTreeMap<TopicName, MirrorTopic>> {
        let (_, all) = self
            .shared
            .admin
            .tools()
            .list_mirrors(Some(&self.shared.mirror.name))
            .await?;
        Ok(all.into_iter().map(|copy| (copy.name.clone(), copy)).collect())
    }

    /// Creates and changes the copies, and returns them. One that exists is followed even if the
    /// selection no longer has it.
    async fn follow(
        &mut self,
        metadata: &Metadata,
        is_hurried: bool,
    ) -> Result<BTreeMap<TopicName, MirrorTopic>> {
        let copies = self.copies().await?;
        // After a complete round, an empty copy shows that the source began at offset 0.
        let known = copies
            .values()
            .filter(|_| self.shared.mirror.report().round_age_ms.is_some());
        self.inherited
            .get_or_insert_with(|| known.map(|copy| (copy.topic_id, copy.partitions)).collect());
        self.released.extend(
            copies
                .values()
                .filter(|copy| copy.is_promoted)
                .map(|copy| copy.name.clone()),
        );
        let is_due = is_hurried || self.configs_read.is_none_or(|at| at.elapsed() >= CONFIG_INTERVAL);
        let (mut wanted, mut problems) = (Vec::new(), BTreeMap::new());
        for (name, topic) in &metadata.topics {
            if copies.get(name).map_or_else(
                || self.selection.takes(name, topic.as_ref().ok()) && !self.released.contains(name),
                |copy| !copy.is_promoted,
            ) {
                match topic {
                    Ok(topic) => wanted.push((name, topic)),
                    Err(error) => drop(problems.insert(name.clone(), error.to_string())),
                }
            }
        }
        self.configs.retain(|name, _| copies.contains_key(name));
        let unread = wanted
            .iter()
            .filter(|(name, _)| is_due || !self.configs.contains_key(*name));
        let read = self
            .source
            .topic_configs(&unread.map(|(name, _)| name.as_str()).collect::<Vec<_>>())
            .await?;
        for (name, configs) in &read {
            if let (Ok(name), Ok(configs)) = (name.parse(), configs) {
                self.tombstone_times.remove(&name);
                self.tombstone_times
                    .extend(tombstone_time(configs).map(|time| (name, time)));
            }
        }
        self.tombstone_times
            .retain(|name, _| metadata.topics.contains_key(name));
        self.configs_read = is_due.then(Instant::now).or(self.configs_read);
        let one = async |(name, topic)| {
            let source = read
                .get(TopicName::as_str(name))
                .map(Result::as_ref)
                .transpose()
                .map_err(Clone::clone)?;
            let configs = source.map(|source| self.selection.configs(name, source));
            let configs = configs.filter(|configs| self.configs.get(name) != Some(configs));
            let target = (&self.shared.admin, &self.shared.mirror);
            let has_changed =
                topics::follow(target, (name, topic), copies.get(name), configs.as_ref()).await?;
            anyhow::Ok((has_changed, configs))
        };
        let results: Vec<_> = stream::iter(wanted.clone())
            .map(one)
            .buffered(MAX_CONCURRENT_CHANGES)
            .collect()
            .await;
        let mut has_changed = false;
        for ((name, _), result) in wanted.into_iter().zip(results) {
            match result {
                Ok((is_new, configs)) => {
                    has_changed |= is_new;
                    self.configs
                        .extend(configs.map(|configs| (name.clone(), configs)));
                }
                Err(error) => {
                    self.configs.remove(name);
                    problems.insert(name.clone(), format!("{error:#}"));
                }
            }
        }
        for copy in copies
            .values()
            .filter(|copy| !copy.is_promoted && !metadata.topics.contains_key(&copy.name))
        {
            let text = format!(
                "the source has deleted it, or hides it; delete the copy, or promote it with --source-is-lost --topics '{}'",
                regex::escape(copy.name.as_str())
            );
            problems.insert(copy.name.clone(), text);
        }
        self.problems = problems;
        if has_changed {
            self.copies().await
        } else {
            Ok(copies)
        }
    }

    /// Updates the board's partitions and leaders. Returns those whose offsets must be read.
    fn place(&self, metadata: &Metadata, copies: &BTreeMap<TopicName, MirrorTopic>) -> Vec<Place> {
        let (mut board, mut places) = (self.shared.board.lock(), Vec::new());
        board.retain(|partition, own| {
            let copy = copies
                .get(&partition.topic)
                .filter(|copy| copy.topic_id == own.topic_id);
            copy.is_some_and(|copy| !copy.is_promoted)
        });
        for (name, copy) in copies {
            let source = metadata.topics.get(name).and_then(|topic| topic.as_ref().ok());
            let leaders = source
                .filter(|source| copy.is_promoted || source.is(copy.source_topic_id))
                .map_or(&[][..], |own| &own.leaders);
            // A partition that the copy still lacks holds up the rounds.
            for index in 0..leaders.len().max(copy.partitions as usize) {
                let partition = TopicPartition {
                    topic: name.clone(),
                    partition: PartitionIndex(index as u32),
                };
                let leader = leaders.get(index).cloned().flatten();
                let topic_id = source
                    .filter(|own| copy.is_promoted && !own.is(copy.source_topic_id))
                    .map_or(copy.source_topic_id, |own| own.id);
                places.extend(leader.clone().map(|leader| Place {
                    partition: partition.clone(),
                    topic_id,
                    leader,
                }));
                if !copy.is_promoted {
                    let new = || Progress::new(copy.topic_id, topic_id, self.resumed);
                    let own = board.entry(partition).or_insert_with(new);
                    let policy = self
                        .configs
                        .get(name)
                        .and_then(|configs| configs.get("cleanup.policy"));
                    let kept = self.tombstone_times.get(name).copied();
                    own.is_compacted =
                        kept.is_some() || policy.is_none_or(|policy| policy.contains("compact"));
                    own.hides_last_batch = metadata.is_redpanda()
                        && self.shared.accepts_gaps
                        && policy.is_some_and(|policy| policy.contains("compact"));
                    own.max_lag = kept.filter(|_| !self.selection.accepts_missed_tombstones);
                    own.follows_trims = !self.selection.has_own_retention(name);
                    let inherited = self.inherited.as_ref().and_then(|all| all.get(&copy.topic_id));
                    if inherited.is_some_and(|count| index < *count as usize) {
                        own.origin = Some(0);
                    }
                    own.set_leader(leader);
                }
            }
        }
        places
    }
}

fn tombstone_time(source: &Configs) -> Option<Duration> {
    let get = |key: &str| source.get(key).map(|(value, _)| value);
    get("cleanup.policy").filter(|policy| policy.contains("compact"))?;
    get("delete.retention.ms")?
        .parse()
        .ok()
        .map(Duration::from_millis)
}

fn gap(copy: &MirrorTopic) -> Option<String> {
    (copy.skipped > 0 && !copy.is_promoted).then(|| {
        format!(
            "topic {}: the source deleted up to {} before they were copied; to end this warning, run the mirror \
             with --accept-gaps",
            copy.name,
            plural(copy.skipped as usize, "offset")
        )
    })
}

/// Describes the records that the source has behind the end at which a partition was promoted.
fn late_writes(
    Place {
        partition, topic_id, ..
    }: &Place,
    copies: &BTreeMap<TopicName, MirrorTopic>,
    edges: [&BTreeMap<TopicPartition, Result<u64, SourceError>>; 2],
) -> Option<String> {
    let copy = copies.get(&partition.topic).filter(|copy| copy.is_promoted)?;
    let copied = copy.promoted_ends.get(partition.partition.0 as usize).copied();
    let copied = copied.filter(|_| *topic_id == copy.source_topic_id);
    let [start, end] = edges.map(|all| all.get(partition)?.as_ref().ok().copied());
    let (first, last) = (start?.max(copied.unwrap_or(0)), end?.checked_sub(1)?);
    let advice = if copy.promoted_ends.is_empty() {
        "and Tidelog may lack any of them, because the promotion was forced; compare both, and send the missing \
         records to Tidelog before you delete any"
    } else {
        "which were not copied before the promotion; stop their producer, send them to Tidelog, and then delete them \
         at the source"
    };
    (first <= last).then(|| {
        format!(
            "topic {}: the source has the offsets {first} to {last} of partition {}, {advice}",
            partition.topic, partition.partition
        )
    })
}

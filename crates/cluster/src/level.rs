//! Feature levels limit what the metadata log and the brokers' disks may contain while a cluster
//! runs brokers of several versions.
//!
//! 1. A broker *supports* a level: it understands every command and config up to that level. It
//!    reports the level in its heartbeats.
//! 2. The cluster is *at* a level. Anything that needs a higher level is refused, so a broker can
//!    still be downgraded to its previous version.
//! 3. The metadata leader raises the level once every registered broker supports the next level and
//!    all have served for an hour. That leaves time to decide on a downgrade. A cluster without
//!    user topics is raised immediately. The level is never lowered, and a broker that does not
//!    support it is refused.
//! 4. A new cluster starts at the newest level that its first metadata leader supports.

use std::collections::BTreeMap;
use std::time::Duration;

use tidelog_types::advice::Explanation;
use tidelog_types::setting::queue::{OVERFLOW, SETTINGS as QUEUE_SETTINGS};
use tidelog_types::{BrokerId, ErrorCode, Refusal, TopicName};

use crate::broker::DiskPace;
use crate::bucket::BucketCommand;
use crate::command::{AddPartitions, AlterTopicConfigs, Command, CreateTopic};
use crate::configs::{
    CLEANUP_POLICY, COMPRESSION_TYPE, FILE_CONFIGS, LOG_APPEND_TIME, MESSAGE_TIMESTAMP_TYPE, RETENTION_BYTES,
    RETENTION_MS, SETTINGS, UNLIMITED, is_known,
};
pub use crate::ids::FeatureLevel;
use crate::image::ClusterImage;
use crate::queue::{DELAY_NOTE, Overflow};
use crate::routing;
use crate::schemas::{SchemaEdit, Switches};
use crate::security::Edit;

/// Time for which all brokers must run a new Tidelog version before the feature level is raised.
const TRIAL_PERIOD: Duration = Duration::from_hours(1);
/// Interval between checks of whether all brokers support a higher level.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

const SECOND: FeatureLevel = FeatureLevel(2);
const THIRD: FeatureLevel = FeatureLevel(3);
/// Adds networks in rules, elections of single partitions, the mark of a damaged broker, and a
/// `retention.ms` that is known to be the user's choice. Adds queues, and reserves the name of
/// their state topic. Adds moves of partitions, the removal of brokers, changes of voters, racks,
/// and transactions.
pub const FOURTH: FeatureLevel = FeatureLevel(4);
/// The level of 1.0.0. Adds single sign-on, the bucket, AMQP, and marks of sick brokers.
pub const FIFTH: FeatureLevel = FeatureLevel(5);
/// The level of 1.1.0. Adds mirrors, SNS, policies, streams, leases and the bucket's history.
pub const SIXTH: FeatureLevel = FeatureLevel(6);
/// Not released yet. Adds groups' positions and their hold on retention, and leader epochs that
/// continue from deleted topics.
pub const SEVENTH: FeatureLevel = FeatureLevel(7);

const REGISTRY: &str = "the schema registry";
const SIGN_ON: &str = "single sign-on";
const ROUTING: &str = "AMQP, with its exchanges and bindings,";

/// The feature level that each broker supports, according to its last heartbeat.
pub type SupportedLevels = BTreeMap<BrokerId, FeatureLevel>;

/// Checks that `command` is understood by every broker that may have to apply it. The metadata
/// leader calls this before it appends a command, because an unknown command would stop a broker
/// from applying the rest of the metadata log.
pub fn check_proposal(
    image: &ClusterImage,
    supported: &SupportedLevels,
    command: &Command,
) -> Result<(), Refusal> {
    match command {
        Command::RaiseFeatureLevel(to) => check_raise(image, supported, *to),
        _ => check(image, command),
    }
}

/// Returns the lowest feature level that supports `command`.
pub fn level_of(command: &Command) -> FeatureLevel {
    match command {
        Command::InitCluster(init) => init.feature_level,
        Command::RaiseFeatureLevel(to) => *to,
        _ => required_level(command).map_or(FeatureLevel::FIRST, |(level, _)| level),
    }
}

/// True if deleting a topic is permanent by default. That is the case at feature level 1, which
/// cannot restore topics.
pub fn deletes_for_good(image: &ClusterImage) -> bool {
    image.feature_level == FeatureLevel::FIRST
}

/// Refuses to delete a partition's oldest records below feature level 2. A broker without that
/// level does not report whether the records are gone from its disk.
pub fn check_record_deletion(image: &ClusterImage) -> Result<(), Refusal> {
    require_level(image, SECOND, "deleting the oldest records of a topic")
}

/// True if records are deleted up to the exact offset rather than by whole batches. This needs
/// feature level 3: older Tidelog versions cannot replicate a log that starts inside a batch.
pub fn deletes_inside_batches(image: &ClusterImage) -> bool {
    image.feature_level >= THIRD
}

/// True if brokers store batches in log files. This needs feature level 3: older Tidelog versions
/// cannot open a data directory with log files.
pub fn uses_log_files(image: &ClusterImage) -> bool {
    image.feature_level >= THIRD
}

/// Refuses group members that use Kafka's classic protocol below feature level 2. At level 1, the
/// group's coordinator may run a Tidelog version that does not know that protocol.
pub fn check_classic_groups(image: &ClusterImage) -> Result<(), Refusal> {
    require_level(image, SECOND, "Kafka's classic protocol for consumer groups")
}

/// Refuses queues below feature level 4.
pub fn check_queues(image: &ClusterImage) -> Result<(), Refusal> {
    require_level(image, FOURTH, "a queue")
}

/// Refuses a peek into a queue below feature level 5. Its coordinator may not know the request.
pub fn check_peeks(image: &ClusterImage) -> Result<(), Refusal> {
    require_level(image, FIFTH, "a peek into a queue")
}

/// Refuses to free a worker's locks below feature level 5.
pub fn check_freeing_locks(image: &ClusterImage) -> Result<(), Refusal> {
    require_level(image, FIFTH, "freeing a worker's locks")
}

/// Refuses exchanges, bindings and declared queues below feature level 5.
pub fn check_routing(image: &ClusterImage) -> Result<(), Refusal> {
    require_level(image, FIFTH, ROUTING)
}

/// Refuses a login by single sign-on below feature level 5. Older versions cannot read the user's
/// name, which is stored with what the user creates.
pub fn check_sign_on(image: &ClusterImage) -> Result<(), Refusal> {
    require_level(image, FIFTH, SIGN_ON)
}

/// Refuses transactions below feature level 4. Older versions cannot replicate markers.
pub fn check_transactions(image: &ClusterImage) -> Result<(), Refusal> {
    require_level(image, FOURTH, "a transaction")
}

/// Refuses an append at an expected offset below feature level 4. The partition's next leader may
/// not know the condition.
pub fn check_expected_offsets(image: &ClusterImage) -> Result<(), Refusal> {
    require_level(image, FOURTH, "an append at an expected offset")
}

/// Refuses a change of the schema registry below feature level 4.
pub fn check_schemas(image: &ClusterImage) -> Result<(), Refusal> {
    require_level(image, FOURTH, REGISTRY)
}

/// Refuses a policy's pattern that older brokers cannot read.
pub fn check_translated_patterns(image: &ClusterImage) -> Result<(), Refusal> {
    require_level(image, SEVENTH, r"a pattern with \Q, \Z, or a dash behind a class")
}

/// Refuses a name for a user's topic that the cluster's level reserves.
pub(crate) fn check_topic_name(image: &ClusterImage, name: &TopicName) -> Result<(), Refusal> {
    if image.feature_level < FOURTH || name.as_str() != TopicName::SHARE_GROUP_STATE {
        return Ok(());
    }
    let text = format!("topic name {name} is reserved for internal use");
    Err(Refusal::new(ErrorCode::InvalidTopicException, text).with_advice("choose another name"))
}

/// Refuses to raise the level to `to` while a user's topic has a name that `to` reserves. A deleted
/// topic does not count, because it can be restored under another name.
pub(crate) fn check_reserved_names(image: &ClusterImage, to: FeatureLevel) -> Result<(), Refusal> {
    let at = image.feature_level;
    let name = TopicName::share_group_state();
    if at >= FOURTH || to < FOURTH || image.topic_by_name(&name).is_none() {
        return Ok(());
    }
    let text = format!(
        "the cluster stays at feature level {at}, because level {FOURTH} reserves the name of your topic \
         {name}"
    );
    Err(Refusal::new(ErrorCode::UnsupportedVersion, text)
        .with_advice("delete that topic (you can restore it under another name afterwards)"))
}

/// Refuses a command that needs a higher level than the cluster's.
pub(crate) fn check(image: &ClusterImage, command: &Command) -> Result<(), Refusal> {
    match required_level(command) {
        Some((level, what)) => require_level(image, level, &what),
        None => Ok(()),
    }
}

/// Refuses an edit of the routing that the level lacks. Its command would hold up all other edits.
pub(crate) fn check_edit(image: &ClusterImage, edit: &routing::Edit) -> Result<(), Refusal> {
    needs_sixth(edit).map_or(Ok(()), |what| require_level(image, SIXTH, what))
}

fn needs_sixth(edit: &routing::Edit) -> Option<&'static str> {
    match edit {
        routing::Edit::SetPolicy(_) | routing::Edit::DeletePolicy(_) => Some("a policy"),
        routing::Edit::Annotate(..) | routing::Edit::Subscribe(..) => Some("SNS"),
        routing::Edit::DeclareExchange(_, exchange) if exchange.is_sns() => Some("SNS"),
        routing::Edit::DeclareExchange(_, exchange) if exchange.is_from_plugin() => {
            Some(exchange.type_name())
        }
        routing::Edit::Evict(_) => Some("an auto-delete queue that outlasts its consumer"),
        _ => None,
    }
}

fn require_level(image: &ClusterImage, needed: FeatureLevel, what: &str) -> Result<(), Refusal> {
    let at = image.feature_level;
    if at >= needed {
        return Ok(());
    }
    Err(Refusal::new(
        ErrorCode::UnsupportedVersion,
        format!("{what} needs feature level {needed}, but the cluster is at level {at}"),
    )
    .with_advice("upgrade all brokers, then finalize the upgrade or wait one hour"))
}

/// If `command` needs a feature level above 1, returns that level and a description of the command.
fn required_level(command: &Command) -> Option<(FeatureLevel, String)> {
    let what = match command {
        Command::DeleteTopic(delete) if !delete.at_once => "restorable topic deletion",
        Command::RestoreTopic(_) => "restoring a topic",
        Command::PurgeTopics(_) | Command::ForgetPurged { .. } => "purging deleted topics",
        Command::CreateTopic(CreateTopic { replicas, .. })
        | Command::AddPartitions(AddPartitions { replicas, .. })
            if !replicas.is_empty() =>
        {
            return Some((FOURTH, "placing replicas by hand".to_owned()));
        }
        Command::AddPartitions(_) => "adding partitions",
        Command::CreateTopic(create) if !create.internal => return newest_config(&create.configs, &[]),
        Command::CreateTopic(create) if create.name.as_str() == TopicName::SHARE_GROUP_STATE => {
            return Some((FOURTH, "the state topic of queues".to_owned()));
        }
        Command::CreateTopic(create) if create.name.as_str() == TopicName::TRANSACTION_STATE => {
            return Some((FOURTH, "a transaction".to_owned()));
        }
        Command::AlterMirror(_) => return Some((SIXTH, "a mirror".to_owned())),
        Command::EndQueues(_) => return Some((SIXTH, "a queue that outlasts its deletion".to_owned())),
        Command::AlterRouting(alter) if alter.edits.iter().any(|one| one.subscriber.is_some()) => {
            return Some((SIXTH, "a binding with its creator's teams".to_owned()));
        }
        Command::AlterRouting(alter) => {
            let newest = alter.edits.iter().find_map(|one| needs_sixth(&one.edit));
            return Some(newest.map_or((FIFTH, ROUTING.to_owned()), |what| (SIXTH, what.to_owned())));
        }
        Command::ExpireQueues(_) => return Some((FIFTH, ROUTING.to_owned())),
        Command::CreateQueue(create) if create.extras.notes.contains_key(DELAY_NOTE) => {
            return Some((SIXTH, "x-delayed-message".to_owned()));
        }
        Command::CreateQueue(create)
            if create
                .extras
                .declaration
                .as_ref()
                .is_some_and(|own| own.options.is_stream) =>
        {
            return Some((SIXTH, "a stream".to_owned()));
        }
        Command::CreateQueue(create) if create.extras.declaration.is_some() => {
            let of_configs = Some(level_of_queue(&create.configs, &[])).filter(|(level, _)| *level > FIFTH);
            return of_configs.or_else(|| Some((FIFTH, ROUTING.to_owned())));
        }
        Command::CreateQueue(create) => return Some(level_of_queue(&create.configs, &[])),
        Command::AlterQueue(alter) => return Some(level_of_queue(&alter.set, &alter.remove)),
        Command::DeleteQueue(_) => return Some((FOURTH, "a queue".to_owned())),
        Command::MovePartitions(_) | Command::SetMoveRate(_) | Command::ForgetRemoved { .. } => {
            return Some((FOURTH, "moving partitions".to_owned()));
        }
        Command::RetireBroker(_) | Command::RemoveBroker(_) => {
            return Some((FOURTH, "removing a broker".to_owned()));
        }
        Command::AlterPartitions(_) => return Some((FIFTH, "changing several ISRs at once".to_owned())),
        Command::Bucket(
            BucketCommand::ResumeRetention | BucketCommand::CreateTopic(..) | BucketCommand::Refill(..),
        ) => return Some((SIXTH, "restoring from the bucket's history".to_owned())),
        Command::AlterArchives(alter) if alter.mends() => {
            return Some((SIXTH, "replacing a lost segment".to_owned()));
        }
        Command::AlterArchives(_) | Command::Bucket(_) => return Some((FIFTH, "a bucket".to_owned())),
        Command::MarkSick(_) => return Some((FIFTH, "marking a broker as sick".to_owned())),
        Command::ReportWrites(_) => return Some((SIXTH, "noticing an older directory".to_owned())),
        Command::ReportLogs(_) => return Some((FIFTH, "comparing recovered logs".to_owned())),
        Command::SetVoters(_) => return Some((FOURTH, "changing the voters".to_owned())),
        Command::AlterSchemas(SchemaEdit::Configure(edit)) if edit.switches != Switches::default() => {
            return Some((FIFTH, "the setting normalize or READONLY_OVERRIDE".to_owned()));
        }
        Command::AlterSchemas(_) => return Some((FOURTH, REGISTRY.to_owned())),
        Command::SetRack { .. } => return Some((FOURTH, "a rack".to_owned())),
        Command::AlterTopicConfigs(AlterTopicConfigs { set, remove, .. }) => {
            return newest_config(set, remove);
        }
        Command::MarkBroker(mark) if mark.disk == DiskPace::Damaged => {
            return Some((FOURTH, "marking a broker as damaged".to_owned()));
        }
        Command::MarkBroker(mark) if mark.disk.is_full() => {
            return Some((SEVENTH, "marking a broker as full".to_owned()));
        }
        Command::ElectLeadersOf(_) => {
            return Some((FOURTH, "leader election for selected partitions".to_owned()));
        }
        Command::AlterSecurity(alter) if alter.edits.iter().any(Edit::names_storage) => {
            return Some((SIXTH, "a quota of stored bytes".to_owned()));
        }
        Command::AlterSecurity(alter) if alter.edits.iter().any(Edit::names_import) => {
            return Some((SIXTH, "a password from RabbitMQ, or a root vhost,".to_owned()));
        }
        Command::AlterSecurity(alter) if alter.edits.iter().any(Edit::names_sign_on) => {
            return Some((FIFTH, SIGN_ON.to_owned()));
        }
        Command::AlterSecurity(alter) if alter.edits.iter().any(Edit::names_network) => {
            return Some((FOURTH, "an ACL rule with a network as its host".to_owned()));
        }
        Command::AlterSecurity(alter) if alter.edits.iter().any(Edit::names_access_key) => {
            return Some((FOURTH, "an access key".to_owned()));
        }
        Command::AlterSecurity(_) => return Some((THIRD, "changing users, ACL rules or quotas".to_owned())),
        // No wildcard arm, so that a new command is not treated as level 1 by accident.
        Command::InitCluster(_)
        | Command::RaiseFeatureLevel(_)
        | Command::RegisterBroker(_)
        | Command::FenceBroker(_)
        | Command::UnfenceBroker(_)
        | Command::DrainBroker(_)
        | Command::MarkBroker(_)
        | Command::CreateTopic(_)
        | Command::DeleteTopic(_)
        | Command::AlterPartition(_)
        | Command::AllocateProducerIds(_)
        | Command::ElectPreferredLeaders => return None,
    };
    Some((SECOND, what.to_owned()))
}

/// Among the configs in `set` and `remove`, returns the config that needs the highest feature
/// level, together with that level. Returns `None` if level 1 is enough.
fn newest_config(set: &BTreeMap<String, String>, remove: &[String]) -> Option<(FeatureLevel, String)> {
    let removed = remove.iter().map(|name| (level_of_name(name), name.clone()));
    let set = set
        .iter()
        .map(|(name, value)| (level_of_config(name, value), format!("{name}={value}")));
    let newest = removed.chain(set).max_by_key(|(level, _)| *level);
    newest.filter(|(level, _)| *level > FeatureLevel::FIRST)
}

/// Returns the level that a queue with these configs needs, and the reason.
fn level_of_queue(set: &BTreeMap<String, String>, remove: &[String]) -> (FeatureLevel, String) {
    let overflow = Overflow::RejectPublishDlx.name();
    if set.get(OVERFLOW).is_some_and(|value| value == overflow) {
        return (SIXTH, overflow.to_owned());
    }
    let settings = set
        .keys()
        .chain(remove)
        .filter_map(|name| QUEUE_SETTINGS.get(name));
    match settings.max_by_key(|setting| setting.level) {
        Some(newest) if newest.level > FOURTH.0 => (FeatureLevel(newest.level), newest.name.to_owned()),
        _ => (FOURTH, "a queue".to_owned()),
    }
}

fn level_of_name(name: &str) -> FeatureLevel {
    match SETTINGS.get(name) {
        Some(setting) => FeatureLevel(setting.level),
        None if FILE_CONFIGS.contains(&name) => SECOND,
        None if is_known(name) => THIRD,
        None => FeatureLevel::FIRST,
    }
}

fn level_of_config(name: &str, value: &str) -> FeatureLevel {
    match name {
        CLEANUP_POLICY if value.contains("compact") => SECOND,
        RETENTION_MS | RETENTION_BYTES if value != UNLIMITED => SECOND,
        COMPRESSION_TYPE if value != "producer" => THIRD,
        MESSAGE_TIMESTAMP_TYPE if value == LOG_APPEND_TIME => SIXTH,
        _ => level_of_name(name),
    }
}

/// Refuses to raise the level while a registered broker is down, does not support the level, or has
/// not reported its level. Also refuses while no broker is registered.
fn check_raise(image: &ClusterImage, supported: &SupportedLevels, to: FeatureLevel) -> Result<(), Refusal> {
    let refused = |why: Explanation| {
        let level = image.feature_level;
        let text = why.after(format!("the cluster stays at feature level {level}, because "));
        Err(Refusal::explained(ErrorCode::UnsupportedVersion, text))
    };
    if image.brokers.is_empty() {
        return refused(Explanation::new(
            "no broker has registered yet",
            "retry when all brokers have registered",
        ));
    }
    for (broker, known) in &image.brokers {
        if known.fenced {
            return refused(Explanation::new(
                format!("broker {broker} is down and may still have an older version"),
                "start it, or an empty broker with its id, then retry",
            ));
        }
        match supported.get(broker) {
            Some(level) if *level >= to => {}
            Some(level) => {
                return refused(Explanation::new(
                    format!("broker {broker} supports only level {level}, not level {to}"),
                    format!("upgrade broker {broker} to the version of the other brokers"),
                ));
            }
            None => {
                return refused(Explanation::new(
                    format!("broker {broker} has not reported whether it supports level {to}"),
                    "check that it is running, then retry",
                ));
            }
        }
    }
    check_reserved_names(image, to)
}

/// Decides when a metadata leader raises the feature level.
#[derive(Debug, Default)]
pub(crate) struct LevelUpgrade {
    /// Time since which all brokers have been up and have supported the newest feature level.
    tried_since: Option<Duration>,
    check_at: Option<Duration>,
}

impl LevelUpgrade {
    /// Returns the level to raise the cluster to, if a raise is due.
    pub(crate) fn advance(
        &mut self,
        image: &ClusterImage,
        supported: &SupportedLevels,
        now: Duration,
    ) -> Option<FeatureLevel> {
        let to = FeatureLevel::NEWEST;
        self.check_at = None;
        if image.feature_level >= to {
            return None;
        }
        self.check_at = Some(now + CHECK_INTERVAL);
        if check_raise(image, supported, to).is_err() {
            self.tried_since = None;
            return None;
        }
        let since = *self.tried_since.get_or_insert(now);
        let is_used = image.topics().any(|topic| !topic.name.is_internal());
        (!is_used || now >= since + TRIAL_PERIOD).then_some(to)
    }

    /// Returns the time at which the next check is due. A metadata change may trigger a check
    /// sooner.
    pub(crate) fn next_wake(&self) -> Option<Duration> {
        self.check_at
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::change::Change;
    use crate::command::CreateTopic;
    use crate::configs::TopicConfigs;
    use crate::image::MetadataIndex;
    use crate::testing::{image, incarnation};
    use tidelog_types::TopicId;

    fn old(fenced: bool) -> ClusterImage {
        let mut image = image(1, &[(incarnation(1, 1), false), (incarnation(2, 1), fenced)]);
        image.replay(MetadataIndex(2), &[Change::FeatureLevel(FeatureLevel::FIRST)]);
        image
    }

    fn used() -> ClusterImage {
        let mut image = old(false);
        let topic = Change::Topic {
            topic_id: TopicId::from_slice(&[1; 16]).unwrap(),
            name: "orders".parse().unwrap(),
            configs: TopicConfigs::default(),
            deletion: None,
            creator: None,
        };
        image.replay(MetadataIndex(3), &[topic]);
        image
    }

    const NEW: u32 = FeatureLevel::NEWEST.0;

    fn supported(levels: &[u32]) -> SupportedLevels {
        let ids = (1..).filter_map(BrokerId::new);
        ids.zip(levels.iter().copied().map(FeatureLevel)).collect()
    }

    #[test]
    fn level_rises_one_hour_after_last_upgrade() {
        let (used, mut rise) = (used(), LevelUpgrade::default());
        let mut rises = |levels, at| {
            let now = Duration::from_mins(at);
            let level = rise.advance(&used, &supported(levels), now);
            assert_eq!(rise.next_wake(), Some(now + CHECK_INTERVAL));
            level.is_some()
        };
        assert!(!rises(&[NEW, 1], 0));
        assert!(!rises(&[NEW], 10));
        assert!(!rises(&[NEW, NEW], 20) && !rises(&[NEW, NEW], 79));
        assert!(rises(&[NEW, NEW], 80));
        // One broker briefly returns to the old version, which restarts the one-hour trial period.
        assert!(!rises(&[NEW, NEW - 1], 81) && !rises(&[NEW, NEW], 82));
    }

    #[test]
    fn level_rises_immediately_without_user_topics() {
        let rise = |image: &ClusterImage| {
            let mut rise = LevelUpgrade::default();
            let level = rise.advance(image, &supported(&[NEW, NEW]), Duration::ZERO);
            (level, rise.next_wake())
        };
        assert_eq!(rise(&old(false)).0, Some(FeatureLevel::NEWEST));
        assert_eq!(rise(&old(true)), (None, Some(CHECK_INTERVAL)), "a broker is down");
        assert_eq!(rise(&image(1, &[])), (None, None), "it is at the newest");
    }

    #[test]
    fn refusal_names_broker_that_blocks_upgrade() {
        let why = |levels| check_raise(&old(false), &supported(levels), FeatureLevel(2)).unwrap_err();
        assert!(
            why(&[2, 1]).message.contains("broker 2 supports only level 1"),
            "{}",
            why(&[2, 1])
        );
        assert!(
            why(&[2]).message.contains("broker 2 has not reported"),
            "{}",
            why(&[2])
        );
        let mut empty = image(1, &[]);
        empty.replay(MetadataIndex(2), &[Change::FeatureLevel(FeatureLevel::FIRST)]);
        let nobody = check_raise(&empty, &supported(&[]), FeatureLevel(2)).unwrap_err();
        assert!(nobody.message.contains("no broker has registered"), "{nobody}");
        let down = check_raise(&old(true), &supported(&[2, 2]), FeatureLevel(2)).unwrap_err();
        assert!(down.message.contains("broker 2 is down"), "{down}");
    }

    #[test]
    fn level_1_refuses_newer_features() {
        let create = |configs: &[(&str, &str)]| {
            let configs = configs
                .iter()
                .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
            Command::CreateTopic(CreateTopic {
                name: "orders".parse().unwrap(),
                topic_id: TopicId::from_slice(&[1; 16]).unwrap(),
                partitions: None,
                replication_factor: None,
                configs: configs.collect(),
                placement_start: 0,
                replicas: Vec::new(),
                internal: false,
                creator: None,
            })
        };
        let old = old(false);
        assert_eq!(check(&old, &create(&[("retention.ms", "-1")])), Ok(()));
        let refused = check(&old, &create(&[("retention.ms", "60000")])).unwrap_err();
        assert_eq!(refused.code, ErrorCode::UnsupportedVersion);
        assert!(
            refused
                .message
                .contains("retention.ms=60000 needs feature level 2"),
            "{refused}"
        );
        let new_name = [("delete.retention.ms", "86400000")];
        assert!(check(&old, &create(&new_name)).is_err(), "whatever its value");
        let mut second = image(1, &[]);
        second.replay(MetadataIndex(2), &[Change::FeatureLevel(SECOND)]);
        for (name, value) in [("segment.ms", "1000"), ("compression.type", "producer")] {
            assert_eq!(check(&second, &create(&[(name, value)])), Ok(()), "{name}");
        }
        for (name, value) in [("remote.storage.enable", "false"), ("compression.type", "zstd")] {
            let refused = check(&second, &create(&[(name, value)])).unwrap_err();
            assert!(refused.message.contains("needs feature level 3"), "{refused}");
        }
        assert_eq!(
            check(&image(1, &[]), &create(&[("retention.ms", "60000")])),
            Ok(())
        );
    }
}

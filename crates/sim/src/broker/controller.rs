//! The simulated controller, which runs on the metadata leader. It drives the failure detector and
//! the periodic maintenance (`Upkeep`), and creates the run's topics.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tidelog_cluster::clocks::Clocks;
use tidelog_cluster::command::{CreateTopic, RestoreTopic};
use tidelog_cluster::configs::{
    CLEANUP_POLICY, DELETE_RETENTION_MS, MESSAGE_ID_WINDOW_MS, MIN_CLEANABLE_DIRTY_RATIO,
    MIN_INSYNC_REPLICAS, RETENTION_BYTES, RETENTION_MS,
};
use tidelog_cluster::failure_detector::{DetectorAction, FailureDetector, FenceReason, PendingDial};
use tidelog_cluster::ids::BrokerIncarnation;
use tidelog_cluster::image::TopicImage;
use tidelog_cluster::placement::place;
use tidelog_cluster::replacement::{DiskUsage, Survey};
use tidelog_cluster::sessions::{Dial, HeartbeatReply, answers_heartbeats};
use tidelog_cluster::upkeep::{InternalTopic, PurgeProgress, Upkeep, UpkeepInput, internal_topics};
use tidelog_cluster::{ClusterImage, Command, FeatureLevel};
use tidelog_types::{BrokerId, TopicId};

use super::Process;
use super::metadata::Purpose;
use super::reach::PendingHeartbeat;
use crate::config::queues::{QueueSpec, state_topic};
use crate::config::{Config, TopicSpec, VOTERS};
use crate::context::Context;
use crate::message::{Heartbeat, Message};
use crate::network::Handle;
use crate::raft::ELECTION_MAX;

/// Timeout for the controller's proposals.
pub(super) const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// Interval at which the simulated operator checks for a missing topic and requests its creation.
const OPERATOR_INTERVAL: Duration = Duration::from_millis(200);

/// Controller state for one term of metadata leadership.
pub(super) struct Controller {
    term: u64,
    detector: FailureDetector,
    /// The failure detector's connection probes ("dials") that are in flight, by dial id.
    dials: BTreeMap<u64, PendingDial>,
    upkeep: Upkeep,
    purge_progress: PurgeProgress,
    clocks: Clocks,
    operate_at: Duration,
}

impl Process {
    pub(super) fn tick_controller(&mut self, context: &mut Context) {
        let leads = self.raft.leads();
        if self.controller.as_ref().map(|controller| controller.term) != leads {
            self.controller = leads.map(|term| self.begin_leadership(term, context));
            self.supported_levels.clear();
        }
        if self.controller.is_none() {
            return;
        }
        if let Some(chosen) = &self.applied.image.voters {
            self.raft.follow_voters(chosen, context);
        }
        if self.raft.leads().is_none() {
            return;
        }
        self.follow_sessions(context);
        self.run_detector(context);
        self.run_upkeep(context);
        self.operate(context);
    }

    /// Updates the failure detector's broker sessions after the metadata image has changed.
    pub(super) fn follow_sessions(&mut self, context: &Context) {
        let now = self.local(context);
        let image = &self.applied.image;
        if let Some(controller) = &mut self.controller {
            controller.detector.follow(image, now);
        }
    }

    /// Handles a broker's heartbeat. If this leader has not reached that broker recently, it first
    /// probes the broker with a connection attempt, and responds when the probe ends.
    pub(super) fn heartbeat(
        &mut self,
        handle: Handle,
        broker: BrokerId,
        heartbeat: &Heartbeat,
        context: &mut Context,
    ) {
        if self.raft.leads().is_none()
            || !answers_heartbeats(self.raft.since_quorum_ack(context), ELECTION_MAX)
        {
            self.uses.remove(&handle);
            context.close(handle);
            return self.session_broken(handle, context);
        }
        let epoch = heartbeat.epoch;
        let incarnation = BrokerIncarnation { broker, epoch };
        self.registrations_of_sessions.insert(handle, incarnation);
        self.supported_levels.insert(broker, heartbeat.supported_level);
        let beat = PendingHeartbeat {
            handle,
            incarnation,
            sequence: heartbeat.sequence,
            purged_index: heartbeat.purged_index,
            wall_ms: heartbeat.wall_ms,
        };
        if let Some(is_reached) = self.is_reached(beat, &heartbeat.unreachable, context) {
            self.respond_to_heartbeat(beat, is_reached, context);
        }
    }

    /// Responds to a heartbeat once the broker's reachability is known.
    pub(super) fn respond_to_heartbeat(
        &mut self,
        beat: PendingHeartbeat,
        is_reached: bool,
        context: &mut Context,
    ) {
        let since_quorum_ack = self.raft.since_quorum_ack(context).unwrap_or(Duration::MAX);
        let image = &self.applied.image;
        let answer = HeartbeatReply::of(image, beat.incarnation, is_reached, since_quorum_ack);
        let now = self.local(context);
        // Use at least the number of voters as the cluster size, because voters exist even before
        // they have registered as brokers.
        let brokers = self.applied.image.unfenced().max(VOTERS);
        let mut time = None;
        if let Some(controller) = self.controller.as_mut().filter(|_| answer.keeps_session()) {
            let broker = beat.incarnation.broker;
            controller.detector.record_heartbeat(beat.incarnation, now);
            controller.purge_progress.insert(broker, beat.purged_index);
            controller.clocks.record(broker, beat.wall_ms, now);
            time = controller.clocks.time(brokers, now);
        }
        let answer = Message::HeartbeatResponse {
            sequence: beat.sequence,
            response: answer,
            time,
        };
        context.send_on(beat.handle, answer);
    }

    /// Handles the loss of a broker's session stream.
    pub(super) fn session_broken(&mut self, handle: Handle, context: &Context) {
        let now = self.local(context);
        let broken = self.registrations_of_sessions.remove(&handle);
        if let (Some(controller), Some(broker)) = (&mut self.controller, broken) {
            controller.detector.broken(broker, now);
        }
    }

    /// Handles the result of a connection probe ("dial") to another broker.
    pub(super) fn dialled(&mut self, id: u64, refused: bool, context: &mut Context) {
        if self.raft.dialled(id, !refused, context) || self.reach_dialled(id, !refused, context) {
            return;
        }
        let outcome = if refused { Dial::Refused } else { Dial::Connected };
        let now = self.local(context);
        if let Some(controller) = &mut self.controller
            && let Some(dial) = controller.dials.remove(&id)
        {
            controller.detector.dialled(dial, outcome, now);
        }
    }

    /// Handles the outcome of a maintenance command that `Upkeep` proposed.
    pub(super) fn upkeep_ended(&mut self, term: u64, is_accepted: bool, context: &Context) {
        let now = self.local(context);
        if let Some(controller) = self.controller.as_mut().filter(|known| known.term == term) {
            controller.upkeep.ended(is_accepted, now);
        }
    }

    fn begin_leadership(&self, term: u64, context: &Context) -> Controller {
        let now = self.local(context);
        Controller {
            term,
            detector: FailureDetector::begin(self.broker, context.config.session, &self.applied.image, now),
            dials: BTreeMap::new(),
            upkeep: Upkeep::begin(topics_of(&context.config), context.config.balance_interval, now)
                .replacing_after(context.config.replace_after),
            purge_progress: PurgeProgress::new(),
            clocks: Clocks::default(),
            operate_at: Duration::ZERO,
        }
    }

    fn run_detector(&mut self, context: &mut Context) {
        let now = self.local(context);
        while let Some(controller) = &mut self.controller
            && let Some(duty) = controller.detector.advance(now)
        {
            match duty {
                DetectorAction::Dial(dial) => {
                    let id = context.fresh();
                    // Forget earlier probes of this broker. The detector has given up on them.
                    controller.dials.retain(|_, known| known.broker != dial.broker);
                    controller.dials.insert(id, dial);
                    context.dial(self.address, dial.broker.broker, id);
                }
                DetectorAction::Fence(broker, reason) => {
                    let purpose = Purpose::Fencing(controller.term, broker, reason);
                    self.propose(Command::FenceBroker(broker), purpose, PROPOSE_TIMEOUT, context);
                }
            }
        }
    }

    /// Handles the end of a fencing proposal, whatever its outcome.
    pub(super) fn fencing_ended(
        &mut self,
        term: u64,
        broker: BrokerIncarnation,
        reason: FenceReason,
        context: &Context,
    ) {
        let now = self.local(context);
        if let Some(controller) = self.controller.as_mut().filter(|known| known.term == term) {
            controller.detector.fencing_ended(broker, reason, now);
        }
    }

    fn run_upkeep(&mut self, context: &mut Context) {
        let (now, wall_ms) = (self.local(context), self.expiry_ms(context));
        let Some(controller) = &mut self.controller else {
            return;
        };
        let offsets_topic = context.config.offsets_topic.id;
        let fresh_id = || match self.applied.image.topic(offsets_topic) {
            None => offsets_topic,
            Some(_) => state_topic(),
        };
        // Finding them in the log is slow, and only a removal depends on which they are.
        let voters = match self.applied.image.voters {
            Some(_) => self.raft.voting_brokers(),
            None => context.config.broker_ids().take(VOTERS).collect(),
        };
        let moment = UpkeepInput {
            image: &self.applied.image,
            voters: &voters,
            purge_progress: &controller.purge_progress,
            supported: &self.supported_levels,
            now,
            wall_ms,
        };
        let due = controller.upkeep.advance(&moment, fresh_id);
        if let Some(command) = due {
            let purpose = Purpose::Upkeep(controller.term);
            self.propose(command, purpose, PROPOSE_TIMEOUT, context);
        } else if let Some(review) = controller.upkeep.begin_review(now) {
            // Every replica counts as empty, so it fits everywhere.
            let image = &self.applied.image;
            let survey: Survey = image
                .brokers
                .keys()
                .map(|id| (*id, DiskUsage::default()))
                .collect();
            controller.upkeep.end_review(review.plan(image, &survey), now);
        }
    }

    /// Acts as the cluster's operator. Once all brokers are active, so that each of them gets
    /// replicas, it creates the user topics one by one. It then restores deleted topics, creates
    /// the queues, and keeps requesting the newest feature level in case all brokers support it.
    fn operate(&mut self, context: &mut Context) {
        let Some(controller) = &mut self.controller else {
            return;
        };
        if controller.operate_at > context.now {
            return;
        }
        controller.operate_at = context.now + OPERATOR_INTERVAL;
        let image = &self.applied.image;
        let command = if let Some(topic) = missing_topic(image, &context.config) {
            let placement_start = if context.config.is_directed {
                apart_from_metadata(&topic, self.broker, &context.config)
            } else {
                context.random.below(8)
            };
            let mut creation = create(&topic, placement_start);
            creation.configs.extend(
                context
                    .config
                    .bucket
                    .iter()
                    .flat_map(|bucket| bucket.topic_configs.clone()),
            );
            Command::CreateTopic(creation)
        } else if let Some(creation) = missing_transaction_topic(image, &context.config) {
            creation
        } else if let Some(topic_id) = topic_to_restore(image, context) {
            let name = None;
            Command::RestoreTopic(RestoreTopic { topic_id, name })
        } else if let Some(queue) = missing_queue(image, context) {
            Command::CreateQueue(queue.creation.clone())
        } else if image.feature_level < FeatureLevel::NEWEST && !context.config.is_directed {
            Command::RaiseFeatureLevel(FeatureLevel::NEWEST)
        } else {
            return;
        };
        self.propose(command, Purpose::Operator, PROPOSE_TIMEOUT, context);
    }
}

/// Returns the default internal topics, with the run's partition counts.
fn topics_of(config: &Config) -> Vec<InternalTopic> {
    let mut topics = internal_topics();
    for topic in &mut topics {
        topic.partitions = match &config.queues {
            Some(queues) if topic.is_for_queues => queues.state_partitions,
            _ => config.offsets_topic.partitions,
        };
    }
    topics
}

fn missing_topic(image: &ClusterImage, config: &Config) -> Option<TopicSpec> {
    let active = image.brokers.values().filter(|broker| broker.is_active()).count() as u32;
    if active < config.brokers {
        return None;
    }
    let exists = |id| image.topic(id).or_else(|| image.deleted_topic(id)).is_some();
    let missing = config.topics.iter().find(|topic| !exists(topic.id)).cloned();
    missing.or_else(|| {
        config
            .further_topics()
            .into_iter()
            .find(|topic| !exists(topic.id))
    })
}

/// Returns the creation that a real broker proposes for the first transactional id.
fn missing_transaction_topic(image: &ClusterImage, config: &Config) -> Option<Command> {
    let id = crate::config::transactions::state_topic();
    let mut topic = tidelog_cluster::upkeep::transaction_topic();
    topic.partitions = config
        .transactions
        .as_ref()
        .filter(|_| image.topic(id).is_none())?
        .state_partitions;
    Some(topic.creation(id, topic.replicas_now(image, VOTERS)?))
}

fn missing_queue<'a>(image: &ClusterImage, context: &'a Context) -> Option<&'a QueueSpec> {
    let queues = context.config.queues.as_ref()?;
    let is_missing = |queue: &&QueueSpec| !image.queues.contains_key(&queue.id());
    queues
        .all()
        .find(is_missing)
        .filter(|_| queues.created_at <= context.now)
}

/// Returns a topic that was deleted long enough ago to be restored.
fn topic_to_restore(image: &ClusterImage, context: &Context) -> Option<TopicId> {
    let after_ms = context.config.restored_after.as_millis() as i64;
    let until_ms = context.wall_ms() - after_ms;
    let is_due = |topic: &&Arc<TopicImage>| {
        let deletion = topic.deletion;
        deletion.is_some_and(|deletion| deletion.deleted_ms <= until_ms)
    };
    image.deleted_topics().find(is_due).map(|topic| topic.id)
}

/// Chooses where replica placement starts, so that a scenario can fail the metadata quorum and the
/// data independently. The first partition's leader is not the metadata leader, and as few of its
/// replicas as possible are on voters.
fn apart_from_metadata(topic: &TopicSpec, metadata_leader: BrokerId, config: &Config) -> u64 {
    let brokers: Vec<_> = config.broker_ids().map(Into::into).collect();
    let voters: Vec<_> = config.broker_ids().take(VOTERS).collect();
    let starts = 0..u64::from(config.brokers);
    let start = starts.min_by_key(|start| {
        let replicas = &place(&brokers, 1, topic.replication_factor, *start)[0];
        let voting = replicas.iter().filter(|broker| voters.contains(broker)).count();
        (replicas[0] == metadata_leader, voting)
    });
    start.unwrap_or(0)
}

fn create(topic: &TopicSpec, placement_start: u64) -> CreateTopic {
    let set = |name: &str, value: u64| (name.to_owned(), value.to_string());
    let minimum = set(MIN_INSYNC_REPLICAS, topic.min_insync_replicas.into());
    let kept_ms = topic.retention_ms.map(|ms| set(RETENTION_MS, ms));
    let kept_bytes = topic.retention_bytes.map(|bytes| set(RETENTION_BYTES, bytes));
    let window = topic.id_window_ms.map(|ms| set(MESSAGE_ID_WINDOW_MS, ms));
    let policy = if kept_ms.is_some() || kept_bytes.is_some() {
        "compact,delete"
    } else {
        "compact"
    };
    let policy = (CLEANUP_POLICY.to_owned(), policy.to_owned());
    // With a dirty ratio of 0, any new record makes the log due for compaction.
    let compacted = topic.is_compacted.then(|| {
        let delete_retention = set(DELETE_RETENTION_MS, topic.delete_retention_ms);
        [policy, set(MIN_CLEANABLE_DIRTY_RATIO, 0), delete_retention]
    });
    CreateTopic {
        name: topic.name.clone(),
        topic_id: topic.id,
        partitions: Some(topic.partitions),
        replication_factor: Some(topic.replication_factor),
        configs: [Some(minimum), kept_ms, kept_bytes, window]
            .into_iter()
            .flatten()
            .chain(compacted.into_iter().flatten())
            .collect(),
        placement_start,
        replicas: Vec::new(),
        internal: false,
        creator: None,
    }
}

//! The trait that each kind of coordinator implements for the simulated broker.

use std::sync::Arc;

use tidelog_cluster::ClusterImage;
use tidelog_coordinator::{Executor, Machine};
use tidelog_history::Invariant;
use tidelog_types::{BrokerId, LeaderEpoch, Offset, PartitionIndex, Refusal, TopicId};

use super::Process;
use crate::config::Config;
use crate::context::Context;
use crate::message::Message;
use crate::recorder::RecordPosition;

pub(super) type CommandOf<K> = <<K as Kind>::Machine as Machine>::Command;
pub(super) type EffectOf<K> = <<K as Kind>::Machine as Machine>::Effect;
pub(super) type RecordOf<K> = <<K as Kind>::Machine as Machine>::Record;

/// A kind of coordinator. It defines the state machine and its topic, delivers effects, and adds
/// events to the history. `shard.rs` does the rest: loading, appending, trimming and faults.
pub(super) trait Kind: Sized + 'static {
    /// The state machine for one partition.
    type Machine: Machine<Record: Clone + Send + Sync>;
    /// The part of the cluster metadata that the state machines depend on.
    type View: Clone + Default + PartialEq;
    /// The kind's own state for one state machine, such as events that wait for replication before
    /// they go into the history.
    type Events: Default;

    /// The invariant that [`Self::equals_replay`] checks.
    const REPLAY_INVARIANT: Invariant;

    /// True if a state machine may start only once its broker knows the cluster time. Until then a
    /// wrong wall clock goes unnoticed.
    const NEEDS_CLUSTER_TIME: bool = false;

    /// Returns the id of the topic that stores the state.
    fn state_topic(config: &Config) -> TopicId;

    /// Turns the view of the image `earlier` into the view of `image`. The default view belongs to
    /// the empty image.
    fn update_view(view: &mut Self::View, earlier: &ClusterImage, image: &Arc<ClusterImage>);

    /// Creates the empty state machine for a partition and a leader epoch.
    fn machine(shard: (PartitionIndex, LeaderEpoch), view: Arc<Self::View>, config: &Config)
    -> Self::Machine;

    /// Returns the error of a broker's wall clock that only this kind sees, in milliseconds.
    fn skew_ms(_broker: BrokerId, _config: &Config) -> i64 {
        0
    }

    /// Passes a changed view to a state machine.
    fn follow(machine: &mut Self::Machine, view: Arc<Self::View>);

    /// Performs an effect of the shard of `partition`.
    fn send(process: &mut Process, partition: PartitionIndex, effect: EffectOf<Self>, context: &mut Context);

    /// Returns the last message on a client's stream, if the shard ends with the error `why`.
    fn last_message(_stream: u64, _why: &Refusal) -> Option<Message> {
        None
    }

    /// True if the machine's newest state equals a replay of `records`, which are its whole log.
    fn equals_replay<'a>(machine: &Self::Machine, records: impl Iterator<Item = &'a RecordOf<Self>>) -> bool;

    /// Called for each record that a loading shard replays.
    fn replayed(_place: RecordPosition, _record: &RecordOf<Self>, _context: &mut Context) {}

    /// Called for each batch that the log has accepted, before the executor learns of it.
    fn appended<'a>(
        _events: &mut Self::Events,
        _executor: &Executor<Self::Machine>,
        _records: impl Iterator<Item = (RecordPosition, &'a RecordOf<Self>)>,
        _context: &mut Context,
    ) {
    }

    /// Called after the executor has learned of that batch.
    fn applied(_events: &mut Self::Events, _executor: &Executor<Self::Machine>, _context: &mut Context) {}

    /// Called when the records below `end` are replicated.
    fn replicated(_events: &mut Self::Events, _end: Offset, _context: &mut Context) {}
}

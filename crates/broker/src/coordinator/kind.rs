//! Traits that each kind of coordinator implements.

use std::fmt::Display;
use std::sync::Arc;

use bytes::Bytes;
use tidelog_cluster::image::ClusterImage;
use tidelog_coordinator::Machine;
use tidelog_fair::Reading;
use tidelog_types::{LeaderEpoch, PartitionIndex, Refusal, TopicName};
use tokio::sync::mpsc;

/// A kind of coordinator. It defines the state machine, the state topic, the record encoding, and
/// how effects are delivered.
pub trait Kind: Send + Sync + 'static {
    /// The state machine for one partition.
    type Machine: Machine<Command: Send, Record: Send + Sync, Decision: Send + Sync, Effect: Send, Key: Send + Sync>
        + Send
        + Sync;
    /// The part of the cluster metadata that the state machines depend on. It is cloned, updated
    /// and compared for every image, which must cost only as much as what changed.
    type View: Clone + Default + PartialEq + Send + Sync + 'static;
    /// Tracks the pending requests of a state machine and delivers its effects.
    type Replies: Replies<Self::Machine>;

    /// The word for what this kind coordinates, in the log: "group" for a group coordinator.
    const NOUN: &'static str;

    /// True if a machine must not start before this broker knows the cluster time, because a wrong
    /// clock would end stored times early.
    const NEEDS_CLUSTER_TIME: bool = false;

    /// Returns the name of the topic that stores the state.
    fn state_topic() -> TopicName;

    /// Turns the view of the image `earlier` into the view of `image`. The default view belongs to
    /// the empty image.
    fn update_view(view: &mut Self::View, earlier: &ClusterImage, image: &ClusterImage);

    /// Creates an empty state machine. `view` comes from metadata at least as new as the metadata
    /// that made this broker the partition's leader.
    fn machine(&self, leadership: (PartitionIndex, LeaderEpoch), view: Arc<Self::View>) -> Self::Machine;

    /// Creates the tracker for a machine that begins to serve. Work that its effects start can send
    /// commands to `results`. They reach only this machine, and no later one.
    fn replies(&self, results: mpsc::Sender<<Self::Machine as Machine>::Command>) -> Self::Replies;

    /// Passes updated cluster metadata to a state machine.
    fn follow(machine: &mut Self::Machine, view: Arc<Self::View>);

    /// Logs what an operator should know of a machine's latest decisions.
    fn log_events(_machine: &mut Self::Machine) {}

    /// Returns the number of entities, such as groups, in a loaded state machine. The broker logs
    /// this number when the coordinator starts serving.
    fn coordinated_count(machine: &Self::Machine) -> usize;

    /// Reads the limits that a machine divides, always the same ones in the same order.
    fn readings(machine: &Self::Machine) -> Vec<Reading>;

    /// Encodes a record as key and value.
    fn encode(record: &<Self::Machine as Machine>::Record) -> (Bytes, Option<Bytes>);

    /// Decodes a record from its key and value. Returns `None` for a record type that only newer
    /// Tidelog versions know.
    fn decode(
        key: &[u8],
        value: Option<&[u8]>,
    ) -> Result<Option<<Self::Machine as Machine>::Record>, impl Display>;
}

/// A request to a kind of coordinator.
pub(super) type Request<K> = <<K as Kind>::Replies as Replies<<K as Kind>::Machine>>::Request;

/// Tracks the pending requests of one state machine and delivers its effects. If this value is
/// dropped, the pending requests get no reply.
pub trait Replies<M: Machine>: Send + 'static {
    /// Type of the incoming requests.
    type Request: Send + 'static;

    /// Accepts a request and returns its command.
    fn admit(&mut self, request: Self::Request) -> M::Command;

    /// Delivers an effect. If the recipient is not reading its messages, drops the recipient and
    /// returns the effect.
    fn send(&mut self, effect: M::Effect) -> Result<(), M::Effect>;

    /// Responds with the error `why` to a request that was still queued when the state machine
    /// stopped serving.
    fn refuse(&mut self, request: Self::Request, why: &Refusal);

    /// Notifies all waiting callers that the machine has stopped serving. Their requests may or may
    /// not have taken effect.
    fn end(self, why: &Refusal);
}

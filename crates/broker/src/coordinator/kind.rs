//! Traits that each kind of coordinator implements.

use std::fmt::Display;
use std::sync::Arc;

use bytes::Bytes;
use tidelog_coordinator::Machine;
use tidelog_types::{Refusal, TopicName};

/// A kind of coordinator. It defines the state machine, the state topic, the record encoding, and
/// how effects are delivered.
pub trait Kind: Send + Sync + 'static {
    /// The state machine for one partition.
    type Machine: Machine<Command: Send, Record: Send + Sync, Decision: Send + Sync, Effect: Send, Key: Send + Sync>
        + Send
        + Sync;
    /// The part of the cluster metadata that the machines depend on.
    type View: Send + Sync + 'static;
    /// Tracks a machine's pending requests and delivers its effects.
    type Replies: Replies<Self::Machine>;

    /// Returns the name of the topic that stores the state.
    fn state_topic() -> TopicName;

    /// Creates an empty machine. `view` is at least as new as the leadership that the machine
    /// serves.
    fn machine(&self, view: Arc<Self::View>) -> Self::Machine;

    /// Passes an updated view to a machine.
    fn follow(machine: &mut Self::Machine, view: Arc<Self::View>);

    /// Returns the number of entities, such as groups, in a loaded machine. The broker logs it once
    /// the machine serves.
    fn coordinated_count(machine: &Self::Machine) -> usize;

    /// Encodes a record as key and value.
    fn encode(record: &<Self::Machine as Machine>::Record) -> (Bytes, Option<Bytes>);

    /// Decodes a record from its key and value. Returns `None` for a record type that only newer
    /// brokers know.
    fn decode(
        key: &[u8],
        value: Option<&[u8]>,
    ) -> Result<Option<<Self::Machine as Machine>::Record>, impl Display>;
}

/// Tracks the pending requests of one machine and delivers its effects. Dropping it sends no
/// replies.
pub trait Replies<M: Machine>: Default + Send + 'static {
    /// Type of the incoming requests.
    type Request: Send + 'static;

    /// Accepts a request and returns its command. Returns `None` if the request was answered
    /// directly from the machine's state.
    fn admit(&mut self, request: Self::Request, machine: &M) -> Option<M::Command>;

    /// Delivers an effect. If the recipient is not reading its messages, drops the recipient and
    /// returns the effect.
    fn send(&mut self, effect: M::Effect) -> Result<(), M::Effect>;

    /// Refuses a request that can no longer be admitted.
    fn refuse(&mut self, request: Self::Request, why: &Refusal);

    /// Notifies all waiting callers that the machine has stopped serving. Their requests may or may
    /// not have taken effect.
    fn end(self, why: &Refusal);
}

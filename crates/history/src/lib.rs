//! Records a cluster run as a history of events, and checks all invariants against it.
//!
//! The same checker serves simulated and real clusters. It takes a run's [`Event`]s one by one, and
//! stops at the first event that a correct cluster could not have produced:
//!
//! ```
//! use tidelog_history::{Checker, Event, EventKind};
//! # use std::time::Duration;
//! # fn run() -> Vec<Event> { vec![Event { at: Duration::ZERO, kind: EventKind::Ended { up: Vec::new() } }] }
//! let mut checker = Checker::new();
//! for event in run() {
//!     checker.take(&event)?;
//! }
//! checker.finish()?;
//! # Ok::<(), tidelog_history::Violation>(())
//! ```
//!
//! A [`Violation`] names the invariant, the event's index in the history (from 0) and the
//! conflicting earlier event. The cost is nearly linear in the length of the history, so a
//! simulation can check every step of thousands of runs.
//!
//! # Assumptions
//!
//! - Events are in the order in which they happened. A client records a `…Began` or `…Requested`
//!   event before it sends the request, and records the response after it arrives. Histories of
//!   several processes can therefore be merged by time. Nothing is inferred from the order of two
//!   overlapping requests.
//! - The read reported by [`EventKind::ReadToEnd`] begins after every send has ended. It must
//!   return every record that was acknowledged before the `ReadToEnd` event.
//!   [`EventKind::GroupSettled`] is recorded once the group has received all records of the last
//!   such read.
//! - Queues are judged by time as well. A lock begins no earlier than the request for it, and a
//!   broker's clock runs at most 2 % fast. A deletion of a queue's records is in the history before
//!   the queue learns of it.
//! - If a history lacks the events that an invariant needs, the invariant is trivially satisfied.
//!   Real clusters record no broker-internal events.
//! - If a topic allows unclean elections ([`EventKind::UncleanElection`]) and one happens, the
//!   invariants that rely on committed records being kept are no longer checked for that partition.
//!   These are C1, C2, C9, P17 and P23 directly, and C4, C5, C8, G15, P16, P18 and P24 as a
//!   consequence. The checker recognizes an unclean election from the partition's registration. If
//!   the topic does not allow unclean elections, such an election violates M29.
//!
//! # Modules
//!
//! - [`event`], [`amqp_event`], [`bucket_event`], [`handler_event`]: the event types
//! - [`invariant`]: the invariants, by number
//! - [`checker`]: applies events to the state and runs every check
//! - `world`: the state built from the events: sends, replica logs, committed records,
//!   registrations, the deliveries of queues
//! - `invariants`: one file per invariant, with histories that it must reject and accept
//! - [`account`]: G15 in full, for runs that know their clients' beginnings and all deletions
//! - [`digest`]: a hash of a history, used to compare two runs
//! - `render`: formats an event as a readable line
//!
//! To add an invariant, name it in [`invariant`]. Write its file in `invariants`, with a type that
//! implements `Check` and a matching `cases()`. List it in `invariants.rs` and in
//! `invariants/tests.rs`. State that only one invariant needs stays in its type, and shared state
//! belongs in `world`. A check must never reject a correct cluster, so it accepts any event that is
//! ambiguous.

pub mod account;
pub mod amqp_event;
pub mod bucket_event;
pub mod checker;
pub mod digest;
mod entry;
pub mod event;
pub mod handler_event;
mod hash;
pub mod invariant;
mod invariants;
pub mod label_scheme;
mod paged;
mod render;
#[cfg(test)]
mod script;
mod transaction_event;
mod value;
mod world;

pub use checker::{Checker, Violation, check};
pub use digest::Digest;
pub use event::{Event, EventKind};
pub use invariant::Invariant;

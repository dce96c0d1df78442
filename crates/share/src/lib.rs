//! Queues, which Kafka calls share groups: a topic's records, worked off one by one.
//!
//! A queue is a list of what is not finished. For each partition it keeps an offset `end`, up to
//! which it has taken over the log, and the open records below `end`. A record below `end` that is
//! not in the list is done. Three roles work on it.
//!
//! The *coordinator* decides. It knows offsets and times, and no payload.
//!
//! - `coordinator`: the [`Coordinator`], a state machine on `__share_group_state`
//! - [`command`], [`report`], `drops`: its commands, effects and replies
//! - [`record`], [`labels`], `filters`: what it stores
//! - `list`, `partition`, `queue`, `waiters`, `consumers`, `unsent`: its state
//! - `index`, `line`, `tenants`, `user_locks`: find entries by their state, and order them
//! - `decide`: one file for each kind of decision, made on a `draft` of a list
//! - `schedule`: the work that it starts by itself; `retries`: the order of its dead letters
//! - `lookahead`, `shares`: bound its memory; `weight`: counts its bytes within that
//! - `arrivals`, `meter`: measure rates, and the time that records wait
//! - `audit`: finds open records that the log no longer has
//!
//! The *leader* of a partition only reads.
//!
//! - [`scan`]: describes new records to the coordinator
//! - [`digest`]: lets many filtered queues share one read
//! - [`holds`]: the coordinators' answers that retention waits for
//!
//! The *dispatcher* runs where a worker is connected.
//!
//! - [`dispatch`]: compares what was granted with what was read
//! - `receipt`: the text by which a worker names a delivery
//! - [`peek`]: lists records without locking them
//! - [`moves`]: the worker that empties a dead-letter queue for SQS
//!
//! # Rules of work
//!
//! - W1: A scan counts only if it begins at `end`. `end` goes back only on an operator's request,
//!   or if leader epochs show that the log diverged.
//! - W2: A receipt is good until its record is given back or granted again, even after its lock has
//!   ended. Accepting twice is a success. SQS also deletes with an older receipt.
//! - W3: Locks belong to a session. One that ends late cannot release what its worker got since.
//! - W4: A record is *suspect* if one of its deliveries ended without an outcome. Its last
//!   repetition goes alone to a session that holds nothing else, so that a record that kills its
//!   worker takes no other along. AMQP's consumers are exempt, because they may wait for further
//!   records before they acknowledge any.
//! - W5: A delivery that no worker saw does not count.
//! - W6: A lock never ends early, not even if the next coordinator's clock is two minutes ahead.
//!   It begins when it is replicated. Only an operator, or its user's deletion, ends it sooner.
//! - W7: Dead records stay in the list until they are copied. Only a full list drops the oldest,
//!   and only if the queue has no hold and makes no copies. A queue can also be set to drop all.
//! - W8: An offset counts as having no record only if a read covered it.
//! - W9: A repeated request for records gets the same ones.
//! - W10: A partition that has no leader, or just failed a read, is passed over.
//! - W11: An empty poll can first wait for the scans to reach the leaders' high watermarks.
//! - W12: A record that the log no longer has leaves the list, even if it is delayed or dead.
//! - W13: A queue with nothing available scans ahead of the high watermark, so that a record and
//!   its lock replicate at once. A read waits for the high watermark, and ends with the scan's
//!   epoch.
//! - W14: A maximum length counts the available records that no consumer has room for. Beyond it,
//!   those of them die that would go next.
//! - W15: New records are divided evenly among the workers with room, higher priorities first. A
//!   *consumer* is a worker that reports its credit, and so counts between two requests too. Short
//!   polls, and requests that keep a key together, take what they can.
//! - W16: A record that an AMQP consumer has room for at its arrival does not expire on the way.
//!   A new coordinator first waits for those consumers, and so does a queue whose single active
//!   consumer has left.
//! - W17: In a quorum queue, released records go first, in the order of their releases. Without a
//!   delivery limit, a requeued one goes last. Two urgent records go for each normal one.
//!   W4 and Q13 do not apply.
//! - W18: A deleted queue hands out nothing, and stays until its dead records are copied. Among
//!   those are the ones that had expired, or exceeded its length, before it scanned them.
//! - W19: A queue takes over only the runs that its share has room for. With a time to live, it
//!   knows only its next few records, unless newer ones may overtake or push out those.
//! - W20: After a change of the delay or the time to live, a queue scans its open records again.
//!   None expires meanwhile. No delay gets longer, and one that ends within 15 minutes stays, as
//!   in SQS, unless its record would expire first. As at RabbitMQ, a policy shortens the life of
//!   no record that waits, and a lower delivery limit leaves a released record one delivery.
//! - W21: A maximum of bytes acts like a maximum length. It counts the records that were scanned
//!   under it, exactly in a short list, and otherwise to within a thousandth of the maximum.
//! - W22: Each dead record is tried at once. Refused ones then take turns in rounds, with a pause
//!   after each round that met a refusal.
//! - W23: A dead record keeps the duty that its queue had at its death. A later config or policy
//!   can raise that duty, but drops no record that was to be copied.
//! - W24: In a queue that drops dead records, a lock that runs out lengthens its record's life by
//!   its duration. No worker could get the record meanwhile.
//! - W25: A record that waits for its copy at the delivery limit returns to its queue if both the
//!   limit and the destination are removed, unless the queue drops dead records. SQS removes them
//!   together, and its clients cannot see dead records.
//!
//! # Invariants
//!
//! - Q1: Every record that matches the filter is accepted, open or dead, unless it was deleted.
//! - Q2: After an acknowledged accept, the record is not handed out again.
//! - Q3: A record has one holder, until its lock ends or it is given back.
//! - Q4: Each delivery that a worker saw counts, and no other, also after a failover.
//! - Q5: A receipt of an older grant changes nothing.
//! - Q6: No record comes before it is visible.
//! - Q7: With order per key, no record overtakes an open one of its key.
//! - Q8: A dead record leaves the list only after its copy is replicated.
//! - Q9: A suspect record's last repetition is alone with its worker, unless that is AMQP's.
//! - Q11: If workers accept what they get, only dead records remain.
//! - Q12: `retention.ms` deletes nothing that a holding queue has open.
//! - Q13: No grant passes over a record that it could take and that ranks higher.
//! - Q14: Each record that leaves a queue is counted once: as accepted, dead-lettered or dropped.

mod arrivals;
mod audit;
pub mod command;
mod consumers;
mod coordinator;
mod decide;
pub mod digest;
pub mod dispatch;
mod draft;
mod drops;
mod filters;
pub mod holds;
mod ids;
mod index;
pub mod labels;
pub mod limits;
mod line;
mod list;
mod lookahead;
mod meter;
pub mod moves;
mod partition;
pub mod peek;
mod queue;
mod receipt;
pub mod record;
mod refusals;
pub mod report;
mod retries;
pub mod scan;
mod schedule;
mod shares;
mod tenants;
#[cfg(test)]
mod tests;
mod unsent;
mod user_locks;
mod waiters;
mod weight;

pub use arrivals::Mark;
pub use command::{Command, Effect, Reply, Request};
pub use coordinator::Coordinator;
pub use decide::Decision;
pub use drops::{DropReason, Drops};
pub use filters::Filters;
pub use ids::{Grant, Place, RequestId, SessionId, Span};
pub use labels::Labels;
pub use limits::Limits;
pub use receipt::Receipt;
pub use record::Record;
pub use shares::Shares;

//! Takes single messages to the queues of their routes, for clients that know neither partitions
//! nor leaders. [`tidelog_producer::outbox`] has the rules.
//!
//! - `publisher`: admits messages, and makes their copies
//! - `message`: one message, and its outcome
//! - `stored`: sends the copies for one partition
//! - `courier`: sends those for the memory queues of another broker
//! - `lanes`: runs a task for each of these two, while it has work
//! - `context`: the parts of the broker that those tasks use
//! - `accounts`: limits the memory of memory queues
//! - `letters`: publishes dead records to their exchanges
//! - `fan_out`: gives an SNS topic's message to its subscribers
//! - `delays`: the records of delayed messages, which go on as dead ones do

mod accounts;
mod context;
mod courier;
mod delays;
mod fan_out;
mod lanes;
mod letters;
mod message;
mod publisher;
mod stored;

use std::sync::Arc;

pub use tidelog_producer::Verdict;
pub use tidelog_share::record::DeadCause;
use tokio::sync::mpsc;

pub use self::accounts::{MailAccount, MailCharge};
use self::context::Context;
pub use self::fan_out::{CopyCounts, CopyFormat};
use self::letters::Letters;
pub use self::letters::{Letter, LetterFormat};
pub use self::message::{Completion, Room};
pub use self::publisher::Publisher;
use crate::coordinator::Host;
use crate::metrics::Metrics;
use crate::service::exchanges::ExchangeService;
use crate::service::log::LogService;
use crate::service::queues::QueueService;
pub use crate::share::calls::Reception;
pub use crate::share::dead_letters::{next_trail, strip};
pub use crate::share::mailboxes::{Mailbox, MailboxGuard, Mailboxes};
pub use tidelog_record::{TRAIL_HEADER, UNVERIFIED_HEADER};

impl Publisher {
    /// Starts the publisher of one broker, which also serves its queues' dead-letter exchanges.
    /// The messages that are under way when `host` stops fail.
    pub fn new(
        host: &Host<'_>,
        services: (LogService, QueueService, ExchangeService),
        format: Arc<dyn LetterFormat>,
        metrics: Arc<Metrics>,
        memory_budget_bytes: usize,
    ) -> Self {
        let context = Context::new(host, services, metrics);
        let (bounces, refused) = mpsc::unbounded_channel();
        let publisher = Self::with_context(host, context, bounces, memory_budget_bytes);
        let letters = Arc::new(Letters::new(publisher.clone(), format));
        let leaders = publisher.context().queues.partition_leaders();
        leaders.forward_by(Arc::<Letters>::downgrade(&letters));
        // The queues must not own what owns them, so a task does.
        let stop = host.stop.clone();
        host.tasks.spawn(async move {
            stop.run_until_cancelled(letters.bounce(refused)).await;
        });
        publisher
    }
}

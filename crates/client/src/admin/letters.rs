//! Admin calls for the dead letters of one queue.

use super::Admin;
use super::retry::QUEUE_ATTEMPT_TIMEOUT;
use crate::admin_types::queues::{DeadLetterPage, Redrive, RedriveCounts, RedriveStep};
use crate::error::{Error, Result};
use crate::wire::queues as wire;

/// A selection of a queue's dead letters. By default it has those that stay in the queue, and those
/// in its dead-letter topic.
///
/// ```no_run
/// # async fn example(admin: tidelog_client::Admin) -> tidelog_client::Result<()> {
/// let letters = admin.dead_letters("payment").parked_in(Some("parking"));
/// letters.redrive(&tidelog_client::admin::Redrive::default(), drop).await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone, Copy)]
#[must_use]
pub struct DeadLetters<'a> {
    admin: &'a Admin,
    queue: &'a str,
    parking: Option<&'a str>,
    reason: Option<&'a str>,
}

impl Admin {
    /// Selects the dead letters of a queue.
    pub const fn dead_letters<'a>(&'a self, queue: &'a str) -> DeadLetters<'a> {
        DeadLetters {
            admin: self,
            queue,
            parking: None,
            reason: None,
        }
    }
}

impl<'a> DeadLetters<'a> {
    /// Selects the messages of another queue instead, as far as their header `x-death` says that
    /// they last died in this one. They have their positions there. Older brokers refuse this.
    ///
    /// A redrive sends copies, which needs write on the queue's topic. If that has other readers,
    /// it also needs [`Redrive::republish`]. A crash can repeat a letter, but loses none.
    pub const fn parked_in(self, parking: Option<&'a str>) -> Self {
        Self { parking, ..self }
    }

    /// Keeps those whose reason contains this text, in the same case.
    pub const fn with_reason(self, reason: Option<&'a str>) -> Self {
        Self { reason, ..self }
    }

    /// Returns one page. `token` is `None` for the first.
    pub async fn page(self, token: Option<&str>) -> Result<DeadLetterPage> {
        let (place, reason) = (self.place()?, self.reason.unwrap_or_default());
        let call = |channel, left| wire::dead_letters(channel, place, reason, token, left);
        self.admin.call_for_queue(QUEUE_ATTEMPT_TIMEOUT, call).await
    }

    /// Works like [`Admin::redrive`].
    pub async fn redrive(
        self,
        redrive: &Redrive,
        mut progress: impl FnMut(RedriveCounts),
    ) -> Result<RedriveCounts> {
        let (mut total, mut token) = (RedriveCounts::default(), None);
        loop {
            let step = self.redrive_step(redrive, token.as_deref()).await?;
            total += step.counts;
            progress(total);
            if step.next_token.is_none() {
                return Ok(total);
            }
            token = step.next_token;
        }
    }

    /// Does one step of [`redrive`](Self::redrive). `token` is `None` for the first.
    pub async fn redrive_step(self, redrive: &Redrive, token: Option<&str>) -> Result<RedriveStep> {
        let place = self.place()?;
        let call = |channel, left| wire::redrive(channel, place, (redrive, self.reason), token, left);
        self.admin.call_for_queue(self.admin.timeout, call).await
    }

    /// Brokers would take an empty name for none, and so act on other letters.
    fn place(self) -> Result<(&'a str, Option<&'a str>)> {
        if self.parking == Some("") {
            return Err(Error::invalid("the parking queue's name is empty"));
        }
        Ok((self.queue, self.parking))
    }
}

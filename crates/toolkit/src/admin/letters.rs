//! Lists and redrives the dead letters of one queue.

use tidelog_client::Result;
use tidelog_client::admin::v1;

use super::{EntryPage, QUEUE_ATTEMPT_TIMEOUT, QueueEntry, Tools, invalid, non_empty, page};

/// A selection of a queue's dead letters. By default it has those that stay in the queue, and those
/// in its dead-letter topic.
#[derive(Debug, Clone, Copy)]
#[must_use]
pub struct DeadLetters<'a> {
    tools: Tools<'a>,
    queue: &'a str,
    parking: Option<&'a str>,
    reason: Option<&'a str>,
}

impl<'a> Tools<'a> {
    pub const fn dead_letters(self, queue: &'a str) -> DeadLetters<'a> {
        DeadLetters {
            tools: self,
            queue,
            parking: None,
            reason: None,
        }
    }
}

impl<'a> DeadLetters<'a> {
    /// Selects the messages of another queue instead, as far as their header `x-death` says that
    /// they last died in this one. They have their positions there. Older brokers refuse this.
    pub const fn parked_in(self, parking: Option<&'a str>) -> Self {
        Self { parking, ..self }
    }

    /// Keeps those whose reason contains this text, in the same case.
    pub const fn with_reason(self, reason: Option<&'a str>) -> Self {
        Self { reason, ..self }
    }

    /// Returns one page. `token` is `None` for the first.
    pub async fn page(self, token: Option<&str>) -> Result<EntryPage> {
        let reason = self.reason.unwrap_or_default();
        let request = v1::ListDeadLettersRequest {
            queue: self.queue.to_owned(),
            page: Some(page(0, self.token(token))),
            reason: reason.to_owned(),
            parking_queue: self.parking_queue()?,
        };
        let mut found = self.tools.call_within(QUEUE_ATTEMPT_TIMEOUT, request).await?;
        // Older brokers ignore the reason.
        found.dead_letters.retain(|letter| letter.reason.contains(reason));
        let entries = found.dead_letters.into_iter().map(QueueEntry::new);
        Ok((entries.collect::<Result<_>>()?, non_empty(found.next_token)))
    }

    /// Gives the letters new attempts, or discards them, and returns the sums of all steps.
    /// `progress` gets the sums after each step. The timeout applies to each step.
    ///
    /// After an error the finished steps stay in effect. The sums leave out the records of a step
    /// whose response was lost.
    pub async fn redrive(
        self,
        how: &v1::RedriveRequest,
        mut progress: impl FnMut(&v1::RedriveResponse),
    ) -> Result<v1::RedriveResponse> {
        let mut total = v1::RedriveResponse::default();
        loop {
            total = self.redrive_step(how, &total).await?;
            progress(&total);
            if total.next_token.is_empty() {
                return Ok(total);
            }
        }
    }

    /// Does the step that `so_far` names by its token, and adds the counts of `so_far` to its own.
    pub async fn redrive_step(
        self,
        how: &v1::RedriveRequest,
        so_far: &v1::RedriveResponse,
    ) -> Result<v1::RedriveResponse> {
        let token = self.token(non_empty(so_far.next_token.as_str()));
        let request = v1::RedriveRequest {
            queue: self.queue.to_owned(),
            token: token.unwrap_or_default().to_owned(),
            parking_queue: self.parking_queue()?,
            ..how.clone()
        };
        let mut step = match self.reason {
            None => self.tools.insist(request).await?,
            Some(reason) => {
                let (redrive, reason) = (Some(request), reason.to_owned());
                self.tools
                    .insist(v1::RedriveByReasonRequest { redrive, reason })
                    .await?
            }
        };
        step.changed += so_far.changed;
        step.gone += so_far.gone;
        step.held += so_far.held;
        Ok(step)
    }

    /// Returns the token to send. Brokers that would ignore a parking queue refuse its first one.
    fn token(self, token: Option<&str>) -> Option<&str> {
        token.or(self.parking.map(|_| "parked"))
    }

    /// Brokers would take an empty name for none, and so act on other letters.
    fn parking_queue(self) -> Result<String> {
        if self.parking == Some("") {
            return Err(invalid("the parking queue's name is empty"));
        }
        Ok(self.parking.unwrap_or_default().to_owned())
    }
}

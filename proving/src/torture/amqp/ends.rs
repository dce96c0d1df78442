//! Short-lived queues whose messages expire, overflow or are rejected. Each is deleted once only
//! dead letters are left. A confirmed message must be acknowledged, or reach [`DEAD`] (Q14).

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use tidelog_amqp::{Method, Value};
use tidelog_client::{Client, ErrorCode};
use tidelog_tests::amqp::client::AmqpClient;
use tidelog_tests::amqp::methods::{
    DEAD_LETTER_EXCHANGE, Flag, ack, bind, consume, declare, declare_with, delete, exchange, prefetch,
    reject, requeue, text, unbind,
};
use tidelog_tests::amqp::stored_bodies;
use tidelog_tests::retry::TIMEOUT;
use tidelog_toolkit::admin::AdminExt as _;
use tokio::time::sleep;

use super::{Load, PACE, WORK, tolerate};

const DEAD: &str = "amqp-dead";
/// The dead-letter exchange that is always bound.
const BOUND: &str = "amqp-failed";
/// The dead-letter exchange that is bound only after a queue's deletion.
const LATE: &str = "amqp-late";
const BURST: u64 = 40;

#[derive(Debug, Clone, Copy, Default)]
pub struct EndCounts {
    pub queues: usize,
    pub confirmed: usize,
    /// The confirmed messages that a consumer has acknowledged. The others are dead letters.
    pub accepted: usize,
}

/// The messages of all queues so far, by their numbers.
#[derive(Default)]
struct Account {
    queues: usize,
    published: u64,
    newest_delivery: u64,
    confirmed: BTreeSet<u64>,
    accepted: BTreeSet<u64>,
}

#[derive(Debug, Clone, Copy)]
enum Step {
    Declare,
    Publish,
    Consume,
    Delete,
}

pub(super) fn topology() -> [Method; 4] {
    [
        exchange(BOUND, "fanout"),
        exchange(LATE, "fanout"),
        declare(DEAD, Flag::Durable),
        bind(BOUND, DEAD, ""),
    ]
}

pub(super) async fn run(load: &Load, operator: &Client) -> Result<EndCounts> {
    let mut account = Account::default();
    while load.stop.run_until_cancelled(sleep(5 * PACE)).await.is_some() {
        account.queues += 1;
        for step in [Step::Declare, Step::Publish, Step::Consume, Step::Delete] {
            let what = format!("{step:?} at queue {}", account.queue());
            tokio::select! {
                done = account.repeat(step, load, operator) => done.context(what)?,
                () = async { load.stop.cancelled().await; sleep(2 * TIMEOUT).await } => {
                    anyhow::bail!("{what} does not end after healing");
                }
            }
        }
    }
    let letters = stored_bodies(operator, DEAD).await?;
    let dead: BTreeSet<u64> = letters
        .iter()
        .map(|body| body.parse())
        .collect::<Result<_, _>>()?;
    let lost = &(&account.confirmed - &account.accepted) - &dead;
    ensure!(
        lost.is_empty(),
        "Q14: the confirmed messages {lost:?} are neither acknowledged nor dead letters"
    );
    Ok(EndCounts {
        queues: account.queues,
        confirmed: account.confirmed.len(),
        accepted: account.confirmed.intersection(&account.accepted).count(),
    })
}

impl Account {
    fn queue(&self) -> String {
        format!("amqp-brief-{}", self.queues)
    }

    fn declaration(&self) -> Method {
        let is_late = self.queues.is_multiple_of(3);
        let mut arguments = vec![(DEAD_LETTER_EXCHANGE, if is_late { LATE } else { BOUND }.into())];
        // Its topic then goes for good. One that can be restored would hold up a broker's removal.
        arguments.push(("x-expires", Value::Integer(86_400_000)));
        if is_late {
            arguments.extend([
                ("x-queue-type", "quorum".into()),
                ("x-overflow", "reject-publish".into()),
                ("x-dead-letter-strategy", "at-least-once".into()),
                ("x-delivery-limit", Value::Integer(1)),
            ]);
        } else {
            arguments.push(("x-max-length", Value::Integer(20)));
        }
        arguments.extend(
            self.queues
                .is_multiple_of(2)
                .then_some(("x-message-ttl", Value::Integer(400))),
        );
        declare_with(&self.queue(), Flag::Durable, &arguments)
    }

    /// Tries a step on new connections until it is done.
    async fn repeat(&mut self, step: Step, load: &Load, operator: &Client) -> Result<()> {
        while let Err(error) = self.attempt(step, load, operator).await {
            tolerate(Err(error))?;
            sleep(PACE).await;
        }
        Ok(())
    }

    async fn attempt(&mut self, step: Step, load: &Load, operator: &Client) -> Result<()> {
        let (mut client, before) = (load.connect(None).await?, self.published);
        let outcome = match step {
            Step::Declare => {
                client
                    .call_all([unbind(LATE, DEAD, ""), self.declaration()])
                    .await
            }
            Step::Publish => self.publish(&mut client, BURST).await,
            Step::Consume => self.consume(&mut client, operator).await,
            Step::Delete => self.delete(&mut client, operator).await,
        };
        ensure!(client.inbox.returns == 0, "a message had no route");
        self.confirmed
            .extend(client.inbox.confirmed.iter().map(|number| before + number));
        outcome
    }

    async fn publish(&mut self, client: &mut AmqpClient, count: u64) -> Result<()> {
        for _ in 0..count {
            self.published += 1;
            client
                .publish("", &self.queue(), &text(self.published.to_string()))
                .await?;
        }
        client.until_unconfirmed(0).await
    }

    /// Consumes until only dead letters are left. Counts may leave out the records of a silent
    /// leader, so the newest message must have been delivered too.
    async fn consume(&mut self, client: &mut AmqpClient, operator: &Client) -> Result<()> {
        client.call_all([prefetch(5), consume(&self.queue())]).await?;
        loop {
            sleep(WORK).await;
            client.flush().await?;
            ensure!(!client.inbox.is_cancelled, "the consumer was cancelled");
            for message in std::mem::take(&mut client.inbox.deliveries) {
                let number = message.text().parse()?;
                self.newest_delivery = self.newest_delivery.max(number);
                let verdict = match rand::random_range(0..3) {
                    0 => requeue(message.tag),
                    1 => reject(message.tag),
                    _ => {
                        self.accepted.insert(number);
                        ack(message.tag)
                    }
                };
                client.send(verdict).await?;
            }
            let queue = operator.admin().tools().describe_queue(&self.queue()).await;
            let counts = queue.ok().and_then(|queue| queue.summary().counts);
            if counts.is_some_and(|counts| counts.available + counts.acquired + counts.delayed == 0) {
                if self.newest_delivery == self.published {
                    return Ok(());
                }
                self.publish(client, 1).await?;
            }
        }
    }

    /// Repeats its calls, because one of a lost connection may take effect late.
    async fn delete(&self, client: &mut AmqpClient, operator: &Client) -> Result<()> {
        loop {
            client
                .call_all([delete(&self.queue()), bind(LATE, DEAD, "")])
                .await?;
            let queue = operator.admin().tools().describe_queue(&self.queue()).await;
            if queue.is_err_and(|error| error.code() == Some(ErrorCode::GroupIdNotFound)) {
                return Ok(());
            }
            sleep(PACE).await;
        }
    }
}

//! The public handles: a producer of transactions, and one transaction.

use std::collections::VecDeque;
use std::sync::Arc;

use tidelog_types::TransactionOutcome;
use tokio::task::AbortHandle;

use super::session::Session;
use crate::consumer::{Positions, Source};
use crate::error::{Error, Result};
use crate::producer::{Completion, DeliveryFuture, Enlistment, Producer, Settings};
use crate::record::{ConsumedRecord, Record};

/// Sends transactions, one after another. Created by [`Client::transactions`].
///
/// Committed readers get all records of a transaction, in all its partitions, or none. With a
/// [consumer](super::TransactionsBuilder::consumer), the group's offsets are part of it, so each
/// input is processed exactly once.
///
/// ```no_run
/// # async fn example(client: tidelog_client::Client) -> tidelog_client::Result<()> {
/// use tidelog_client::Record;
///
/// let mut orders = client.group("billing").topics(["orders"]).build().await?;
/// let mut billing = client.transactions("billing-1").consumer(&orders).build().await?;
/// loop {
///     let order = orders.recv().await?;
///     let invoice = Record::to("invoices").value(order.value.unwrap_or_default());
///     match billing.send_all([invoice]).await {
///         Err(error) if error.is_fenced() => return Err(error),
///         Err(error) => eprintln!("the order will come again: {error}"),
///         Ok(()) => {}
///     }
/// }
/// # }
/// ```
///
/// That loop has one uncommitted input at a time. Any other must name each transaction's inputs
/// with [`Transaction::covers`], or use
/// [`run_transactional`](crate::handler::Runner::run_transactional). Otherwise its first commit
/// fails, and ends the consumer.
///
/// # When a transaction fails
///
/// It is aborted, and the consumer goes back to the group's offsets. Discard the records that you
/// have received, and receive again. Stop if [`Error::is_fenced`] is true.
///
/// If [`Error::maybe_written`] is true, the commit was sent but not confirmed. The cluster still
/// commits all or nothing, and the consumer continues from the right place in both cases.
///
/// [`Client::transactions`]: crate::Client::transactions
#[derive(Debug)]
pub struct TransactionalProducer {
    session: Session,
    settings: Settings,
    source: Option<Source>,
    /// Sends the records. It is replaced after a transaction that did not commit.
    sender: Option<(Producer, Arc<Enlistment>)>,
    /// The end that the coordinator has yet to confirm, if it may know the transaction.
    unconfirmed: Option<TransactionOutcome>,
    /// The task that sends that end while the application does something else.
    ending: Option<AbortHandle>,
}

/// An open transaction. Dropping it aborts it.
#[derive(Debug)]
#[must_use = "a transaction is aborted unless it is committed"]
pub struct Transaction<'a> {
    owner: &'a mut TransactionalProducer,
    producer: Producer,
    enlistment: Arc<Enlistment>,
    /// The batches that are not known to be acknowledged.
    batches: VecDeque<Arc<Completion>>,
    is_over: bool,
}

/// Rewinds the consumer if a transaction fails or is cancelled before it has begun. The next commit
/// would otherwise pass the records that it was meant for.
struct Attempt<'a>(Option<&'a mut TransactionalProducer>);

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        if let Some(owner) = &mut self.0 {
            owner.give_up();
        }
    }
}

impl TransactionalProducer {
    pub(super) fn new(session: Session, settings: Settings, source: Option<Source>) -> Self {
        Self {
            session,
            settings,
            source,
            sender: None,
            unconfirmed: None,
            ending: None,
        }
    }

    /// Begins a transaction. It waits only if the end of the last one is not confirmed yet. The
    /// transaction's timeout starts with its first record.
    pub async fn begin(&mut self) -> Result<Transaction<'_>> {
        let mut attempt = Attempt(Some(self));
        if let Some(owner) = &mut attempt.0 {
            owner.confirm().await?;
        }
        attempt.0 = None;
        drop(attempt);
        let Session {
            client, id, identity, ..
        } = &self.session;
        let (producer, enlistment) = self.sender.get_or_insert_with(|| {
            let enlistment = Arc::new(Enlistment::new(id.clone(), *identity));
            (
                Producer::start(client.clone(), self.settings, Some(Arc::clone(&enlistment))),
                enlistment,
            )
        });
        enlistment.advance(*identity);
        Ok(Transaction {
            producer: producer.clone(),
            enlistment: Arc::clone(enlistment),
            owner: self,
            batches: VecDeque::new(),
            is_over: false,
        })
    }

    /// Sends these records as one transaction, and commits it.
    pub async fn send_all(&mut self, records: impl IntoIterator<Item = Record>) -> Result<()> {
        let mut transaction = self.begin().await?;
        for record in records {
            if transaction.enqueue(record).await.is_err() {
                break;
            }
        }
        transaction.commit().await
    }

    /// Lets later transactions commit past an input that has no output.
    pub fn skip(&self, record: &ConsumedRecord) {
        if let Some(source) = &self.source {
            source.skip(record);
        }
    }

    /// Begins a new instance, after the cluster has forgotten the id.
    pub(crate) async fn reopen(&mut self) -> Result<()> {
        self.session = self.session.reopened().await?;
        (self.sender, self.unconfirmed) = (None, None);
        Ok(())
    }

    /// Has the coordinator confirm the end of the last transaction. See [`Session::end`].
    async fn confirm(&mut self) -> Result<Option<Error>> {
        if let Some(task) = self.ending.take() {
            task.abort();
        }
        let Some(outcome) = self.unconfirmed else {
            return Ok(None);
        };
        let aborted = self.session.end(outcome).await?;
        self.unconfirmed = None;
        Ok(aborted)
    }

    /// Stops sending, and rewinds the consumer.
    pub(crate) fn discard(&mut self) {
        if let Some((producer, _)) = self.sender.take() {
            self.settings.batch_size = self.settings.batch_size.min(producer.batch_limit());
        }
        if let Some(source) = &mut self.source {
            source.rewind();
        }
    }

    /// Leaves the unconfirmed end to a task, so that readers need not wait for the timeout.
    fn give_up(&mut self) {
        self.discard();
        if let Some(outcome) = self.unconfirmed {
            let runtime = &self.session.client.inner.runtime;
            let mut session = self.session.clone();
            self.ending = Some(
                runtime
                    .spawn(async move { session.end(outcome).await })
                    .abort_handle(),
            );
        }
    }
}

impl Transaction<'_> {
    /// Names an input whose outputs are all in this transaction. The commit then commits exactly
    /// the named inputs. It fails if an earlier record of their partition is neither committed,
    /// named nor [skipped](TransactionalProducer::skip), or if one is no longer
    /// [current](ConsumedRecord::is_current).
    pub fn covers(&mut self, record: &ConsumedRecord) {
        match &mut self.owner.source {
            Some(source) => source.cover(record),
            None => self.enlistment.fail(Error::invalid(
                "the transaction cannot cover a record, because its producer has no consumer; set one in \
                 the producer's builder",
            )),
        }
    }

    /// Calls [`covers`](Self::covers) for each record.
    pub fn covers_all<'r>(&mut self, records: impl IntoIterator<Item = &'r ConsumedRecord>) {
        for record in records {
            self.covers(record);
        }
    }

    /// Adds a record, as [`Producer::enqueue`] does. There is no need to await the returned future:
    /// if a record fails, here or later, so does the commit.
    pub async fn enqueue(&mut self, record: Record) -> Result<DeliveryFuture> {
        while let Some(batch) = self.batches.pop_front_if(|batch| batch.is_settled()) {
            if let Err(error) = batch.settled().await {
                self.enlistment.fail(error);
            }
        }
        self.check()?;
        self.owner.unconfirmed = Some(TransactionOutcome::Abort);
        let enqueued = self.producer.enqueue(record).await;
        let delivery = enqueued.inspect_err(|error| self.enlistment.fail(error.clone()))?;
        self.batches.extend(delivery.new_batch());
        Ok(delivery)
    }

    /// Adds a record, and waits until it is stored. Committed readers get it only after the commit.
    pub async fn send(&mut self, record: Record) -> Result<crate::record::RecordMetadata> {
        self.enqueue(record).await?.await
    }

    /// Commits. When this returns, committed readers can read the records, except in a partition
    /// that has had no leader for 5 s.
    ///
    /// After an error the transaction is aborted, unless [`Error::maybe_written`] is true.
    /// Cancelling the call leaves the outcome unknown in the same way.
    pub async fn commit(self) -> Result<()> {
        self.commit_or_keep(|_| false).await
    }

    /// Commits. After an abort for an error that `is_kept` chooses, the inputs stay current.
    pub(crate) async fn commit_or_keep(mut self, is_kept: fn(&Error) -> bool) -> Result<()> {
        let positions = match self.prepare().await {
            Ok(positions) => positions,
            Err(error) => {
                if let Some(source) = &mut self.owner.source {
                    source.keeps_inputs = is_kept(&error);
                }
                let fenced = self.abort().await.err().filter(Error::is_fenced);
                return Err(fenced.unwrap_or(error).with_maybe_written(false));
            }
        };
        let owner = &mut *self.owner;
        owner.unconfirmed = owner.unconfirmed.map(|_| TransactionOutcome::Commit);
        match owner.confirm().await {
            Ok(None) => {}
            Ok(Some(aborted)) => return Err(aborted),
            // Even a fenced instance may have committed, with an attempt whose response was lost.
            Err(error) => return Err(error.with_maybe_written(true)),
        }
        if let Some(source) = &mut owner.source {
            source.committed(&positions);
        }
        self.is_over = true;
        Ok(())
    }

    /// Aborts, and waits until committed readers can go on.
    pub async fn abort(mut self) -> Result<()> {
        self.owner.discard();
        self.owner.confirm().await?;
        self.is_over = true;
        Ok(())
    }

    /// Waits until the records and the consumer's positions are stored.
    async fn prepare(&mut self) -> Result<Positions> {
        self.check()?;
        let owner = &mut *self.owner;
        let had_records = owner.unconfirmed.replace(TransactionOutcome::Abort).is_some();
        let records = async {
            for batch in &self.batches {
                batch.settled().await?;
            }
            Ok(())
        };
        let positions = async {
            match &owner.source {
                Some(source) => owner.session.send_positions(source).await,
                None => Ok(Positions::default()),
            }
        };
        let ((), positions) = tokio::try_join!(records, positions)?;
        if !had_records && positions.offsets.is_empty() {
            owner.unconfirmed = None;
        }
        self.check()?;
        Ok(positions)
    }

    fn check(&self) -> Result<()> {
        self.enlistment.failure().cloned().map_or(Ok(()), Err)
    }
}

impl Drop for Transaction<'_> {
    fn drop(&mut self) {
        if !self.is_over {
            self.owner.give_up();
        }
    }
}

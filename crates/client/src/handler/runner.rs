//! The options of a handler.

use std::ops::RangeInclusive;
use std::time::Duration;

use tidelog_member::scheduler::{Order, Settings};

use super::call::Limits;
use super::input::{Delivery, FromDelivery};
use super::monitor::Monitor;
use super::pool::{GiveUp, Policy};
use super::{group, queue};
use crate::consumer::GroupConsumerBuilder;
use crate::duration::bounded;
use crate::error::{Error, Result};
use crate::failure::Failure;
use crate::queue::WorkerBuilder;
use crate::record::Record;

const MAX_CONCURRENCY: usize = 65_536;
/// A worker holds at most 4000 messages, including those whose outcomes are not confirmed yet.
const MAX_QUEUE_CONCURRENCY: usize = 2000;
/// Maximum size of a group's unfinished records, with their outputs.
const MAX_BYTES: usize = 64 * 1024 * 1024;
const DEAD_AFTER_ATTEMPTS: u32 = 5;

/// Runs a handler for the records of a group or a queue. The first of its options turns
/// [`Client::group`](crate::Client::group) or [`Client::queue`](crate::Client::queue) into one.
///
/// | the handler | in a group | in a queue |
/// | --- | --- | --- |
/// | succeeds | the record is committed within a second | it is accepted |
/// | fails or panics | it is [retried](Self::retry), and only its key or ordered partition waits | it is released |
/// | fails permanently | see [`dead_letters`](Self::dead_letters) and [`give_up`](Self::give_up) | it is rejected |
/// | takes over 30 s | a warning names the record | the same |
///
/// In a rebalance, no more records of a partition start, and the running ones finish before it
/// moves. Handlers run as tasks of the caller's tokio runtime. Dropping the future of `run` cancels
/// them like a crash, so end it by its `stop` instead.
#[derive(Debug)]
#[must_use = "a runner does nothing until it is run"]
pub struct Runner<S> {
    source: S,
    limits: Limits,
    monitor: Monitor,
    order: Option<Order>,
    pauses: RangeInclusive<Duration>,
    max_attempts: Option<u32>,
    dead_letters: Option<String>,
    give_up: Option<GiveUp>,
}

impl<S> Runner<S> {
    fn new(source: S) -> Self {
        Self {
            source,
            limits: Limits {
                concurrency: 1,
                timeout: None,
                stop_timeout: Duration::from_secs(25),
            },
            monitor: Monitor::default(),
            order: None,
            pauses: Duration::from_millis(100)..=Duration::from_secs(30),
            max_attempts: None,
            dead_letters: None,
            give_up: None,
        }
    }

    /// Sets the number of handlers that run at once; 1 by default. Above 1, a group keeps its
    /// [order](Self::order) for each key, and no longer for each partition.
    pub const fn concurrency(mut self, handlers: usize) -> Self {
        self.limits.concurrency = handlers;
        self
    }

    /// Cancels an attempt after this time, as a failure. There is no limit by default. Tasks and
    /// threads that the handler has started run on, beside the retry and later records of its key.
    pub fn attempt_timeout(mut self, timeout: Duration) -> Self {
        self.limits.timeout = Some(bounded(timeout));
        self
    }

    /// Sets the time that running handlers get after the stop; 25 s by default. If one has to be
    /// cancelled, `run` fails.
    pub fn stop_timeout(mut self, timeout: Duration) -> Self {
        self.limits.stop_timeout = bounded(timeout);
        self
    }

    /// Returns a handle with this runner's figures and readiness.
    pub fn monitor(&self) -> Monitor {
        self.monitor.clone()
    }

    fn check_concurrency(&self, max: usize) -> Result<()> {
        let concurrency = self.limits.concurrency;
        let text = || format!("a concurrency of {concurrency} is not possible; choose one from 1 to {max}");
        (1..=max)
            .contains(&concurrency)
            .ok_or_else(|| Error::invalid(text()))
    }
}

impl Runner<GroupConsumerBuilder> {
    /// Sets which records wait for each other. The default is [`Order::Key`] with a concurrency
    /// above 1, and otherwise [`Order::Partition`]. `offsets_from` and batches need the latter.
    pub const fn order(mut self, order: Order) -> Self {
        self.order = Some(order);
        self
    }

    /// Sets the pauses before a record's retries, which double from the first to the longest. The
    /// default is from 100 ms to 30 s.
    pub fn retry(mut self, pauses: RangeInclusive<Duration>) -> Self {
        self.pauses = bounded(*pauses.start())..=bounded(*pauses.end());
        self
    }

    /// Makes a record's failure permanent after this many attempts. The default is 5 with
    /// [`dead_letters`](Self::dead_letters), and otherwise there is no limit.
    pub const fn max_attempts(mut self, attempts: u32) -> Self {
        self.max_attempts = Some(attempts);
        self
    }

    /// Copies each record that has failed permanently to this topic, with the headers
    /// `__dlq.errors.*`. The record is finished once its copy is acknowledged. A missing topic is
    /// created, and keeps its records for ever.
    pub fn dead_letters(mut self, topic: impl Into<String>) -> Self {
        self.dead_letters = Some(topic.into());
        self
    }

    /// Sets what follows a permanent failure without dead letters; [`GiveUp::Block`] by default.
    pub const fn give_up(mut self, choice: GiveUp) -> Self {
        self.give_up = Some(choice);
        self
    }

    /// Joins the group, and calls `handler` for each record until `stop` ends. It then lets the
    /// running handlers finish, commits and leaves. It waits through outages, and fails only if
    /// the member or one of its partitions cannot go on.
    pub async fn run<A, H, R>(self, stop: impl Future, handler: H) -> Result<()>
    where
        A: FromDelivery,
        H: FnOnce(A) -> R + Clone + Send + 'static,
        R: Future<Output = Result<(), Failure>> + Send + 'static,
    {
        let call = move |first, _| {
            let handling = A::from_delivery(first).map(handler);
            async move { handling?.await.map(|()| Vec::new()) }
        };
        self.start(stop, (1, None), call).await
    }

    /// Like [`run`](Self::run), for up to `max_records` consecutive records of one partition. It
    /// never waits for a batch to fill. After a failure, the batch's records come one at a time,
    /// so that only a bad one is given up.
    pub async fn run_batches<A, H, R>(self, max_records: usize, stop: impl Future, handler: H) -> Result<()>
    where
        A: FromDelivery,
        H: FnOnce(Vec<A>) -> R + Clone + Send + 'static,
        R: Future<Output = Result<(), Failure>> + Send + 'static,
    {
        if !(1..=MAX_CONCURRENCY).contains(&max_records) {
            let text =
                format!("a batch of {max_records} records is not possible; choose 1 to {MAX_CONCURRENCY}");
            return Err(Error::invalid(text));
        }
        let call = move |first, rest: Vec<Delivery>| {
            let all = std::iter::once(first).chain(rest).map(A::from_delivery);
            let handling = all.collect::<Result<_, _>>().map(handler);
            async move { handling?.await.map(|()| Vec::new()) }
        };
        self.start(stop, (max_records, None), call).await
    }

    /// Like [`run`](Self::run), for a handler that returns its outputs. Transactions commit them
    /// together with their inputs' offsets, so each input's outputs are written exactly once. The
    /// handler itself may run again.
    ///
    /// `transactional_id` names one running instance, and should stay the same when it restarts.
    pub async fn run_transactional<A, H, R, O>(
        self,
        transactional_id: impl Into<String>,
        stop: impl Future,
        handler: H,
    ) -> Result<()>
    where
        A: FromDelivery,
        H: FnOnce(A) -> R + Clone + Send + 'static,
        R: Future<Output = Result<O, Failure>> + Send + 'static,
        O: IntoIterator<Item = Record>,
    {
        let call = move |first, _| {
            let handling = A::from_delivery(first).map(handler);
            async move { Ok(handling?.await?.into_iter().collect()) }
        };
        self.start(stop, (1, Some(transactional_id.into())), call).await
    }

    async fn start<C, R>(
        self,
        stop: impl Future,
        (max_batch, transactional_id): (usize, Option<String>),
        call: C,
    ) -> Result<()>
    where
        C: FnOnce(Delivery, Vec<Delivery>) -> R + Clone + Send + 'static,
        R: Future<Output = Result<Vec<Record>, Failure>> + Send + 'static,
    {
        self.check_concurrency(MAX_CONCURRENCY)?;
        let has_store = self.source.store.is_some();
        let is_ordered = has_store || max_batch > 1;
        let mistakes = [
            (
                is_ordered && self.order.is_some_and(|order| order != Order::Partition),
                "offsets_from and batches need the order of a partition; remove the option `order`",
            ),
            (
                has_store && transactional_id.is_some(),
                "transactions commit their own offsets; remove the option `offsets_from`",
            ),
            (
                has_store && self.dead_letters.is_some(),
                "a dead letter cannot be stored together with your offset, so its record could take effect \
                 twice; remove `dead_letters`, and store such a record in your database with its offset",
            ),
            (
                self.dead_letters.is_some() && self.give_up.is_some(),
                "a record that becomes a dead letter is not given up; remove `dead_letters` or `give_up`",
            ),
            (self.max_attempts == Some(0), "max_attempts must be at least 1"),
            (
                self.pauses.is_empty() || self.pauses.start().is_zero(),
                "the first pause of `retry` must be above 0, and at most the longest",
            ),
            (
                (self.dead_letters.as_ref())
                    .is_some_and(|topic| self.source.subscription.topics.contains(topic)),
                "the group reads its own dead-letter topic; choose another one",
            ),
        ];
        if let Some((_, mistake)) = mistakes.into_iter().find(|(is_made, _)| *is_made) {
            return Err(Error::invalid(mistake));
        }
        let is_serial = is_ordered || self.limits.concurrency == 1;
        let policy = Policy {
            limits: self.limits,
            settings: Settings {
                concurrency: self.limits.concurrency,
                order: self
                    .order
                    .unwrap_or(if is_serial { Order::Partition } else { Order::Key }),
                max_batch,
                first_pause: *self.pauses.start(),
                max_pause: *self.pauses.end(),
                max_bytes: MAX_BYTES,
            },
            max_attempts: (self.max_attempts)
                .or_else(|| self.dead_letters.as_ref().map(|_| DEAD_AFTER_ATTEMPTS)),
            give_up: self.give_up.unwrap_or_default(),
            dead_letters: self.dead_letters,
            transactional_id,
        };
        Box::pin(group::run((self.source, policy, self.monitor), stop, call)).await
    }
}

impl Runner<WorkerBuilder> {
    /// Calls `handler` for each message until `stop` ends, and then lets the running handlers
    /// finish. The queue's config decides about order, retries and dead letters.
    pub async fn run<A, H, R>(self, stop: impl Future, handler: H) -> Result<()>
    where
        A: FromDelivery,
        H: FnOnce(A) -> R + Clone + Send + 'static,
        R: Future<Output = Result<(), Failure>> + Send + 'static,
    {
        self.check_concurrency(MAX_QUEUE_CONCURRENCY)?;
        let call = move |delivery| {
            let handling = A::from_delivery(delivery).map(handler);
            async move { handling?.await }
        };
        Box::pin(queue::run((self.source, self.limits, self.monitor), stop, call)).await
    }
}

/// Lets a builder take a runner's options, and run with its defaults.
macro_rules! runner_options {
    ($builder:ty: $($option:ident($argument:ident: $type:ty)),+) => {
        impl $builder {
            /// Returns a runner with the default options.
            pub fn runner(self) -> Runner<Self> {
                Runner::new(self)
            }

            /// Calls `handler` for one record at a time, until `stop` ends. See [`Runner`].
            pub async fn run<A, H, R>(self, stop: impl Future, handler: H) -> Result<()>
            where
                A: FromDelivery,
                H: FnOnce(A) -> R + Clone + Send + 'static,
                R: Future<Output = Result<(), Failure>> + Send + 'static,
            {
                self.runner().run(stop, handler).await
            }

            $(
                #[doc = concat!("See [`Runner::", stringify!($option), "`].")]
                pub fn $option(self, $argument: $type) -> Runner<Self> {
                    self.runner().$option($argument)
                }
            )+
        }
    };
}

runner_options!(WorkerBuilder: concurrency(handlers: usize), attempt_timeout(timeout: Duration), stop_timeout(timeout: Duration));
runner_options!(GroupConsumerBuilder:
    concurrency(handlers: usize),
    attempt_timeout(timeout: Duration),
    stop_timeout(timeout: Duration),
    order(order: Order),
    retry(pauses: RangeInclusive<Duration>),
    max_attempts(attempts: u32),
    dead_letters(topic: impl Into<String>),
    give_up(choice: GiveUp)
);

impl GroupConsumerBuilder {
    /// See [`Runner::run_batches`].
    pub async fn run_batches<A, H, R>(self, max_records: usize, stop: impl Future, handler: H) -> Result<()>
    where
        A: FromDelivery,
        H: FnOnce(Vec<A>) -> R + Clone + Send + 'static,
        R: Future<Output = Result<(), Failure>> + Send + 'static,
    {
        self.runner().run_batches(max_records, stop, handler).await
    }

    /// See [`Runner::run_transactional`].
    pub async fn run_transactional<A, H, R, O>(
        self,
        transactional_id: impl Into<String>,
        stop: impl Future,
        handler: H,
    ) -> Result<()>
    where
        A: FromDelivery,
        H: FnOnce(A) -> R + Clone + Send + 'static,
        R: Future<Output = Result<O, Failure>> + Send + 'static,
        O: IntoIterator<Item = Record>,
    {
        self.runner()
            .run_transactional(transactional_id, stop, handler)
            .await
    }
}

//! `tidelog queue work`: runs a program for each message.
//!
//! Each worker has a stream of its own and no prefetch. A message therefore never waits behind a
//! slow one, and a last delivery that needs an idle session holds up no other worker.

mod program;
pub(super) mod reaper;

use std::cell::Cell;
use std::time::Duration;

use anyhow::Result;
use clap::Args;
use futures::future::{join_all, try_join_all};
use serde::Serialize;
use tidelog_client::admin::v1::RecordState;
use tidelog_client::queue::RecordPosition;
use tidelog_client::{Admin, Client, Message, Worker};
use tidelog_toolkit::admin::AdminExt as _;
use tidelog_toolkit::units::duration;
use tidelog_types::plural;
use tokio_util::sync::CancellationToken;

use super::name::QueueName;
use crate::args::ConnectFlags;
use crate::commands::with_signals;
use crate::interrupt::{self, Signals};
use crate::output::{self, OutputFlag, OutputFormat};
use crate::suggest::{LOOKUP_TIMEOUT, for_queue};
use crate::{report, waiting};
use program::ProgramFlags;
use reaper::Reaper;

/// Interval at which `--until-empty` looks at the queue.
const EMPTY_CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// Default time for which an outcome is retried.
const ACKNOWLEDGE_TIMEOUT: Duration = Duration::from_secs(30);

/// Flags of `tidelog queue work`.
#[derive(Debug, Args)]
pub(crate) struct Flags {
    #[command(flatten)]
    queue: QueueName,
    #[command(flatten)]
    program: ProgramFlags,
    /// Number of programs that run at once, up to 1000
    #[arg(short, long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=1000))]
    workers: u32,
    /// Exit after this many deliveries
    #[arg(short = 'n', long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    max_messages: Option<u64>,
    /// Exit once no record is available, acquired or delayed
    #[arg(long)]
    until_empty: bool,
    /// Length of the locks, which are renewed while a program runs; by default the queue's
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    lock: Option<Duration>,
    /// Name of these workers in `tidelog queue describe`; by default the client's id and address
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
    #[command(flatten)]
    output: OutputFlag,
    #[command(flatten)]
    connect: ConnectFlags,
}

/// One delivery in the JSON output.
#[derive(Debug, Serialize)]
struct DeliveryOutput<'a> {
    topic: &'a str,
    partition: u32,
    offset: u64,
    delivery: u32,
    /// `accept` or `release`.
    outcome: &'static str,
    reason: Option<&'a str>,
    /// The reason why the outcome was not confirmed.
    error: Option<String>,
}

/// The state that all workers share.
struct Run<'a> {
    flags: &'a Flags,
    /// For lookups that the work does not depend on.
    lookups: Admin,
    decoder: tidelog_toolkit::schemas::Decoder,
    signals: Signals,
    reaper: Reaper,
    /// Cancelled when no further message is to be taken.
    stop: CancellationToken,
    /// Number of messages that may still be asked for.
    left: Cell<u64>,
    running: Cell<u32>,
    accepted: Cell<u64>,
    released: Cell<u64>,
    unconfirmed: Cell<u64>,
}

/// Runs the command.
pub(super) fn run(flags: &Flags) -> Result<()> {
    flags.program.check()?;
    with_signals(interrupt::listen_for_worker, |signals| work(flags, signals))
}

async fn work(flags: &Flags, signals: Signals) -> Result<()> {
    let client = flags.connect.client().await?;
    let admin = client.admin().timeout(flags.connect.timeout());
    let what = || format!("connecting the workers to queue {}", flags.queue);
    let connecting = signals
        .first
        .run_until_cancelled(waiting::on(what, connect(flags, &client)));
    let workers = connecting
        .await
        .ok_or_else(|| interrupt::ended("no message was received"))?;
    let workers = for_queue(&admin, &flags.queue, workers).await?;
    report!(
        "processing queue {} with {}",
        flags.queue,
        plural(flags.workers, "worker")
    );
    let run = Run {
        flags,
        lookups: admin.clone().timeout(LOOKUP_TIMEOUT),
        decoder: crate::commands::decoder(admin.clone()),
        stop: signals.first.child_token(),
        signals,
        reaper: Reaper::start()?,
        left: Cell::new(flags.max_messages.unwrap_or(u64::MAX)),
        running: Cell::default(),
        accepted: Cell::default(),
        released: Cell::default(),
        unconfirmed: Cell::default(),
    };
    let working = async {
        let results = join_all(workers.iter().map(|worker| run.serve(worker))).await;
        run.stop.cancel();
        results.into_iter().collect::<Result<()>>()
    };
    let (worked, watched) = tokio::join!(working, run.watch(&admin));
    let summary = run.summary();
    if run.signals.first.is_cancelled() {
        worked?;
        return Err(interrupt::ended(&summary));
    }
    report!("{summary}");
    worked.and(watched)
}

async fn connect(flags: &Flags, client: &Client) -> tidelog_client::Result<Vec<Worker>> {
    let mut builder = client
        .queue(&*flags.queue)
        .name(flags.name.clone().unwrap_or_default())
        .timeout(flags.connect.given_timeout().unwrap_or(ACKNOWLEDGE_TIMEOUT));
    if let Some(lock) = flags.lock {
        builder = builder.lock(lock);
    }
    try_join_all((0..flags.workers).map(|_| builder.clone().build())).await
}

impl Run<'_> {
    /// Runs one worker to its end. Its failure stops the others from taking further messages.
    async fn serve(&self, worker: &Worker) -> Result<()> {
        let result = self.take_messages(worker).await;
        if result.is_err() {
            self.stop.cancel();
        }
        let closed = worker.close(interrupt::CLOSE).await;
        result.and(closed.map_err(Into::into))
    }

    async fn take_messages(&self, worker: &Worker) -> Result<()> {
        while let Some(left) = self.left.get().checked_sub(1) {
            self.left.set(left);
            let Some(message) = self.stop.run_until_cancelled(worker.recv()).await else {
                break;
            };
            self.handle(message?).await?;
        }
        Ok(())
    }

    async fn handle(&self, message: Message) -> Result<()> {
        let is_json = self.flags.output.output == OutputFormat::Json;
        let job = match self
            .flags
            .program
            .start(&self.flags.queue, (&message, &self.decoder), is_json)
            .await
        {
            Ok(job) => job,
            Err(error) => {
                // The other workers must not take the record that this one gives back.
                self.stop.cancel();
                drop(message.release_unused());
                return Err(error);
            }
        };
        self.running.update(|count| count + 1);
        let reason = job.finish(&self.reaper, &self.signals.second).await.err();
        self.running.update(|count| count - 1);
        let (topic, position, delivery) = (message.topic.clone(), message.position(), message.delivery());
        let (confirmation, outcome, count) = match &reason {
            None => (message.accept(), "accept", &self.accepted),
            Some(reason) => (message.release_because(reason, None), "release", &self.released),
        };
        let error = confirmation.await.err();
        let count = if error.is_some() { &self.unconfirmed } else { count };
        count.update(|count| count + 1);
        if is_json {
            return output::json_line(&DeliveryOutput {
                topic: topic.as_str(),
                partition: position.partition,
                offset: position.offset,
                delivery,
                outcome,
                reason: reason.as_deref(),
                error: error.map(|error| error.to_string()),
            });
        }
        if let Some(reason) = reason {
            report!("tidelog: record {position} failed (attempt {delivery}): {reason}");
            if error.is_none() {
                self.report_death(&position).await;
            }
        }
        if let Some(error) = error {
            report!("tidelog: cannot {outcome} record {position}: {error}");
        }
        Ok(())
    }

    /// Says so if a record that was released is dead.
    async fn report_death(&self, position: &RecordPosition) {
        let queue = &self.flags.queue;
        let status = self
            .lookups
            .tools()
            .inspect_record(queue, &position.clone().into())
            .await;
        if status.is_ok_and(|it| matches!(it.state(), RecordState::Dead | RecordState::DeadLetter)) {
            report!("tidelog: record {position} is dead; `tidelog queue dead-letters {queue}` lists it");
        }
    }

    /// Applies `--until-empty`, and explains the wait after a signal.
    async fn watch(&self, admin: &Admin) -> Result<()> {
        let emptied = async {
            if !self.flags.until_empty {
                return std::future::pending().await;
            }
            self.until_empty(admin).await
        };
        let result = self.stop.run_until_cancelled(emptied).await;
        self.stop.cancel();
        if self.signals.first.is_cancelled() && self.running.get() > 0 {
            let programs = plural(self.running.get(), "running program");
            report!("tidelog: waiting for {programs}; a second signal ends the wait");
        }
        result.unwrap_or(Ok(()))
    }

    async fn until_empty(&self, admin: &Admin) -> Result<()> {
        loop {
            tokio::time::sleep(EMPTY_CHECK_INTERVAL).await;
            if self.running.get() > 0 {
                continue;
            }
            let queue = match admin.tools().describe_queue(&self.flags.queue).await {
                Ok(queue) => queue,
                Err(error) if error.is_retriable() => continue,
                Err(error) => return Err(error.into()),
            };
            // A partition without a leader may have records that are not counted.
            let is_whole = queue.partitions.iter().all(|one| one.high_watermark.is_some());
            let counts = queue.summary().counts;
            if is_whole && counts.is_some_and(|it| it.available + it.acquired + it.delayed == 0) {
                return Ok(());
            }
        }
    }

    fn summary(&self) -> String {
        let (accepted, released) = (plural(self.accepted.get(), "message"), self.released.get());
        match self.unconfirmed.get() {
            0 => format!("{accepted} accepted, {released} released"),
            count => format!("{accepted} accepted, {released} released, {count} not confirmed"),
        }
    }
}

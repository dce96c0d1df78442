//! Programs that copy numbers exactly once, with transactions, while they are killed and frozen.
//!
//! Each library has a group of two copiers, and an output topic of the group's name. A copier
//! writes each number to two partitions, and sometimes aborts a transaction of other records. A
//! committed reader must get each number once in both places, and nothing else (T1 to T4). At the
//! end no transaction may be left (T5).

mod instances;
mod tally;

use std::time::Duration;

use anyhow::{Context, Error, Result, anyhow, ensure};
use futures::future::try_join_all;
use parking_lot::Mutex;
use tidelog_client::{Client, NewTopic, OffsetAt, Record};
use tidelog_toolkit::admin::AdminExt as _;
use tokio::runtime::Handle;
use tokio::task::JoinSet;
use tokio::time::sleep;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::retry::{TIMEOUT, insist};
use crate::wait;
pub use instances::Library;
use tally::Tally;

/// The topic that is copied. All names of topics, groups and transactional ids begin with it.
pub const INPUT: &str = "copies";
const PARTITIONS: u32 = 3;
const REPLICATION_FACTOR: u32 = 3;
/// Pause between two numbers.
const PACE: Duration = Duration::from_millis(200);

/// The result for one library.
#[derive(Debug, Clone, Copy)]
pub struct CopyCounts {
    pub library: &'static str,
    /// The numbers that were each copied once.
    pub copied: usize,
    /// The copiers that were started.
    pub instances: usize,
}

/// The running copiers, with the sender of their input and the readers of their outputs.
pub struct Copiers {
    task: JoinSet<Result<Vec<CopyCounts>>>,
    _dropped: DropGuard,
}

impl Copiers {
    /// Creates the topics, and sends numbers until `stop` is cancelled.
    pub async fn start(operator: &Client, libraries: Vec<Library>, stop: &CancellationToken) -> Result<Self> {
        for name in libraries.iter().map(Library::output).chain([INPUT.to_owned()]) {
            let topic = NewTopic::new(name)
                .partitions(PARTITIONS)
                .replication_factor(REPLICATION_FACTOR);
            operator.admin().create_topic(topic).await?;
        }
        let mut task = JoinSet::new();
        let (client, stop, dropped) = (operator.clone(), stop.clone(), CancellationToken::new());
        let guard = dropped.clone().drop_guard();
        // The compiler cannot show that the waits for conditions may change threads.
        task.spawn_blocking(move || {
            let running = dropped.run_until_cancelled(Box::pin(run(client, libraries, stop)));
            Handle::current()
                .block_on(running)
                .context("the copiers were dropped")?
        });
        Ok(Self {
            task,
            _dropped: guard,
        })
    }

    /// Waits until a check fails.
    pub async fn failed(&mut self) -> Error {
        match self.task.join_next().await {
            Some(Ok(Err(error))) => error,
            ended => anyhow!("the copiers ended early: {ended:?}"),
        }
    }

    /// Waits for the last checks after `stop` was cancelled.
    pub async fn settle(&mut self) -> Result<Vec<CopyCounts>> {
        self.task.join_next().await.context("the copiers have ended")??
    }
}

async fn run(client: Client, libraries: Vec<Library>, stop: CancellationToken) -> Result<Vec<CopyCounts>> {
    let (sent, is_sent) = (Mutex::new(0), CancellationToken::new());
    let sending = async {
        send(&client, &sent, &stop).await?;
        is_sent.cancel();
        Ok(())
    };
    let copying = libraries.iter().map(|library| async {
        let copied = copy(&client, library, (&sent, &is_sent), &stop).await;
        copied.with_context(|| format!("the copiers of {}", library.name()))
    });
    let ((), counts) = tokio::try_join!(sending, try_join_all(copying))?;
    wait::until("every transaction to end (T5)", TIMEOUT, async || {
        let open = client.admin().tools().list_transactions(false).await?;
        ensure!(open.is_empty(), "{open:?}");
        Ok(())
    })
    .await?;
    Ok(counts)
}

/// Sends the numbers from 0 on, each once. `sent` counts those that were begun.
async fn send(client: &Client, sent: &Mutex<u64>, stop: &CancellationToken) -> Result<()> {
    let producer = client.producer().delivery_timeout(TIMEOUT).build().await?;
    for number in 0_u64.. {
        *sent.lock() = number + 1;
        let record = Record::to(INPUT)
            .partition((number % u64::from(PARTITIONS)) as u32)
            .value(number.to_string());
        // A refusal for a full disk is final, and nothing is stored then.
        while let Err(error) = producer.send(record.clone()).await {
            ensure!(
                !error.maybe_written() && !error.is_denied(),
                "number {number}: {error}"
            );
            sleep(PACE).await;
        }
        if stop.run_until_cancelled(sleep(PACE)).await.is_none() {
            break;
        }
    }
    Ok(())
}

async fn copy(
    client: &Client,
    library: &Library,
    (sent, is_sent): (&Mutex<u64>, &CancellationToken),
    stop: &CancellationToken,
) -> Result<CopyCounts> {
    let (tally, is_done) = (Mutex::new(Tally::default()), CancellationToken::new());
    let reading = async {
        let mut reader = client
            .consumer()
            .topic(library.output(), OffsetAt::Earliest)
            .build()
            .await?;
        while let Some(record) = is_done.run_until_cancelled(reader.recv()).await {
            match record {
                Ok(record) => tally.lock().note(&record, *sent.lock())?,
                Err(error) => ensure!(error.is_retriable(), "{error}"),
            }
        }
        Ok(())
    };
    let finishing = async {
        is_sent.cancelled().await;
        let is_complete = async || tally.lock().check_complete(*sent.lock());
        wait::until("every number to be copied", TIMEOUT, is_complete).await?;
        is_done.cancel();
        Ok(())
    };
    let copiers = try_join_all([0, 1].map(|slot| library.keep_running(slot, stop, &is_done)));
    let ((), (), instances) = tokio::try_join!(reading, finishing, copiers)?;
    let sent = *sent.lock();
    read_again(client, &library.output(), sent).await?;
    Ok(CopyCounts {
        library: library.name(),
        copied: sent as usize,
        instances: instances.into_iter().sum(),
    })
}

/// Reads an output from its start, once its last transactions have ended.
async fn read_again(client: &Client, topic: &str, sent: u64) -> Result<()> {
    let admin = client.admin();
    wait::until("the stable offsets to reach the ends (T5)", TIMEOUT, async || {
        let held_up = admin
            .held_up_partitions(&admin.describe_topic(topic).await?)
            .await?;
        ensure!(held_up.is_empty(), "{held_up:?}");
        Ok(())
    })
    .await?;
    let mut reader = client.consumer().topic(topic, OffsetAt::Earliest).build().await?;
    let ends = insist("its ends", || reader.end_offsets())
        .await?
        .context("its ends")?;
    let mut tally = Tally::default();
    while let Some(record) = tokio::time::timeout(TIMEOUT, reader.recv_until(&ends)).await?? {
        tally.note(&record, sent)?;
    }
    tally.check_complete(sent)
}

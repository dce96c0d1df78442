//! Performs the steps of the partitions that one broker of the source leads. It fetches the next
//! batches while the last ones are appended. Each append names its offset, so two lanes never
//! repeat a record.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::Result;
use futures::{StreamExt as _, stream};
use parking_lot::Mutex;
use tidelog_client::admin::PartitionCopy;
use tidelog_client::admin::v1::Mirror;
use tidelog_client::{Admin, OffsetAt};
use tidelog_types::{TopicId, TopicPartition};
use tokio::time::{Instant, sleep, sleep_until};

use crate::comparison::Digest;
use crate::progress::{AppendNote, Board, Progress};
use crate::rewrite::Stretch;
use crate::source::{Place, Source, SourceError};

/// Size of the fetches of all lanes together, and the limits for one, in bytes.
const ALL_BYTES: usize = 12 * 1024 * 1024;
const FETCH_BYTES: (usize, usize) = (1024 * 1024, 4 * 1024 * 1024);
const MAX_CONCURRENT_READS: usize = 8;
const IDLE: Duration = Duration::from_millis(100);

pub(crate) struct Shared {
    pub(crate) admin: Admin,
    pub(crate) mirror: Mirror,
    pub(crate) board: Mutex<Board>,
    pub(crate) accepts_gaps: bool,
    /// The most bytes in a second, and the time until which they are used up.
    pub(crate) rate: Option<(u64, Mutex<Instant>)>,
    pub(crate) fetched_bytes: AtomicU64,
}

impl Shared {
    /// Changes a partition, unless its copy was created again.
    pub(crate) fn update<T>(
        &self,
        partition: &TopicPartition,
        id: TopicId,
        change: impl FnOnce(&mut Progress) -> T,
    ) -> Option<T> {
        self.board
            .lock()
            .get_mut(partition)
            .filter(|own| own.topic_id == id)
            .map(change)
    }
}

/// The batches that the last turn has fetched, each with the id of its copy.
type Stretches = BTreeMap<(TopicPartition, TopicId), Stretch>;

/// Each part has the id of its copy.
#[derive(Default)]
struct Turn {
    copies: Vec<PartitionCopy>,
    notes: BTreeMap<TopicPartition, (TopicId, AppendNote)>,
    reads: Vec<(TopicPartition, TopicId, Range<u64>)>,
    fetches: Vec<((Place, u64), TopicId)>,
}

pub(crate) async fn run(shared: Arc<Shared>, mut source: Source, address: Arc<str>) {
    let share = (ALL_BYTES / source.brokers.len().max(1)).clamp(FETCH_BYTES.0, FETCH_BYTES.1);
    let max_bytes = shared
        .rate
        .as_ref()
        .map_or(share, |(rate, _)| share.min(*rate as usize));
    // After a malformed response, partitions are fetched alone for one turn of all.
    let (mut stretches, mut number, mut alone_until) = (Stretches::new(), 0, 0);
    loop {
        let Turn {
            copies,
            notes,
            reads,
            mut fetches,
        } = plan(&shared, &address, std::mem::take(&mut stretches));
        // Only the first partition with records is sure to get a whole batch.
        let count = fetches.len();
        fetches.rotate_left(number % count.max(1));
        fetches.truncate(if number < alone_until { 1 } else { count });
        number += 1;
        let (is_idle, asked) = (count + copies.len() + reads.len() == 0, Instant::now());
        let (wanted, ids): (Vec<_>, Vec<_>) = fetches.into_iter().unzip();
        let fetching = async {
            match &wanted[..] {
                [] => Ok(Vec::new()),
                wanted => source.fetch(&address, wanted, max_bytes).await,
            }
        };
        let (fetched, (), ()) = tokio::join!(fetching, append(&shared, copies, notes), read(&shared, reads));
        let all = match fetched {
            Err(SourceError::Malformed(_)) if wanted.len() > 1 => {
                alone_until = number + count;
                continue;
            }
            fetched => fetched.unwrap_or_else(|error| vec![Err(error); wanted.len()]),
        };
        let size_bytes: u64 = all.iter().flatten().map(|one| one.batches.len() as u64).sum();
        for (index, (((place, from), id), result)) in wanted.into_iter().zip(ids).zip(all).enumerate() {
            let (fetched, times) = ((result, index == 0 || size_bytes == 0), (asked, Instant::now()));
            let stretch = shared.update(&place.partition, id, |own| {
                own.leader.as_ref().filter(|leader| **leader == place.leader)?;
                own.fetched(from, fetched, times)
            });
            stretches.extend(stretch.flatten().map(|stretch| ((place.partition, id), stretch)));
        }
        pace(&shared, size_bytes, is_idle).await;
    }
}

fn plan(shared: &Shared, address: &str, mut stretches: Stretches) -> Turn {
    let (mut turn, now) = (Turn::default(), Instant::now());
    for (partition, own) in shared.board.lock().iter_mut() {
        let Some(place) = own
            .place(partition)
            .filter(|place| *place.leader.address == *address)
        else {
            continue;
        };
        let id = own.topic_id;
        let step = own.plan(stretches.remove(&(partition.clone(), id)), now);
        if let Some((stretch, note)) = step.append {
            turn.copies.push(PartitionCopy::new(
                partition.clone(),
                id,
                stretch.into_bytes(),
                note.trim,
            ));
            turn.notes.insert(partition.clone(), (id, note));
        }
        turn.reads
            .extend(step.read.map(|window| (partition.clone(), id, window)));
        turn.fetches.extend(step.fetch.map(|from| ((place, from), id)));
    }
    turn
}

async fn append(
    shared: &Shared,
    copies: Vec<PartitionCopy>,
    notes: BTreeMap<TopicPartition, (TopicId, AppendNote)>,
) {
    if copies.is_empty() {
        return;
    }
    for (partition, result) in shared.admin.copy_batches(&shared.mirror, copies).await {
        if let Some(&(id, note)) = notes.get(&partition) {
            let result = result.map_err(Into::into);
            shared.update(&partition, id, |own| own.appended(note, result, Instant::now()));
        }
    }
}

async fn read(shared: &Shared, reads: Vec<(TopicPartition, TopicId, Range<u64>)>) {
    let one = async |(partition, id, window): (TopicPartition, TopicId, Range<u64>)| {
        let result = digests(&shared.admin, &partition, id, window.clone()).await;
        shared.update(&partition, id, |own| {
            own.was_read(&window, result, Instant::now());
        });
    };
    stream::iter(reads)
        .for_each_concurrent(MAX_CONCURRENT_READS, one)
        .await;
}

/// Returns the start of a copy, and its records in `window`.
async fn digests(
    admin: &Admin,
    partition: &TopicPartition,
    id: TopicId,
    window: Range<u64>,
) -> Result<(u64, Vec<Digest>)> {
    let starts = admin
        .list_offsets([(partition.clone(), OffsetAt::Earliest)])
        .await?;
    let start = starts.values().map(|one| one.offset).sum();
    let (mut next, mut all) = (window.start.max(start), Vec::new());
    while next < window.end {
        let before = next;
        for batch in admin.read(partition, id, next, 64 * 1024).await? {
            let batch = batch?;
            for one in batch
                .records
                .iter()
                .filter(|one| (next..window.end).contains(&one.offset))
            {
                let parts = [one.key.as_deref(), one.value.as_deref()];
                all.push(Digest::new(
                    one.offset,
                    one.timestamp_ms,
                    parts,
                    one.headers.iter(),
                ));
            }
            next = batch.offsets.end;
        }
        if next == before {
            break;
        }
    }
    Ok((start, all))
}

async fn pace(shared: &Shared, size_bytes: u64, is_idle: bool) {
    shared.fetched_bytes.fetch_add(size_bytes, Ordering::Relaxed);
    if let Some((rate, used)) = &shared.rate {
        let until = {
            let mut used = used.lock();
            *used = Instant::now().max(*used) + Duration::from_secs_f64(size_bytes as f64 / *rate as f64);
            *used
        };
        sleep_until(until).await;
    }
    if is_idle {
        sleep(IDLE).await;
    }
}

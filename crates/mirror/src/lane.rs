//! Copies the partitions that one broker of the source leads. It fetches the next batches while
//! the last ones are appended. Each append names its offset, so two lanes never repeat a record.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Result, anyhow};
use bytes::Bytes;
use futures::{StreamExt as _, stream};
use parking_lot::Mutex;
use tidelog_client::{Admin, Mirror, OffsetAt, PartitionCopy};
use tidelog_types::{ErrorCode, TopicId, TopicPartition};
use tokio::time::{Instant, sleep, sleep_until};

use crate::board::{Board, Phase, Progress};
use crate::rewrite::{Stretch, digest, rewrite};
use crate::source::{FetchResult, Place, Source, SourceError};

/// Size of the fetches of all lanes together, and the limits for one, in bytes.
const ALL_BYTES: usize = 12 * 1024 * 1024;
const FETCH_BYTES: (usize, usize) = (1024 * 1024, 4 * 1024 * 1024);
/// Number of the last offsets of a copy that are compared with the source.
const COMPARED: u64 = 8;
const MAX_CONCURRENT_READS: usize = 8;
const IDLE: Duration = Duration::from_millis(100);
const DIVERGED: &str = "the source no longer has the records that were copied, as after an unclean election; \
                        only the copy has them now, so promote it with --source-is-lost and --topics, or save \
                        them and delete it to copy it again";
const LATE: &str = "the copy is further behind than delete.retention.ms, so deleted keys could live on in it; \
                    delete the topic at Tidelog to copy it again, or run the mirror with --accept-gaps";

pub(crate) struct Shared {
    pub(crate) admin: Admin,
    pub(crate) mirror: Mirror,
    pub(crate) board: Mutex<Board>,
    pub(crate) accepts_gaps: bool,
    /// The most bytes in a second, and the time until which they are used up.
    pub(crate) rate: Option<(u64, Mutex<Instant>)>,
    pub(crate) fetched_bytes: AtomicU64,
}

/// The batches for each partition, with the end that they reach.
type Appends = BTreeMap<TopicPartition, (Bytes, u64)>;

struct Lane {
    shared: Arc<Shared>,
    address: Arc<str>,
}

pub(crate) async fn run(shared: Arc<Shared>, mut source: Source, address: Arc<str>) {
    let share = (ALL_BYTES / source.brokers.len().max(1)).clamp(FETCH_BYTES.0, FETCH_BYTES.1);
    let max_bytes = shared
        .rate
        .as_ref()
        .map_or(share, |(rate, _)| share.min(*rate as usize));
    let (lane, mut appends) = (Lane { shared, address }, Appends::new());
    // After a malformed response, partitions are fetched alone for one turn of all.
    let (mut turn, mut alone_until) = (0, 0);
    loop {
        let mut wanted = lane.plan(&mut appends);
        // Only the first partition with records is sure to get a whole batch.
        let count = wanted.len();
        wanted.rotate_left(turn % count.max(1));
        wanted.truncate(if turn < alone_until { 1 } else { count });
        turn += 1;
        let is_idle = wanted.is_empty() && appends.is_empty();
        let fetching = async {
            match &wanted[..] {
                [] => Ok(Vec::new()),
                wanted => source.fetch(&lane.address, wanted, max_bytes).await,
            }
        };
        let (fetched, ()) = tokio::join!(fetching, lane.append(std::mem::take(&mut appends)));
        let all = match fetched {
            Err(SourceError::Malformed(_)) if wanted.len() > 1 => {
                alone_until = turn + count;
                continue;
            }
            fetched => fetched.unwrap_or_else(|error| vec![Err(error); wanted.len()]),
        };
        let size_bytes: u64 = all.iter().flatten().map(|one| one.batches.len() as u64).sum();
        for (index, ((place, from), fetched)) in wanted.into_iter().zip(all).enumerate() {
            let append = lane.digest(&place, from, fetched, index == 0 || size_bytes == 0);
            appends.extend(append.map(|append| (place.partition, append)));
        }
        lane.pace(size_bytes, is_idle).await;
    }
}

impl Lane {
    /// Adds the appends that need no fetch, and returns the offsets to fetch meanwhile.
    fn plan(&self, appends: &mut Appends) -> Vec<(Place, u64)> {
        let (mut board, now, mut wanted) = (self.shared.board.lock(), Instant::now(), Vec::new());
        for (partition, own) in board.iter_mut() {
            let is_mine = own
                .leader
                .as_ref()
                .is_some_and(|leader| leader.address == self.address);
            let Some((place, start)) = own
                .place(partition)
                .zip(own.start)
                .filter(|_| is_mine && own.is_due(now))
            else {
                continue;
            };
            let next = appends.get(partition).map_or(own.copied, |(_, end)| *end);
            match own.phase {
                Phase::Stop(_) => {}
                Phase::Probe => drop(appends.insert(partition.clone(), (Bytes::new(), own.copied))),
                Phase::Compare(from, _) if from.max(start) < own.copied => wanted.push((place, from.max(start))),
                Phase::Compare(..) => own.enter(Phase::Copy),
                Phase::Copy if own.may_miss_tombstones && (1..own.end).contains(&next) => own.enter(Phase::Stop(LATE.to_owned())),
                Phase::Copy if next >= start => {
                    if own.trim.0 > own.trim.1 {
                        appends.entry(partition.clone()).or_insert((Bytes::new(), next));
                    }
                    if next < own.limit {
                        wanted.push((place, next));
                    } else if !appends.contains_key(partition) {
                        own.succeed();
                    }
                }
                Phase::Copy if next > own.copied => {}
                Phase::Copy if own.has_readers && !self.shared.accepts_gaps => own.fail(format!(
                    "the source has deleted the offsets {next} to {} before they were copied, and a group reads the \
                     topic at Tidelog; run the mirror with --accept-gaps to go on without them",
                    start - 1
                )),
                Phase::Copy => {
                    let mut gap = Stretch::at(next);
                    gap.fill(start);
                    own.skipped += if next > 0 { start - next } else { 0 };
                    appends.insert(partition.clone(), (gap.into_bytes(), start));
                }
            }
        }
        wanted
    }

    async fn append(&self, appends: Appends) {
        let (
            Shared {
                admin, mirror, board, ..
            },
            mut sent,
        ) = (&*self.shared, BTreeMap::new());
        let copy = |(partition, (batches, _)): (TopicPartition, (Bytes, u64))| {
            let board = board.lock();
            let own = board.get(&partition)?;
            let is_probe = own.phase == Phase::Probe && batches.is_empty();
            sent.insert(partition.clone(), (own.topic_id, own.trim.0, is_probe));
            Some(PartitionCopy::new(partition, own.topic_id, batches, own.trim.0))
        };
        let copies: Vec<_> = appends.into_iter().filter_map(copy).collect();
        if copies.is_empty() {
            return;
        }
        let finish = async |(partition, result): (TopicPartition, tidelog_client::Result<u64>)| {
            let Some(&(topic_id, trim, is_probe)) = sent.get(&partition) else {
                return;
            };
            let outcome = match result {
                Ok(end) if is_probe => tail(admin, &partition, topic_id, end)
                    .await
                    .map(|phase| (end, Some(phase))),
                result => result.map(|end| (end, None)).map_err(Into::into),
            };
            let mut board = board.lock();
            match (
                board.get_mut(&partition).filter(|own| own.topic_id == topic_id),
                outcome,
            ) {
                (Some(own), Ok((end, phase))) => {
                    if end == 0 {
                        (own.caught_up, own.may_miss_tombstones) = (Instant::now(), false);
                    }
                    (own.copied, own.trim.1) = (end, trim);
                    match phase {
                        Some(phase) => own.enter(phase),
                        None if own.phase == Phase::Copy => own.succeed(),
                        // The former leader's lane has appended behind the compared records.
                        None => own.enter(Phase::Probe),
                    }
                }
                (Some(own), Err(error)) => {
                    own.enter(Phase::Probe);
                    own.fail(format!("Tidelog does not take the copy: {error}"));
                }
                (None, _) => {}
            }
        };
        let results = stream::iter(admin.copy_batches(mirror, copies).await);
        results.for_each_concurrent(MAX_CONCURRENT_READS, finish).await;
    }

    /// Returns the append for what was fetched, unless the partition has changed meanwhile.
    /// `had_room` is true if no other partition can have filled the response.
    fn digest(
        &self,
        place: &Place,
        from: u64,
        fetched: Result<FetchResult, SourceError>,
        had_room: bool,
    ) -> Option<(Bytes, u64)> {
        let mut board = self.shared.board.lock();
        let own = board
            .get_mut(&place.partition)
            .filter(|own| own.leader.as_ref() == Some(&place.leader))?;
        let result = match (fetched, &own.phase) {
            (Err(error @ SourceError::Refusal(_, code)), _)
                if i32::from(code) == ErrorCode::OffsetOutOfRange.number() =>
            {
                Err(anyhow!("{error} at offset {from}. If that lasts, {DIVERGED}"))
            }
            (Err(error), _) => Err(error.into()),
            (Ok(fetched), Phase::Compare(..)) => compare(own, from, fetched).map(|()| None),
            (Ok(fetched), Phase::Copy) if from == own.copied => {
                rewrite(fetched, &(from..own.limit)).map(Some)
            }
            _ => Ok(None),
        };
        match result {
            Ok(Some(stretch)) if stretch.end > from => {
                let end = stretch.end;
                return Some((stretch.into_bytes(), end));
            }
            Ok(Some(_)) if from >= own.end => own.succeed(),
            Ok(Some(_)) if had_room => own.fail(format!(
                "the source gives no records from offset {from} on, although it has more. Usually a transaction is \
                 open there; wait for its timeout, or abort it with kafka-transactions.sh"
            )),
            Ok(_) => {}
            Err(error) => {
                // The source may have lost records, and could fill their offsets again.
                own.enter(Phase::Probe);
                own.fail(format!("{error:#}"));
            }
        }
        None
    }

    async fn pace(&self, size_bytes: u64, is_idle: bool) {
        self.shared.fetched_bytes.fetch_add(size_bytes, Ordering::Relaxed);
        if let Some((rate, used)) = &self.shared.rate {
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
}

/// Reads the last records of a copy.
async fn tail(admin: &Admin, partition: &TopicPartition, topic_id: TopicId, end: u64) -> Result<Phase> {
    if end == 0 {
        return Ok(Phase::Copy);
    }
    let start = admin
        .list_offsets([(partition.clone(), OffsetAt::Earliest)])
        .await?;
    let from = end
        .saturating_sub(COMPARED)
        .max(start.values().map(|one| one.offset).sum());
    let (mut next, mut digests) = (from, Vec::new());
    while next < end {
        let before = next;
        for batch in admin.read(partition, topic_id, next, 64 * 1024).await? {
            let batch = batch?;
            for one in batch
                .records
                .iter()
                .filter(|one| (next..end).contains(&one.offset))
            {
                let parts = [one.key.as_deref(), one.value.as_deref()];
                digests.push((one.offset, digest(one.timestamp_ms, parts, one.headers.iter())));
            }
            next = batch.offsets.end;
        }
        if next == before {
            break;
        }
    }
    Ok(Phase::Compare(from, digests))
}

/// Compares the source's records from `from` on with those of the copy.
fn compare(own: &mut Progress, from: u64, fetched: FetchResult) -> Result<()> {
    let stretch = rewrite(fetched, &(from..own.copied))?;
    let range: Range<u64> = from..stretch.end.min(own.copied);
    let Phase::Compare(next, ours) = &mut own.phase else {
        return Ok(());
    };
    let theirs = stretch.digests(&range, !own.is_compacted)?;
    // Compaction removes a value only for a later record, or for a tombstone that then expires.
    let is_missing = theirs
        .last()
        .is_some_and(|(last, _)| ours.last().is_none_or(|(own, _)| own < last));
    let is_missing =
        is_missing && stretch.digests(&range, true)?.last() == theirs.last() && range.end == own.copied;
    let ours: Vec<_> = ours
        .iter()
        .copied()
        .filter(|(offset, _)| range.contains(offset))
        .collect();
    // Either side's compaction may have removed a record.
    let differs = |(offset, digest): &(u64, u64)| ours.iter().any(|own| own.0 == *offset && own.1 != *digest);
    if is_missing || theirs.iter().any(differs) || (!own.is_compacted && theirs != ours) {
        own.enter(Phase::Stop(DIVERGED.to_owned()));
    } else if range.is_empty() {
        own.fail(format!(
            "the source has nothing at offset {from}. If that lasts, {DIVERGED}"
        ));
    } else {
        *next = range.end;
    }
    Ok(())
}

//! Serves the scans of queues at a partition's leader.
//!
//! A scan without a filter reads the log itself. Those with one share [`Digest`]s, and stay here
//! for a while if no record matches, because every result costs their coordinator a write.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tidelog_fair::{Party, Resources};
use tidelog_record::Record;
use tidelog_share::digest::Digest;
use tidelog_share::labels::hash;
use tidelog_share::scan::{self, LeaderLog, Plan, Runs, Scan, ScanResult};
use tidelog_types::{AppendTimes, ErrorCode, Isolation, LeaderEpoch, Offset, Refusal};
use tokio::time::{Instant, sleep, timeout_at};

use super::batches::{Extent, Opener, STEP_BYTES, Shelf, are_quick, open_each};
use super::pace::{self, Pace};
use crate::partition::{Partition, PartitionData};

/// Time after which the scan of an idle partition returns nothing. It ends the scans whose
/// cancellation was lost.
pub(super) const MAX_SCAN_WAIT: Duration = Duration::from_mins(5);
/// Time for which a lazy scan stays after its first record that does not match, in milliseconds. It
/// is drawn, so that many queues do not write at once.
const LINGER_MS: Range<u64> = 3000..7000;
/// Interval at which a scan looks whether a new leader's followers have fetched.
const FOLLOWER_POLL: Duration = Duration::from_millis(50);
/// Maximum number of reads from the log in one look.
const READS: usize = 8;
/// Maximum number of digests in one look.
const DIGESTS: usize = 256;
/// Number of records up to which a digest is searched without a pause for other tasks.
const QUICK_RECORDS: usize = 2000;
/// Size up to which a digest is searched on a tokio thread, in bytes.
const QUICK_BYTES: usize = 256 * 1024;

/// A digest, and whether it ended at the high watermark of its time.
struct Part(Digest, bool);

impl Extent for Part {
    fn offsets(&self) -> Range<Offset> {
        self.0.offsets()
    }

    fn size_bytes(&self) -> usize {
        self.0.size_bytes()
    }
}

pub(super) struct Scans {
    opener: Arc<Opener>,
    digests: Mutex<Shelf<Part>>,
    /// A partition's digests are made under one of these, so that none is made twice.
    makers: [tokio::sync::Mutex<()>; 16],
    pace: Pace,
}

impl Scans {
    pub(super) fn new(opener: Arc<Opener>, resources: &Resources) -> Self {
        Self {
            opener,
            digests: Mutex::default(),
            makers: Default::default(),
            pace: Pace::new(resources),
        }
    }

    pub(super) fn expire_digests(&self) {
        self.digests.lock().expire();
        self.pace.expire();
    }

    /// Describes the records from an offset on, once there are some. `since` is the epoch of the
    /// leader that reported the offset.
    pub(super) async fn serve(
        &self,
        party: &Party,
        partition: &Arc<Partition>,
        scan: Scan,
        (from, since): (Offset, Option<LeaderEpoch>),
    ) -> Result<ScanResult, Refusal> {
        let (epoch, deadline) = (scan.leader_epoch, Instant::now() + MAX_SCAN_WAIT);
        let log = loop {
            let log = log_until(party, partition, (epoch, since), from).await?;
            match scan::plan((from, since), scan.is_eager, log) {
                Plan::Respond(result) => return Ok(result),
                Plan::Read => break log,
                Plan::Wait if grows(partition, log, scan.is_eager, deadline).await? => {}
                Plan::AwaitFollowers if Instant::now() < deadline => sleep(FOLLOWER_POLL).await,
                Plan::Wait | Plan::AwaitFollowers => return Ok(ScanResult::empty(from, log)),
            }
        };
        // Most scans only wait, and should not take the memory of these futures meanwhile.
        if scan.filter.is_empty() {
            Box::pin(self.read(party, partition, scan, from, log)).await
        } else {
            Box::pin(self.filter(party, partition, &scan, from)).await
        }
    }

    async fn read(
        &self,
        party: &Party,
        partition: &Arc<Partition>,
        scan: Scan,
        from: Offset,
        log: LeaderLog,
    ) -> Result<ScanResult, Refusal> {
        // A queue that lets records overtake reads to the log's end, with or without workers.
        let is_paced = scan.ranking.lets_overtake();
        if is_paced {
            self.pace.turn(party).await;
        }
        let end = log.scan_end(scan.is_eager);
        let mut runs = Runs::new(scan, from, log, self.opener.now_ms());
        for _ in 0..READS {
            if runs.is_full() || runs.next() >= end {
                break;
            }
            match partition.await_block(party, runs.next()).await {
                Err(_) if runs.next() > from => break,
                result => result?,
            }
            let _reader = self.opener.admit(party).await;
            let data = partition
                .read_for_scan(party, log.leader_epoch, runs.next()..end, STEP_BYTES)
                .await?;
            if is_paced {
                self.pace.charge(party, pace::KIB, kib(&data.batches));
            }
            let (is_quick, now_ms) = (are_quick(&data.batches), self.opener.now_ms());
            let describe = move || describe(runs, data, now_ms);
            runs = self.opener.run(party, is_quick, describe).await?;
        }
        Ok(runs.finish(from))
    }

    async fn filter(
        &self,
        party: &Party,
        partition: &Arc<Partition>,
        scan: &Scan,
        from: Offset,
    ) -> Result<ScanResult, Refusal> {
        let deadline = Instant::now() + Duration::from_millis(rand::random_range(LINGER_MS));
        let mut next = from;
        loop {
            self.pace.turn(party).await;
            let mut log = log_of(partition, scan.leader_epoch, None)?;
            let is_trimmed = log.log_start > next;
            // The records that were passed over are not lost, even if they are deleted by now.
            log.log_start = log.log_start.min(from);
            let mut runs = Runs::new(scan.clone(), from, log, self.opener.now_ms());
            runs.skip_to(next);
            if !is_trimmed {
                runs = self.look(party, partition, runs, log).await?;
            }
            let has_moved = std::mem::replace(&mut next, runs.next()) < next;
            let is_empty = runs.run_count() == 0 && !runs.is_full();
            let stays = scan.is_lazy && has_moved && is_empty && Instant::now() < deadline;
            if !stays || (next >= log.high_watermark && !grows(partition, log, false, deadline).await?) {
                self.pace.charge(party, pace::RESULT, 1);
                self.pace.charge(party, pace::ENTRY, runs.run_count());
                return Ok(runs.finish(next));
            }
        }
    }

    /// Goes through the digests from the scan's position on, and makes those that are missing.
    async fn look(
        &self,
        party: &Party,
        partition: &Arc<Partition>,
        mut runs: Runs,
        log: LeaderLog,
    ) -> Result<Runs, Refusal> {
        let (id, epoch) = (partition.id(), log.leader_epoch);
        let kept = |offset| self.digests.lock().get(id, epoch, offset);
        let (first, mut reads, mut was_newest) = (runs.next(), 0, false);
        for _ in 0..DIGESTS {
            let next = runs.next();
            if runs.is_full() || next >= log.high_watermark {
                break;
            }
            let part = match kept(next) {
                Some(part) => part,
                // The first scan of the next round reads what is new, and so in one large digest.
                None if (was_newest && runs.end_early()) || reads == READS => break,
                None => {
                    match partition.await_block(party, next).await {
                        Err(_) if next > first => break,
                        result => result?,
                    }
                    let maker = hash(id.topic_id.as_bytes()).wrapping_add(id.partition.0.into()) as usize;
                    let _maker = self.makers[maker % self.makers.len()].lock().await;
                    reads += 1;
                    match kept(next) {
                        Some(part) => part,
                        None => {
                            let part = self.digest(party, partition, next, log).await?;
                            self.digests.lock().keep(id, epoch, part)
                        }
                    }
                }
            };
            was_newest = part.1;
            let is_quick = part.size_bytes() <= QUICK_BYTES;
            let search = move || Ok((part.0.scan(&mut runs), runs));
            let tested;
            (tested, runs) = self.opener.run(party, is_quick, search).await?;
            self.pace.charge(party, pace::TEST, tested + 1);
            if tested > QUICK_RECORDS {
                tokio::task::yield_now().await;
            }
        }
        Ok(runs)
    }

    async fn digest(
        &self,
        party: &Party,
        partition: &Arc<Partition>,
        from: Offset,
        log: LeaderLog,
    ) -> Result<Part, Refusal> {
        let _reader = self.opener.admit(party).await;
        let wanted = from..log.high_watermark;
        let data = partition
            .read_range(party, log.leader_epoch, wanted, Isolation::Committed, STEP_BYTES)
            .await?;
        self.pace.charge(party, pace::KIB, kib(&data.batches));
        let (batches, until) = (data.batches, data.next_offset);
        let (is_quick, times) = (are_quick(&batches), (data.appended, self.opener.now_ms()));
        let make = move || {
            let mut digest = Digest::new(from);
            let early_end = open_each(batches, |batch| {
                for record in batch.records(from) {
                    let record = record?;
                    digest.add(facts(&record, times), record.key.as_deref(), headers(&record));
                }
                Ok(true)
            })?;
            let until = early_end.unwrap_or(until);
            Ok(Part(digest.finish(until), until >= log.high_watermark))
        };
        self.opener.run(party, is_quick, make).await
    }
}

/// Waits until [`LeaderLog::scan_end`] has risen. Returns false at the deadline.
pub(super) async fn grows(
    partition: &Partition,
    log: LeaderLog,
    is_eager: bool,
    deadline: Instant,
) -> Result<bool, Refusal> {
    let (epoch, seen) = (log.leader_epoch, log.scan_end(is_eager));
    let risen = async {
        if is_eager {
            partition.eager_end_above(epoch, seen).await
        } else {
            partition
                .readable_end_above(epoch, Isolation::Committed, seen)
                .await
        }
    };
    Ok(timeout_at(deadline, risen).await.ok().transpose()?.is_some())
}

fn kib(batches: &[Bytes]) -> usize {
    batches.iter().map(Bytes::len).sum::<usize>() / 1024
}

/// Returns a record's offset, its append time, and the size of its value.
fn facts(record: &Record, (appended, now_ms): (AppendTimes, i64)) -> (Offset, i64, u32) {
    let size_bytes = record.value.as_ref().map_or(0, Bytes::len);
    let append_ms = appended.of_record(record.timestamp_ms, now_ms);
    (record.offset, append_ms, size_bytes as u32)
}

fn headers(record: &Record) -> impl Iterator<Item = (&str, Option<&[u8]>)> + Clone {
    let headers = record.headers.iter();
    headers.filter_map(|header| Some((str::from_utf8(header.key).ok()?, header.value)))
}

fn describe(mut runs: Runs, data: PartitionData, now_ms: i64) -> Result<Runs, Refusal> {
    let early_end = open_each(data.batches, |batch| {
        for record in batch.records(runs.next()) {
            let record = record?;
            let key = || record.key.as_deref().map(hash);
            runs.add(facts(&record, (data.appended, now_ms)), key, headers(&record));
            if runs.is_full() {
                return Ok(false);
            }
        }
        Ok(true)
    })?;
    runs.skip_to(early_end.unwrap_or(data.next_offset));
    Ok(runs)
}

/// Like [`log_of`], for a queue that knows the offsets below `until` from the leader of `since`.
pub(super) async fn log_until(
    party: &Party,
    partition: &Partition,
    (epoch, since): (LeaderEpoch, Option<LeaderEpoch>),
    until: Offset,
) -> Result<LeaderLog, Refusal> {
    let mut log = log_of(partition, epoch, since)?;
    if let Some(since) = since.filter(|since| *since < epoch) {
        log.end_of_epoch = partition
            .evicted_end_of_epoch(party, since, log.end_of_epoch, until)
            .await?;
    }
    Ok(log)
}

/// Returns the log's state. `since` is the epoch whose end is asked for. Queues read committed
/// records, so the stable offset is their high watermark.
pub(super) fn log_of(
    partition: &Partition,
    epoch: LeaderEpoch,
    since: Option<LeaderEpoch>,
) -> Result<LeaderLog, Refusal> {
    let log_start = partition.log_start()?;
    let high_watermark = partition.readable_end(epoch, Isolation::Committed)?;
    let end = partition.end_of_epoch(Some(epoch), since.unwrap_or(epoch))?;
    let (_, end_of_epoch) = end.ok_or_else(|| {
        let text = "the partition's leader has just changed";
        Refusal::new(ErrorCode::UnknownLeaderEpoch, text).with_advice("retrying")
    })?;
    Ok(LeaderLog {
        leader_epoch: epoch,
        log_start,
        high_watermark,
        end_of_epoch,
        eager_end: partition.eager_end(epoch)?,
    })
}

//! The leader's part in queues. It scans and reads, confirms records for a redrive, and stores dead
//! letters.

use tidelog_archive::read::EpochSearch;
use tidelog_history::event::Place;
use tidelog_replica::Replica;
use tidelog_share::Span;
use tidelog_share::digest::Digest;
use tidelog_share::dispatch::Coverage;
use tidelog_share::labels::hash;
use tidelog_share::limits::REPLICATION_WAIT;
use tidelog_share::scan::{self, LeaderLog, Plan, Runs, Scan, ScanResult, ScanStart};
use tidelog_types::{AppendTimes, ErrorCode, LeaderEpoch, Offset, Refusal, TopicIdPartition};

use super::calls::{CALL_TIMEOUT, ParkedCall, Wait};
use crate::broker::Process;
use crate::config::queues::{dead_letter_partition, envelope};
use crate::context::{Context, START_MS};
use crate::message::{Address, QueueAnswer, QueueCall, QueueRead, QueueRecord};

/// Returns the time from which a record ages. Two of three producers' clocks are an hour off.
fn birth_ms(offset: Offset, appended_ms: i64) -> i64 {
    let error_ms = (offset.0 % 3).cast_signed() * 3_600_000 - 3_600_000;
    let known = AppendTimes {
        since_ms: Some(appended_ms),
        until_ms: Some(appended_ms),
    };
    known.of_record(appended_ms + error_ms, appended_ms)
}

impl Process {
    pub(super) fn serve_queue(
        &mut self,
        (caller, id): (Address, u64),
        call: QueueCall,
        context: &mut Context,
    ) {
        let parked = |wait, context: &Context| ParkedCall {
            caller,
            id,
            deadline: context.now + CALL_TIMEOUT,
            wait,
        };
        let answer = match call {
            QueueCall::Decide(..) => unreachable!("the coordinator decides"),
            QueueCall::Scan(scan) => return self.serve_or_park(parked(Wait::Scan(scan), context), context),
            QueueCall::Read {
                partition,
                leader_epoch,
                spans,
                scan_epoch,
            } => {
                let wait = Wait::Read {
                    partition,
                    epochs: (leader_epoch, scan_epoch),
                    spans,
                    until: scan_epoch.map_or(context.now, |_| context.now + REPLICATION_WAIT),
                };
                return self.serve_or_park(parked(wait, context), context);
            }
            QueueCall::Confirm(leader_epoch, place) => self.confirm(leader_epoch, place, context),
            QueueCall::Publish(leader_epoch, originals) => {
                let count = originals.len() as u64;
                match self.append_records(dead_letter_partition(), leader_epoch, originals, context) {
                    Ok(end) => {
                        let wait = Wait::Copies {
                            leader_epoch,
                            first: end - count,
                            end,
                        };
                        return self.serve_or_park(parked(wait, context), context);
                    }
                    Err(error) => Err(error),
                }
            }
        };
        self.reply(caller, id, answer.into(), context);
    }

    /// Looks again at the calls that wait for one partition, or for any.
    pub(in crate::broker) fn serve_parked(&mut self, only: Option<TopicIdPartition>, context: &mut Context) {
        let is_meant = |call: &mut ParkedCall| match &call.wait {
            Wait::Scan(scan) => only.is_none_or(|only| only == scan.partition),
            Wait::Read { partition, .. } => only.is_none_or(|only| only == *partition),
            Wait::Copies { .. } => only.is_none_or(|only| only == dead_letter_partition()),
        };
        for call in self.queues.parked.extract_if(.., is_meant).collect::<Vec<_>>() {
            self.serve_or_park(call, context);
        }
    }

    fn serve_or_park(&mut self, call: ParkedCall, context: &mut Context) {
        let answer = match call.wait {
            Wait::Scan(ref scan) => self
                .scan_for_queue(scan, context)
                .map(|found| found.map(QueueAnswer::Scan)),
            Wait::Read {
                partition,
                epochs,
                ref spans,
                until,
            } => self.leader_log(partition, epochs, context).map(|log| {
                let known_end = spans.last().map_or(Offset::ZERO, |span| span.last.next());
                let log = self.with_evicted_epochs(partition, log, (epochs.1, known_end), context)?;
                let is_due = context.now >= until || !log.is_replicating(spans);
                is_due
                    .then(|| self.read_spans(partition, log, spans, context))?
                    .map(QueueAnswer::Read)
            }),
            Wait::Copies {
                leader_epoch,
                first,
                end,
            } => self
                .leading(dead_letter_partition(), leader_epoch, context)
                .map(|replica| {
                    (replica.log().high_watermark() >= end).then_some(QueueAnswer::Published(first))
                }),
        };
        match answer.transpose() {
            Some(answer) => self.reply(call.caller, call.id, answer.into(), context),
            None if call.deadline > context.now => self.queues.parked.push(call),
            None => {}
        }
    }

    /// Returns the replica, if this broker serves as its leader in this epoch.
    fn leading(
        &self,
        id: TopicIdPartition,
        epoch: LeaderEpoch,
        context: &Context,
    ) -> Result<&Replica, Refusal> {
        let replica = &self.target(id)?.replica;
        self.check_serving(context)?;
        replica.earliest_offset(Some(epoch))?;
        Ok(replica)
    }

    /// `since` is the epoch whose end is asked for.
    fn leader_log(
        &self,
        id: TopicIdPartition,
        (leader_epoch, since): (LeaderEpoch, Option<LeaderEpoch>),
        context: &Context,
    ) -> Result<LeaderLog, Refusal> {
        let replica = self.leading(id, leader_epoch, context)?;
        let end = replica.end_of_epoch(Some(leader_epoch), since.unwrap_or(leader_epoch))?;
        let (_, end_of_epoch) =
            end.ok_or_else(|| Refusal::new(ErrorCode::UnknownLeaderEpoch, "a later leader has reported"))?;
        Ok(LeaderLog {
            leader_epoch,
            log_start: replica.log().log_start(),
            high_watermark: replica.log().high_watermark(),
            end_of_epoch,
            eager_end: replica.eager_end(leader_epoch)?,
        })
    }

    /// Corrects the end of the epoch `since` below `until`. Returns `None` during a download.
    fn with_evicted_epochs(
        &mut self,
        id: TopicIdPartition,
        log: LeaderLog,
        (since, until): (Option<LeaderEpoch>, Offset),
        context: &mut Context,
    ) -> Option<LeaderLog> {
        let mut search = EpochSearch::new(
            &self.tiers(id)?,
            since.unwrap_or(log.leader_epoch),
            log.end_of_epoch,
            until,
        );
        while let Some(at) = search.wanted() {
            let (batches, _) = self.read_any(id, at..at.next(), 1, context)?;
            search.take(
                batches
                    .first()
                    .map(|batch| (batch.info.base_offset, batch.info.leader_epoch)),
            );
        }
        Some(LeaderLog {
            end_of_epoch: search.end(),
            ..log
        })
    }

    /// Returns `None` if the scan must wait.
    fn scan_for_queue(&mut self, scan: &Scan, context: &mut Context) -> Result<Option<ScanResult>, Refusal> {
        let image = self.manager.applied.image();
        if image.is_none_or(|image| image.index < scan.metadata_index) {
            return Ok(None);
        }
        let (replica, epoch) = (
            self.leading(scan.partition, scan.leader_epoch, context)?,
            Some(scan.leader_epoch),
        );
        let since = match scan.start {
            ScanStart::Offset(_, since) => since,
            _ => None,
        };
        let log = self.leader_log(scan.partition, (scan.leader_epoch, since), context)?;
        let from = match scan.start {
            ScanStart::Offset(from, _) => from,
            ScanStart::Earliest => return Ok(Some(ScanResult::empty(log.log_start, log))),
            ScanStart::Latest | ScanStart::HighWatermark => {
                return Ok(Some(ScanResult::empty(replica.latest_offset(epoch)?.0, log)));
            }
            ScanStart::Time(_) => unreachable!("no queue of a run starts at a time"),
        };
        let Some(log) = self.with_evicted_epochs(scan.partition, log, (since, from), context) else {
            return Ok(None);
        };
        Ok(match scan::plan((from, since), scan.is_eager, log) {
            Plan::Wait | Plan::AwaitFollowers => None,
            Plan::Respond(result) => Some(result),
            Plan::Read => {
                let now_ms = self.reached_ms(context) + context.config.queues().skew_ms(self.broker);
                let (mut runs, mut until) = (Runs::new(scan.clone(), from, log, now_ms), from);
                let (labels, mut digest) = (context.config.queues().work.labels, Digest::new(from));
                let offsets = from..log.scan_end(scan.is_eager);
                let Some((batches, _)) =
                    self.read_any(scan.partition, offsets, draw_batches(context), context)
                else {
                    return Ok(None);
                };
                for batch in batches {
                    for record in batch.entry.records().filter(|record| record.offset >= from) {
                        let appended_ms = START_MS + batch.info.max_timestamp_ms;
                        let at = (record.offset, birth_ms(record.offset, appended_ms), 0);
                        let (key, headers) = envelope(labels, record.offset);
                        let key = key.as_ref().map(<[u8; 8]>::as_slice);
                        let headers = headers.iter().map(|(name, value)| (*name, Some(*value)));
                        if scan.filter.is_empty() {
                            runs.add(at, || key.map(hash), headers);
                        } else {
                            digest.add(at, key, headers);
                        }
                    }
                    until = batch.info.end_offset();
                }
                digest.finish(until).scan(&mut runs);
                Some(runs.finish(until))
            }
        })
    }

    /// Reads the records at these offsets, which are in order. Returns `None` if it must wait.
    fn read_spans(
        &mut self,
        partition: TopicIdPartition,
        log: LeaderLog,
        spans: &[Span],
        context: &mut Context,
    ) -> Option<QueueRead> {
        let (mut records, mut left) = (Vec::new(), draw_batches(context));
        let mut coverage = Coverage {
            log_start: log.log_start,
            until: log.read_end(),
            is_full: false,
        };
        for span in spans {
            let (from, end) = (
                span.first.max(log.log_start),
                span.last.next().min(log.read_end()),
            );
            if from >= end {
                continue;
            }
            let (batches, _) = self.read_any(partition, from..end, left, context)?;
            context.history.stats.cold_queue_reads += u64::from(from < self.disk.readable_start(partition));
            for batch in &batches {
                let originals: &[Place] = batch.coordinator_records();
                let wanted = batch
                    .entry
                    .records()
                    .filter(|record| (from..end).contains(&record.offset));
                records.extend(wanted.map(|record| {
                    QueueRecord {
                        offset: record.offset,
                        value: record.value,
                        original: originals
                            .get(record.offset.distance_from(batch.info.base_offset) as usize)
                            .copied(),
                    }
                }));
            }
            left -= batches.len();
            let until = batches.last().map_or(from, |batch| batch.info.end_offset());
            if until < end {
                (coverage.until, coverage.is_full) = (until, true);
                break;
            }
        }
        Some(QueueRead { records, coverage })
    }

    /// Confirms for a redrive that the log still has a record.
    fn confirm(&self, epoch: LeaderEpoch, place: Place, context: &Context) -> Result<QueueAnswer, Refusal> {
        let log_start = self.leading(place.partition, epoch, context)?.log().log_start();
        Ok(QueueAnswer::HasRecord(place.offset >= log_start))
    }
}

/// Draws the size limit of a read, in batches.
fn draw_batches(context: &mut Context) -> usize {
    context.random.pick(&[2, 8, 50, 50, 50]).unwrap_or(1)
}

use tidelog_types::{ProducerEpoch, ProducerId, Sequence};

use super::*;

const SECOND: Duration = Duration::from_secs(1);

/// An outbox, and a leader that checks sequences.
#[derive(Default)]
struct Rig {
    outbox: Outbox<u32>,
    now: Duration,
    epoch: u16,
    log: Vec<u32>,
    /// The stamp of each stored batch, and the sequence after it.
    stamps: Vec<(ProducerStamp, Sequence)>,
    lost_responses: usize,
    verdicts: BTreeMap<u32, Verdict>,
}

impl Rig {
    /// Four messages fill a batch, and a limited queue takes three.
    fn with(count: u32, limit: Option<QueueId>) -> Self {
        let mut rig = Self::default();
        for message in 0..count {
            rig.outbox.push(
                NewMessage {
                    has_id: false,
                    message,
                    size_bytes: 1,
                    body_bytes: 1,
                    batch_bytes: 4,
                    limit,
                },
                rig.now,
            );
        }
        rig
    }

    fn run(&mut self, seconds: u32, check: impl Fn(&[u32]) -> Option<Refusal>) {
        let end = self.now + seconds * SECOND;
        while self.now < end {
            let steps = self.outbox.steps(self.now);
            if steps.is_empty() {
                self.now = self.outbox.next_wake(self.now).unwrap_or(end).min(end);
            }
            for step in steps {
                match step {
                    Step::Send {
                        batch,
                        stamp,
                        messages,
                    } => {
                        let result = check(&messages).map_or_else(|| self.store(stamp, &messages), Err);
                        self.outbox.attempt_ended(batch, result, self.now);
                    }
                    Step::Report(messages, verdict) => {
                        for message in messages {
                            assert_eq!(self.verdicts.insert(message, verdict.clone()), None);
                        }
                    }
                    Step::Identify => {
                        self.epoch += 1;
                        let (id, epoch) = (ProducerId(1), ProducerEpoch(self.epoch));
                        self.outbox.set_identity(Ok(Identity { id, epoch }));
                    }
                    Step::Count(_) => self.outbox.counted(Ok(Vacancy::of(3 - self.log.len() as u64))),
                }
            }
        }
    }

    /// Without a stamp, each message is its own id.
    fn store(&mut self, stamp: Option<ProducerStamp>, messages: &[u32]) -> Result<(), Refusal> {
        if let Some(stamp) = stamp {
            return self.append(stamp, messages);
        }
        if self.log.contains(&messages[0]) {
            return Ok(());
        }
        self.log.extend(messages);
        Err(Refusal::new(ErrorCode::RequestTimedOut, "lost").with_unknown_outcome())
    }

    fn append(&mut self, stamp: ProducerStamp, messages: &[u32]) -> Result<(), Refusal> {
        if self.stamps.iter().all(|(known, _)| *known != stamp) {
            let last = self.stamps.last().filter(|(last, _)| last.epoch == stamp.epoch);
            if stamp.base_sequence != last.map_or(Sequence::ZERO, |(_, next)| *next) {
                return Err(error(ErrorCode::OutOfOrderSequenceNumber));
            }
            self.log.extend(messages);
            self.stamps
                .push((stamp, stamp.base_sequence.advanced_by(messages.len() as u64)));
        }
        if self.lost_responses > 0 {
            self.lost_responses -= 1;
            return Err(error(ErrorCode::NotLeaderOrFollower).with_unknown_outcome());
        }
        Ok(())
    }

    fn with_verdict(&self, wanted: &Verdict) -> Vec<u32> {
        let found = self.verdicts.iter().filter(|(_, verdict)| *verdict == wanted);
        found.map(|(message, _)| *message).collect()
    }
}

fn error(code: ErrorCode) -> Refusal {
    Refusal::new(code, "refused")
}

#[test]
fn lost_responses_neither_repeat_nor_reorder_messages() {
    let mut rig = Rig::with(50, None);
    rig.lost_responses = 7;
    rig.run(5, |_| None);
    assert_eq!(rig.log, (0..50).collect::<Vec<_>>());
    assert_eq!(rig.with_verdict(&Verdict::Taken), rig.log);
    assert_eq!((rig.stamps.len(), rig.outbox.is_idle()), (13, true));
}

#[test]
fn bad_message_fails_alone_whether_or_not_it_is_named() {
    for is_named in [true, false] {
        let mut rig = Rig::with(10, None);
        rig.run(1, |messages| {
            let at = messages.iter().position(|message| [2, 5].contains(message))?;
            let records: Vec<_> = is_named.then_some(at as u32).into_iter().collect();
            Some(error(ErrorCode::InvalidRecord).with_records(records))
        });
        assert_eq!(rig.log, [0, 1, 3, 4, 6, 7, 8, 9]);
        assert_eq!(
            (rig.with_verdict(&Verdict::Taken), rig.verdicts.len()),
            (rig.log, 10)
        );
    }
}

#[test]
fn good_message_is_not_blamed_after_a_lost_attempt() {
    let (mut rig, is_first) = (Rig::with(4, None), std::cell::Cell::new(true));
    rig.run(5, |messages| {
        let at = messages.iter().position(|message| *message == 2)?;
        Some(if is_first.replace(false) {
            error(ErrorCode::NotLeaderOrFollower).with_unknown_outcome()
        } else {
            error(ErrorCode::InvalidRecord).with_records(vec![at as u32])
        })
    });
    assert_eq!(rig.verdicts.len(), 4);
    assert_eq!(
        rig.with_verdict(&Verdict::Failed(error(ErrorCode::InvalidRecord))),
        [2]
    );
}

#[test]
fn messages_fail_after_thirty_seconds_without_a_leader() {
    let (mut rig, cause) = (Rig::with(50, None), Some(error(ErrorCode::LeaderNotAvailable)));
    rig.run(29, |_| cause.clone());
    assert!(rig.verdicts.is_empty() && !rig.outbox.is_blocked());
    rig.run(2, |_| cause.clone());
    assert_eq!(rig.with_verdict(&timed_out(cause)).len(), 50);
    assert!(rig.outbox.is_idle());
}

#[test]
fn full_disk_blocks_messages_without_failing_them() {
    let mut rig = Rig::with(50, None);
    rig.run(100, |_| Some(error(ErrorCode::DiskFull)));
    assert!(rig.verdicts.is_empty() && rig.outbox.is_blocked());
    rig.run(2, |_| None);
    assert_eq!(rig.with_verdict(&Verdict::Taken).len(), 50);
    assert!(!rig.outbox.is_blocked());
}

#[test]
fn limited_queue_takes_exactly_its_room() {
    let mut rig = Rig::with(5, QueueId::from_slice(&[1; 16]));
    rig.run(1, |_| None);
    assert_eq!(rig.log, [0, 1, 2]);
    assert_eq!(rig.with_verdict(&Verdict::Full), [3, 4]);
}

#[test]
fn messages_with_ids_keep_their_order_among_others_and_use_no_sequence() {
    let mut rig = Rig::with(12, None);
    rig.outbox
        .waiting
        .range_mut(2..9)
        .for_each(|(new, _)| new.has_id = true);
    rig.run(10, |_| None);
    assert_eq!((rig.log, rig.stamps.len(), rig.epoch), ((0..12).collect(), 2, 1));
    assert_eq!(
        rig.verdicts.into_values().collect::<Vec<_>>(),
        vec![Verdict::Taken; 12]
    );
}

#[test]
fn vacancy_weighs_only_what_no_consumer_takes() {
    let taken = |unweighed, takes_excess| {
        let mut room = Vacancy {
            messages: 9,
            unweighed,
            bytes: 10,
            takes_excess,
        };
        [20, 4, 7, 6, 0].map(|size| room.take(size))
    };
    assert_eq!(taken(0, false), [false, true, false, true, true]);
    assert_eq!(taken(1, false), [true, true, false, true, true]);
    assert_eq!(taken(1, true), [true, true, true, false, false]);
}

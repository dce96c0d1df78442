//! Runs a `SendQueue` through random schedules against simulated brokers that return errors, stop
//! responding and respond out of order.
//!
//! The brokers share one log, like the successive leaders of a partition, and check sequence
//! numbers as rule R9 requires. Requests from a lost stream may still be delivered late,
//! interleaved with the requests of the next stream.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use proptest::prelude::*;

use super::*;

/// One step of a random schedule. A number in a variant selects one of the existing streams,
/// requests or responses.
#[derive(Debug, Clone, Copy)]
enum Step {
    /// A new batch is sent, if the queue has room.
    Enqueue,
    /// A broker reads the next request of a stream.
    Deliver {
        stream: usize,
        refuse: Refuse,
    },
    /// One of the pending responses reaches the queue.
    Respond(usize),
    /// The stream is lost, along with all responses in flight.
    Lose,
    Wait(u64),
    /// The partition's producer state expires, as it does a day after the last batch. Happens only
    /// while nothing is outstanding.
    Forget,
}

#[derive(Debug, Clone, Copy)]
enum Refuse {
    No,
    Certainly,
    AfterAppend,
    ForGood,
    /// Refuses the batch for one invalid record, or for having too many records.
    ForItsRecords {
        one_is_bad: bool,
    },
}

fn step() -> impl Strategy<Value = Step> {
    let refuse = prop_oneof![
        8 => Just(Refuse::No),
        2 => Just(Refuse::Certainly),
        1 => Just(Refuse::AfterAppend),
        1 => Just(Refuse::ForGood),
        1 => any::<bool>().prop_map(|one_is_bad| Refuse::ForItsRecords { one_is_bad }),
    ];
    prop_oneof![
        6 => Just(Step::Enqueue),
        8 => (0_usize..4, refuse).prop_map(|(stream, refuse)| Step::Deliver { stream, refuse }),
        8 => (0_usize..8).prop_map(Step::Respond),
        1 => Just(Step::Lose),
        4 => (1_u64..40).prop_map(Step::Wait),
        1 => (1_000_u64..5_000).prop_map(Step::Wait),
        1 => Just(Step::Forget),
    ]
}

#[derive(Debug, Clone, Copy)]
struct Request {
    batch: BatchId,
    stamp: ProducerStamp,
    record_count: u32,
}

impl Request {
    /// Splits the batch into its first record and the rest, dropping the first if `one_is_bad`. A
    /// single-record batch is simply refused.
    fn split(self, one_is_bad: bool) -> AttemptOutcome<Error> {
        let (first, rest) = (self.batch + 1, self.batch + 2);
        let mut parts = vec![(first, 1), (rest, self.record_count - 1)];
        parts.retain(|(id, count)| *count > 0 && !(one_is_bad && *id == first));
        if parts == [(first, 1)] {
            return refused(ErrorCode::InvalidRecord);
        }
        split(&parts)
    }
}

#[derive(Debug, Default)]
struct Broker {
    log: Vec<BatchId>,
    /// The producer's epoch and its last five batches.
    known: Option<(ProducerEpoch, VecDeque<RecentBatch>)>,
}

/// A batch's base sequence, the next sequence after it, and its position in the log.
type RecentBatch = (Sequence, Sequence, usize);

const RECORDS: u32 = 3;
/// Difference between consecutive batch ids. If a batch is split, its parts get ids within this
/// gap, so the log stays sorted by id.
const STEP: BatchId = 10;

impl Broker {
    fn append(&mut self, request: Request, refuse: Refuse) -> AttemptOutcome<Error> {
        match refuse {
            Refuse::Certainly => return refused(ErrorCode::NotEnoughReplicas),
            Refuse::ForGood => return refused(ErrorCode::MessageTooLarge),
            Refuse::ForItsRecords { one_is_bad } => return request.split(one_is_bad),
            Refuse::No | Refuse::AfterAppend => {}
        }
        match (self.check(request.stamp), refuse) {
            (Err(code), _) => refused(code),
            (Ok(()), Refuse::AfterAppend) => {
                self.keep(request);
                refused(ErrorCode::NotEnoughReplicasAfterAppend)
            }
            (Ok(()), _) => stored(self.keep(request)),
        }
    }

    fn check(&self, stamp: ProducerStamp) -> Result<(), ErrorCode> {
        let first = stamp.base_sequence == Sequence::ZERO;
        let Some((epoch, batches)) = &self.known else {
            return if first {
                Ok(())
            } else {
                Err(ErrorCode::UnknownProducerId)
            };
        };
        if stamp.epoch < *epoch {
            return Err(ErrorCode::InvalidProducerEpoch);
        }
        let expected = batches.back().map(|(_, next, _)| *next);
        let known = batches.iter().any(|(base, ..)| *base == stamp.base_sequence);
        match expected {
            _ if stamp.epoch > *epoch && first => Ok(()),
            Some(expected) if stamp.epoch == *epoch && (known || expected == stamp.base_sequence) => Ok(()),
            Some(expected) if stamp.epoch == *epoch && stamp.base_sequence.to_wire() < expected.to_wire() => {
                Err(ErrorCode::DuplicateSequenceNumber)
            }
            _ => Err(ErrorCode::OutOfOrderSequenceNumber),
        }
    }

    fn keep(&mut self, request: Request) -> u64 {
        let stamp = request.stamp;
        let known = self.known.get_or_insert_with(|| (stamp.epoch, VecDeque::new()));
        if known.0 < stamp.epoch {
            *known = (stamp.epoch, VecDeque::new());
        }
        if let Some((.., at)) = known.1.iter().find(|(base, ..)| *base == stamp.base_sequence) {
            return *at as u64;
        }
        let at = self.log.len();
        self.log.push(request.batch);
        let next = stamp.base_sequence.advanced_by(request.record_count.into());
        known.1.push_back((stamp.base_sequence, next, at));
        if known.1.len() > 5 {
            known.1.pop_front();
        }
        at as u64
    }
}

#[derive(Debug)]
struct World {
    queue: SendQueue<Error>,
    broker: Broker,
    now: Duration,
    next_batch: BatchId,
    /// Record count of each batch that has not been split.
    batches: BTreeMap<BatchId, u32>,
    /// The parts of the most recently split batch.
    parts: Vec<Part>,
    /// Requests in flight per stream, newest stream last. Only the newest stream's responses
    /// arrive.
    streams: Vec<VecDeque<Request>>,
    responses: Vec<(BatchId, AttemptOutcome<Error>)>,
    /// Batches whose last attempt has not ended.
    open: BTreeSet<BatchId>,
    completed: BTreeMap<BatchId, u64>,
    failed: BTreeMap<BatchId, bool>,
    /// Number of times that the epoch was raised.
    raised: u16,
}

impl World {
    fn new() -> Self {
        Self {
            queue: queue(),
            broker: Broker::default(),
            now: Duration::ZERO,
            next_batch: 0,
            batches: BTreeMap::new(),
            parts: Vec::new(),
            streams: vec![VecDeque::new()],
            responses: Vec::new(),
            open: BTreeSet::new(),
            completed: BTreeMap::new(),
            failed: BTreeMap::new(),
            raised: 0,
        }
    }

    fn step(&mut self, step: Step) {
        match step {
            Step::Enqueue => self.enqueue(),
            Step::Deliver { stream, refuse } => self.deliver(stream, refuse),
            Step::Respond(index) if !self.responses.is_empty() => {
                let (batch, response) = self.responses.remove(index % self.responses.len());
                self.open.remove(&batch);
                if let AttemptOutcome::Split { into, .. } = &response {
                    self.parts = into.clone();
                }
                let effects = self.queue.attempt_ended(batch, response, self.now);
                self.perform(effects);
            }
            Step::Respond(_) => {}
            Step::Lose => self.lose(),
            Step::Wait(time) => self.now += ms(time),
            Step::Forget => {
                if self.queue.is_empty() && self.streams.iter().all(VecDeque::is_empty) {
                    self.broker.known = None;
                }
            }
        }
        let effects = self.queue.expire(self.now);
        self.perform(effects);
        let effects = self.queue.resend(self.now);
        self.perform(effects);
    }

    fn enqueue(&mut self) {
        if self.queue.takes_more(self.now) {
            let batch = NewBatch {
                id: self.next_batch,
                record_count: RECORDS,
                deadline: self.now + ms(4_000),
            };
            self.next_batch += STEP;
            self.batches.insert(batch.id, RECORDS);
            let effect = self.queue.send(batch);
            self.perform(vec![effect]);
        }
    }

    fn deliver(&mut self, stream: usize, refuse: Refuse) {
        let last = self.streams.len() - 1;
        let stream = last - stream.min(last);
        let Some(request) = self.streams[stream].pop_front() else {
            return;
        };
        let response = self.broker.append(request, refuse);
        if stream == last {
            self.responses.push((request.batch, response));
        }
    }

    fn lose(&mut self) {
        self.streams.push(VecDeque::new());
        self.responses.clear();
        for batch in std::mem::take(&mut self.open) {
            let effects = self.queue.attempt_ended(batch, lost(), self.now);
            self.perform(effects);
        }
    }

    fn perform(&mut self, effects: Vec<Effect<Error>>) {
        for effect in effects {
            match effect {
                Effect::Send { batch, stamp } => {
                    assert!(self.open.insert(batch), "one attempt at a time");
                    let stamp = stamp.expect("an idempotent line stamps");
                    let newest = self.streams.last_mut().expect("there is always one");
                    newest.push_back(Request {
                        batch,
                        stamp,
                        record_count: self.batches[&batch],
                    });
                }
                Effect::Complete { batch, base_offset } => {
                    assert_eq!(self.completed.insert(batch, base_offset), None);
                }
                Effect::Fail {
                    batch, maybe_written, ..
                } => {
                    assert_eq!(self.failed.insert(batch, maybe_written), None);
                }
                Effect::Split { batch, .. } => {
                    self.batches.remove(&batch);
                    let parts = self.parts.iter().map(|part| (part.id, part.record_count));
                    self.batches.extend(parts);
                }
                Effect::RaiseEpoch(current) => {
                    assert_eq!(current.epoch, ProducerEpoch(self.raised));
                    self.raised += 1;
                    self.queue.set_identity(identity(self.raised));
                }
            }
        }
    }

    /// Delivers all requests and responses, without injecting further errors.
    fn settle(&mut self) {
        for _ in 0..400 {
            for stream in (0..self.streams.len()).rev() {
                self.deliver(stream, Refuse::No);
            }
            self.step(Step::Respond(0));
            self.step(Step::Wait(25));
        }
    }

    fn check(&self) {
        let mut before = None;
        for batch in &self.broker.log {
            assert!(before < Some(batch), "C4, C6: {:?}", self.broker.log);
            before = Some(batch);
        }
        for (batch, offset) in &self.completed {
            assert_eq!(self.broker.log.get(*offset as usize), Some(batch), "C1");
        }
        for (batch, maybe_written) in &self.failed {
            let written = self.broker.log.contains(batch);
            assert!(
                *maybe_written || !written,
                "batch {batch} was written and said not to be"
            );
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 2_000, ..ProptestConfig::default() })]

    #[test]
    fn no_duplicates_reordering_or_lost_acknowledged_records(
        steps in prop::collection::vec(step(), 1..200)
    ) {
        let mut world = World::new();
        for step in steps {
            world.step(step);
            world.check();
        }
        world.settle();
        world.check();
        prop_assert!(world.queue.is_empty(), "nothing hangs: {:?}", world.queue);
        prop_assert_eq!(
            world.completed.len() + world.failed.len(), world.batches.len()
        );
    }
}

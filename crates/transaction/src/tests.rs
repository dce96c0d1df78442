//! One test for each case of the coordinator's decisions.

mod late;

use std::assert_matches;
use std::sync::Arc;
use std::time::Duration;

use tidelog_coordinator::{Executor, Machine, Now, Step};
use tidelog_types::ErrorCode::{
    self, ConcurrentTransactions, InvalidProducerIdMapping, InvalidTransactionTimeout, InvalidTxnState,
    PolicyViolation, ProducerFenced, TransactionAbortable, UnknownTopicOrPartition,
};
use tidelog_types::TransactionOutcome::{self, Abort, Commit};
use tidelog_types::{
    Actor, ClusterId, Marker, Offset, PartitionIndex, ProducerId, ProducerIdentity, TopicId,
    TopicIdPartition, TransactionalId,
};

use crate::coordinator::{MAX_MARKER_WAIT, MIN_IDLE};
use crate::*;

const TIMEOUT: Duration = Duration::from_mins(1);

fn id() -> TransactionalId {
    "billing".parse().unwrap()
}

fn topic() -> TopicId {
    TopicId::from_slice(&[1; 16]).unwrap()
}

fn partition(index: u32) -> TopicIdPartition {
    TopicIdPartition {
        topic_id: topic(),
        partition: PartitionIndex(index),
    }
}

fn producer(id: i64, epoch: i16) -> ProducerIdentity {
    ProducerIdentity::from_wire(id, epoch).unwrap()
}

fn view() -> View {
    View {
        topics: vec![(topic(), 4_u32)].into(),
        ..View::default()
    }
}

type Outcome = Option<Result<Reply, ErrorCode>>;

/// A coordinator with its log.
struct Rig {
    settings: Settings,
    view: View,
    executor: Executor<Coordinator>,
    log: Vec<Record>,
    now: Duration,
    replicates: bool,
    /// True if markers are written as soon as they are sent.
    writes_markers: bool,
    sent: Vec<(Marker, Vec<TopicIdPartition>)>,
    replies: Vec<Result<Reply, ErrorCode>>,
    next_id: u64,
    /// The first connection of the next coordinator.
    first_connection: u64,
}

impl Rig {
    fn with(settings: Settings) -> Self {
        let now = Now {
            monotonic: Duration::ZERO,
            wall_ms: 0,
        };
        let machine = Coordinator::new(settings, Arc::new(view()));
        Self {
            settings,
            view: view(),
            executor: Executor::new(machine, Offset(0), Some(0), now),
            log: Vec::new(),
            now: Duration::ZERO,
            replicates: true,
            writes_markers: true,
            sent: Vec::new(),
            replies: Vec::new(),
            next_id: 0,
            first_connection: 0,
        }
    }

    /// Returns a coordinator whose id has a transaction open in partition 0, and its producer.
    fn open() -> (Self, ProducerIdentity) {
        let mut rig = Self::with(Settings::default());
        let producer = rig.init(None).unwrap();
        assert_eq!(rig.join(producer, &[0]), Ok(1));
        (rig, producer)
    }

    fn now(&self) -> Now {
        Now {
            monotonic: self.now,
            wall_ms: self.now.as_millis() as i64,
        }
    }

    fn fail_over(&mut self) {
        let machine = Coordinator::new(self.settings, Arc::new(self.view.clone()));
        let mut machine = machine.with_first_connection(self.first_connection);
        self.log.iter().for_each(|record| machine.replay(record));
        self.executor = Executor::new(machine, Offset(self.log.len() as u64), Some(0), self.now());
        self.sent.clear();
        self.work();
    }

    fn change_view(&mut self, view: View) {
        self.executor.machine_mut().follow(Arc::new(view.clone()));
        self.view = view;
    }

    fn pass(&mut self, time: Duration) {
        self.now += time;
        self.work();
    }

    fn work(&mut self) {
        let now = self.now();
        loop {
            if self.replicates {
                self.executor.advance(Offset(self.log.len() as u64));
            }
            match self.executor.next(now) {
                None => return,
                Some(Step::Append { records, .. }) => {
                    let count = records.len();
                    self.log.extend_from_slice(records);
                    self.executor.appended(count, Offset(self.log.len() as u64));
                }
                Some(Step::Send(Effect::Reply(_, reply))) => {
                    self.replies.push(reply.map_err(|error| error.code));
                }
                Some(Step::Send(Effect::Send {
                    id,
                    marker,
                    partitions,
                })) => {
                    self.sent.push((marker, partitions.clone()));
                    if self.writes_markers {
                        let number = marker.number;
                        self.executor.take(
                            Command::Written {
                                id,
                                number,
                                partitions,
                            },
                            now,
                        );
                    }
                }
                Some(Step::Send(Effect::Ended(..)) | Step::Trim(_)) => {}
            }
        }
    }

    fn submit(&mut self, command: impl FnOnce(RequestId) -> Command) -> Outcome {
        self.next_id += 1;
        self.replies.clear();
        self.executor.take(command(RequestId(self.next_id)), self.now());
        self.work();
        self.replies.pop()
    }

    fn ask(&mut self, request: Request) -> Outcome {
        self.submit(|number| Command::Request(number, id(), request))
    }

    /// Asks as a broker does, which brings a producer id if one is needed.
    fn ask_with_id(
        &mut self,
        request: impl Fn(Option<ProducerId>) -> Request,
    ) -> Option<Result<ProducerIdentity, ErrorCode>> {
        let mut reply = self.ask(request(None))?;
        if reply == Ok(Reply::NeedsProducerId) {
            reply = self.ask(request(Some(ProducerId(100 + self.next_id))))?;
        }
        Some(reply.map(|reply| match reply {
            Reply::Producer(producer) => producer,
            other => panic!("{other:?}"),
        }))
    }

    fn init(&mut self, has: Option<ProducerIdentity>) -> Result<ProducerIdentity, ErrorCode> {
        let init = |fresh| {
            Request::Init(Init {
                user: None,
                timeout: TIMEOUT,
                has,
                fresh,
            })
        };
        self.ask_with_id(init).unwrap()
    }

    fn join(&mut self, producer: ProducerIdentity, indexes: &[u32]) -> Result<u64, ErrorCode> {
        let partitions = indexes.iter().copied().map(partition).collect();
        match self
            .ask(Request::Join(Join {
                producer,
                partitions,
                adds: true,
                actor: None,
                origin: None,
            }))
            .unwrap()?
        {
            Reply::Number(number) => Ok(number.0),
            other => panic!("{other:?}"),
        }
    }

    fn end(
        &mut self,
        producer: ProducerIdentity,
        outcome: TransactionOutcome,
        raises: bool,
    ) -> Option<Result<ProducerIdentity, ErrorCode>> {
        self.ask_with_id(|fresh| {
            Request::End(End {
                producer,
                outcome,
                raises,
                connection: 1,
                fresh,
            })
        })
    }

    fn phase(&self) -> Option<Phase> {
        self.executor
            .machine()
            .ids()
            .get(&id())
            .map(|state| state.phase())
    }
}

fn raised(producer: ProducerIdentity) -> ProducerIdentity {
    ProducerIdentity {
        epoch: producer.epoch.next(),
        ..producer
    }
}

#[test]
fn commit_is_answered_once_its_markers_are_written() {
    let (mut rig, first) = Rig::open();
    rig.writes_markers = false;
    assert_eq!(rig.end(first, Commit, true), None);
    let (marker, partitions) = rig.sent.pop().unwrap();
    assert_eq!((marker.producer, marker.outcome), (raised(first), Commit));
    // The reply does not wait for the record of the written markers.
    rig.replicates = false;
    let reply = rig.submit(|_| Command::Written {
        id: id(),
        number: marker.number,
        partitions,
    });
    assert_eq!(reply, Some(Ok(Reply::Producer(raised(first)))));
    assert_eq!(rig.phase(), Some(Phase::Complete(Commit)));
}

#[test]
fn nothing_is_sent_before_the_outcome_is_replicated() {
    let (mut rig, first) = Rig::open();
    rig.replicates = false;
    assert_eq!(rig.end(first, Commit, true), None);
    for _ in 0..10 {
        rig.pass(MAX_MARKER_WAIT);
    }
    assert_eq!((rig.sent.len(), rig.replies.len()), (0, 0));
    rig.replicates = true;
    rig.work();
    assert_eq!((rig.sent.len(), rig.replies.len()), (1, 1));
}

#[test]
fn commit_survives_its_coordinator_and_a_missing_leader() {
    let (mut rig, first) = Rig::open();
    rig.writes_markers = false;
    rig.end(first, Commit, true);
    rig.fail_over();
    assert_eq!(rig.sent.len(), 1);
    assert_eq!(rig.end(first, Commit, true), None);
    rig.pass(MAX_MARKER_WAIT);
    assert_eq!(rig.replies, [Ok(Reply::Producer(raised(first)))]);
    assert_eq!(rig.join(raised(first), &[0]), Err(ConcurrentTransactions));
    assert_eq!(rig.join(raised(first), &[1]), Ok(2));
    assert_eq!(rig.init(None), Err(ConcurrentTransactions));
}

#[test]
fn old_dialect_waits_for_every_marker() {
    let (mut rig, first) = Rig::open();
    rig.writes_markers = false;
    rig.end(first, Commit, false);
    assert_eq!(rig.join(first, &[1]), Err(ConcurrentTransactions));
    rig.writes_markers = true;
    rig.pass(Duration::from_secs(1));
    assert_eq!(rig.join(first, &[1]), Ok(2));
}

#[test]
fn repeated_end_gets_the_same_reply() {
    for raises in [false, true] {
        let (mut rig, first) = Rig::open();
        let reply = rig.end(first, Commit, raises);
        assert_eq!(rig.end(first, Commit, raises), reply);
        assert_eq!(rig.end(first, Abort, raises), Some(Err(InvalidTxnState)));
        assert_eq!(rig.sent.len(), 1);
    }
}

#[test]
fn empty_transaction_can_only_be_aborted() {
    let mut rig = Rig::with(Settings::default());
    let first = rig.init(None).unwrap();
    assert_eq!(rig.end(first, Commit, true), Some(Err(InvalidTxnState)));
    assert_eq!(rig.end(first, Abort, true), Some(Ok(raised(first))));
    assert_eq!(rig.join(first, &[0]), Err(TransactionAbortable));
}

#[test]
fn new_instance_aborts_and_fences_the_old_one() {
    let (mut rig, first) = Rig::open();
    assert_eq!(rig.init(None), Err(ConcurrentTransactions));
    assert_eq!(rig.sent[0].0.outcome, Abort);
    assert_eq!(rig.init(Some(first)), Err(ProducerFenced));
    let second = rig.init(None).unwrap();
    assert_eq!(rig.join(first, &[0]), Err(ProducerFenced));
    assert_eq!(rig.end(first, Commit, true), Some(Err(ProducerFenced)));
    assert_eq!(rig.join(producer(1, 0), &[0]), Err(InvalidProducerIdMapping));
    assert_eq!(rig.join(second, &[0]), Ok(2));
}

#[test]
fn new_instance_waits_for_owed_markers() {
    let (mut rig, first) = Rig::open();
    rig.writes_markers = false;
    rig.end(first, Commit, true);
    assert_eq!(rig.init(None), Err(ConcurrentTransactions));
    rig.writes_markers = true;
    rig.pass(Duration::from_secs(1));
    rig.replies.clear();
    assert!(rig.init(None).is_ok());
}

#[test]
fn new_coordinator_counts_the_timeout_from_the_transactions_start() {
    for (before, left) in [(30, 30), (59, 10)] {
        let (mut rig, _) = Rig::open();
        rig.pass(Duration::from_secs(before));
        rig.fail_over();
        rig.pass(Duration::from_secs(left - 1));
        assert_ne!(rig.phase(), Some(Phase::Complete(Abort)));
        rig.pass(Duration::from_secs(1));
        assert_eq!(rig.phase(), Some(Phase::Complete(Abort)));
    }
}

#[test]
fn producer_that_slept_past_its_timeout_goes_on() {
    let (mut rig, first) = Rig::open();
    rig.pass(TIMEOUT / 2);
    rig.join(first, &[1]).unwrap();
    rig.pass(TIMEOUT / 2);
    assert_eq!(rig.phase(), Some(Phase::Complete(Abort)));
    assert_eq!(rig.join(first, &[0]), Err(TransactionAbortable));
    assert_eq!(rig.end(first, Commit, true), Some(Err(TransactionAbortable)));
    assert_eq!(rig.end(first, Abort, true), Some(Ok(raised(first))));
    assert_eq!(rig.init(Some(first)), Ok(raised(first)));
    assert_eq!(rig.join(raised(first), &[0]), Ok(2));
}

#[test]
fn join_without_adding_needs_an_added_partition() {
    let (mut rig, producer) = Rig::open();
    let verify = |index| {
        Request::Join(Join {
            producer,
            partitions: vec![partition(index)],
            adds: false,
            actor: None,
            origin: None,
        })
    };
    assert_matches!(rig.ask(verify(0)), Some(Ok(Reply::Number(_))));
    assert_eq!(rig.ask(verify(1)), Some(Err(InvalidTxnState)));
    assert_eq!(rig.join(producer, &[4]), Err(UnknownTopicOrPartition));
}

#[test]
fn final_error_waits_for_proof_of_leadership() {
    let (mut rig, first) = Rig::open();
    rig.replicates = false;
    assert_eq!(rig.end(raised(first), Commit, true), None);
    rig.replicates = true;
    rig.work();
    assert_eq!(rig.replies, [Err(ProducerFenced)]);
}

#[test]
fn used_up_epochs_give_a_new_producer_id() {
    let mut rig = Rig::with(Settings {
        last_epoch: 1,
        ..Settings::default()
    });
    let first = rig.init(None).unwrap();
    rig.join(first, &[0]).unwrap();
    let second = rig.end(first, Commit, true).unwrap().unwrap();
    assert_eq!((rig.sent[0].0.producer, second.epoch.0), (raised(first), 0));
    assert_ne!(second.id, first.id);
    assert_eq!(rig.end(first, Commit, true), Some(Ok(second)));
    rig.join(second, &[0]).unwrap();
    rig.pass(TIMEOUT);
    assert_eq!(rig.join(raised(second), &[0]), Err(ProducerFenced));
    let third = rig.end(second, Abort, true).unwrap().unwrap();
    assert_eq!(rig.join(third, &[0]), Ok(3));
}

#[test]
fn deleted_topic_stays_owed_and_holds_nothing_up() {
    let (mut rig, first) = Rig::open();
    rig.change_view(View {
        deleted: vec![topic()].into(),
        ..View::default()
    });
    assert_eq!(rig.end(first, Commit, true), Some(Ok(raised(first))));
    assert!(rig.init(None).is_ok() && rig.sent.is_empty());
    rig.change_view(view());
    rig.pass(Duration::from_secs(2));
    assert_eq!(rig.sent[0].0.outcome, Commit);
}

#[test]
fn purged_topic_is_owed_nothing() {
    let (mut rig, first) = Rig::open();
    rig.change_view(View::default());
    rig.end(first, Commit, true);
    assert_eq!(rig.phase(), Some(Phase::Complete(Commit)));
}

#[test]
fn limits_refuse_only_their_request() {
    let mut rig = Rig::with(Settings {
        max_ids: 1,
        max_partitions: 2,
        max_timeout: TIMEOUT,
        ..Settings::default()
    });
    let first = rig.init(None).unwrap();
    let init = |timeout| {
        Request::Init(Init {
            user: None,
            timeout,
            has: None,
            fresh: None,
        })
    };
    assert_eq!(rig.ask(init(2 * TIMEOUT)), Some(Err(InvalidTransactionTimeout)));
    let other = rig.submit(|number| Command::Request(number, "other".parse().unwrap(), init(TIMEOUT)));
    assert_eq!(other, Some(Err(PolicyViolation)));
    assert_eq!(rig.join(first, &[0, 1, 2]), Err(PolicyViolation));
    assert_eq!(rig.join(first, &[0, 1]), Ok(1));
}

#[test]
fn recovered_cluster_aborts_and_gives_a_new_producer_id() {
    let (mut rig, first) = Rig::open();
    rig.view.cluster = ClusterId::from_slice(&[9; 16]);
    rig.fail_over();
    assert_eq!(rig.sent[0].0.outcome, Abort);
    assert_eq!(rig.join(first, &[0]), Err(ProducerFenced));
    assert_ne!(rig.init(None).unwrap().id, first.id);
}

#[test]
fn unused_id_is_forgotten_unless_something_is_owed() {
    let (mut rig, first) = Rig::open();
    let week = rig.settings.id_expiration;
    rig.writes_markers = false;
    rig.end(first, Commit, true);
    rig.pass(week);
    assert_eq!(rig.phase(), Some(Phase::Prepare(Commit)));
    rig.writes_markers = true;
    rig.pass(Duration::from_secs(2));
    rig.pass(week);
    assert_eq!(rig.phase(), None);
}

#[test]
fn listing_selects_by_producer() {
    let (mut rig, first) = Rig::open();
    let mut count = |id| {
        let query = IdQuery {
            max: 9,
            producers: [id].into(),
            ..IdQuery::default()
        };
        match rig.submit(|number| Command::List(number, query)) {
            Some(Ok(Reply::States(states, false))) => states.len(),
            other => panic!("{other:?}"),
        }
    };
    assert_eq!((count(first.id), count(ProducerId(1))), (1, 0));
}

#[cfg(feature = "mutants")]
#[test]
fn mutants_of_the_coordinator_are_caught() {
    use tidelog_types::mutant::{self, Mutant};
    let cases: [(Mutant, fn()); 4] = [
        (Mutant::StartBeforeEnded, new_instance_waits_for_owed_markers),
        (
            Mutant::ForgetOwed,
            commit_survives_its_coordinator_and_a_missing_leader,
        ),
        (Mutant::KeepOldEpoch, new_instance_aborts_and_fences_the_old_one),
        (
            Mutant::PayForAbsentTopics,
            deleted_topic_stays_owed_and_holds_nothing_up,
        ),
    ];
    for (broken, test) in cases {
        mutant::switch_here(Some(broken));
        assert!(std::panic::catch_unwind(test).is_err(), "{broken:?}");
    }
}

/// Begins an instance of another id than the rig's own.
fn init_other(rig: &mut Rig, name: &str) -> Result<(), ErrorCode> {
    let init = Request::Init(Init {
        user: None,
        timeout: TIMEOUT,
        has: None,
        fresh: Some(ProducerId(1_000 + rig.next_id)),
    });
    let reply = rig.submit(|number| Command::Request(number, name.parse().unwrap(), init));
    reply.unwrap().map(drop)
}

#[test]
fn full_coordinator_forgets_its_oldest_one_off_id() {
    // The last case still owes its marker.
    for (transactions, writes_markers, is_kept) in [(1, true, false), (2, true, true), (1, false, true)] {
        let mut rig = Rig::with(Settings {
            max_ids: 3,
            ..Settings::default()
        });
        rig.writes_markers = writes_markers;
        let first = rig.init(None).unwrap();
        for _ in 0..transactions {
            rig.join(first, &[0]).unwrap();
            rig.end(first, Commit, false);
        }
        for checkpoint in 0..10 {
            rig.pass(MIN_IDLE / 2);
            assert_eq!(init_other(&mut rig, &format!("flink-0-{checkpoint}")), Ok(()));
            if checkpoint == 5 {
                rig.fail_over();
            }
        }
        assert_eq!(rig.executor.machine_mut().ids().len(), 3);
        assert_eq!(rig.phase().is_some(), is_kept);
        if is_kept {
            assert_eq!(init_other(&mut rig, "too-soon"), Err(PolicyViolation));
        } else {
            assert_eq!(rig.join(first, &[0]), Err(InvalidProducerIdMapping));
        }
    }
}

#[test]
fn deleting_or_denying_its_user_aborts_an_open_transaction() {
    use tidelog_cluster::security::{Entry, Key, Operation, Permission, Resource, Rule};
    use tidelog_cluster::{Change, ClusterImage, MetadataIndex};
    for (fails_over, is_denied) in [(false, false), (true, false), (false, true)] {
        let mut rig = Rig::with(Settings::default());
        let producer = rig.init(None).unwrap();
        let actor = Arc::new(Actor {
            user: "ada".parse().unwrap(),
            known_at: 5,
        });
        rig.ask(Request::Join(Join {
            producer,
            partitions: vec![partition(0)],
            adds: true,
            actor: Some(Arc::clone(&actor)),
            origin: None,
        }));
        let end = if is_denied {
            Change::SecuritySet(Entry::Rule(Rule {
                permission: Permission::Deny,
                ..Rule::allow(&actor.user, Operation::All, Resource::TransactionalId("*"))
            }))
        } else {
            Change::SecurityRemoved(Key::User(actor.user.clone()))
        };
        let creation = Change::SecuritySet(Entry::User(actor.user.clone(), Arc::default()));
        let mut image = ClusterImage::default();
        // The first view is older than the user.
        for (index, change, phase) in [
            (4, None, Phase::Ongoing),
            (5, Some(creation), Phase::Ongoing),
            (6, Some(end), Phase::Complete(Abort)),
        ] {
            image.replay(MetadataIndex(index), change.as_slice());
            rig.change_view(View {
                security: Arc::clone(&image.security),
                index,
                ..view()
            });
            if fails_over {
                rig.fail_over();
            }
            rig.work();
            assert_eq!(rig.phase(), Some(phase));
        }
    }
}

#[test]
fn user_at_its_share_leaves_ids_to_others() {
    let mut rig = Rig::with(Settings {
        max_ids: 80,
        ..Settings::default()
    });
    let create = |rig: &mut Rig, user: &str, numbers: std::ops::Range<u32>| {
        let created = numbers.filter(|number| {
            let id = format!("{user}-{number}").parse().unwrap();
            let init = Request::Init(Init {
                user: user.parse().ok(),
                timeout: TIMEOUT,
                has: None,
                fresh: Some(ProducerId(1_000 + rig.next_id)),
            });
            rig.submit(|request| Command::Request(request, id, init))
                .unwrap()
                .is_ok()
        });
        created.count()
    };
    assert_eq!(create(&mut rig, "ada", 0..80), 56);
    rig.fail_over();
    assert_eq!(create(&mut rig, "ada", 0..80), 56, "known ids need no room");
    assert_eq!(create(&mut rig, "bob", 0..80), 11);
    rig.pass(MIN_IDLE);
    assert_eq!(create(&mut rig, "bob", 80..90), 10);
    let (_, creators, _) = rig.executor.machine_mut().shares();
    assert_eq!(
        creators.holders().map(|(_, held)| held).collect::<Vec<_>>(),
        [46, 21]
    );
}

#[test]
fn long_ids_and_open_partitions_count_as_memory() {
    let mut rig = Rig::with(Settings {
        max_bytes: 10_000,
        ..Settings::default()
    });
    rig.change_view(View {
        topics: vec![(topic(), 100_u32)].into(),
        ..View::default()
    });
    let create = |rig: &mut Rig, user: &str, name: &str| {
        let init = Request::Init(Init {
            user: user.parse().ok(),
            timeout: TIMEOUT,
            has: None,
            fresh: Some(ProducerId(1_000 + rig.next_id)),
        });
        rig.submit(|request| Command::Request(request, name.parse().unwrap(), init))
            .unwrap()
    };
    let created = (10..40).filter(|number| create(&mut rig, "ada", &format!("{number:050}")).is_ok());
    assert_eq!(created.count(), 14);
    rig.pass(MIN_IDLE);
    assert!(create(&mut rig, "ada", &"x".repeat(1_000)).is_ok());
    assert_eq!(rig.executor.machine_mut().ids().len(), 14 - 5 + 1);
    let Ok(Reply::Producer(own)) = create(&mut rig, "ada", id().as_str()) else {
        panic!("an idle id makes room");
    };
    assert!(rig.join(own, &(0..30).collect::<Vec<_>>()).is_ok());
    assert_eq!(rig.join(own, &[30]), Err(PolicyViolation));
    assert!(rig.join(own, &[0]).is_ok());
    assert!(create(&mut rig, "bob", "b").is_ok());
}

#[test]
fn older_ids_beyond_the_memory_still_work_at_level_5() {
    let mut rig = Rig::with(Settings {
        max_bytes: 10_000,
        ..Settings::default()
    });
    let own = rig.init(None).unwrap();
    for number in 0..30 {
        assert_eq!(init_other(&mut rig, &format!("old-{number}")), Ok(()));
    }
    assert_eq!(rig.executor.machine_mut().shares().0, 100_000);
    rig.change_view(View {
        topics: vec![(topic(), 100_u32)].into(),
        has_shares: true,
        ..View::default()
    });
    assert_eq!(rig.executor.machine_mut().shares().0, 143_000);
    assert_eq!(init_other(&mut rig, "new"), Err(PolicyViolation));
    assert!(rig.join(own, &(0..40).collect::<Vec<_>>()).is_ok());
    assert_eq!(rig.join(own, &[40]), Err(PolicyViolation));
    rig.pass(MIN_IDLE);
    assert_eq!(init_other(&mut rig, "new"), Ok(()));
}

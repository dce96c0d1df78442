//! State shared by everything in a run: time, randomness, the network and the history.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tidelog_history::EventKind;
use tidelog_history::amqp_event::AmqpEvent;
use tidelog_history::bucket_event::BucketEvent;
use tidelog_history::event::{Incarnation, QueueEvent, SendId, TransactionEvent, Value};
use tidelog_history::handler_event::HandlerEvent;
use tidelog_types::{BrokerId, LeaderEpoch, QueueId, TopicIdPartition};

use crate::ailment::Ailment;
use crate::broker::Timer;
use crate::config::Config;
use crate::faults::FaultStep;
use crate::message::{Address, Message, Site};
use crate::network::{Item, Network};
use crate::random::Random;
use crate::recorder::Recorder;
use crate::schedule::Schedule;
use crate::store::observer::Observer;
use crate::store::{Edit, Store};

/// The true wall clock time at the start of a run, in milliseconds since 1970.
pub(crate) const START_MS: i64 = 1_700_000_000_000;

/// An event in the simulation's schedule.
#[derive(Debug)]
pub(crate) enum SimEvent {
    /// An item arrives at one end of a connection.
    Wire {
        connection: u64,
        side: usize,
        item: Item,
    },
    /// A connectionless message arrives. It is addressed to a specific run of a process or, if
    /// `incarnation` is `None`, to whichever process is running at the site.
    Datagram {
        from: Address,
        to: Site,
        incarnation: Option<Incarnation>,
        message: Message,
    },
    /// A connection probe ("dial") arrives at a broker's address.
    Dial {
        from: Address,
        to: BrokerId,
        id: u64,
    },
    /// The result of a connection probe ("dial") arrives back at its sender.
    Dialled {
        from: Site,
        to: Address,
        id: u64,
        refused: bool,
    },
    /// Checks whether a connection has been stuck for too long.
    StuckCheck {
        connection: u64,
    },
    /// A timer of a broker process fires.
    Broker {
        broker: BrokerId,
        incarnation: Incarnation,
        timer: Timer,
    },
    /// A client's periodic tick.
    Client(u32),
    /// A process that was paused has resumed, and handles some of the events that queued up during
    /// the pause.
    CatchUp(BrokerId),
    /// An edit reaches the store, even if its broker has died. See [`Observer::land`].
    Store {
        edit: Box<Edit>,
    },
    Fault,
    /// A fault is repaired, or takes its next step.
    FaultStep(FaultStep),
}

/// State shared by all parts of a run.
pub(crate) struct Context {
    pub(crate) now: Duration,
    pub(crate) random: Random,
    pub(crate) schedule: Schedule<SimEvent>,
    pub(crate) network: Network,
    pub(crate) store: Store,
    pub(crate) ailments: BTreeMap<BrokerId, Ailment>,
    /// Boxed like `config`, because the context moves for each poll of the bucket's tasks.
    pub(crate) history: Box<Recorder>,
    pub(crate) config: Box<Config>,
    next_id: u64,
    next_value: u64,
    /// For each partition, the highest leader epoch in which any producer got an acknowledgement. A
    /// client that had seen all acknowledgements would send this epoch.
    acknowledged: BTreeMap<TopicIdPartition, LeaderEpoch>,
    /// For each partition, the highest epoch in which a broker has begun to lead.
    pub(crate) led: BTreeMap<TopicIdPartition, LeaderEpoch>,
    /// Partitions for which no produce has been acknowledged since fault injection ended.
    pub(crate) awaiting: BTreeSet<TopicIdPartition>,
    /// The last id allocated before fault injection ended. A send with a higher id began
    /// afterwards.
    pub(crate) healed: u64,
}

impl Context {
    /// Creates the context at time zero.
    pub(crate) fn new(random: Random, config: Config, history: Recorder) -> Self {
        Self {
            now: Duration::ZERO,
            random,
            schedule: Schedule::new(),
            network: Network::default(),
            store: Store::default(),
            ailments: BTreeMap::new(),
            history: Box::new(history),
            config: Box::new(config),
            next_id: 1,
            next_value: 1 << 40,
            acknowledged: BTreeMap::new(),
            led: BTreeMap::new(),
            awaiting: BTreeSet::new(),
            healed: u64::MAX,
        }
    }

    /// Returns the true wall clock time, in milliseconds since 1970.
    pub(crate) fn wall_ms(&self) -> i64 {
        START_MS + self.now.as_millis() as i64
    }

    pub(crate) const fn is_healed(&self) -> bool {
        self.healed != u64::MAX
    }

    /// Returns the time that an ailment adds to each of a broker's syncs.
    pub(crate) fn sync_delay(&self, broker: BrokerId) -> Duration {
        match self.ailments.get(&broker) {
            Some(Ailment::Disk(delay)) => *delay,
            _ => Duration::ZERO,
        }
    }

    /// Returns a new unique id.
    pub(crate) fn fresh(&mut self) -> u64 {
        self.next_id += 1;
        self.next_id
    }

    /// Returns a unique value for a record that a broker writes itself.
    pub(crate) fn internal_value(&mut self) -> Value {
        self.next_value += 1;
        Value(self.next_value)
    }

    /// Records that a client received a produce acknowledgement.
    pub(crate) fn saw_acknowledgement(
        &mut self,
        partition: TopicIdPartition,
        send: SendId,
        epoch: LeaderEpoch,
    ) {
        let known = self.acknowledged.entry(partition).or_default();
        *known = (*known).max(epoch);
        if send.0 > self.healed {
            self.awaiting.remove(&partition);
        }
    }

    /// Returns the highest leader epoch of any acknowledgement for the partition.
    pub(crate) fn acknowledged_epoch(&self, partition: TopicIdPartition) -> Option<LeaderEpoch> {
        self.acknowledged.get(&partition).copied()
    }

    /// Schedules an event after a delay.
    pub(crate) fn later(&mut self, after: Duration, what: SimEvent) {
        self.schedule.plan(self.now + after, what);
    }

    /// Adds an event to the history of the run.
    pub(crate) fn record(&mut self, what: EventKind) {
        self.history.record(self.now, what);
    }

    /// Does nothing in a run without a bucket.
    pub(crate) fn record_of_bucket(&mut self, event: BucketEvent) {
        if self.config.bucket.is_some() {
            self.record(EventKind::Bucket(Box::new(event)));
        }
    }

    pub(crate) fn observe(&mut self, act: impl FnOnce(&mut Observer<'_>)) {
        let mut observer = Observer {
            store: &mut self.store,
            stats: &mut self.history.stats,
            config: &self.config,
            events: Vec::new(),
        };
        act(&mut observer);
        for event in observer.events {
            self.record_of_bucket(event);
        }
    }

    pub(crate) fn record_of_handlers(&mut self, event: HandlerEvent) {
        self.record(EventKind::Handler(Box::new(event)));
    }

    pub(crate) fn record_of_amqp(&mut self, event: AmqpEvent) {
        self.record(EventKind::Amqp(Box::new(event)));
    }

    pub(crate) fn record_of_transactions(&mut self, event: TransactionEvent) {
        self.record(EventKind::Transaction(Box::new(event)));
    }

    /// Adds an event of one of the run's queues to the history.
    pub(crate) fn record_of_queue(&mut self, queue: QueueId, event: QueueEvent) {
        let Some(queue) = self.config.queues().find(queue) else {
            return;
        };
        let (queue, event) = (queue.name.clone(), Box::new(event));
        self.record(EventKind::Queue { queue, event });
    }
}

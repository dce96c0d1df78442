//! A whole cluster with its clients: the machines, their processes, and the event loop.

use std::sync::Arc;
use std::time::Duration;

use tidelog_cluster::{ClusterImage, FeatureLevel};
use tidelog_history::event::Incarnation;
use tidelog_history::{EventKind, Invariant};
use tidelog_types::{BrokerId, DirectoryId};

use crate::amqp::FrontEnd;
use crate::broker::{Disks, ExitReason, Process, Tasks, Timer};
use crate::clients::Clients;
use crate::config::{
    Config, FIRST_AMQP_SEED, FIRST_BUCKET_SEED, FIRST_HANDLERS_SEED, VOTERS, has_ids, has_moves, has_queues,
    has_replacement, has_sickness, has_transactions,
};
use crate::context::{Context, SimEvent};
use crate::disk::Disk;
use crate::faults::{FaultStep, Nemesis};
use crate::message::{Address, Site};
use crate::network::NetworkEvent;
use crate::raft::{LogEntry, MetadataDisk, Payload, node_id};
use crate::random::Random;
use crate::recorder::{Options, Recorder};

/// A broker's machine.
pub(crate) struct Host {
    pub(crate) broker: BrokerId,
    pub(crate) process: Option<Box<Process>>,
    /// Each process of a run with AMQP has one.
    pub(crate) front_end: Option<FrontEnd>,
    /// Each process of a run with a bucket has some.
    tasks: Option<Tasks>,
    /// Holds the disks while no process is running.
    pub(crate) disks: Option<Disks>,
    pub(crate) is_paused: bool,
    /// True while a resumed process works through its backlog.
    is_catching_up: bool,
    backlog: Vec<QueuedEvent>,
    pub(crate) is_slow: bool,
    /// Offset of the wall clock from the true time, in milliseconds.
    pub(crate) ahead_ms: i64,
    /// The feature level that the installed binary supports.
    pub(crate) supported_level: FeatureLevel,
    /// The time until which the broker's disk is to stay marked as slow. `None` if it was never
    /// marked.
    pub(crate) marked_until: Option<Duration>,
}

/// An event queued for a paused process.
enum QueuedEvent {
    Network(NetworkEvent),
    Timer(Timer),
}

impl QueuedEvent {
    /// True if the two events must be handled in arrival order: they are on the same connection, or
    /// both are timers.
    fn is_ordered_with(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Network(one), Self::Network(other)) => {
                one.handle().is_some_and(|handle| other.handle() == Some(handle))
            }
            (Self::Timer(_), Self::Timer(_)) => true,
            _ => false,
        }
    }
}

/// The machines of one run, their network and their time.
pub(crate) struct World {
    pub(crate) context: Context,
    pub(crate) hosts: Vec<Host>,
    pub(crate) clients: Clients,
    pub(crate) nemesis: Nemesis,
    incarnations: u32,
}

impl World {
    /// Creates the simulated world for a seed. Its brokers already form a cluster, but have not
    /// done anything yet.
    pub(crate) fn new(seed: u64, options: Options) -> Self {
        let mut random = Random::new(seed);
        if seed >= FIRST_HANDLERS_SEED {
            return Self::of(Config::draw_for_handlers(&mut random), random, options);
        }
        let mut config = if (FIRST_AMQP_SEED..FIRST_BUCKET_SEED).contains(&seed) {
            Config::draw_for_amqp(&mut random)
        } else {
            draw_workloads(seed, &mut random)
        };
        if seed >= FIRST_BUCKET_SEED {
            config.add_bucket(&mut random);
        }
        if has_sickness(seed) {
            config.add_sickness(&mut random);
        }
        Self::of(config, random, options)
    }

    /// Creates a world with a given configuration. `random` drives its events.
    pub(crate) fn of(config: Config, mut random: Random, options: Options) -> Self {
        let nemesis = Nemesis::draw(&config, &mut random);
        let mut context = Context::new(random, config, Recorder::new(options));
        let hosts = hosts(&mut context);
        let clients = Clients::start(&mut context);
        let mut world = Self {
            context,
            hosts,
            clients,
            nemesis,
            incarnations: 0,
        };
        for index in 0..world.hosts.len() {
            world.start(index);
        }
        world
    }

    /// Runs events until the given time or the first violation. Returns false after a violation.
    pub(crate) fn run_until(&mut self, until: Duration) -> bool {
        while self.context.history.violation.is_none() {
            let Some((at, what)) = self.context.schedule.pop(until) else {
                self.context.now = until;
                return true;
            };
            self.context.now = at;
            self.handle_event(what);
        }
        false
    }

    /// Returns the index of a broker's host.
    pub(crate) fn index_of(broker: BrokerId) -> usize {
        broker.get() as usize - 1
    }

    /// Returns the newest metadata image that any running broker has applied.
    pub(crate) fn newest_image(&self) -> Option<Arc<ClusterImage>> {
        let processes = self.hosts.iter().filter_map(|host| host.process.as_deref());
        let newest = processes.max_by_key(|process| process.applied().index)?;
        Some(Arc::clone(&newest.applied().image))
    }

    /// Returns the metadata leader with the highest term.
    pub(crate) fn metadata_leader(&self) -> Option<BrokerId> {
        let leading = self.hosts.iter().filter_map(|host| {
            let process = host.process.as_deref()?;
            Some((process.leads_metadata()?, host.broker))
        });
        leading.max().map(|(_, broker)| broker)
    }

    /// True if every broker serves and every replica is in sync.
    pub(crate) fn is_in_sync(&self) -> bool {
        let Some(image) = self.newest_image() else {
            return false;
        };
        let mut partitions = image.topics().flat_map(|topic| &topic.partitions);
        let is_active = |host: &Host| {
            let process = host.process.as_deref();
            image.is_active(host.broker) && process.is_some_and(|process| process.is_unfenced_in(&image))
        };
        self.hosts.iter().all(is_active)
            && partitions.all(|known| known.leader.is_some() && known.isr.len() == known.replicas.len())
            && self.have_moves_ended()
    }

    /// True if no partition moves, and every removed replica is deleted and forgotten.
    pub(crate) fn have_moves_ended(&self) -> bool {
        self.newest_image().is_some_and(|image| {
            let mut partitions = image.topics().flat_map(|topic| &topic.partitions);
            partitions.all(|known| known.reassignment.is_none() && known.removed.is_empty())
        })
    }

    /// Starts a machine's process unless it is running.
    pub(crate) fn start(&mut self, index: usize) {
        let Some(disks) = self.hosts[index].disks.take() else {
            return;
        };
        self.incarnations += 1;
        let host = &mut self.hosts[index];
        let incarnation = Incarnation(self.incarnations);
        let mut process = Process::start(
            host.broker,
            incarnation,
            host.supported_level,
            disks,
            &mut self.context,
        );
        process.is_slow = host.is_slow;
        process.ahead_ms = host.ahead_ms;
        host.process = Some(Box::new(process));
        host.tasks = Tasks::start(&self.context);
        host.front_end = self.context.config.amqp.is_some().then(FrontEnd::default);
    }

    /// Kills the process of a machine.
    pub(crate) fn crash(&mut self, index: usize) {
        if let Some(mut disks) = self.end(index) {
            disks.records.crash(&mut self.context.random);
            disks.metadata.crash(&mut self.context.random);
            self.hosts[index].disks = Some(disks);
        }
    }

    /// Cuts a machine's power. All unsynced writes are lost.
    pub(crate) fn cut_power(&mut self, index: usize) {
        if let Some(mut disks) = self.end(index) {
            disks.records.lose_unsynced();
            disks.metadata.lose_unsynced();
            self.hosts[index].disks = Some(disks);
        }
    }

    /// Kills a machine's process and replaces its disks with empty ones.
    pub(crate) fn lose_disk(&mut self, index: usize) {
        self.crash(index);
        let host = &mut self.hosts[index];
        let Some(disks) = &mut host.disks else { return };
        let node = node_id(host.broker, disks.records.directory);
        *disks = Disks {
            records: Disk::new(directory(&mut self.context.random)),
            metadata: MetadataDisk::default(),
        };
        let broker = host.broker;
        self.context.record(EventKind::DiskLost { broker, node });
    }

    /// Freezes a machine's process.
    pub(crate) fn pause(&mut self, index: usize) {
        let host = &mut self.hosts[index];
        host.is_paused = host.process.is_some();
        host.is_catching_up = false;
    }

    /// Resumes a paused process. Its backlog is handled gradually and in random order, but the
    /// order within each connection is kept.
    pub(crate) fn resume(&mut self, index: usize) {
        let host = &mut self.hosts[index];
        if host.is_paused && !host.is_catching_up {
            host.is_catching_up = true;
            let broker = host.broker;
            self.context.later(Duration::ZERO, SimEvent::CatchUp(broker));
        }
    }

    fn catch_up(&mut self, index: usize) {
        if !self.hosts[index].is_catching_up {
            return;
        }
        for _ in 0..self.context.random.between(1, 6) {
            let count = self.hosts[index].backlog.len() as u64;
            if count == 0 {
                self.hosts[index].is_paused = false;
                self.hosts[index].is_catching_up = false;
                return;
            }
            let any = self.context.random.below(count) as usize;
            let backlog = &mut self.hosts[index].backlog;
            let first = backlog
                .iter()
                .position(|earlier| earlier.is_ordered_with(&backlog[any]));
            match backlog.remove(first.unwrap_or(any)) {
                QueuedEvent::Network(event) => {
                    self.receive(index, event);
                }
                QueuedEvent::Timer(timer) => {
                    self.fire(index, timer);
                }
            }
        }
        let broker = self.hosts[index].broker;
        let after = self.context.random.micros(10, 300);
        self.context.later(after, SimEvent::CatchUp(broker));
    }

    /// Delivers network events to their recipients.
    pub(crate) fn deliver_all(&mut self, event: Vec<(Address, NetworkEvent)>) {
        for (address, event) in event {
            self.deliver(address, event);
        }
    }

    fn end(&mut self, index: usize) -> Option<Disks> {
        let process = self.hosts[index].process.take()?;
        let broker = self.hosts[index].broker;
        self.hosts[index].is_paused = false;
        self.hosts[index].is_catching_up = false;
        self.hosts[index].tasks = None;
        self.hosts[index].backlog.clear();
        self.context.die(process.address);
        self.context.record(EventKind::Crashed { broker });
        if self.nemesis.is_healed() {
            let why = format!("broker {broker} goes down after everything is healed");
            self.context.history.fail(Invariant::L31, &why);
        }
        Some(process.into_disks())
    }

    fn handle_event(&mut self, what: SimEvent) {
        match what {
            SimEvent::Wire {
                connection,
                side,
                item,
            } => {
                let hosts = &self.hosts;
                let listener = |site| match site {
                    Site::Broker(broker) => {
                        let process = hosts.get(Self::index_of(broker))?.process.as_deref();
                        process.map(|process| process.address)
                    }
                    Site::Client(_) => None,
                };
                if let Some((address, event)) = self.context.arrive(connection, side, item, listener) {
                    self.deliver(address, event);
                }
            }
            SimEvent::Datagram {
                from,
                to,
                incarnation,
                message,
            } => self.datagram(from, to, incarnation, message),
            SimEvent::Dial { from, to, id } => {
                let site = Site::Broker(to);
                let network = &self.context.network;
                if !network.is_cut(from.site, site) && !network.is_dial_cut(from.site, site) {
                    let refused = self.hosts[Self::index_of(to)].process.is_none();
                    let at = self.context.now + self.context.delay(site, from.site);
                    let response = SimEvent::Dialled {
                        from: site,
                        to: from,
                        id,
                        refused,
                    };
                    self.context.schedule.plan(at, response);
                }
            }
            SimEvent::Dialled {
                from,
                to,
                id,
                refused,
            } => {
                let network = &self.context.network;
                if !network.is_cut(from, to.site) && !network.is_dial_cut(to.site, from) {
                    self.deliver(to, NetworkEvent::Dialled { id, refused });
                }
            }
            SimEvent::StuckCheck { connection } => {
                let event = self.context.time_out_if_stuck(connection);
                self.deliver_all(event);
            }
            SimEvent::Broker {
                broker,
                incarnation,
                timer,
            } => {
                let index = Self::index_of(broker);
                let host = &mut self.hosts[index];
                if host
                    .process
                    .as_deref()
                    .is_none_or(|process| process.address.incarnation != incarnation)
                {
                    return;
                }
                if host.is_paused {
                    host.backlog.push(QueuedEvent::Timer(timer));
                } else {
                    self.fire(index, timer);
                }
            }
            SimEvent::Client(id) => self.clients.tick(id, &mut self.context),
            SimEvent::CatchUp(broker) => self.catch_up(Self::index_of(broker)),
            SimEvent::Store { edit } => {
                let now_ms = self.context.wall_ms();
                self.context.observe(|observer| observer.land(*edit, now_ms));
            }
            SimEvent::Fault => self.fault(),
            SimEvent::FaultStep(step) => self.run_fault_step(step),
        }
    }

    fn datagram(
        &mut self,
        from: Address,
        to: Site,
        incarnation: Option<Incarnation>,
        message: crate::message::Message,
    ) {
        let (dialler, callee) = if message.is_response() {
            (to, from.site)
        } else {
            (from.site, to)
        };
        let network = &self.context.network;
        if network.is_cut(from.site, to) || network.is_dial_cut(dialler, callee) {
            return;
        }
        let address = match to {
            Site::Client(_) => Some(Address {
                site: to,
                incarnation: Incarnation(0),
            }),
            Site::Broker(broker) => {
                let process = self.hosts[Self::index_of(broker)].process.as_deref();
                process.map(|process| process.address)
            }
        };
        let known = address
            .filter(|address| incarnation.is_none_or(|incarnation| incarnation == address.incarnation));
        if let Some(address) = known {
            self.deliver(address, NetworkEvent::Datagram(from, message));
        }
    }

    fn deliver(&mut self, address: Address, event: NetworkEvent) {
        match address.site {
            Site::Client(id) => self.clients.receive(id, event, &mut self.context),
            Site::Broker(broker) => {
                let index = Self::index_of(broker);
                let host = &mut self.hosts[index];
                if host
                    .process
                    .as_deref()
                    .is_none_or(|process| process.address != address)
                {
                    return;
                }
                if host.is_paused {
                    host.backlog.push(QueuedEvent::Network(event));
                } else {
                    self.receive(index, event);
                }
            }
        }
    }

    fn receive(&mut self, index: usize, event: NetworkEvent) {
        let host = &mut self.hosts[index];
        if let (Some(front_end), Some(process)) = (&mut host.front_end, &host.process) {
            front_end.receive(&event, process, &mut self.context);
        }
        self.with(index, |process, context| process.receive(event, context));
    }

    fn fire(&mut self, index: usize, timer: Timer) {
        let host = &mut self.hosts[index];
        if let (Timer::Tick, Some(front_end), Some(process)) = (&timer, &mut host.front_end, &host.process) {
            front_end.advance(process, &mut self.context);
        }
        self.with(index, |process, context| process.fire(timer, context));
    }

    pub(crate) fn front_ends(&mut self) -> impl Iterator<Item = &mut FrontEnd> {
        self.hosts.iter_mut().filter_map(|host| host.front_end.as_mut())
    }

    fn with(&mut self, index: usize, act: impl FnOnce(&mut Process, &mut Context)) {
        let Some(process) = &mut self.hosts[index].process else {
            return;
        };
        act(process, &mut self.context);
        let host = &mut self.hosts[index];
        if let Some(tasks) = &mut host.tasks {
            tasks.run(&mut host.process, &mut self.context);
        }
        match host.process.as_deref().and_then(|process| process.ended) {
            None => return,
            Some(ExitReason::DiskFailed) => self.crash(index),
            Some(ExitReason::Stopped) => {
                self.hosts[index].disks = self.end(index);
            }
        }
        let broker = self.hosts[index].broker;
        let after = if self.nemesis.is_stopped() {
            Duration::ZERO
        } else {
            self.context.random.millis(100, 4000)
        };
        self.context
            .later(after, SimEvent::FaultStep(FaultStep::Restart(broker)));
    }
}

fn draw_workloads(seed: u64, random: &mut Random) -> Config {
    let mut config = Config::draw(random);
    if has_moves(seed) {
        config.add_moves(random);
    }
    if has_replacement(seed) {
        config.add_replacement(random);
    }
    if has_ids(seed) {
        config.add_ids(random);
    }
    if has_queues(seed) {
        config.add_queues(random);
    }
    if has_transactions(seed) {
        config.add_transactions(random);
    }
    if let Some(queues) = config.queues.as_mut().filter(|_| seed % 8 == 7) {
        queues.add_ranking(&mut Random::new(!seed));
    }
    if let Some(queues) = config.queues.as_mut().filter(|_| seed % 32 == 19) {
        queues.add_length(&mut Random::new(!seed));
    }
    config
}

fn hosts(context: &mut Context) -> Vec<Host> {
    let directories: Vec<_> = context
        .config
        .broker_ids()
        .map(|broker| (broker, directory(&mut context.random)))
        .collect();
    let voters = directories.iter().take(VOTERS);
    let voters = voters
        .map(|(broker, directory)| node_id(*broker, *directory))
        .collect();
    let first = Arc::new(LogEntry {
        term: 0,
        payload: Payload::Membership(vec![voters]),
    });
    let host = |(number, (broker, directory)): (usize, (BrokerId, DirectoryId))| Host {
        broker,
        process: None,
        front_end: None,
        tasks: None,
        disks: Some(Disks {
            records: Disk::new(directory),
            metadata: if number < VOTERS {
                MetadataDisk::formed(vec![Arc::clone(&first)])
            } else {
                MetadataDisk::default()
            },
        }),
        is_paused: false,
        is_catching_up: false,
        backlog: Vec::new(),
        is_slow: false,
        ahead_ms: 0,
        supported_level: context.config.feature_level,
        marked_until: None,
    };
    directories.into_iter().enumerate().map(host).collect()
}

fn directory(random: &mut Random) -> DirectoryId {
    let bytes = (u128::from(random.next()) << 64) | u128::from(random.next());
    DirectoryId::from_slice(&bytes.to_be_bytes()).expect("sixteen bytes")
}

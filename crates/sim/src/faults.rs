//! Fault injection: which faults occur, how often and for how long. The faults that are active at
//! the same time never exceed what the cluster is guaranteed to tolerate.
//!
//! Every run draws its own weights for the kinds of fault and omits some kinds entirely, because
//! one kind can mask a bug that another exposes. Only one disk is lost at a time. No other disk is
//! lost until the first disk's broker is back in every ISR and, if it was a voter, is a voter
//! again.
//!
//! With every fault, one broker also sends a forged command to the metadata leader ([`forgery`]).
//!
//! An action that would break nothing, such as crashing a broker that is already down, is not
//! counted as a fault. Healing cancels all scheduled faults, and waits for the faults in progress
//! to end before it declares the cluster healthy.

use std::time::Duration;

use tidelog_cluster::sessions::SESSION_TIMEOUT;
use tidelog_cluster::{Command, FeatureLevel};
use tidelog_history::Invariant;
use tidelog_types::{BrokerId, TopicIdPartition};

use crate::broker::Process;
use crate::config::Config;
use crate::config::amqp::DECLARED;
use crate::config::bucket::is_side_topic;
use crate::config::queues::state_topic;
use crate::context::SimEvent;
use crate::message::Site;
use crate::network::NetworkCut;
use crate::random::Random;
use crate::world::World;

/// A kind of fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Crash,
    CrashBriefly,
    CrashLeader,
    CrashMetadataLeader,
    PowerLoss,
    Forget,
    Pause,
    PauseLeader,
    Isolate,
    Cut,
    CutOneWay,
    CutDials,
    Sever,
    CutClient,
    CutMember,
    DiskLoss,
    SlowDisk,
    JumpClock,
    FailSync,
    Stop,
    StallMember,
    Rolling,
    Alter,
    Hop,
    Mark,
    DeleteTopic,
    AddPartition,
    Upgrade,
    CrashQueueCoordinator,
    PauseQueueCoordinator,
    AlterQueue,
    LoseTail,
    DeleteDeadLetterTopic,
    CrashTransactionCoordinator,
    PauseTransactionCoordinator,
    DeleteLedger,
    Move,
    Retire,
    ChangeVoters,
    Sicken,
    Misjudge,
    FailStore,
    TakeFolder,
    LosePack,
    AlterScratch,
    PurgeScratch,
    ElectUncleanly,
}

/// Every kind of fault, with its weight.
const KINDS: [(Kind, u64); 47] = [
    (Kind::Crash, 10),
    (Kind::CrashBriefly, 8),
    (Kind::CrashLeader, 12),
    (Kind::CrashMetadataLeader, 5),
    (Kind::PowerLoss, 5),
    (Kind::Forget, 5),
    (Kind::Pause, 7),
    (Kind::PauseLeader, 7),
    (Kind::Isolate, 8),
    (Kind::Cut, 8),
    (Kind::CutOneWay, 8),
    (Kind::CutDials, 8),
    (Kind::Sever, 8),
    (Kind::CutClient, 3),
    (Kind::CutMember, 16),
    (Kind::DiskLoss, 9),
    (Kind::SlowDisk, 6),
    (Kind::JumpClock, 5),
    (Kind::FailSync, 4),
    (Kind::Stop, 6),
    (Kind::StallMember, 14),
    (Kind::Rolling, 5),
    (Kind::Alter, 8),
    (Kind::Hop, 24),
    (Kind::Mark, 6),
    (Kind::DeleteTopic, 6),
    (Kind::AddPartition, 5),
    (Kind::Upgrade, 30),
    (Kind::CrashQueueCoordinator, 14),
    (Kind::PauseQueueCoordinator, 7),
    (Kind::AlterQueue, 12),
    (Kind::LoseTail, 24),
    (Kind::DeleteDeadLetterTopic, 2),
    (Kind::CrashTransactionCoordinator, 12),
    (Kind::PauseTransactionCoordinator, 8),
    (Kind::DeleteLedger, 5),
    (Kind::Move, 80),
    (Kind::Retire, 20),
    (Kind::ChangeVoters, 15),
    (Kind::Sicken, 90),
    (Kind::Misjudge, 15),
    (Kind::FailStore, 45),
    (Kind::TakeFolder, 5),
    (Kind::LosePack, 6),
    (Kind::AlterScratch, 20),
    (Kind::PurgeScratch, 8),
    (Kind::ElectUncleanly, 10),
];

/// Time allowed for operations in progress to finish once all faults are repaired. It is much
/// longer than a graceful stop takes.
const HEAL_TIMEOUT: Duration = Duration::from_secs(30);
/// Time within which a healed cluster must end a mark: the longest probation, and a margin (L44).
pub(crate) const UNMARKED_WITHIN: Duration = Duration::from_mins(11);
/// Interval between checks of whether the cluster is healthy.
const CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// A scheduled follow-up to a fault, usually its repair.
#[derive(Debug)]
pub(crate) enum FaultStep {
    Restart(BrokerId),
    Resume(BrokerId),
    Heal(Vec<NetworkCut>),
    FastDisk(BrokerId),
    /// Ends a broker's ailment.
    Cure(BrokerId),
    /// Pauses a broker that stutters. This step reschedules itself.
    Stutter(BrokerId),
    /// Resets a wall clock to the true time.
    ResetClock(BrokerId),
    /// Marks a broker's disk as healthy again once its slow period has ended. This step reschedules
    /// itself.
    Unmark(BrokerId),
    Crash(BrokerId),
    /// Pauses a broker for the given time. This is the next step of a multi-step fault, not a
    /// repair.
    Pause(BrokerId, Duration),
    /// Moves leaderships back to the preferred leaders.
    Balance,
    /// Works towards the removal of the retiring broker. This step reschedules itself.
    Decommission,
    /// Creates the side topics, and claims the bucket. This step reschedules itself.
    TendBucket,
}

impl FaultStep {
    /// True if this step injects more of a fault instead of repairing one.
    fn breaks(&self) -> bool {
        matches!(self, Self::Crash(_) | Self::Pause(..) | Self::Balance)
    }
}

/// Injects and repairs machine, disk and network faults.
#[derive(Debug)]
pub(crate) struct Nemesis {
    kinds: Vec<(Kind, u64)>,
    left: u32,
    /// True once no new faults are injected.
    is_stopped: bool,
    /// True once all faults are also repaired.
    is_healed: bool,
    /// The broker whose disk was lost, until the new disk has caught up.
    lost: Option<BrokerId>,
    /// The broker that the operator is removing.
    retiring: Option<BrokerId>,
    /// True once the operator has proposed a change of the voters or a retirement. A proposal may
    /// be committed at any later time.
    has_changed_voters: bool,
    has_set_move_rate: bool,
    /// Until this time, the metadata leader may still remember the wrong time of a wall clock that
    /// has since been corrected.
    clock_in_doubt_until: Duration,
}

impl Nemesis {
    /// Draws the fault mix for a run.
    pub(crate) fn draw(config: &Config, random: &mut Random) -> Self {
        let is_possible = |kind: Kind| match kind {
            Kind::DiskLoss => config.survives_disk_loss,
            Kind::Upgrade => config.feature_level < FeatureLevel::NEWEST,
            Kind::CrashQueueCoordinator
            | Kind::PauseQueueCoordinator
            | Kind::AlterQueue
            | Kind::LoseTail
            | Kind::DeleteDeadLetterTopic => config.queues.is_some(),
            Kind::CrashTransactionCoordinator | Kind::PauseTransactionCoordinator | Kind::DeleteLedger => {
                config.transactions.is_some()
            }
            Kind::Move | Kind::Retire | Kind::ChangeVoters => config.has_moves,
            Kind::Sicken | Kind::Misjudge => config.has_watch,
            Kind::FailStore
            | Kind::TakeFolder
            | Kind::LosePack
            | Kind::AlterScratch
            | Kind::PurgeScratch
            | Kind::ElectUncleanly => config.bucket.is_some(),
            Kind::CutMember => config.amqp.is_none() && !config.is_directed,
            Kind::CutClient | Kind::StallMember | Kind::DeleteTopic | Kind::AddPartition => {
                config.amqp.is_none()
            }
            _ => true,
        };
        let mut kinds = Vec::new();
        for (kind, weight) in KINDS {
            if is_possible(kind) && (matches!(kind, Kind::Move | Kind::Sicken) || !random.per_mille(250)) {
                let hits_handlers =
                    config.has_handlers && matches!(kind, Kind::CutMember | Kind::StallMember);
                kinds.push((
                    kind,
                    weight * random.between(1, 4) * if hits_handlers { 4 } else { 1 },
                ));
            }
        }
        if config.has_watch && is_possible(Kind::Upgrade) {
            // Brokers probe only at the newest feature level.
            kinds.push((Kind::Upgrade, 400));
        }
        if kinds.is_empty() {
            kinds.push((Kind::Crash, 1));
        }
        Self {
            kinds,
            left: config.faults,
            is_stopped: false,
            is_healed: false,
            lost: None,
            retiring: None,
            has_changed_voters: false,
            has_set_move_rate: false,
            clock_in_doubt_until: Duration::ZERO,
        }
    }

    /// True once faults have ended. Brokers that exit are then restarted at once.
    pub(crate) fn is_stopped(&self) -> bool {
        self.is_stopped
    }

    /// True once all faults are repaired: every broker is up and none will go down again.
    pub(crate) fn is_healed(&self) -> bool {
        self.is_healed
    }

    fn pick(&self, random: &mut Random) -> Kind {
        let total = self.kinds.iter().map(|(_, weight)| weight).sum();
        let mut at = random.below(total);
        for (kind, weight) in &self.kinds {
            match at.checked_sub(*weight) {
                Some(rest) => at = rest,
                None => return *kind,
            }
        }
        Kind::Crash
    }
}

impl World {
    /// Schedules the first fault. Each fault schedules the next.
    pub(crate) fn begin_faults(&mut self) {
        self.tend_bucket();
        self.next_fault();
    }

    fn next_fault(&mut self) {
        let config = &self.context.config;
        let mean = config.faulty.as_micros() as u64 / u64::from(config.faults);
        let after = match self.context.random.below(4) {
            // Sometimes faults follow each other closely.
            0 => self.context.random.micros(0, mean / 6),
            _ => self.context.random.micros(mean / 3, mean * 2),
        };
        self.context.later(after, SimEvent::Fault);
    }

    /// True once all faults have been injected.
    pub(crate) fn are_faults_done(&self) -> bool {
        self.nemesis.left == 0
    }

    /// Injects a random fault and schedules the next one.
    pub(crate) fn fault(&mut self) {
        if self.nemesis.left == 0 {
            return;
        }
        self.note_recovered_disk();
        self.note_partitions();
        self.forge(self.nemesis.left as usize);
        let kind = self.nemesis.pick(&mut self.context.random);
        let has_mark = self.mark_of_sickness().is_some();
        if self.inflict(kind) {
            self.context.history.stats.faults_during_marks += u64::from(has_mark);
            self.nemesis.left -= 1;
            self.context.history.stats.faults += 1;
        }
        if self.nemesis.left > 0 {
            self.next_fault();
        }
    }

    /// Runs a scheduled repair or fault step.
    pub(crate) fn run_fault_step(&mut self, step: FaultStep) {
        // Once fault injection has stopped, skip steps that continue a fault. Skip `Heal` steps
        // too: all earlier network cuts are already healed, and any cut that exists now was made on
        // purpose afterwards.
        let is_late = step.breaks() || matches!(step, FaultStep::Heal(_));
        if self.nemesis.is_stopped && is_late {
            return;
        }
        match step {
            FaultStep::Restart(broker) => self.start(Self::index_of(broker)),
            FaultStep::Resume(broker) => self.resume(Self::index_of(broker)),
            FaultStep::Crash(broker) => {
                self.crash(Self::index_of(broker));
                self.restart_later(broker, 50, 1500);
            }
            FaultStep::Pause(broker, time) => {
                self.pause(Self::index_of(broker));
                self.context
                    .later(time, SimEvent::FaultStep(FaultStep::Resume(broker)));
            }
            FaultStep::Balance => {
                let leader = self.metadata_leader().or_else(|| self.some_broker());
                let process =
                    leader.and_then(|leader| self.hosts[Self::index_of(leader)].process.as_deref_mut());
                if let Some(process) = process {
                    process.elect_preferred(&mut self.context);
                }
            }
            FaultStep::Cure(broker) => {
                self.context.ailments.remove(&broker);
            }
            FaultStep::Stutter(broker) => self.stutter(broker),
            FaultStep::Unmark(broker) => self.unmark(broker),
            FaultStep::Decommission => self.decommission(),
            FaultStep::TendBucket => self.tend_bucket(),
            FaultStep::Heal(cuts) => {
                for cut in cuts {
                    self.context.heal(Some(cut));
                }
            }
            FaultStep::ResetClock(broker) => self.set_clock(broker, 0),
            FaultStep::FastDisk(broker) => {
                let host = &mut self.hosts[Self::index_of(broker)];
                host.is_slow = false;
                if let Some(process) = &mut host.process {
                    process.is_slow = false;
                }
            }
        }
    }

    /// Permanently repairs all faults. Cancels the scheduled faults and waits for those in progress
    /// to end.
    pub(crate) fn heal_everything(&mut self) {
        self.nemesis.is_stopped = true;
        self.nemesis.left = 0;
        self.context.heal(None);
        self.cure_all();
        self.context.store.outage = None;
        for index in 0..self.hosts.len() {
            let broker = self.hosts[index].broker;
            if self.hosts[index]
                .process
                .as_deref()
                .is_some_and(|process| process.withholds_records)
            {
                self.crash(index);
            }
            self.run_fault_step(FaultStep::FastDisk(broker));
            self.run_fault_step(FaultStep::ResetClock(broker));
            if let Some(process) = &mut self.hosts[index].process {
                process.fails_next_sync = false;
            }
            self.resume(index);
            self.start(index);
        }
        self.clients.calm(&self.context);
        let copying = self
            .nemesis
            .retiring
            .map_or(Duration::ZERO, |_| retirement::TIMEOUT);
        let (mut since, unmarked_at) = (self.context.now, self.context.now + UNMARKED_WITHIN);
        while !self.is_healthy() && self.context.now < since + HEAL_TIMEOUT + copying {
            if self.mark_of_sickness().is_some() {
                // A move to a marked broker waits for the end of the mark.
                since = self.context.now.min(unmarked_at);
            }
            if self.has_low_move_rate() {
                self.submit_command(Command::SetMoveRate(None));
            }
            let next = self.context.now + CHECK_INTERVAL;
            if !self.run_until(next) {
                return;
            }
        }
        self.note_partitions();
        if self.is_healthy() {
            self.nemesis.is_healed = true;
        } else {
            let why =
                "a broker that was stopped or paused does not come back, or one that retires is not removed";
            self.context.history.fail(Invariant::L31, why);
        }
    }

    /// True if every broker is running, and none is paused, stopping or retiring.
    fn is_healthy(&self) -> bool {
        self.nemesis.retiring.is_none()
            && !self.has_low_move_rate()
            && self.hosts.iter().all(|host| {
                let stays = |process: &Process| !process.is_stopping();
                !host.is_paused && host.process.as_deref().is_some_and(stays)
            })
    }

    fn inflict(&mut self, kind: Kind) -> bool {
        match kind {
            Kind::Crash => self.crash_some(500, 8000),
            Kind::CrashBriefly => self.crash_some(10, 400),
            Kind::CrashLeader => {
                let leader = self.some_leader();
                self.crash_one(leader, 10, 6000)
            }
            Kind::CrashMetadataLeader => self.crash_one(self.metadata_leader(), 10, 5000),
            Kind::PowerLoss => self.lose_power(),
            Kind::Forget => self.forget(),
            Kind::Pause => {
                let broker = self.some_broker();
                self.pause_one(broker)
            }
            Kind::PauseLeader => {
                let leader = self.some_leader();
                self.pause_one(leader)
            }
            Kind::Isolate => self.isolate(),
            Kind::Cut => self.cut(true),
            Kind::CutOneWay => self.cut(false),
            Kind::CutDials => self.cut_dials(),
            Kind::Sever => self.sever(),
            Kind::CutClient => self.cut_client(),
            Kind::CutMember => self.cut_some_member().is_some(),
            Kind::DiskLoss => self.lose_some_disk(),
            Kind::SlowDisk => self.slow_disk(),
            Kind::JumpClock => self.jump_clock(),
            Kind::FailSync => self.fail_sync(),
            Kind::Stop => self.stop_some(),
            Kind::StallMember => self.stall_member(),
            Kind::Rolling => self.roll(),
            Kind::Alter => self.alter(),
            Kind::Hop => self.hop(),
            Kind::Mark => self.mark_some(),
            Kind::DeleteTopic => self.delete_topic(),
            Kind::AddPartition => self.add_partition(),
            Kind::Upgrade => self.upgrade(),
            Kind::CrashQueueCoordinator => self.crash_one(self.queue_coordinator(), 10, 4000),
            Kind::PauseQueueCoordinator => self.pause_one(self.queue_coordinator()),
            Kind::LoseTail => self.lose_tail(),
            Kind::AlterQueue => self.alter_queue(),
            Kind::DeleteDeadLetterTopic => self.delete_dead_letter_topic(),
            Kind::CrashTransactionCoordinator => self.crash_one(self.transaction_coordinator(), 10, 4000),
            Kind::PauseTransactionCoordinator => self.pause_one(self.transaction_coordinator()),
            Kind::DeleteLedger => self.delete_ledger(),
            Kind::Move => self.move_partitions(),
            Kind::Retire => self.retire_some(),
            Kind::ChangeVoters => self.change_voters(),
            Kind::Sicken => self.sicken_some(),
            Kind::Misjudge => self.misjudge(),
            Kind::FailStore => self.fail_store(),
            Kind::TakeFolder => self.take_folder(),
            Kind::LosePack => self.lose_pack(),
            Kind::AlterScratch => self.alter_scratch(),
            Kind::PurgeScratch => self.purge_scratch(),
            Kind::ElectUncleanly => self.elect_uncleanly(),
        }
    }

    fn some_broker(&mut self) -> Option<BrokerId> {
        let running = self.hosts.iter().filter(|host| host.process.is_some());
        let brokers: Vec<_> = running.map(|host| host.broker).collect();
        self.context.random.pick(&brokers)
    }

    fn some_leader(&mut self) -> Option<BrokerId> {
        let image = self.newest_image()?;
        let leaders: Vec<_> = image
            .topics()
            .flat_map(|topic| topic.partitions.iter().filter_map(|known| known.leader))
            .collect();
        self.context.random.pick(&leaders)
    }

    fn restart_later(&mut self, broker: BrokerId, low: u64, high: u64) {
        let after = self.context.random.millis(low, high);
        self.context
            .later(after, SimEvent::FaultStep(FaultStep::Restart(broker)));
    }

    fn crash_some(&mut self, low: u64, high: u64) -> bool {
        let broker = self.some_broker();
        self.crash_one(broker, low, high)
    }

    fn crash_one(&mut self, broker: Option<BrokerId>, low: u64, high: u64) -> bool {
        let Some(broker) = broker.filter(|broker| self.is_up(*broker)) else {
            return false;
        };
        self.crash(Self::index_of(broker));
        self.restart_later(broker, low, high);
        true
    }

    fn is_up(&self, broker: BrokerId) -> bool {
        self.hosts[Self::index_of(broker)].process.is_some()
    }

    fn lose_power(&mut self) -> bool {
        let apart = self.context.random.per_mille(500);
        let brokers = self.context.config.broker_ids();
        let up: Vec<_> = brokers.filter(|broker| self.is_up(*broker)).collect();
        for broker in &up {
            self.crash(Self::index_of(*broker));
            let high = if apart { 5000 } else { 500 };
            self.restart_later(*broker, 50, high);
        }
        !up.is_empty()
    }

    /// Crashes and restarts all brokers, one after another.
    fn roll(&mut self) -> bool {
        let mut after = Duration::ZERO;
        for broker in self.context.config.broker_ids() {
            after += self.context.random.millis(50, 2500);
            self.context
                .later(after, SimEvent::FaultStep(FaultStep::Crash(broker)));
        }
        true
    }

    fn pause_one(&mut self, broker: Option<BrokerId>) -> bool {
        let runs = |broker: &BrokerId| {
            let host = &self.hosts[Self::index_of(*broker)];
            host.process.is_some() && !host.is_paused
        };
        let Some(broker) = broker.filter(runs) else {
            return false;
        };
        self.pause(Self::index_of(broker));
        let after = match self.context.random.below(3) {
            0 => self.context.random.millis(20, 600),
            _ => self.context.random.millis(600, 9000),
        };
        self.context
            .later(after, SimEvent::FaultStep(FaultStep::Resume(broker)));
        true
    }

    fn lose_some_disk(&mut self) -> bool {
        if self.nemesis.lost.is_some() || !self.has_topics() {
            return false;
        }
        let brokers: Vec<_> = self.context.config.broker_ids().collect();
        let Some(broker) = self.context.random.pick(&brokers) else {
            return false;
        };
        self.nemesis.lost = Some(broker);
        self.lose_disk(Self::index_of(broker));
        self.restart_later(broker, 10, 3000);
        true
    }

    /// True if all topics of the run exist, except that of the queues' state, which comes later.
    pub(crate) fn has_topics(&self) -> bool {
        let config = &self.context.config;
        let count = config.topics.len()
            + 1
            + config.further_topics().len()
            + usize::from(config.transactions.is_some());
        self.newest_image().is_some_and(|image| {
            let lasting = image
                .topics()
                .filter(|topic| !topic.name.as_str().starts_with(DECLARED) && !is_side_topic(topic));
            lasting.filter(|topic| topic.id != state_topic()).count() == count
        })
    }

    /// True if every broker that lost its disk has caught up again.
    pub(crate) fn has_recovered_disks(&mut self) -> bool {
        self.note_recovered_disk();
        self.nemesis.lost.is_none()
    }

    fn note_recovered_disk(&mut self) {
        let Some(broker) = self.nemesis.lost.filter(|_| self.has_topics()) else {
            return;
        };
        let (Some(image), Some(leader)) = (self.newest_image(), self.metadata_leader()) else {
            return;
        };
        let is_in_sync = image
            .topics()
            .flat_map(|topic| &topic.partitions)
            .all(|known| !known.replicas.contains(&broker) || known.isr.contains(&broker));
        let Some(process) = &self.hosts[Self::index_of(broker)].process else {
            return;
        };
        let leader = self.hosts[Self::index_of(leader)].process.as_deref();
        let votes = leader.is_some_and(|leader| {
            !leader.voters().contains(&broker) || leader.has_settled_voter(process.node())
        });
        let known = image.broker(broker).map(|known| known.directory);
        if is_in_sync && votes && known == Some(process.directory()) {
            self.nemesis.lost = None;
        }
    }

    fn slow_disk(&mut self) -> bool {
        let Some(broker) = self.some_broker() else {
            return false;
        };
        let host = &mut self.hosts[Self::index_of(broker)];
        if host.is_slow {
            return false;
        }
        host.is_slow = true;
        if let Some(process) = &mut host.process {
            process.is_slow = true;
        }
        let after = self.context.random.millis(1000, 9000);
        self.context
            .later(after, SimEvent::FaultStep(FaultStep::FastDisk(broker)));
        true
    }

    /// Makes one broker's wall clock jump, by an hour or by up to years. This happens only if all
    /// clocks have been correct for a while. Otherwise two of three clocks could show the same
    /// wrong time within one session timeout, and the cluster would trust that majority.
    fn jump_clock(&mut self) -> bool {
        const HOUR_MS: i64 = 60 * 60 * 1000;
        const JUMPS_MS: [i64; 4] = [-24 * HOUR_MS, -HOUR_MS, HOUR_MS, 87_600 * HOUR_MS];
        let Some(broker) = self.some_broker() else {
            return false;
        };
        let is_known = self.context.now >= self.nemesis.clock_in_doubt_until;
        if !is_known || self.hosts.iter().any(|host| host.ahead_ms != 0) {
            return false;
        }
        let ahead_ms = self.context.random.pick(&JUMPS_MS).unwrap_or_default();
        self.set_clock(broker, ahead_ms);
        let after = self.context.random.millis(500, 12_000);
        self.context
            .later(after, SimEvent::FaultStep(FaultStep::ResetClock(broker)));
        true
    }

    fn set_clock(&mut self, broker: BrokerId, ahead_ms: i64) {
        let host = &mut self.hosts[Self::index_of(broker)];
        if host.ahead_ms != 0 {
            self.nemesis.clock_in_doubt_until = self.context.now + 2 * SESSION_TIMEOUT;
        }
        host.ahead_ms = ahead_ms;
        if let Some(process) = &mut host.process {
            process.ahead_ms = ahead_ms;
        }
    }

    fn fail_sync(&mut self) -> bool {
        let broker = self.some_broker();
        let process = broker.and_then(|broker| self.hosts[Self::index_of(broker)].process.as_deref_mut());
        let process = process.filter(|process| !process.fails_next_sync);
        process.map(|process| process.fails_next_sync = true).is_some()
    }

    fn stop_some(&mut self) -> bool {
        let Some(broker) = self.some_broker() else {
            return false;
        };
        let host = &mut self.hosts[Self::index_of(broker)];
        match &mut host.process {
            Some(process) if !host.is_paused && !process.is_stopping() => process.stop(&mut self.context),
            _ => return false,
        }
        true
    }

    fn stall_member(&mut self) -> bool {
        let members = self.clients.members();
        let Some(member) = self.context.random.pick(&members) else {
            return false;
        };
        let session = self.context.config.group_session.as_millis() as u64;
        let until = self.context.now + self.context.random.millis(session / 4, session * 2);
        self.clients.pause(member, until);
        true
    }

    /// Injects a multi-step fault that moves a partition's leadership away and back:
    ///
    /// 1. The path from the leader to the preferred replica is cut, so that replica misses the
    ///    latest records.
    /// 2. The leader is paused, and the preferred replica is elected.
    /// 3. The preferred replica crashes, and the leadership returns to the old leader.
    ///
    /// Only then does the old leader receive the messages that the third replica sent to it
    /// earlier.
    fn hop(&mut self) -> bool {
        let Some(image) = self.newest_image() else {
            return false;
        };
        let metadata_leader = self.metadata_leader();
        let partitions = image.topics().filter(|topic| !topic.is_internal);
        let hops: Vec<_> = partitions
            .flat_map(|topic| topic.iter())
            .filter_map(|(id, known)| match (known.replicas.as_slice(), known.leader) {
                ([preferred, second, _], Some(leader)) if leader == *second && known.isr.len() == 3 => {
                    Some((id, *preferred, leader))
                }
                _ => None,
            })
            .collect();
        let Some((id, preferred, leader)) = self.context.random.pick(&hops) else {
            return false;
        };
        if [Some(preferred), Some(leader)].contains(&metadata_leader) {
            return false;
        }
        let path = NetworkCut::Path(Site::Broker(leader), Site::Broker(preferred));
        self.context.network.cut(path, self.context.now);
        let until = self.context.now + Duration::from_millis(400);
        self.clients.hurry(id, until);
        let random = &mut self.context.random;
        let pause_at = random.millis(50, 300);
        let pause = random.millis(400, 1300);
        let balance_at = pause_at + random.millis(2, 60);
        let crash_at = balance_at + random.millis(25, 200);
        let heal_at = crash_at + random.millis(1, 2000);
        let steps = [
            (pause_at, FaultStep::Pause(leader, pause)),
            (balance_at, FaultStep::Balance),
            (crash_at, FaultStep::Crash(preferred)),
            (heal_at, FaultStep::Heal(vec![path])),
        ];
        for (after, step) in steps {
            self.context.later(after, SimEvent::FaultStep(step));
        }
        true
    }

    /// Returns all partitions of the user topics.
    pub(crate) fn partitions(&self) -> Vec<TopicIdPartition> {
        self.context.config.partitions()
    }
}

mod bucket;
mod disk_marks;
mod forgery;
mod forgetting;
mod loss;
mod moves;
mod network;
mod queues;
mod retirement;
mod sickness;
#[cfg(test)]
mod tests;
mod topics;
mod transactions;

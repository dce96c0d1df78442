//! The state that a run's clients and its operator share.

use std::fmt::Arguments;
use std::time::Duration;

use tidelog_history::account::{Account, Place};
use tidelog_types::{GroupId, Offset, PartitionIndex, TopicName};

use super::coordinator::GroupBroker;
use super::leaders::Leaders;
use crate::random::Random;
use crate::recorder::{Options, RunStats};

/// The sizes of a small disk, in records.
const SMALL_DISK: (u64, u64) = (150, 450);

pub(super) struct Site {
    pub(super) leaders: Leaders,
    pub(super) broker: GroupBroker,
    pub(super) account: Account,
    pub(super) random: Random,
    pub(super) stats: RunStats,
    /// The events of the run, as text.
    pub(super) lines: Vec<String>,
    is_traced: bool,
    numbers: u64,
}

impl Site {
    /// Half of the seeds have a small disk, and a quarter a small coordinator.
    pub(super) fn new(seed: u64, options: Options) -> Self {
        let mut random = Random::new(seed);
        let small_disk = random.between(SMALL_DISK.0, SMALL_DISK.1);
        let leaders = Leaders::new(if seed % 2 == 1 { small_disk } else { 1 << 20 });
        Self {
            broker: GroupBroker::new(&leaders, matches!(seed % 8, 2 | 3)),
            leaders,
            account: Account::default(),
            random,
            stats: RunStats::default(),
            lines: Vec::new(),
            is_traced: options.trace,
            numbers: 0,
        }
    }

    /// Returns a number that nothing else in this run has.
    pub(super) const fn fresh(&mut self) -> u64 {
        self.numbers += 1;
        self.numbers
    }

    pub(super) fn note(&mut self, text: Arguments<'_>) {
        let seconds = self.leaders.now.monotonic.as_secs();
        let (day, hour, minute) = (seconds / 86_400, seconds / 3600 % 24, seconds / 60 % 60);
        let line = format!("day {day} {hour:02}:{minute:02}:{:02} {text}", seconds % 60);
        if self.is_traced {
            println!("{line}");
        }
        self.lines.push(line);
    }

    /// Names the next step.
    pub(super) fn step(&mut self, text: &str) {
        let number = self.account.step(text);
        self.note(format_args!("step {number}: {text}"));
    }

    pub(super) fn pass(&mut self, time: Duration) {
        self.leaders.now.monotonic += time;
        self.leaders.now.wall_ms += time.as_millis() as i64;
        self.account.pass(time);
        self.stats.days = self.leaders.now.monotonic.as_secs() / 86_400;
    }
}

/// Returns the name of a group's account for one topic.
pub(super) fn ledger(group: &GroupId, topic: &TopicName) -> String {
    format!("{group}/{topic}")
}

pub(super) const fn place(partition: PartitionIndex, offset: Offset) -> Place {
    Place {
        partition: partition.0,
        offset: offset.0,
    }
}

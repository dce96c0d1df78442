//! The result of each case, and the aims.

use std::fmt;

use clap::ValueEnum as _;
use tidelog_types::plural;

use super::brokers::System;
use super::fault::Fault;
use super::load::Tally;

pub(super) const HEAD: &str = "| system | fault | victim | late | late, others' logs | longest wait, its logs \
    | longest wait, others' logs | notes |\n| --- | --- | --- | --- | --- | --- | --- | --- |";
const MAX_LATE_PERCENT: f64 = 5.0;
const MAX_FOLLOWER_WAIT_S: f64 = 0.5;
pub(super) const MAX_LEADER_WAIT_S: f64 = 2.0;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Case {
    pub(super) fault: Fault,
    /// 1 is the metadata leader, and 2 and 3 are the brokers after it.
    pub(super) victim: u8,
}

pub(super) struct Row {
    pub(super) system: System,
    pub(super) case: Case,
    pub(super) broker_id: usize,
    /// The logs that the victim led when the fault began.
    pub(super) led: Tally,
    pub(super) others: Tally,
    pub(super) delayed_syncs: Option<u64>,
}

impl Row {
    /// Returns the share of late records that the aims apply to.
    fn judged_percent(&self) -> f64 {
        match self.system {
            System::Librdkafka => self.others.late_percent(),
            _ => self.led.plus(self.others).late_percent(),
        }
    }
}

impl fmt::Display for Row {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (all, mut notes) = (self.led.plus(self.others), Vec::new());
        if all.unacknowledged > 0 {
            notes.push(format!(
                "{} of {} failed or had no response",
                all.unacknowledged, all.records
            ));
        }
        if let Some(count) = self.delayed_syncs {
            notes.push(format!("{} delayed", plural(count as usize, "sync")));
            notes.extend((!self.system.awaits_syncs()).then(|| "it acknowledges without a sync".to_owned()));
        }
        write!(
            f,
            "| {} | {} | {}: broker {}{} | {:.1} % | {:.1} % | {:.2} s | {:.2} s | {} |",
            self.system.name(),
            self.case.fault.name(),
            self.case.victim,
            self.broker_id,
            if self.case.victim == 1 {
                ", metadata leader"
            } else {
                ""
            },
            all.late_percent(),
            self.others.late_percent(),
            self.led.longest_wait.as_secs_f64(),
            self.others.longest_wait.as_secs_f64(),
            notes.join("; ")
        )
    }
}

pub(super) fn print_aims(rows: &[Row]) {
    println!();
    for system in [System::Tidelog, System::Librdkafka] {
        for fault in Fault::value_variants()
            .iter()
            .filter(|fault| **fault != Fault::Healthy)
        {
            let own = rows
                .iter()
                .filter(|row| row.system == system && row.case.fault == *fault);
            print_aims_of(&own.collect::<Vec<_>>(), rows);
        }
    }
}

/// Judges the rows of one client and fault.
fn print_aims_of(own: &[&Row], all: &[Row]) {
    let Some(Row { system, case, .. }) = own.first() else {
        return;
    };
    // Prints the victim that is worst against its bound.
    let aim = |text: &str, unit: &str, figure_and_bound: &dyn Fn(&Row) -> Option<(f64, f64)>| {
        let name = format!("{}, {}: {text}", system.name(), case.fault.name());
        let pairs = own.iter().copied().filter_map(figure_and_bound);
        match pairs.max_by(|a, b| (a.0 - a.1).total_cmp(&(b.0 - b.1))) {
            Some((figure, bound)) => {
                let verdict = if figure <= bound { "met" } else { "MISSED" };
                println!("{verdict:8}{name}: {figure:.2} {unit}, at most {bound:.2}");
            }
            None => println!("not run {name}"),
        }
    };
    let late = if *system == System::Tidelog {
        "late"
    } else {
        "late in others' logs"
    };
    aim(late, "%", &|row| Some((row.judged_percent(), MAX_LATE_PERCENT)));
    aim("half of the best peer", "%", &|row| {
        let peers = all
            .iter()
            .filter(|peer| peer.case == row.case && peer.system.is_peer());
        let best = peers.map(Row::judged_percent).min_by(f64::total_cmp)?;
        Some((row.judged_percent(), best / 2.0))
    });
    if case.fault == Fault::Frozen {
        aim("wait for a follower", "s", &|row| {
            Some((row.others.longest_wait.as_secs_f64(), MAX_FOLLOWER_WAIT_S))
        });
        if *system == System::Tidelog {
            aim("wait for a leader", "s", &|row| {
                Some((row.led.longest_wait.as_secs_f64(), MAX_LEADER_WAIT_S))
            });
        }
    }
}

//! Members of one group, using Tidelog's own client or librdkafka with KIP-848. They join, leave
//! and die, and record their assignments, deliveries and commits.

mod group;
mod librdkafka;
mod tidelog;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use rand::RngExt;
use rand::rngs::StdRng;
use tidelog_history::EventKind;
use tidelog_history::event::Name;
use tokio::task::{JoinHandle, JoinSet};
use tokio_util::sync::CancellationToken;

use super::recorder::Recorder;
use super::{ByKind, Clients, Topic};
use group::Group;
pub use group::record_committed_offsets;

/// The id of the group.
pub const GROUP: &str = "torture";
/// Minimum and maximum number of concurrent members.
const MEMBERS: std::ops::RangeInclusive<usize> = 2..=4;
/// Interval between a member's commits.
const COMMIT_INTERVAL: Duration = Duration::from_millis(700);
/// Timeout for leaving the group.
const CLOSE: Duration = Duration::from_mins(1);
/// Probability that a call to `change` changes the membership.
const CHANGE: f64 = 0.4;
/// Probability that a departing member dies instead of leaving. It is low because its partitions
/// are then idle until its session expires.
const DEATH: f64 = 0.2;

/// The group's members.
pub struct Members {
    clients: Clients,
    group: Arc<Group>,
    running: Vec<Member>,
    /// Members that are in the process of leaving.
    leaving: JoinSet<Result<()>>,
    next: usize,
}

struct Member {
    /// Cancelled to make the member leave.
    leave: CancellationToken,
    task: JoinHandle<Result<()>>,
    ended: EventKind,
}

impl Members {
    /// Starts with two members. The first stays to the end, and the nemesis cuts its links.
    pub fn start(clients: &Clients, topic: &Topic, recorder: &Recorder) -> Self {
        let mut members = Self {
            clients: clients.clone(),
            group: Arc::new(Group::new(clients.tidelog.clone(), topic, recorder)),
            running: Vec::new(),
            leaving: JoinSet::new(),
            next: 1,
        };
        members.join();
        members.join();
        members
    }

    /// Randomly makes a member join, leave or die. Fails if a member has ended unexpectedly.
    pub async fn change(&mut self, random: &mut StdRng) -> Result<()> {
        if let Some(at) = self.running.iter().position(|member| member.task.is_finished()) {
            self.running.swap_remove(at).task.await??;
        }
        if !random.random_bool(CHANGE) {
            return Ok(());
        }
        let grow = self.running.len() <= *MEMBERS.start() || random.random_bool(0.5);
        if grow && self.running.len() < *MEMBERS.end() {
            self.join();
        } else if self.running.len() > *MEMBERS.start() {
            let going = self
                .running
                .swap_remove(random.random_range(1..self.running.len()));
            if random.random_bool(DEATH) {
                going.task.abort();
                let _ = going.task.await;
                self.group.recorder.note(going.ended);
            } else {
                going.leave.cancel();
                self.leaving.spawn(async move { going.task.await? });
            }
        }
        Ok(())
    }

    /// Returns the number of records delivered to the group.
    pub fn delivered(&self) -> ByKind {
        self.group.delivered()
    }

    /// Fails unless every record below `ends` was delivered to the group.
    pub fn have_everything(&self, ends: &BTreeMap<u32, u64>) -> Result<()> {
        for member in &self.running {
            ensure!(!member.task.is_finished(), "a member ended by itself");
        }
        self.group.has_everything(ends)
    }

    /// Makes every member leave the group.
    pub async fn leave(&mut self) -> Result<()> {
        for member in self.running.drain(..) {
            member.leave.cancel();
            member.task.await??;
        }
        while let Some(left) = self.leaving.join_next().await {
            left??;
        }
        Ok(())
    }

    fn join(&mut self) {
        let name: Name = format!("member-{}", self.next).into();
        let leave = CancellationToken::new();
        let ended = EventKind::MemberEnded {
            group: GROUP.into(),
            member: name.clone(),
        };
        let (group, leave_signal) = (Arc::clone(&self.group), leave.clone());
        let task = if self.next.is_multiple_of(2) {
            let starting = self.clients.librdkafka.clone();
            tokio::spawn(async move { librdkafka::read(&starting, group, name, leave_signal).await })
        } else {
            let client = if self.running.is_empty() {
                group.recorder.note(EventKind::MemberCutOff {
                    group: GROUP.into(),
                    member: name.clone(),
                });
                self.clients.far.clone()
            } else {
                self.clients.tidelog.clone()
            };
            tokio::spawn(async move { tidelog::read(&client, group, name, leave_signal).await })
        };
        self.next += 1;
        self.running.push(Member { leave, task, ended });
    }
}

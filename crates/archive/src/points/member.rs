//! A broker's part in the rounds.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tidelog_cluster::bucket::{Lag, Stop};
use tidelog_replica::Replica;
use tidelog_types::{LeaderEpoch, Offset, TopicIdPartition};

use super::calls::{Call, CutId, Order, Reply, Stage};
use super::claim;
use super::host::{Logs, RoundError, Store as _};
use super::packing::{self, Mark};
use super::point::Row;

/// Time between two looks at the applied metadata.
const POLL: Duration = Duration::from_millis(10);

/// One broker's state. It does not outlive the process.
#[derive(Debug, Default)]
pub struct Member(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    cut: CutId,
    /// Start of the cut, until it ends.
    since: Option<Duration>,
    stage: Option<Stage>,
    /// The noted logs. A leader that was not established has no mark.
    marks: BTreeMap<TopicIdPartition, Option<Mark>>,
    stop: Option<Stop>,
}

impl Member {
    /// Returns the result of this broker's own last check of R38.
    pub fn stop(&self) -> Option<Stop> {
        self.state().stop
    }

    /// Keeps the gate current, and ends a cut whose metadata leader has gone. Never returns.
    pub async fn run(&self, host: &impl Logs) {
        let settings = host.settings();
        let mut due = Duration::ZERO;
        loop {
            self.state().expire(host);
            self.note_successor(host);
            if host.image().bucket.may_write() && (host.now() >= due || !host.gate().is_open()) {
                due = host.now() + settings.interval;
                // The store's status shows a failed request.
                let _ = self.check(host).await;
            }
            host.sleep(settings.pause).await;
        }
    }

    /// Serves a call of the metadata leader. Calls may come late or twice.
    pub async fn serve(&self, host: &impl Logs, cut: CutId, call: Call) -> Result<Reply, RoundError> {
        let mut reply = Reply::default();
        match call {
            Call::Prepare => self.prepare(host, cut).await?,
            Call::Note(stage) => self.during(cut)?.note(host, stage),
            Call::Release => reply.has_leaked = self.during(cut).map(|_state| !host.release())?,
            Call::Pack(orders) => reply = self.pack(host, cut, orders).await?,
            Call::End => self.during(cut)?.end(host),
        }
        reply.history_ms = host.settings().keeping.length.as_millis() as u64;
        Ok(reply)
    }

    fn note_successor(&self, host: &impl Logs) {
        let stops = [self.stop(), host.image().bucket.stop];
        host.gate().set_replaced(stops.contains(&Some(Stop::Successor)));
    }

    /// Checks R38 for this broker, and sets its gate.
    pub async fn check(&self, host: &impl Logs) -> Result<(), RoundError> {
        self.note_successor(host);
        let mut result = claim::check(host).await;
        if matches!(result, Err(RoundError::Stop(_))) {
            // This broker's metadata may only be a moment behind.
            host.gate().set(false);
            host.sleep(host.settings().pause).await;
            result = claim::check(host).await;
        }
        if let Err(RoundError::Stop(stop)) = result {
            self.state().stop = Some(stop);
            self.note_successor(host);
        }
        host.gate().set(result?.is_some());
        self.state().stop = None;
        self.note_successor(host);
        Ok(())
    }

    async fn prepare(&self, host: &impl Logs, cut: CutId) -> Result<(), RoundError> {
        // An older image could have an archive whose segments are already deleted.
        let until = host.now() + host.settings().call_timeout;
        while host.applied_round() < cut.round {
            if host.now() >= until {
                return Err(RoundError::Cluster("its metadata is behind".to_owned()));
            }
            host.sleep(POLL).await;
        }
        if !host.gate().is_open() {
            self.check(host).await?;
        }
        let image = host.image();
        if let (false, Some(first)) = (image.bucket.is_active(), image.bucket.base()) {
            host.store().read_point(first).await?;
        }
        let mut state = self.state();
        if cut > state.cut {
            state.end(host);
            (state.cut, state.since) = (cut, Some(host.now()));
        }
        Ok(())
    }

    async fn pack(&self, host: &impl Logs, cut: CutId, orders: Vec<Order>) -> Result<Reply, RoundError> {
        let (mut marks, mut others, image) = (Vec::new(), BTreeMap::new(), host.image());
        let first_epoch = |id: TopicIdPartition| {
            let topic = image
                .topic(id.topic_id)
                .or_else(|| image.deleted_topic(id.topic_id));
            topic.map_or(LeaderEpoch(0), |topic| topic.configs.first_epoch())
        };
        let since = {
            let state = self.during(cut)?;
            for Order {
                partition,
                leader_epoch,
                previous,
            } in orders
            {
                match state.marks.get(&partition) {
                    Some(Some(mark)) if mark.epoch == leader_epoch => {
                        marks.push((partition, *mark, previous));
                    }
                    // Its first leader had not begun at the cut, so it was empty.
                    None if leader_epoch == first_epoch(partition) && previous.end == Offset::ZERO => {
                        others.insert(partition, Ok(Row::default()));
                    }
                    _ => {
                        others.insert(partition, Err(Lag::NoLeader));
                    }
                }
            }
            state.since.unwrap_or_default()
        };
        let mut reply = packing::pack(host, cut.round, marks, since + host.settings().pack_time).await?;
        reply.rows.append(&mut others);
        // The rows count only if their logs were held throughout.
        self.during(cut).map(|_| reply)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn during(&self, cut: CutId) -> Result<MutexGuard<'_, State>, RoundError> {
        let current = Some(self.state()).filter(|state| state.cut == cut && state.since.is_some());
        current.ok_or_else(|| {
            RoundError::Cluster("it has restarted, or the restore point took too long".to_owned())
        })
    }
}

impl State {
    fn note(&mut self, host: &impl Logs, stage: Stage) {
        if self.stage >= Some(stage) {
            return;
        }
        self.stage = Some(stage);
        if stage == Stage::Transactions {
            host.hold(host.settings().hold);
        }
        let image = host.image();
        let topics = image.topics().filter(|topic| Stage::of(topic) == stage);
        let led = topics
            .flat_map(|topic| topic.iter())
            .filter(|(_, known)| known.leader == Some(host.broker()));
        for (id, _) in led {
            host.drive(id, |replica| {
                if replica.is_leader() || replica.log().log_end() > Offset::ZERO {
                    // An evictable log is never compacted, and its segments can stand in for
                    // pieces.
                    if !replica
                        .log()
                        .archive()
                        .is_some_and(|archive| archive.is_evictable)
                    {
                        replica.hold_at_cut();
                    }
                    self.marks.insert(id, Mark::of(replica));
                }
                Vec::new()
            });
        }
    }

    fn expire(&mut self, host: &impl Logs) {
        let longest = 2 * host.settings().pack_time + 5 * host.settings().call_timeout;
        if self.since.is_some_and(|since| host.now() >= since + longest) {
            self.end(host);
        }
    }

    fn end(&mut self, host: &impl Logs) {
        host.release();
        (self.since, self.stage) = (None, None);
        for id in std::mem::take(&mut self.marks).into_keys() {
            host.drive(id, Replica::release_cut);
        }
    }
}

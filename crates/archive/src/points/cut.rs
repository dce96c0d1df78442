//! The metadata leader's part of one cut: it has the brokers note and pack their logs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::future::join_all;
use tidelog_cluster::bucket::{Lag, RoundStep};
use tidelog_cluster::image::TopicImage;
use tidelog_types::mutant::{self, Mutant};
use tidelog_types::{BrokerId, TopicIdPartition};

use super::calls::{Call, CutId, Order, Reply, Stage};
use super::host::{Host, RoundError, call_within, take_step};
use super::packs::Draft;
use super::point::Row;

/// Maximum number of rows and pieces in one call.
const MAX_CALL_ITEMS: usize = 50_000;

type Rows = BTreeMap<TopicIdPartition, Result<Row, Lag>>;

/// A broker that fails a call gets no further one but the last, and its rows stay behind.
pub(super) struct Cut<'a, H> {
    host: &'a H,
    id: CutId,
    pub(super) brokers: BTreeSet<BrokerId>,
    /// The brokers whose hold let a transaction pass.
    leaks: BTreeSet<BrokerId>,
    /// The longest history that a broker asks for, in milliseconds.
    history_ms: u64,
    /// The first error of a broker.
    pub(super) error: Option<String>,
}

impl<'a, H: Host> Cut<'a, H> {
    pub(super) async fn prepare(host: &'a H, id: CutId) -> Self {
        let image = host.image();
        let brokers = image
            .brokers
            .keys()
            .copied()
            .filter(|broker| image.is_unfenced(*broker))
            .collect();
        let mut cut = Self {
            host,
            id,
            brokers,
            leaks: BTreeSet::new(),
            history_ms: 0,
            error: None,
        };
        cut.ask_all(&[Call::Prepare]).await;
        cut
    }

    /// Brings the draft to this cut. Returns the first error of a broker.
    pub(super) async fn run(mut self, draft: &mut Draft) -> Result<Option<String>, RoundError> {
        let prepared = self.brokers.clone();
        // One broker's wrong setting must not end the history, so only all together shorten it.
        let length_ms = &mut draft.point.history.length_ms;
        if self.history_ms > *length_ms || self.host.image().brokers.keys().all(|id| prepared.contains(id)) {
            *length_ms = self.history_ms;
        }
        draft.point.cut_ms = self.host.wall_ms();
        let notes = Stage::ALL.map(Call::Note);
        let at_once = if mutant::is_on(Mutant::CutInOneStep) {
            notes.len()
        } else {
            1
        };
        for calls in notes.chunks(at_once) {
            self.ask_all(calls).await;
        }
        self.ask_all(&[Call::Release]).await;
        let barrier = take_step(self.host, self.id.round, RoundStep::Barrier).await;
        if barrier.is_ok() {
            draft.set_image(self.host.image());
            let rows = self.pack(draft).await;
            self.fill(draft, rows);
        }
        let error = self.error.take();
        self.brokers = prepared;
        self.ask_all(&[Call::End]).await;
        barrier.map(|()| error)
    }

    async fn ask_all(&mut self, calls: &[Call]) {
        let all = self
            .brokers
            .iter()
            .map(|broker| (*broker, calls.to_vec()))
            .collect();
        self.ask(all).await;
    }

    /// Makes each broker's calls in order, and those of different brokers at once.
    async fn ask(&mut self, calls: BTreeMap<BrokerId, Vec<Call>>) -> Vec<Reply> {
        let mut pending = Vec::new();
        for (broker, calls) in calls {
            pending.push(ask_one(self.host, broker, self.id, calls));
        }
        let mut replies = Vec::new();
        for (broker, result) in join_all(pending).await.into_iter().flatten() {
            match result {
                Ok(reply) => {
                    self.leaks.extend(reply.has_leaked.then_some(broker));
                    self.history_ms = self.history_ms.max(reply.history_ms);
                    replies.push(reply);
                }
                Err(error) => {
                    self.brokers.remove(&broker);
                    self.error.get_or_insert(error);
                }
            }
        }
        replies
    }

    async fn pack(&mut self, draft: &mut Draft) -> Rows {
        let mut rows = Rows::new();
        for mut reply in self.ask(self.orders(draft)).await {
            draft.point.packs.extend(reply.packs);
            rows.append(&mut reply.rows);
        }
        rows
    }

    fn orders(&self, draft: &Draft) -> BTreeMap<BrokerId, Vec<Call>> {
        let mut orders = BTreeMap::<(BrokerId, usize), Vec<Order>>::new();
        let mut items = BTreeMap::<BrokerId, usize>::new();
        let topics = draft
            .point
            .image
            .topics()
            .filter(|topic| obstacle(topic).is_none());
        for (partition, known) in topics.flat_map(|topic| topic.iter()) {
            let leader = known.leader.filter(|leader| self.brokers.contains(leader));
            if let Some((leader, previous)) = leader.zip(draft.point.rows.get(&partition)) {
                let items = items.entry(leader).or_default();
                *items += 1 + previous.pieces.len();
                let order = Order {
                    partition,
                    leader_epoch: known.leader_epoch,
                    previous: previous.clone(),
                };
                orders
                    .entry((leader, *items / MAX_CALL_ITEMS))
                    .or_default()
                    .push(order);
            }
        }
        let mut calls = BTreeMap::<_, Vec<_>>::new();
        for ((leader, _), orders) in orders {
            calls.entry(leader).or_default().push(Call::Pack(orders));
        }
        calls
    }

    fn fill(&self, draft: &mut Draft, mut rows: Rows) {
        let image = Arc::clone(&draft.point.image);
        for topic in image.topics().chain(image.deleted_topics()) {
            for (id, known) in topic.iter() {
                let silence = known.leader.map_or(Lag::NoLeader, |_| Lag::NoResponse);
                let mut result = rows
                    .remove(&id)
                    .unwrap_or_else(|| Err(obstacle(topic).unwrap_or(silence)));
                if let Ok(row) = &mut result
                    && Stage::of(topic) == Stage::Transactions
                    && known.leader.is_some_and(|leader| self.leaks.contains(&leader))
                {
                    row.lag = Some(Lag::SlowCut);
                }
                draft.set_row(id, result);
            }
        }
    }
}

/// Returns the reason why a topic's logs are not packed.
fn obstacle(topic: &TopicImage) -> Option<Lag> {
    if topic.deletion.is_some() {
        return Some(Lag::TopicDeleted);
    }
    (!topic.is_internal && !topic.configs.copies_to_bucket()).then_some(Lag::CopyDisabled)
}

async fn ask_one(
    host: &impl Host,
    broker: BrokerId,
    cut: CutId,
    calls: Vec<Call>,
) -> Vec<(BrokerId, Result<Reply, String>)> {
    let mut results = Vec::new();
    for call in calls {
        let time = match call {
            Call::Pack(_) => 2 * host.settings().pack_time,
            _ => host.settings().call_timeout,
        };
        let result = call_within(host, broker, cut, call, time).await;
        let has_failed = result.is_err();
        results.push((broker, result));
        if has_failed {
            break;
        }
    }
    results
}

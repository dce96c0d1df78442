//! The test's handle to the fake cluster.

use bytes::Bytes;
use tidelog_record::Batch;
use tidelog_types::{ErrorCode, TopicId};
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use super::broker::Broker;
use super::model::{Model, Reply, RequestLog, SharedModel};
use super::partition::{Leadership, Partition};
use super::queues::FakeWork;
use super::session::FakeSession;
use super::{TOPIC, within};
use crate::client::Client;

/// A fake cluster with the topic [`TOPIC`]. Methods that take only a partition index refer to that
/// topic. The brokers stop when this is dropped.
pub(crate) struct FakeCluster {
    pub(super) model: SharedModel,
    /// The session streams that group members have opened. The test plays the coordinator's part on
    /// them.
    sessions: mpsc::UnboundedReceiver<FakeSession>,
    work: mpsc::UnboundedReceiver<FakeWork>,
    _brokers: JoinSet<()>,
}

impl FakeCluster {
    /// Starts brokers 1 to `brokers`. Broker 1 leads all partitions and coordinates all groups.
    pub(crate) async fn start(brokers: u32, partitions: u32) -> Self {
        let cluster = Self::start_on((1..=brokers).map(|_| "127.0.0.1:0".to_owned())).await;
        cluster.topic(TOPIC, partitions);
        cluster
    }

    /// Starts a cluster of one broker and no topics at `address`. Used to restart a broker on a
    /// port that was just freed.
    pub(crate) async fn start_at(address: &str) -> Self {
        Self::start_on([address.to_owned()]).await
    }

    async fn start_on(addresses: impl IntoIterator<Item = String>) -> Self {
        let (opened, sessions) = mpsc::unbounded_channel();
        let (work_opened, work) = mpsc::unbounded_channel();
        let model = SharedModel::new(Model {
            coordinator: 1,
            ..Model::default()
        });
        let mut brokers = JoinSet::new();
        for (id, address) in (1..).zip(addresses) {
            let listener = TcpListener::bind(address).await.unwrap();
            let address = listener.local_addr().unwrap().to_string();
            model.change(|model| model.addresses.insert(id, address));
            let broker = Broker {
                id,
                model: model.clone(),
                sessions: opened.clone(),
                work: work_opened.clone(),
            };
            brokers.spawn(broker.serve(listener));
        }
        Self {
            model,
            sessions,
            work,
            _brokers: brokers,
        }
    }

    /// Returns a client that bootstraps from broker 1, and shares the test's thread and clock.
    pub(crate) async fn client(&self) -> Client {
        let builder = Client::builder([self.address(1)]).runtime(tokio::runtime::Handle::current());
        builder.connect().await.unwrap()
    }

    /// Returns the requests received so far.
    pub(crate) fn received(&self) -> RequestLog {
        self.model.read().received.clone()
    }

    /// Waits until `holds` is true for the model.
    pub(crate) async fn until(&self, holds: impl FnMut(&Model) -> bool) {
        within(self.model.until(holds)).await;
    }

    /// Waits for the next stream that a worker opens.
    pub(crate) async fn work(&mut self) -> FakeWork {
        within(self.work.recv()).await.unwrap()
    }

    /// Adds another topic.
    pub(crate) fn topic(&self, name: &str, partitions: u32) {
        self.model.change(|model| {
            for index in 0..partitions {
                let key = (name.to_owned(), index);
                model.partitions.insert(key, Partition::led_by(1));
            }
        });
    }

    fn change(&self, partition: u32, change: impl FnOnce(&mut Partition)) {
        let key = (TOPIC.to_owned(), partition);
        self.model
            .change(|model| change(model.partitions.get_mut(&key).unwrap()));
    }
}

/// Test controls for partition logs.
impl FakeCluster {
    pub(crate) fn append(&self, partition: u32, batch: Batch) {
        let header = *batch.header();
        let (base, end) = (header.base_offset.0, header.last_offset().next().0);
        self.append_bytes(partition, base, end, batch.into_bytes());
    }

    /// Appends bytes, which need not be a valid batch, for the offsets from `base` to `end`.
    pub(crate) fn append_bytes(&self, partition: u32, base: u64, end: u64, bytes: Bytes) {
        self.change(partition, |known| known.append(base, end, bytes));
    }

    pub(crate) fn trim(&self, partition: u32, log_start: u64) {
        self.change(partition, |known| known.log_start = log_start);
    }

    /// Returns the values of a partition's records.
    pub(crate) fn values(&self, partition: u32) -> Vec<String> {
        self.model.read().partitions[&(TOPIC.to_owned(), partition)].values()
    }
}

/// Test controls for leaders and metadata responses.
impl FakeCluster {
    /// Changes a partition's leader or epoch. Metadata responses reflect the change.
    pub(crate) fn elect(&self, partition: u32, leader: Leadership) {
        self.change(partition, |known| known.leadership = leader);
    }

    /// Makes metadata responses report this leader for a partition, whether or not it is the real
    /// one.
    pub(crate) fn report_leader(&self, partition: u32, leader: Leadership) {
        self.change(partition, |known| known.reported = Some(leader));
    }

    /// Makes a broker hold its requests. It still answers pings, so its connections stay open.
    pub(crate) fn freeze(&self, broker: u32) {
        self.model.change(|model| model.faults.frozen = Some(broker));
    }

    pub(crate) fn mark_sick(&self, broker: u32) {
        self.model.change(|model| model.faults.sick = Some(broker));
    }

    pub(crate) fn address(&self, broker: u32) -> String {
        self.model.read().addresses[&broker].clone()
    }

    /// Makes metadata responses report this address for a broker.
    pub(crate) fn advertise(&self, broker: u32, address: impl Into<String>) {
        let address = address.into();
        self.model.change(|model| model.addresses.insert(broker, address));
    }

    /// Makes the listed brokers report stale metadata. Each entry is a broker id and the
    /// milliseconds since that broker's last contact with the metadata leader. All other brokers
    /// report current metadata.
    pub(crate) fn cut_off(&self, cut_off_ms: &[(u32, u64)]) {
        let cut_off_ms = cut_off_ms.iter().copied().collect();
        self.model.change(|model| model.faults.cut_off_ms = cut_off_ms);
    }

    /// Limits each response to `size` list entries.
    pub(crate) fn answer_in_pages_of(&self, size: usize) {
        self.model.change(|model| model.faults.page_size = size);
    }

    /// Makes the next topic descriptions report these ids.
    pub(crate) fn describe_next_as(&self, ids: impl IntoIterator<Item = TopicId>) {
        let ids = ids.into_iter().collect();
        self.model.change(|model| model.faults.described_as = ids);
    }
}

/// Test controls for produce requests.
impl FakeCluster {
    /// Sets the default handling of future produce requests.
    pub(crate) fn answer_produces(&self, reply: Reply) {
        self.model.change(|model| model.faults.produces = reply);
    }

    /// Sets the handling of the next produce requests, after which the default applies again.
    pub(crate) fn answer_next_produces(&self, replies: impl IntoIterator<Item = Reply>) {
        let replies = replies.into_iter().collect();
        self.model.change(|model| model.faults.next_produces = replies);
    }

    /// Makes topics refuse batches larger than `max_message_bytes`.
    pub(crate) fn take_batches_up_to(&self, max_message_bytes: usize) {
        self.model
            .change(|model| model.faults.max_message_bytes = Some(max_message_bytes));
    }

    /// Makes topics refuse records without a key, as compacted topics do.
    pub(crate) fn need_keys(&self) {
        self.model.change(|model| model.faults.needs_keys = true);
    }

    /// Sends the held responses, and stops holding future ones.
    pub(crate) fn release(&self) {
        self.model.change(|model| model.faults.is_released = true);
    }

    /// Waits until `count` produce requests have arrived in total.
    pub(crate) async fn produces(&self, count: usize) {
        self.until(|model| model.received.produces >= count).await;
    }
}

/// Test controls for the group coordinator.
impl FakeCluster {
    pub(crate) fn coordinate_at(&self, broker: u32) {
        self.model.change(|model| model.coordinator = broker);
    }

    /// Returns the group's committed offset for a partition.
    pub(crate) fn committed(&self, partition: u32) -> Option<u64> {
        let model = self.model.read();
        model.committed.get(&(TOPIC.to_owned(), partition)).copied()
    }

    /// Marks a partition as added after the group was created.
    pub(crate) fn added_later(&self, partition: u32) {
        self.model.change(|model| model.added.push(partition));
    }

    /// Presets the group's committed offset for a partition.
    pub(crate) fn commit(&self, partition: u32, offset: u64) {
        let key = (TOPIC.to_owned(), partition);
        self.model.change(|model| model.committed.insert(key, offset));
    }

    pub(crate) fn refuse_next_commit(&self, code: ErrorCode) {
        self.model
            .change(|model| model.faults.next_commits.push_back(code));
    }

    /// Sets whether producer ids and epochs are refused for a missing right.
    pub(crate) fn deny_producer_ids(&self, denies: bool) {
        self.model
            .change(|model| model.faults.denies_producer_ids = denies);
    }

    /// Refuses commits with a member epoch below `member_epoch` as stale.
    pub(crate) fn refuse_commits_before(&self, member_epoch: u32) {
        self.model
            .change(|model| model.faults.commit_epoch = member_epoch);
    }

    /// Waits for the next stream that a member opens.
    pub(crate) async fn session(&mut self) -> FakeSession {
        within(self.sessions.recv()).await.unwrap()
    }

    /// Admits a member in epoch 1, and assigns it these partitions.
    pub(crate) async fn admit(&mut self, partitions: &[u32]) -> FakeSession {
        let session = self.session().await;
        assert_eq!(session.join.member_epoch, 0);
        session.joined(1);
        session.assign(1, 1, partitions);
        session
    }

    pub(crate) fn note(&self, event: &str) {
        self.model.note(event);
    }

    /// Waits until `event` has been recorded.
    pub(crate) async fn event(&self, event: &str) {
        self.until(|model| model.events.iter().any(|known| known == event))
            .await;
    }

    /// Returns the recorded commits and notes, in order.
    pub(crate) fn events(&self) -> Vec<String> {
        self.model.read().events.clone()
    }
}

//! The state machine. It decides and replays commands in log order, and publishes the image to
//! readers.
//!
//! The changes to the image, the last applied log id and the membership are stored in one atomic
//! write, so the state on disk always matches a single log index. That write is not synced, because
//! the log is synced and its entries are applied again after a crash.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use futures::{Stream, TryStreamExt};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder};
use rocksdb::{DB, IteratorMode, WriteBatch};
use tidelog_cluster::schemas::SchemaChange;
use tidelog_cluster::{Change, ClusterImage, MetadataIndex, decide};
use tidelog_types::crash::point;
use tokio::sync::watch;

use super::db::{Db, DbError, family};
use super::keys::{STATE, StateKey};
use super::snapshot::{SnapshotFile, SnapshotState};
use crate::codec::raft::{applied_from, applied_to};
use crate::codec::{self, DecodeError, Value, command, outcome, record};
use crate::raft_types::{EncodedOutcome, Entry, LogId, Snapshot, SnapshotMeta, StoredMembership, TypeConfig};

/// The log is cut once its commands have this size, unless the snapshot is larger.
const MAX_LOG_BYTES: usize = 8 * 1024 * 1024;

/// The channels through which readers watch the state machine.
#[derive(Debug, Clone)]
pub(crate) struct StateWatch {
    /// The current image, replaced on every change.
    pub(crate) images: watch::Sender<Arc<ClusterImage>>,
    /// See [`crate::Metadata::subscribe_quietly`].
    pub(crate) quiet_images: watch::Sender<Arc<ClusterImage>>,
    /// The last log index that was applied, whether or not it changed the image.
    pub(crate) applied: watch::Sender<MetadataIndex>,
    /// An index after which the security metadata has not changed.
    pub(crate) security_changed: watch::Sender<MetadataIndex>,
    /// The index up to which the log is to be cut.
    pub(crate) cut: watch::Sender<MetadataIndex>,
}

/// The state machine. Owned by Raft.
pub(crate) struct StateMachine {
    db: Arc<Db>,
    snapshots: Arc<SnapshotFile>,
    state: SnapshotState,
    published: StateWatch,
    /// Size of the commands since the last cut.
    log_bytes: usize,
}

impl StateMachine {
    pub(crate) fn open(db: Arc<Db>, snapshots: Arc<SnapshotFile>) -> Result<Self, DbError> {
        let state = load(db.rocks())?;
        let published = StateWatch {
            images: watch::Sender::new(Arc::clone(&state.image)),
            quiet_images: watch::Sender::new(Arc::clone(&state.image)),
            applied: watch::Sender::new(applied_index(&state)),
            security_changed: watch::Sender::new(applied_index(&state)),
            cut: watch::Sender::new(MetadataIndex(0)),
        };
        Ok(Self {
            db,
            snapshots,
            state,
            published,
            log_bytes: 0,
        })
    }

    /// The index of the last entry that was applied.
    pub(super) fn last_applied(&self) -> Option<u64> {
        self.state.last_applied.map(|id| id.index)
    }

    pub(crate) fn published(&self) -> &StateWatch {
        &self.published
    }

    /// Counts applied commands of this size, and asks for a cut if the log is too large.
    pub(super) fn count_log(&mut self, bytes: usize) {
        self.log_bytes += bytes;
        if self.log_bytes >= MAX_LOG_BYTES && self.log_bytes >= self.snapshots.size_bytes() {
            self.ask_for_cut();
        }
    }

    fn ask_for_cut(&mut self) {
        self.log_bytes = 0;
        self.published.cut.send_replace(applied_index(&self.state));
    }

    /// Replaces the whole content of the `state` column family with `state`.
    pub(super) async fn replace(&self, state: &SnapshotState) -> Result<(), DbError> {
        let batch = {
            let family = self.db.family(STATE);
            let mut batch = WriteBatch::default();
            batch.delete_range_cf(&family, vec![0x00], vec![0xff]);
            for change in state.image.to_changes() {
                put_change(&self.db, &mut batch, &change);
            }
            put_pointers(&self.db, &mut batch, state);
            batch
        };
        self.db.write(batch, true).await?;
        point("crash:metadata/state/replaced");
        Ok(())
    }

    /// Refuses a snapshot from a newer term that ends before this node's last applied entry. Such a
    /// snapshot means that the cluster's log has diverged from this node's log.
    fn refuse_going_back(&self, snapshot: &SnapshotState) -> Result<(), DbError> {
        match (self.state.last_applied, snapshot.last_applied) {
            (Some(own), Some(other)) if other.index < own.index => Err(DbError::Contradicted {
                index: own.index,
                own: own.leader_id.term,
                other: other.leader_id.term,
            }),
            _ => Ok(()),
        }
    }

    /// Loads the snapshot file if it is newer than the stored state. That happens if the node
    /// crashed while installing a snapshot.
    pub(crate) async fn recover(&mut self) -> Result<(), DbError> {
        let Some(bytes) = self.snapshots.read()? else {
            return Ok(());
        };
        let last_applied = SnapshotState::meta_of(&bytes)?.last_log_id;
        self.snapshots.found(last_applied.map(|id| id.index));
        if last_applied > self.state.last_applied {
            let snapshot = SnapshotState::from_bytes(&bytes)?;
            self.replace(&snapshot).await?;
            self.state = snapshot;
            self.publish();
        }
        Ok(())
    }

    fn publish(&self) {
        if !Arc::ptr_eq(
            &self.published.images.borrow().security,
            &self.state.image.security,
        ) {
            self.published
                .security_changed
                .send_replace(applied_index(&self.state));
        }
        self.published.quiet_images.send_if_modified(|image| {
            let earlier = std::mem::replace(image, Arc::clone(&self.state.image));
            !Arc::ptr_eq(&earlier.security, &image.security) || image.has_changed_internal_topic(&earlier)
        });
        // Publish the image first, so that a caller that waits for an index sees its changes.
        self.published.images.send_if_modified(|image| {
            let changed = !Arc::ptr_eq(image, &self.state.image);
            image.clone_from(&self.state.image);
            changed
        });
        self.published.applied.send_replace(applied_index(&self.state));
    }

    pub(super) async fn apply_all(
        &mut self,
        entries: impl IntoIterator<Item = Entry>,
    ) -> Result<Vec<EncodedOutcome>, DbError> {
        let (mut next, mut bytes, mut removes_schema) = (self.state.clone(), 0, false);
        let (answers, batch) = {
            let mut batch = WriteBatch::default();
            let mut answers = Vec::new();
            for entry in entries {
                if let EntryPayload::Normal(command) = &entry.payload {
                    bytes += command.0.len();
                }
                let (changes, answer) = advance(&mut next, entry)?;
                report(&changes, applied_index(&next));
                for change in &changes {
                    removes_schema |= matches!(change, Change::Schemas(SchemaChange::Schema(_, None, _)));
                    put_change(&self.db, &mut batch, change);
                }
                answers.push(answer);
            }
            put_pointers(&self.db, &mut batch, &next);
            (answers, batch)
        };
        self.db.write(batch, false).await?;
        point("crash:metadata/state/applied");
        self.state = next;
        self.publish();
        self.count_log(bytes);
        if removes_schema {
            self.ask_for_cut();
        }
        Ok(answers)
    }
}

/// Applies the next entry in memory. Returns its changes, and the answer for its proposer.
pub(super) fn advance(
    state: &mut SnapshotState,
    entry: Entry,
) -> Result<(Vec<Change>, EncodedOutcome), DbError> {
    state.last_applied = Some(entry.log_id);
    match entry.payload {
        EntryPayload::Blank => {}
        EntryPayload::Membership(membership) => {
            state.membership = StoredMembership::new(Some(entry.log_id), membership);
        }
        EntryPayload::Normal(bytes) => {
            let index = MetadataIndex(entry.log_id.index);
            let (changes, outcome) = decide(&state.image, index, &command::from_bytes(&bytes.0)?);
            if !changes.is_empty() {
                Arc::make_mut(&mut state.image).replay(index, &changes);
            }
            return Ok((changes, EncodedOutcome(outcome::to_bytes(outcome))));
        }
    }
    Ok((Vec::new(), EncodedOutcome::default()))
}

fn applied_index(state: &SnapshotState) -> MetadataIndex {
    MetadataIndex(state.last_applied.map_or(0, |id| id.index))
}

/// Logs unclean elections, on every broker.
fn report(changes: &[Change], index: MetadataIndex) {
    for change in changes {
        if let Change::Partition {
            partition,
            registration,
            unclean: true,
        } = change
        {
            tracing::warn!(
                %partition, %index, leader = registration.leader.map(tidelog_types::BrokerId::get),
                epoch = %registration.leader_epoch,
                "unclean leader election: acknowledged records may be lost"
            );
        }
    }
}

fn put_change(db: &Db, batch: &mut WriteBatch, change: &Change) {
    let family = db.family(STATE);
    match change {
        Change::PurgedForgotten { through } => {
            let (first, end) = StateKey::purged_through(*through);
            batch.delete_range_cf(&family, first, end);
        }
        Change::TopicGone(topic_id) | Change::TopicPurged { topic_id, .. } => {
            batch.delete_cf(&family, StateKey::Topic(*topic_id).bytes());
            for (first, end) in [
                StateKey::partitions_of(*topic_id),
                StateKey::archives_of(*topic_id),
            ] {
                batch.delete_range_cf(&family, first, end);
            }
        }
        Change::Archive {
            partition,
            archive: None,
        } => batch.delete_cf(&family, StateKey::Archive(*partition).bytes()),
        Change::SecurityRemoved(key) => batch.delete_cf(&family, StateKey::Security(key.clone()).bytes()),
        Change::BrokerRemoved { broker, .. } => {
            batch.delete_cf(&family, StateKey::Broker(broker.get()).bytes());
        }
        Change::RoutingRemoved(key) => batch.delete_cf(&family, StateKey::Routing(key.clone()).bytes()),
        Change::QueueDeleted(id) => batch.delete_cf(&family, StateKey::Queue(*id).bytes()),
        Change::Schemas(change) if change.is_removal() => {
            batch.delete_cf(&family, StateKey::in_registry(change).bytes());
        }
        _ => {}
    }
    if let Some(key) = StateKey::of(change) {
        let record = codec::encode(Value::Record(record::to_message(change)));
        batch.put_cf(&family, key.bytes(), record);
    }
}

fn put_pointers(db: &Db, batch: &mut WriteBatch, state: &SnapshotState) {
    let family = db.family(STATE);
    let applied = Value::Applied(applied_to(state.last_applied.as_ref(), &state.membership));
    batch.put_cf(&family, StateKey::Applied.bytes(), codec::encode(applied));
    let index = Value::Record(record::index_to(state.image.index));
    batch.put_cf(&family, StateKey::ImageIndex.bytes(), codec::encode(index));
}

pub(super) fn load(db: &DB) -> Result<SnapshotState, DbError> {
    let mut applied = (None, StoredMembership::default());
    let (mut changes, mut index) = (Vec::new(), MetadataIndex(0));
    for item in db.iterator_cf(&family(db, STATE), IteratorMode::Start) {
        let (_, value) = item?;
        match codec::decode(&value)? {
            Value::Applied(stored) => applied = applied_from(stored),
            Value::Record(stored) => match record::from_message(stored)? {
                record::StoredRecord::Change(change) => changes.push(change),
                record::StoredRecord::ImageIndex(stored) => index = stored,
            },
            _ => return Err(DecodeError::Field("state value").into()),
        }
    }
    record::check(&changes)?;
    let mut image = ClusterImage::default();
    image.replay(index, &changes);
    Ok(SnapshotState {
        last_applied: applied.0,
        membership: applied.1,
        image: Arc::new(image),
    })
}

/// Runs `work` on the blocking pool.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, DbError> + Send + 'static,
) -> Result<T, DbError> {
    match tokio::task::spawn_blocking(work).await {
        Ok(result) => result,
        Err(error) => Err(DbError::Snapshot(format!(
            "could not be written ({error}); restart the broker, and report this if it repeats"
        ))),
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotBuilder = SnapshotBuilder;
    type SnapshotData = Bytes;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        Ok((self.state.last_applied, self.state.membership.clone()))
    }

    async fn apply<S>(&mut self, entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        let (entries, responders): (Vec<_>, Vec<_>) = entries.try_collect().await?;
        for (answer, responder) in self.apply_all(entries).await?.into_iter().zip(responders) {
            if let Some(responder) = responder {
                responder.send(answer);
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        SnapshotBuilder {
            state: self.state.clone(),
            snapshots: Arc::clone(&self.snapshots),
        }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, bytes: Bytes) -> io::Result<()> {
        let snapshots = Arc::clone(&self.snapshots);
        let last_applied = meta.last_log_id.map(|id| id.index);
        let install = async {
            let state = SnapshotState::from_bytes(&bytes)?;
            self.refuse_going_back(&state)?;
            blocking(move || snapshots.replace(last_applied, &bytes)).await?;
            self.replace(&state).await?;
            Ok(state)
        };
        let give_up = |error: &DbError| self.snapshots.give_up(error.to_string());
        self.state = install.await.inspect_err(give_up)?;
        tracing::info!(index = %applied_index(&self.state), "installed a metadata snapshot");
        self.publish();
        // The replaced state may have had a schema that is removed now.
        self.ask_for_cut();
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        let snapshots = Arc::clone(&self.snapshots);
        let read = move || {
            let Some(bytes) = snapshots.read()? else {
                return Ok(None);
            };
            Ok(Some(Snapshot {
                meta: SnapshotState::meta_of(&bytes)?,
                snapshot: bytes.into(),
            }))
        };
        Ok(blocking(read).await?)
    }
}

/// Writes a snapshot of the state as it was when the builder was created.
pub(crate) struct SnapshotBuilder {
    state: SnapshotState,
    snapshots: Arc<SnapshotFile>,
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    type SnapshotData = Bytes;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let (state, snapshots) = (self.state.clone(), Arc::clone(&self.snapshots));
        let build = move || {
            let bytes = state.to_bytes();
            snapshots.replace(state.last_applied.map(|id| id.index), &bytes)?;
            Ok(Snapshot {
                meta: state.meta(),
                snapshot: bytes.into(),
            })
        };
        Ok(blocking(build).await?)
    }
}

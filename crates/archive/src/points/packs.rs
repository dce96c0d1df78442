//! Derives a point from the previous one, and empties the packs that must go.
//!
//! Live pieces are copied from pack to pack. So a partition without a leader holds up no erasure.

use std::collections::BTreeMap;
use std::sync::Arc;

use tidelog_cluster::bucket::Lag;
use tidelog_cluster::image::{ClusterImage, TopicImage};
use tidelog_types::mutant::{self, Mutant};
use tidelog_types::{ClusterId, TopicId, TopicIdPartition};

use super::claim::list_packs;
use super::history::Erasure;
use super::host::{Host, Store, is_lost, is_older};
use super::point::{PackName, Point, Row, compaction_erases};
use super::writer::PackWriter;
use crate::objects::BucketError;

/// Packs are emptied once they are this many times as large as their live pieces.
const MAX_WASTE: u64 = 4;

/// The point that a round will write.
pub(super) struct Draft {
    pub(super) point: Point,
    cluster: ClusterId,
    round: u64,
    /// The dead bytes of the packs from this round on may be erased records.
    erases_from: Option<u64>,
}

fn is_saved(topic: &TopicImage) -> bool {
    topic.is_internal || topic.configs.uses_bucket()
}

/// True if a topic's compactions take it out of the earlier points. After a restore that waits
/// until retention resumes, because the operator may still choose another point.
fn erases_history(image: &ClusterImage, topic: &TopicImage) -> bool {
    compaction_erases(topic) && !image.bucket.retention_rests
}

impl Draft {
    pub(super) const fn new(point: Point, cluster: ClusterId, round: u64) -> Self {
        Self {
            point,
            cluster,
            round,
            erases_from: None,
        }
    }

    /// Adds and removes rows to match a newer image.
    pub(super) fn set_image(&mut self, image: Arc<ClusterImage>) {
        let old = std::mem::replace(&mut self.point.image, Arc::clone(&image));
        let has_purged = old.bucket.purged_partitions != image.bucket.purged_partitions
            || old.cluster_id != image.cluster_id;
        if has_purged {
            self.empty_since(None);
        }
        let mut gone = std::mem::take(&mut self.point.rows);
        let topics = image.topics().chain(image.deleted_topics());
        for (id, _) in topics
            .filter(|topic| is_saved(topic))
            .flat_map(|topic| topic.iter())
        {
            // A topic that opts in may have had rows before.
            let was_known = old.kept_partition(id).is_some();
            let row = gone.remove(&id).unwrap_or_else(|| Row {
                lag: Some(Lag::Backlog),
                first_round: if was_known { 0 } else { self.round },
                packed_since: was_known.then_some(0),
                ..Row::default()
            });
            self.point.rows.insert(id, row);
        }
        let is_erased = |id| has_purged && !image.bucket.spared_topics.contains(&id);
        for (id, row) in gone {
            match image
                .topic(id.topic_id)
                .or_else(|| image.deleted_topic(id.topic_id))
            {
                None if is_erased(id.topic_id) => self.erase(id.topic_id, row.first_round, row.packed_since),
                None => {}
                Some(topic) if compaction_erases(topic) => {
                    self.erase(topic.id, row.first_round, row.packed_since);
                }
                // It has opted out, and no later point knows its packs.
                Some(_) => self.empty_since(row.packed_since),
            }
        }
        for before in old.topics().chain(old.deleted_topics()) {
            let is_due = match image.topic(before.id).or_else(|| image.deleted_topic(before.id)) {
                None => !is_saved(before) && is_erased(before.id),
                Some(now) => erases_history(&image, now) && !erases_history(&old, before),
            };
            if is_due {
                self.erase(before.id, 0, Some(0));
            }
        }
    }

    pub(super) fn set_row(&mut self, id: TopicIdPartition, result: Result<Row, Lag>) {
        let Some(mut row) = self.point.rows.remove(&id) else {
            return;
        };
        // A broker may also have packed records that its row does not name in the end.
        let may_have_packed = !result
            .as_ref()
            .is_ok_and(|new| new.end == row.end && new.pieces.is_empty());
        let (mut since, first_round) = (row.packed_since, row.first_round);
        let (before, is_repacked) = ((row.revision, row.archive.generation), result.is_ok());
        match result {
            Ok(new) => row = new,
            Err(lag) => row.fall_behind(lag, self.point.image.archive(id)),
        }
        let erases = self
            .point
            .topic(id.topic_id)
            .is_some_and(|topic| erases_history(&self.point.image, topic));
        if before != (row.revision, row.archive.generation) && erases {
            self.erase(id.topic_id, first_round, since);
            since = since.filter(|_| !is_repacked);
        }
        row.packed_since = since.or(may_have_packed.then_some(self.round));
        row.first_round = first_round;
        self.point.rows.insert(id, row);
    }

    /// Takes a topic's records out of the earlier points, and its dead ones out of the packs.
    fn erase(&mut self, topic: TopicId, first_round: u64, packed_since: Option<u64>) {
        self.empty_since(packed_since);
        let erasure = Erasure {
            round: self.round,
            first_round,
            packed_since,
        };
        self.point.history.erase(topic, erasure);
    }

    fn empty_since(&mut self, round: Option<u64>) {
        self.point.erasure_round = self.round;
        if !mutant::is_on(Mutant::KeepErasedPacks) {
            self.erases_from = self.erases_from.into_iter().chain(round).min();
        }
    }

    /// Drops the pieces whose packs the bucket has lost, so that the cut packs them again.
    pub(super) async fn drop_lost(&mut self, store: &impl Store) -> Result<(), BucketError> {
        let sizes = list_packs(store, &self.point).await?;
        let Point { rows, packs, .. } = &mut self.point;
        packs.retain(|name, pack| sizes.get(name) == Some(&pack.size_bytes));
        for row in rows.values_mut() {
            if let Some(index) = row
                .pieces
                .iter()
                .position(|piece| !packs.contains_key(&piece.pack))
            {
                row.lose_piece(index);
            }
        }
        Ok(())
    }

    /// Forgets the packs that no row names. Returns the live bytes of the others.
    fn live_bytes(&mut self) -> BTreeMap<PackName, u64> {
        let mut live = BTreeMap::new();
        for piece in self.point.rows.values().flat_map(|row| &row.pieces) {
            *live.entry(piece.pack).or_default() += u64::from(piece.extent.size_bytes);
        }
        self.point.packs.retain(|name, _| live.contains_key(name));
        live
    }

    /// Returns the packs to empty with their sizes, the most urgent first.
    fn choose(&mut self, host: &impl Host) -> Vec<(PackName, u64)> {
        if self.point.packs.values().any(|pack| pack.must_go) {
            self.point.erasure_round = self.round;
        }
        let (live, settings) = (self.live_bytes(), host.settings());
        let all_bytes: u64 = self.point.packs.values().map(|pack| pack.size_bytes).sum();
        let is_wasteful = all_bytes > MAX_WASTE * live.values().sum::<u64>() + settings.pack_bytes;
        let mut chosen = Vec::new();
        for (name, pack) in &mut self.point.packs {
            let has_dead = live[name] < pack.size_bytes;
            pack.must_go |= has_dead && self.erases_from.is_some_and(|round| name.round >= round);
            let is_sparse = is_wasteful && pack.size_bytes > MAX_WASTE * live[name];
            let is_stale = has_dead && is_older(host, pack.written_ms, settings.audit_interval);
            if pack.must_go || is_sparse || is_stale || name.cluster != self.cluster {
                chosen.push((*name, pack.size_bytes));
            }
        }
        chosen.sort_by_key(|(name, _)| !self.point.packs[name].must_go);
        chosen
    }

    /// Empties packs for a limited time. After an error the draft is still valid.
    pub(super) async fn empty_packs(&mut self, host: &impl Host) -> Result<(), BucketError> {
        let until = host.now() + host.settings().pack_time / 6;
        let chosen = self.choose(host);
        let mut places = BTreeMap::<_, Vec<_>>::new();
        for (id, row) in &self.point.rows {
            for (index, piece) in row.pieces.iter().enumerate() {
                places.entry(piece.pack).or_default().push((*id, index, *piece));
            }
        }
        let mut writer = PackWriter::new(host, self.cluster, self.round);
        let mut moves = Vec::new();
        for (name, size_bytes) in chosen {
            let mut pieces = places.remove(&name).unwrap_or_default();
            pieces.sort_by_key(|(_, _, piece)| piece.extent.at);
            for (id, index, piece) in pieces {
                let place = match host.store().read_piece(piece, size_bytes).await {
                    Ok(batches) => Some(writer.add(batches).await?),
                    Err(error) if is_lost(&error) => None,
                    Err(error) => return Err(error),
                };
                moves.push((id, index, place));
            }
            if host.now() >= until {
                break;
            }
        }
        self.point.packs.extend(writer.finish().await?);
        for (id, index, place) in moves {
            match (
                self.point
                    .rows
                    .get_mut(&id)
                    .filter(|row| index < row.pieces.len()),
                place,
            ) {
                (Some(row), Some(place)) => (row.pieces[index].pack, row.pieces[index].extent) = place,
                (Some(row), None) => row.lose_piece(index),
                (None, _) => {}
            }
        }
        self.live_bytes();
        Ok(())
    }
}

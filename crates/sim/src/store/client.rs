//! The traits by which the procedures of [`tidelog_archive`] use the store.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fmt::Debug;
use std::ops::Range;
use std::sync::Arc;

use futures::FutureExt as _;
use tidelog_archive::list::Walk;
use tidelog_archive::objects::{BucketError, FailureKind, Folder, Folders, ListedObject, ObjectName};
use tidelog_archive::points::{self, Notice, PackName, Piece, Point, point_object};
use tidelog_archive::segment::{Block, Footer, Footers, NewSegment, Segments};
use tidelog_cluster::bucket::PointName;
use tidelog_history::event::{Entry, Value};
use tidelog_types::archive::{Archive, Extent, SegmentName, SegmentRef};
use tidelog_types::{
    BatchInfo, BatchKind, ClusterId, LeaderEpoch, Offset, ProducerState, TopicId, TopicIdPartition,
};

use super::model::{Contents, Edit, Store, id_of};
use crate::disk::Batch;

/// A way to the store: a broker's has delays and faults, and the checker's has none.
pub(crate) trait Access {
    async fn look<T>(&self, look: impl FnOnce(&Store) -> T) -> Result<T, BucketError>;

    /// Reads a part of an object. It counts as missing if `part` returns `None`.
    async fn get<T>(
        &self,
        name: ObjectName,
        may_cache: bool,
        part: impl FnOnce(&Contents) -> Option<T>,
    ) -> Result<T, BucketError>;

    async fn edit(&self, edit: Edit) -> Result<(), BucketError>;
}

pub(crate) struct Client<A>(pub(crate) A);

fn is_in(folder: Folder, name: ObjectName) -> bool {
    match name {
        ObjectName::Segment(id, name) => {
            folder == Folder::Partition(name.cluster, id)
                || folder == Folder::Topic(name.cluster, id.topic_id)
        }
        ObjectName::Pack { cluster, .. } => folder == Folder::Packs(cluster),
        ObjectName::Point { cluster, .. } => folder == Folder::Points(cluster),
    }
}

fn footer_of(contents: &Contents) -> Option<Arc<Footer>> {
    match contents {
        Contents::Segment(footer, ..) => Some(Arc::clone(footer)),
        _ => None,
    }
}

impl<A: Access> Client<A> {
    async fn distinct<T: Ord>(&self, part: impl Fn(&ObjectName) -> Option<T>) -> Result<Vec<T>, BucketError> {
        let all: BTreeSet<_> = self
            .0
            .look(|store| store.listing.keys().filter_map(part).collect())
            .await?;
        Ok(all.into_iter().rev().collect())
    }
}

impl<A: Access> Folders for Client<A> {
    async fn list(
        &self,
        folder: Folder,
        visit: &mut (impl FnMut(ListedObject) + Send),
    ) -> Result<(), BucketError> {
        let list = |store: &Store| {
            let found = store.listing.iter().filter(|(name, _)| is_in(folder, **name));
            let size_of = |name| {
                store.contents[&name]
                    .batches()
                    .map(|batch| u64::from(batch.info.size_bytes))
                    .sum()
            };
            found
                .map(|(&name, &written_ms)| ListedObject {
                    name,
                    size_bytes: size_of(name),
                    written_ms,
                })
                .collect()
        };
        let mut listed: Vec<_> = self.0.look(list).await?;
        listed.sort_by_key(|object| id_of(object.name).0.reverse_bits());
        listed.into_iter().for_each(visit);
        Ok(())
    }

    async fn topics(&self, cluster: ClusterId) -> Result<Vec<TopicId>, BucketError> {
        self.distinct(|name| match name {
            ObjectName::Segment(id, name) if name.cluster == cluster => Some(id.topic_id),
            _ => None,
        })
        .await
    }

    async fn delete(&self, names: Vec<ObjectName>) -> Result<(), BucketError> {
        self.0.edit(Edit::Delete(names)).await
    }
}

impl<A: Access> Footers for Client<A> {
    async fn footer(&self, id: TopicIdPartition, at: SegmentRef) -> Result<Arc<Footer>, BucketError> {
        self.0
            .get(ObjectName::Segment(id, at.name), true, footer_of)
            .await
    }

    async fn fresh_footer(&self, id: TopicIdPartition, at: SegmentRef) -> Result<Arc<Footer>, BucketError> {
        self.0
            .get(ObjectName::Segment(id, at.name), false, footer_of)
            .await
    }

    async fn before(
        &self,
        id: TopicIdPartition,
        lost: SegmentName,
    ) -> Result<Option<SegmentRef>, BucketError> {
        let earlier = |name: &ObjectName| match *name {
            ObjectName::Segment(of, name)
                if (of, name.generation) == (id, lost.generation) && name.end < lost.end =>
            {
                Some(name)
            }
            _ => None,
        };
        let last = self.distinct(earlier).await?.first().copied();
        Ok(last.map(|name| SegmentRef {
            name,
            footer: Extent::default(),
        }))
    }
}

impl<A: Access> Segments for Client<A> {
    type Batch = Batch;
    type Object = Edit;

    async fn encode(
        &self,
        id: TopicIdPartition,
        mut new: NewSegment<Batch>,
    ) -> Result<(SegmentRef, Arc<Footer>, Edit), BucketError> {
        let mut at = 0;
        for (block, batches) in new.footer.blocks.iter_mut().zip(&new.batches) {
            let size_bytes = batches.iter().map(|batch| batch.info.size_bytes).sum();
            block.extent = Extent {
                at,
                size_bytes,
                crc: 0,
            };
            at += u64::from(size_bytes);
        }
        let pointer = SegmentRef {
            name: new.name,
            footer: Extent {
                at,
                ..Extent::default()
            },
        };
        let footer = Arc::new(new.footer);
        let contents = Contents::Segment(Arc::clone(&footer), new.batches, new.producers);
        Ok((
            pointer,
            footer,
            Edit::Put(ObjectName::Segment(id, new.name), contents),
        ))
    }

    async fn upload(&self, put: Edit) -> Result<(), BucketError> {
        self.0.edit(put).await
    }

    async fn producers(
        &self,
        id: TopicIdPartition,
        at: SegmentRef,
    ) -> Result<Vec<ProducerState>, BucketError> {
        let part = |contents: &Contents| match contents {
            Contents::Segment(.., producers) => Some(producers.clone()),
            _ => None,
        };
        self.0.get(ObjectName::Segment(id, at.name), false, part).await
    }

    async fn blocks(
        &self,
        id: TopicIdPartition,
        name: SegmentName,
        blocks: &[Block],
    ) -> Result<Vec<Vec<Batch>>, BucketError> {
        let part = |contents: &Contents| {
            let Contents::Segment(footer, batches, _) = contents else {
                return None;
            };
            let first = footer
                .blocks
                .iter()
                .position(|block| Some(block) == blocks.first())?;
            Some(batches[first..][..blocks.len()].to_vec())
        };
        self.0.get(ObjectName::Segment(id, name), false, part).await
    }
}

impl<A: Access> points::Store for Client<A> {
    type Batch = Batch;
    type Objects = Self;
    type Room = ();

    fn objects(&self) -> &Self {
        self
    }

    fn info(batch: &Batch) -> BatchInfo {
        batch.info
    }

    fn filler(offsets: Range<Offset>, leader_epoch: LeaderEpoch) -> Batch {
        let (base_offset, producer, kind) = (offsets.start, None, BatchKind::Plain);
        let values = vec![Value::GONE; offsets.end.distance_from(base_offset) as usize];
        Batch {
            info: BatchInfo {
                base_offset,
                last_offset: offsets.end - 1,
                leader_epoch,
                max_timestamp_ms: 0,
                size_bytes: 100,
                producer,
                kind,
            },
            entry: Arc::new(Entry {
                base_offset,
                leader_epoch,
                values,
                producer,
                kind,
            }),
            records: None,
            append_ms: 0,
            ids: None,
            topic: None,
        }
    }

    fn checksum(_: &[Batch]) -> u32 {
        0
    }

    async fn reserve(&self, _: u64) {}

    async fn write_pack(&self, name: PackName, pieces: Vec<(Extent, Vec<Batch>)>) -> Result<(), BucketError> {
        self.0
            .edit(Edit::Put(name.object(), Contents::Pack(pieces)))
            .await
    }

    async fn copy_pack(&self, from: PackName, to: PackName, kept: &[Extent]) -> Result<(), BucketError> {
        let part = |contents: &Contents| match contents {
            Contents::Pack(pieces) => Some(
                pieces
                    .iter()
                    .filter(|(extent, _)| kept.contains(extent))
                    .cloned()
                    .collect(),
            ),
            _ => None,
        };
        self.write_pack(to, self.0.get(from.object(), false, part).await?)
            .await
    }

    async fn read_piece(&self, piece: Piece, _: u64) -> Result<Vec<Batch>, BucketError> {
        let part = |contents: &Contents| {
            let Contents::Pack(pieces) = contents else {
                return None;
            };
            pieces
                .iter()
                .find(|(extent, _)| *extent == piece.extent)
                .map(|(_, batches)| batches.clone())
        };
        self.0.get(piece.pack.object(), true, part).await
    }

    async fn write_point(&self, name: PointName, point: Arc<Point>) -> Result<(), BucketError> {
        self.0
            .edit(Edit::Put(point_object(name), Contents::Point(point)))
            .await
    }

    async fn read_point(&self, name: PointName) -> Result<Arc<Point>, BucketError> {
        let part = |contents: &Contents| match contents {
            Contents::Point(point) => Some(Arc::clone(point)),
            _ => None,
        };
        self.0.get(point_object(name), false, part).await
    }

    async fn write_notice(&self, name: PointName, notice: Notice) -> Result<(), BucketError> {
        self.0
            .edit(Edit::Put(point_object(name), Contents::Notice(notice)))
            .await
    }

    async fn read_notice(&self, name: PointName) -> Result<Notice, BucketError> {
        let part = |contents: &Contents| match contents {
            Contents::Notice(notice) => Some(*notice),
            _ => None,
        };
        self.0.get(point_object(name), false, part).await
    }

    async fn clusters(&self) -> Result<Vec<ClusterId>, BucketError> {
        self.distinct(|name| match name {
            ObjectName::Point { cluster, .. } => Some(*cluster),
            _ => None,
        })
        .await
    }
}

/// Answers at once, and also reads deleted objects. The checker knows which ones exist.
pub(crate) type Direct<'a> = Client<RefCell<&'a mut Store>>;

impl<'a> Direct<'a> {
    pub(crate) const fn of(store: &'a mut Store) -> Self {
        Self(RefCell::new(store))
    }

    /// Returns an archive's live segments, oldest first.
    pub(super) fn segments(
        &self,
        id: TopicIdPartition,
        archive: &Archive,
    ) -> Vec<(SegmentName, Arc<Footer>)> {
        let mut walk = Walk::new(id, archive, archive.start);
        std::iter::from_fn(|| at_once(walk.next(self)))
            .map(|at| (at.name, at_once(self.footer(id, at))))
            .collect()
    }
}

/// Runs a procedure on a [`Direct`].
pub(crate) fn at_once<T, E: Debug>(procedure: impl Future<Output = Result<T, E>>) -> T {
    let result = procedure.now_or_never().expect("direct access does not wait");
    result.expect("no pointer names an object that was never written")
}

impl Access for RefCell<&mut Store> {
    async fn look<T>(&self, look: impl FnOnce(&Store) -> T) -> Result<T, BucketError> {
        Ok(look(&self.borrow()))
    }

    async fn get<T>(
        &self,
        name: ObjectName,
        _: bool,
        part: impl FnOnce(&Contents) -> Option<T>,
    ) -> Result<T, BucketError> {
        self.borrow()
            .contents
            .get(&name)
            .and_then(part)
            .ok_or_else(|| BucketError::new(FailureKind::Missing, format!("{name:?}")))
    }

    async fn edit(&self, edit: Edit) -> Result<(), BucketError> {
        self.borrow_mut().apply(edit, 0);
        Ok(())
    }
}

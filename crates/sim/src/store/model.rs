//! The objects of the store, and the course of a request.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tidelog_archive::objects::{FailureKind, ObjectName};
use tidelog_archive::points::{Notice, Point};
use tidelog_archive::segment::Footer;
use tidelog_cluster::bucket::PointName;
use tidelog_history::bucket_event::ObjectId;
use tidelog_types::archive::Extent;
use tidelog_types::{BrokerId, ProducerState, TopicId};

use crate::disk::Batch;
use crate::random::Random;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

/// A topic's segment, or its piece in a pack.
pub(super) type Part = (TopicId, ObjectName, Option<Extent>);

#[derive(Debug, Default)]
pub(crate) struct Store {
    /// The existing objects, each with the time of its upload.
    pub(crate) listing: BTreeMap<ObjectName, i64>,
    /// All objects that ever existed. Only the checker reads deleted ones.
    pub(crate) contents: BTreeMap<ObjectName, Contents>,
    /// The fault, the only broker that meets it, and its end.
    pub(crate) outage: Option<(Outage, Option<BrokerId>, Duration)>,
    /// The newest point that the cluster itself wrote.
    pub(crate) newest: Option<ObjectName>,
    /// The time at which the operator claims the folder back from another cluster.
    pub(crate) claim_at: Option<Duration>,
    /// True once the operator has shortened the history, at the end of a run.
    pub(crate) has_short_history: bool,
    /// The purged topics that asked for erasure.
    pub(crate) erased_topics: BTreeSet<TopicId>,
    /// The parts of each kept point that were not yet found lacking.
    pub(super) promises: BTreeMap<PointName, Vec<Part>>,
}

#[derive(Debug, Clone)]
pub(crate) enum Contents {
    /// The footer, the batches of each block, and the producers.
    Segment(Arc<Footer>, Vec<Vec<Batch>>, Vec<ProducerState>),
    Pack(Vec<(Extent, Vec<Batch>)>),
    Point(Arc<Point>),
    Notice(Notice),
}

#[derive(Debug)]
pub(crate) enum Edit {
    Put(ObjectName, Contents),
    Delete(Vec<ObjectName>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outage {
    Slow,
    /// Requests time out. Half of the edits still land, even seconds later.
    Hanging,
    Refusing,
    /// Only the uploads of segments are refused, so points go on with old generations.
    RefusingSegments,
    Full,
    /// A third of the requests lose their responses. They take effect at once or later.
    Lossy,
}

/// The course of one request.
pub(crate) struct Course {
    /// Time until it takes effect, if it ever does.
    pub(crate) effect: Option<Duration>,
    /// Time until the response.
    pub(crate) took: Duration,
    pub(crate) failure: Option<FailureKind>,
}

/// A run draws no number of a name twice. Notices have none, and no check needs them.
pub(crate) const fn id_of(name: ObjectName) -> ObjectId {
    ObjectId(match name {
        ObjectName::Segment(_, name) => name.random,
        ObjectName::Pack { random, edition, .. } => random ^ (edition << 40),
        ObjectName::Point { random, .. } => random,
    })
}

impl Store {
    pub(crate) fn apply(&mut self, edit: Edit, now_ms: i64) {
        match edit {
            Edit::Put(name, contents) => {
                self.listing.insert(name, now_ms);
                self.contents.insert(name, contents);
            }
            Edit::Delete(names) => {
                for name in names {
                    self.listing.remove(&name);
                }
            }
        }
    }

    pub(crate) fn draw_course(
        &self,
        broker: BrokerId,
        written: Option<ObjectName>,
        now: Duration,
        random: &mut Random,
    ) -> Course {
        let outage = self
            .outage
            .filter(|(_, only, until)| now < *until && only.is_none_or(|only| only == broker))
            .map(|(outage, ..)| outage);
        let (low, high) = if outage == Some(Outage::Slow) || random.per_mille(5) {
            (5, 300)
        } else {
            (0, 4)
        };
        let effect = random.millis(low, high);
        let took = effect + random.millis(low, high);
        let (effect, took, failure) = match outage {
            Some(Outage::Hanging) => (
                random.per_mille(500).then(|| random.millis(0, 10_000)),
                REQUEST_TIMEOUT,
                Some(FailureKind::Timeout),
            ),
            Some(Outage::Refusing) => (None, took, Some(FailureKind::Forbidden)),
            Some(Outage::RefusingSegments) if matches!(written, Some(ObjectName::Segment(..))) => {
                (None, took, Some(FailureKind::Forbidden))
            }
            Some(Outage::Full) if written.is_some() => (None, took, Some(FailureKind::Full)),
            Some(Outage::Lossy) if random.per_mille(333) => {
                let late = random.millis(0, 5000);
                (random.pick(&[effect, late]), took, Some(FailureKind::Unavailable))
            }
            _ => (Some(effect), took, None),
        };
        Course {
            effect,
            took,
            failure,
        }
    }
}

impl Contents {
    pub(crate) fn batches(&self) -> impl Iterator<Item = &Batch> {
        let (blocks, pieces): (&[_], &[_]) = match self {
            Self::Segment(_, blocks, _) => (blocks, &[]),
            Self::Pack(pieces) => (&[], pieces),
            Self::Point(_) | Self::Notice(_) => (&[], &[]),
        };
        blocks
            .iter()
            .chain(pieces.iter().map(|(_, batches)| batches))
            .flatten()
    }
}

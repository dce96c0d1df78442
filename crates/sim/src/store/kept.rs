//! Finds what the points of the history lack, compared with the time of their writing (B6).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tidelog_archive::objects::ObjectName;
use tidelog_archive::points::{PackName, Point, history, point_object};
use tidelog_history::bucket_event::BucketEvent;

use super::client::{Direct, at_once};
use super::model::{Contents, Part, Store, id_of};
use super::restore::{copy_of, needed_by_row};

fn point_of(store: &Store, name: ObjectName) -> Option<Arc<Point>> {
    match store.contents.get(&name)? {
        Contents::Point(point) => Some(Arc::clone(point)),
        _ => None,
    }
}

fn parts_of(store: &mut Store, point: &Point) -> Vec<Part> {
    let (store, mut parts) = (Direct::of(store), Vec::new());
    for (&id, row) in point.rows.iter().filter(|(_, row)| row.start < row.end) {
        let needed = needed_by_row(&store, id, row).into_iter();
        parts.extend(needed.map(|(name, extent)| (id.topic_id, name, extent)));
    }
    parts
}

/// Returns the newest edition of each existing pack.
fn editions(store: &Store) -> BTreeMap<ObjectName, ObjectName> {
    let packs = store.listing.keys().filter_map(|name| PackName::of(*name));
    packs
        .map(|pack| (pack.original().object(), pack.object()))
        .collect()
}

/// Returns the points that the newest one keeps, and the objects that stay for them. Those include
/// the orphans among their segments, which only an audit of an old generation could tell apart.
pub(crate) fn needed_by_history(store: &Store) -> BTreeSet<ObjectName> {
    let (editions, mut needed) = (editions(store), BTreeSet::new());
    let Some(newest) = store.newest.and_then(|name| point_of(store, name)) else {
        return needed;
    };
    for name in newest.history.points.iter().map(|kept| kept.name) {
        needed.insert(point_object(name));
        let Some(point) = point_of(store, point_object(name)) else {
            continue;
        };
        needed.extend(point.packs.keys().filter_map(|pack| editions.get(&pack.object())));
        needed.extend(store.listing.keys().filter(|object| {
            let ObjectName::Segment(id, segment) = object else {
                return false;
            };
            // The folder of a topic that has left goes as a whole.
            let has_left = !newest.rows.contains_key(id);
            let row = point
                .rows
                .get(id)
                .filter(|_| !newest.history.has_erased(id.topic_id, name));
            let mut archives = row
                .into_iter()
                .flat_map(|row| row.cover.into_iter().chain([row.archive]));
            archives.any(|one| {
                has_left
                    || (one.generation == segment.generation
                        && one.start < segment.end
                        && segment.end <= one.end)
            })
        }));
    }
    needed
}

/// Returns an event for each part that a kept point has lost since the last call.
pub(super) fn find_losses(store: &mut Store) -> Vec<BucketEvent> {
    let Some(newest) = store.newest.and_then(|name| point_of(store, name)) else {
        return Vec::new();
    };
    let (editions, mut earlier) = (editions(store), std::mem::take(&mut store.promises));
    let mut events = Vec::new();
    for name in newest.history.points.iter().map(|kept| kept.name) {
        let (round, own) = (name.round, point_object(name));
        let mut parts = earlier
            .remove(&name)
            .unwrap_or_else(|| point_of(store, own).map_or_else(Vec::new, |point| parts_of(store, &point)));
        if !store.listing.contains_key(&own) && !std::mem::take(&mut parts).is_empty() {
            events.push(BucketEvent::KeptLacks(round, vec![id_of(own)]));
        }
        let mut erased = BTreeSet::new();
        parts.retain(|&(topic, object, extent)| {
            if newest.history.has_erased(topic, name) {
                erased.insert(topic);
                return false;
            }
            let current = *editions.get(&object).unwrap_or(&object);
            let is_there = store.listing.contains_key(&current)
                && match &store.contents[&current] {
                    Contents::Pack(pieces) => pieces.iter().any(|(at, _)| Some(*at) == extent),
                    _ => true,
                };
            events.extend(
                (!is_there).then(|| BucketEvent::KeptLacks(round, vec![id_of(object), id_of(current)])),
            );
            is_there
        });
        events.extend(
            erased
                .into_iter()
                .map(|topic| BucketEvent::KeptWithout(round, topic)),
        );
        store.promises.insert(name, parts);
    }
    events
}

/// Restores one kept point as an operator would, and as it was written. Different rounds take
/// different points.
pub(super) fn restore_one(store: &mut Store, round: u64, newest: &Point) -> Option<BucketEvent> {
    let all = &newest.history.points;
    let name = all.get(round as usize % all.len().max(1))?.name;
    let (written, left) = (
        point_of(store, point_object(name))?,
        store.promises.get(&name)?.len(),
    );
    let mut parts = parts_of(store, &written);
    parts.retain(|(topic, ..)| !newest.history.has_erased(*topic, name));
    if parts.len() != left {
        // `find_losses` has reported that.
        return None;
    }
    let store = Direct::of(store);
    let opened = at_once(history::open(&store, &newest.history, name));
    let ids = written
        .rows
        .keys()
        .filter(|id| !opened.erased.contains(&id.topic_id));
    let differing = ids.filter(|id| copy_of(&store, &opened.point, **id) != copy_of(&store, &written, **id));
    Some(BucketEvent::KeptRestored(
        name.round,
        differing.copied().collect(),
    ))
}

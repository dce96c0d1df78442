//! Chooses the point to restore, and stops the cluster that wrote it (R38).
//!
//! Brokers may restore one by one. The first leaves a notice, which names the point for the others.

use std::sync::Arc;

use tidelog_cluster::bucket::{BucketImage, PointName};
use tidelog_cluster::level::SIXTH;
use tidelog_cluster::{Change, ClusterImage};
use tidelog_types::ClusterId;

use super::claim::{names, notice_after};
use super::history::{self, OpenPoint};
use super::host::Store;
use super::point::{Notice, Point};
use crate::objects::BucketError;

/// A living cluster stops at the first notice, so it can overtake a restore only once.
const MAX_TAKEOVERS: usize = 3;

/// The operator's choice. By default, it is the newest point of the only live cluster.
#[derive(Debug, Clone, Copy, Default)]
pub struct Query {
    pub cluster: Option<ClusterId>,
    /// Makes the restore a drill. Drills with the same number and point form one cluster.
    pub trial: Option<u64>,
    /// Takes the last point up to this time, in milliseconds since 1970.
    pub at_ms: Option<i64>,
}

/// A point, and the cluster that it becomes.
#[derive(Debug, Clone)]
pub struct Source {
    pub chosen: OpenPoint,
    /// The lost cluster's last point. It has the history.
    pub latest: (PointName, Arc<Point>),
    pub successor: ClusterId,
    /// The notice that [`take_over`] writes. A drill has none.
    pub notice: Option<PointName>,
    /// True if the notice exists.
    pub is_taken: bool,
    at_ms: Option<i64>,
}

impl Source {
    pub const fn cluster(&self) -> ClusterId {
        self.latest.0.cluster
    }

    /// Gives a recovered image the folders of the lost cluster.
    pub fn bequeath(&self, recovered: &mut ClusterImage) {
        inherit(
            recovered,
            &self.latest.1.image,
            self.notice,
            Some(self.chosen.name),
        );
    }
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FindError {
    #[error(transparent)]
    Bucket(#[from] BucketError),
    #[error("the bucket has no such restore point; check its URL, including the prefix")]
    NoPoint,
    #[error("the history has no restore point of that time or earlier; `tidelog bucket points` lists them")]
    TooEarly,
    #[error("the bucket has restore points of several clusters ({}); choose one", joined(.0))]
    Several(Vec<ClusterId>),
    #[error("cluster {cluster} was already recovered as cluster {successor}; restore that one")]
    Superseded {
        cluster: ClusterId,
        successor: ClusterId,
    },
    #[error("cluster {0} keeps writing restore points; stop its brokers, then retry")]
    StillRunning(ClusterId),
}

fn joined(clusters: &[ClusterId]) -> String {
    clusters
        .iter()
        .map(ToString::to_string)
        .collect::<Vec<_>>()
        .join(", ")
}

/// Returns the point to restore. It writes nothing.
pub async fn find(store: &impl Store, query: Query) -> Result<Source, FindError> {
    let cluster = match query.cluster {
        Some(cluster) => cluster,
        None => live_cluster(store).await?,
    };
    let all = names(store, cluster).await?;
    let newest = *all.last().ok_or(FindError::NoPoint)?;
    let mut taken = None;
    if newest.is_notice() && query.trial.is_none() {
        let Notice { successor, point } = store.read_notice(newest).await?;
        if has_superseded(store, successor, cluster).await? {
            return Err(FindError::Superseded { cluster, successor });
        }
        taken = point.map(|point| (point, successor));
    }
    let last = last_point(&all).ok_or(FindError::NoPoint)?;
    let latest = store.read_point(last).await?;
    let kept = history::kept(store, last, &latest).await?;
    taken.take_if(|(point, _)| !all.contains(point) && kept.iter().all(|one| one.name != *point));
    let name = match query.at_ms {
        Some(at_ms) => history::at(&kept, at_ms).ok_or(FindError::TooEarly)?.name,
        None => taken.map_or(last, |(point, _)| point),
    };
    // An operator may choose again, until the successor has begun.
    taken.take_if(|(point, _)| *point != name);
    let notice = if taken.is_some() {
        newest
    } else {
        notice_after(newest)
    };
    Ok(Source {
        chosen: history::open(store, &latest.history, name).await?,
        latest: (last, latest),
        successor: taken.map_or_else(
            || successor_of(last, name, query.trial),
            |(_, successor)| successor,
        ),
        notice: query.trial.is_none().then_some(notice),
        is_taken: taken.is_some(),
        at_ms: query.at_ms,
    })
}

/// Returns the only cluster that is neither a drill nor superseded.
async fn live_cluster(store: &impl Store) -> Result<ClusterId, FindError> {
    let mut live = Vec::new();
    for cluster in store.clusters().await? {
        let all = names(store, cluster).await?;
        let Some((newest, last)) = all.last().copied().zip(last_point(&all)) else {
            continue;
        };
        let is_superseded = newest.is_notice()
            && has_superseded(store, store.read_notice(newest).await?.successor, cluster).await?;
        if !is_superseded && !store.read_point(last).await?.image.bucket.is_trial {
            live.push(cluster);
        }
    }
    live.sort_unstable();
    match live[..] {
        [] => Err(FindError::NoPoint),
        [only] => Ok(only),
        _ => Err(FindError::Several(live)),
    }
}

/// Returns the newest point or notice in a cluster's folder.
pub async fn newest_name(store: &impl Store, cluster: ClusterId) -> Result<Option<PointName>, BucketError> {
    Ok(names(store, cluster).await?.pop())
}

/// True if the successor has begun. From a claim until the claimant's next point, two notices name
/// each other's clusters, and both stay restorable.
async fn has_superseded(
    store: &impl Store,
    successor: ClusterId,
    cluster: ClusterId,
) -> Result<bool, BucketError> {
    Ok(match names(store, successor).await?.pop() {
        Some(newest) if newest.is_notice() => store.read_notice(newest).await?.successor != cluster,
        newest => newest.is_some(),
    })
}

/// Stops the old cluster, unless this is a drill. Restore the returned source: it has a newer point
/// if that cluster was still running. Repeating the call changes nothing.
pub async fn take_over(store: &impl Store, mut source: Source) -> Result<Source, FindError> {
    let cluster = source.cluster();
    if source.notice.is_none() {
        return Ok(source);
    }
    let query = Query {
        cluster: Some(cluster),
        trial: None,
        at_ms: source.at_ms,
    };
    for _ in 0..MAX_TAKEOVERS {
        source = find(store, query).await?;
        let Some(name) = source.notice.filter(|_| !source.is_taken) else {
            return Ok(source);
        };
        let last = source.latest.0;
        if let Err(error) = store
            .write_notice(name, notice_of(last, source.chosen.name))
            .await
        {
            // Some stores refuse a write while another broker writes the same notice.
            if newest_name(store, cluster).await? < Some(name) {
                return Err(error.into());
            }
        }
        // The old cluster may have completed another point meanwhile.
        let all = names(store, cluster).await?;
        if let Some(newer) = last_point(&all).filter(|newer| *newer > last && query.at_ms.is_none()) {
            let next = PointName {
                round: name.round.saturating_add(newer.round - last.round),
                ..name
            };
            store.write_notice(next, notice_of(newer, newer)).await?;
        }
    }
    Err(FindError::StillRunning(cluster))
}

/// Stops a cluster that is recovered from its data directories. Returns the notice for [`inherit`].
pub async fn supersede(
    store: &impl Store,
    cluster: ClusterId,
    successor: ClusterId,
) -> Result<PointName, FindError> {
    let newest = names(store, cluster).await?.pop().ok_or(FindError::NoPoint)?;
    if newest.is_notice() {
        let earlier = store.read_notice(newest).await?.successor;
        if earlier == successor {
            return Ok(newest);
        }
        if has_superseded(store, earlier, cluster).await? {
            return Err(FindError::Superseded {
                cluster,
                successor: earlier,
            });
        }
    }
    let name = notice_after(newest);
    store
        .write_notice(
            name,
            Notice {
                successor,
                point: None,
            },
        )
        .await?;
    Ok(name)
}

/// Gives a recovered image the folders of the `old` one. Without a notice it becomes a drill, which
/// deletes in none of them. `origin` is the restored point.
pub fn inherit(
    recovered: &mut ClusterImage,
    old: &ClusterImage,
    notice: Option<PointName>,
    origin: Option<PointName>,
) {
    let mut bucket = BucketImage::clone(&recovered.bucket);
    match notice {
        Some(notice) => {
            bucket.notices = old.bucket.notices.iter().copied().chain([notice]).collect();
            // Its rounds follow all of the old cluster's, also if it has gone back.
            (bucket.origin, bucket.round) = (origin, bucket.round.max(notice.round));
        }
        None => bucket.is_trial = true,
    }
    bucket.retention_rests = recovered.feature_level >= SIXTH;
    recovered.replay(recovered.index, &[Change::Bucket(Arc::new(bucket))]);
}

fn last_point(names: &[PointName]) -> Option<PointName> {
    names.iter().copied().rfind(|name| !name.is_notice())
}

fn notice_of(last: PointName, chosen: PointName) -> Notice {
    Notice {
        successor: successor_of(last, chosen, None),
        point: Some(chosen),
    }
}

/// Derives the new cluster's id, so that brokers which restore at once agree on it.
fn successor_of(last: PointName, chosen: PointName, trial: Option<u64>) -> ClusterId {
    const ODD: u128 = 0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835;
    let mut parts = vec![
        last.round,
        last.random,
        trial.unwrap_or(0),
        u64::from(trial.is_some()),
    ];
    parts.extend((chosen != last).then_some(chosen.random));
    let id = parts
        .into_iter()
        .fold(u128::from_be_bytes(*last.cluster.as_bytes()), |id, part| {
            (id ^ u128::from(part)).wrapping_mul(ODD).rotate_left(64)
        });
    ClusterId::from_slice(&id.to_be_bytes()).expect("128 bits are 16 bytes")
}

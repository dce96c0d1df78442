//! Chooses the point to restore, and stops the cluster that wrote it (R38).
//!
//! Brokers may restore one by one. The first leaves a notice, which names the point for the others.

use std::collections::BTreeMap;
use std::sync::Arc;

use tidelog_cluster::bucket::{BucketImage, PointName};
use tidelog_cluster::{Change, ClusterImage};
use tidelog_types::ClusterId;

use super::claim::{names, notice_after};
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
    /// The round of an earlier point, for the brokers of a drill beside a running cluster.
    pub round: Option<u64>,
}

/// A point, and the cluster that it becomes.
#[derive(Debug, Clone)]
pub struct Source {
    pub name: PointName,
    pub point: Arc<Point>,
    pub successor: ClusterId,
    /// The notice that [`take_over`] writes. A drill has none.
    pub notice: Option<PointName>,
    /// True if the notice exists.
    pub is_taken: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FindError {
    #[error(transparent)]
    Bucket(#[from] BucketError),
    #[error("the bucket has no such restore point; check its URL, including the prefix")]
    NoPoint,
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
    if let Some(cluster) = query.cluster {
        return find_in(store, cluster, query).await;
    }
    let mut live = BTreeMap::new();
    for cluster in store.clusters().await? {
        match find_in(store, cluster, query).await {
            Ok(source) if !source.point.image.bucket.is_trial => live.extend([(cluster, source)]),
            Ok(_) | Err(FindError::NoPoint | FindError::Superseded { .. }) => {}
            Err(error) => return Err(error),
        }
    }
    if live.len() > 1 {
        return Err(FindError::Several(live.into_keys().collect()));
    }
    live.into_values().next().ok_or(FindError::NoPoint)
}

async fn find_in(store: &impl Store, cluster: ClusterId, query: Query) -> Result<Source, FindError> {
    let all = names(store, cluster).await?;
    let newest = *all.last().ok_or(FindError::NoPoint)?;
    let mut taken = None;
    if newest.is_notice() {
        let Notice { successor, point } = store.read_notice(newest).await?;
        if has_superseded(store, successor, cluster).await? {
            return Err(FindError::Superseded { cluster, successor });
        }
        taken = point.filter(|point| all.contains(point));
    }
    let name = match query.trial.and(query.round) {
        Some(round) => all
            .iter()
            .copied()
            .rfind(|name| name.round == round && !name.is_notice()),
        None => taken.or_else(|| last_point(&all)),
    };
    let name = name.ok_or(FindError::NoPoint)?;
    let notice = if taken.is_some() {
        newest
    } else {
        notice_after(newest)
    };
    Ok(Source {
        name,
        point: store.read_point(name).await?,
        successor: successor_of(name, query.trial),
        notice: query.trial.is_none().then_some(notice),
        is_taken: query.trial.is_none() && taken.is_some(),
    })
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
    let cluster = source.name.cluster;
    if source.notice.is_none() {
        return Ok(source);
    }
    let query = Query {
        cluster: Some(cluster),
        ..Query::default()
    };
    for _ in 0..MAX_TAKEOVERS {
        source = find_in(store, cluster, query).await?;
        let Some(name) = source.notice.filter(|_| !source.is_taken) else {
            return Ok(source);
        };
        store.write_notice(name, notice_of(source.name)).await?;
        // A sweep by a point from before the notice may be deleting the chosen one's objects.
        let all = names(store, cluster).await?;
        if let Some(newer) = last_point(&all).filter(|last| *last > source.name) {
            let next = PointName {
                round: name.round.saturating_add(newer.round - source.name.round),
                ..name
            };
            store.write_notice(next, notice_of(newer)).await?;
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
            bucket.origin = origin;
        }
        None => bucket.is_trial = true,
    }
    recovered.replay(recovered.index, &[Change::Bucket(Arc::new(bucket))]);
}

fn last_point(names: &[PointName]) -> Option<PointName> {
    names.iter().copied().rfind(|name| !name.is_notice())
}

fn notice_of(point: PointName) -> Notice {
    Notice {
        successor: successor_of(point, None),
        point: Some(point),
    }
}

/// Derives the new cluster's id, so that brokers which restore at once agree on it.
fn successor_of(point: PointName, trial: Option<u64>) -> ClusterId {
    const ODD: u128 = 0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835;
    let parts = [
        point.round,
        point.random,
        trial.unwrap_or(0),
        u64::from(trial.is_some()),
    ];
    let id = parts
        .into_iter()
        .fold(u128::from_be_bytes(*point.cluster.as_bytes()), |id, part| {
            (id ^ u128::from(part)).wrapping_mul(ODD).rotate_left(64)
        });
    ClusterId::from_slice(&id.to_be_bytes()).expect("128 bits are 16 bytes")
}

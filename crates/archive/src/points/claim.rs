//! A cluster uses a folder only while the newest name there is its own (R38).

use std::collections::{BTreeMap, BTreeSet};

use tidelog_cluster::bucket::{BucketCommand, PointName, Stop};
use tidelog_types::ClusterId;

use super::host::{Host, RoundError, Store, cluster_of, is_lost};
use super::point::{Notice, PackName, Point};
use crate::objects::{BucketError, Folder, Folders as _, ListedObject, ObjectName};

/// A notice is this many rounds ahead, so that it stays newer than a point that is under way.
const NOTICE_JUMP: u64 = 1 << 32;
/// Maximum number of recoveries through which a claim looks for the running cluster.
const MAX_SUCCESSORS: usize = 16;

/// Lists a folder, in the order of its names.
pub(super) async fn list(store: &impl Store, folder: Folder) -> Result<Vec<ListedObject>, BucketError> {
    let mut all = Vec::new();
    store
        .objects()
        .list(folder, &mut |object| all.push(object))
        .await?;
    all.sort_unstable_by_key(|object| object.name);
    Ok(all)
}

/// Lists the folders in which a point has packs. Returns the size of each pack there, in bytes.
pub(super) async fn list_packs(
    store: &impl Store,
    point: &Point,
) -> Result<BTreeMap<PackName, u64>, BucketError> {
    let clusters: BTreeSet<_> = point.packs.keys().map(|pack| pack.cluster).collect();
    let mut sizes = BTreeMap::new();
    for cluster in clusters {
        for object in list(store, Folder::Packs(cluster)).await? {
            sizes.extend(PackName::of(object.name).map(|pack| (pack, object.size_bytes)));
        }
    }
    Ok(sizes)
}

/// Returns a cluster's points and notices, oldest first.
pub(super) async fn names(store: &impl Store, cluster: ClusterId) -> Result<Vec<PointName>, BucketError> {
    let listed = list(store, Folder::Points(cluster)).await?;
    let names = listed.into_iter().filter_map(|object| match object.name {
        ObjectName::Point {
            cluster,
            round,
            random,
        } => Some(PointName {
            cluster,
            round,
            random,
        }),
        _ => None,
    });
    Ok(names.collect())
}

/// Returns the newest name in this cluster's folder, if the cluster may use that folder.
pub(super) async fn check(host: &impl Host) -> Result<Option<PointName>, RoundError> {
    let before = host.image();
    let newest = names(host.store(), cluster_of(&before)?).await?.pop();
    // A round may have ended during the listing.
    before
        .bucket
        .check(newest)
        .or_else(|_| host.image().bucket.check(newest))?;
    // A recovered cluster's folder is empty in any bucket, so its notice must show the right one.
    if let (None, Some(notice)) = (newest, before.bucket.notices.last()) {
        let earlier = names(host.store(), notice.cluster).await?;
        if earlier.iter().any(|name| name > notice && !name.is_notice()) {
            return Err(Stop::Successor.into());
        }
        // A second recovery has chosen another point before this cluster began.
        if let Some(&later) = earlier.last().filter(|name| *name > notice)
            && Some(host.store().read_notice(later).await?.successor) != before.cluster_id
        {
            return Err(Stop::Successor.into());
        }
        if !earlier.contains(notice) {
            return Err(Stop::PointMissing.into());
        }
    }
    Ok(newest)
}

pub(super) const fn notice_after(newest: PointName) -> PointName {
    PointName {
        cluster: newest.cluster,
        round: newest.round.saturating_add(NOTICE_JUMP),
        random: 0,
    }
}

/// Returns this cluster's notices that are still the newest names of their folders.
async fn valid_notices(host: &impl Host) -> Result<Vec<PointName>, BucketError> {
    let mut valid = Vec::new();
    for notice in host.image().bucket.notices.clone() {
        if names(host.store(), notice.cluster).await?.pop() == Some(notice) {
            valid.push(notice);
        }
    }
    Ok(valid)
}

/// Returns the clusters in whose folders this one may delete.
pub(super) async fn own_folders(host: &impl Host) -> Result<Vec<ClusterId>, RoundError> {
    check(host).await?;
    let earlier = valid_notices(host)
        .await?
        .into_iter()
        .map(|notice| notice.cluster);
    Ok(earlier.chain(host.image().cluster_id).collect())
}

/// Returns the command that ends a stop, or `None` if the cluster has not stopped. The cluster that
/// took this one's objects is stopped first, because each would delete what the other needs.
pub async fn claim(host: &impl Host) -> Result<Option<BucketCommand>, RoundError> {
    match check(host).await {
        // One broker with a wrong URL must not change the cluster's state.
        _ if host.image().bucket.stop.is_none() => return Ok(None),
        Ok(_) => return Ok(None),
        Err(RoundError::Stop(_)) => {}
        Err(error) => return Err(error),
    }
    let own = cluster_of(&host.image())?;
    let newest = names(host.store(), own).await?.pop();
    let first = match (newest, host.image().bucket.notices.last().copied()) {
        (None, Some(notice)) => names(host.store(), notice.cluster).await?.pop(),
        _ => newest,
    };
    let stopped = stop_successor(host.store(), own, first).await?;
    let mut notices = valid_notices(host).await?;
    notices.extend(stopped);
    Ok(Some(BucketCommand::Claim { newest, notices }))
}

/// Follows the notices from a folder's `newest` name, and leaves one in the folder of the cluster
/// that they lead to. Returns that notice.
async fn stop_successor(
    store: &impl Store,
    own: ClusterId,
    newest: Option<PointName>,
) -> Result<Option<PointName>, BucketError> {
    let Some(mut name) = newest.filter(|name| name.is_notice()) else {
        return Ok(None);
    };
    for _ in 0..MAX_SUCCESSORS {
        let successor = match store.read_notice(name).await {
            Err(error) if is_lost(&error) => break,
            notice => notice?.successor,
        };
        if successor == own {
            return Ok(Some(name));
        }
        let Some(newest) = names(store, successor).await?.pop() else {
            break;
        };
        name = newest;
        if !name.is_notice() {
            let notice = Notice {
                successor: own,
                point: None,
            };
            store.write_notice(notice_after(name), notice).await?;
            return Ok(Some(notice_after(name)));
        }
    }
    Ok(None)
}

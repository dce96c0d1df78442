//! A cluster uses a folder only while the newest name there is its own (R38).

use tidelog_cluster::bucket::{BucketCommand, PointName, Stop};
use tidelog_types::ClusterId;

use super::host::{Host, RoundError, Store, cluster_of};
use crate::objects::{BucketError, Folder, Folders as _, ListedObject, ObjectName};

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
    if let (None, Some(notice)) = (newest, before.bucket.notices.last())
        && !names(host.store(), notice.cluster).await?.contains(notice)
    {
        return Err(Stop::PointMissing.into());
    }
    Ok(newest)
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

/// Returns the command that ends a stop, or `None` if the cluster has not stopped.
pub async fn claim(host: &impl Host) -> Result<Option<BucketCommand>, RoundError> {
    match check(host).await {
        // One broker with a wrong URL must not change the cluster's state.
        _ if host.image().bucket.stop.is_none() => Ok(None),
        Ok(_) => Ok(None),
        Err(RoundError::Stop(_)) => Ok(Some(BucketCommand::Claim {
            newest: names(host.store(), cluster_of(&host.image())?).await?.pop(),
            notices: valid_notices(host).await?,
        })),
        Err(error) => Err(error),
    }
}

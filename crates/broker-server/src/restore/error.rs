//! The errors of a restore.

use std::path::PathBuf;

use tidelog_archive::objects::BucketError;
use tidelog_archive::points::find::FindError;
use tidelog_log::StoreError;
use tidelog_metadata::DbError;
use tidelog_storage::OpenError;
use tidelog_types::{BrokerId, ClusterId};

use crate::config::ConfigError;

#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error(transparent)]
    Find(#[from] FindError),
    #[error(transparent)]
    Bucket(#[from] BucketError),
    #[error("the lost cluster had no broker {0}; start that one on an empty directory")]
    UnknownBroker(BrokerId),
    #[error(
        "the restore point was deleted while it was read, so it could not be checked; a running cluster does that \
         as points age, so choose one that it keeps longer, such as --at -2h"
    )]
    PointDeleted,
    #[error("{0}; to go on without those records, pass --accept-loss or set bucket.accept_loss")]
    Loss(String),
    #[error(
        "cluster {0} is still running; to replace one broker's disk, start it without bucket.recover (--recover)"
    )]
    NotLost(ClusterId),
    #[error(
        "the cluster of bucket.recover (--recover) became cluster {0}, which writes no restore points; name that \
         id if it is lost too, or else remove the setting"
    )]
    SuccessorLost(ClusterId),
    #[error("{0} already holds a broker's data; a restore needs empty directories, also when it is repeated")]
    NotEmpty(PathBuf),
    #[error("the restore of {0} was interrupted; repeat it on empty directories")]
    Interrupted(PathBuf),
    #[error("cannot write to {0}: {1}")]
    Directory(PathBuf, std::io::Error),
    #[error(transparent)]
    Open(#[from] OpenError),
    #[error("{}", .0.for_operator())]
    Store(#[from] StoreError),
    #[error(transparent)]
    Metadata(#[from] DbError),
}

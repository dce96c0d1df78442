//! The calls that concern the bucket.

use super::*;

pub(super) fn rows() -> Vec<Row> {
    vec![
        unary!("Admin.CheckBucket", [Cluster(Alter)], admin.check_bucket, |t| {
            v1::CheckBucketRequest::default()
        }),
        unary!("Admin.ClaimBucket", [Cluster(Alter)], admin.claim_bucket, |t| {
            v1::ClaimBucketRequest::default()
        }),
        unary!(
            "Admin.ListRestorePoints",
            [Cluster(Describe)],
            admin.list_restore_points,
            |t| v1::ListRestorePointsRequest::default()
        ),
        unary!(
            "Admin.CreateTopicFromPoint",
            [Cluster(Alter)],
            admin.create_topic_from_point,
            |t| v1::CreateTopicFromPointRequest::default()
        ),
        unary!(
            "Admin.RefillPartitions",
            [Cluster(Alter)],
            admin.refill_partitions,
            |t| v1::RefillPartitionsRequest::default()
        ),
        unary!(
            "Admin.ResumeRetention",
            [Cluster(Alter)],
            admin.resume_retention,
            |t| v1::ResumeRetentionRequest::default()
        ),
    ]
}

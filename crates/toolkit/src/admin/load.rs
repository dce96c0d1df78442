//! A broker's load, now and in the past. A cluster's figures are the sums over its brokers.

use tidelog_client::Result;
use tidelog_client::admin::{Route, v1};
use tidelog_types::TopicProgress;

use super::Tools;

/// Returns a group's progress in a topic. Older brokers report none.
pub fn progress_of(topic: &v1::TopicLag) -> TopicProgress {
    topic.progress.clone().unwrap_or_default().into()
}

/// Returns the number of partitions that are missing from a group's lag in a topic.
pub fn unknown_partitions(topic: &v1::TopicLag) -> u32 {
    topic
        .progress
        .as_ref()
        .map_or(0, |progress| progress.unknown_partitions)
}

impl Tools<'_> {
    /// Returns the load of the broker at `address`.
    pub async fn describe_load(self, address: &str) -> Result<v1::DescribeLoadResponse> {
        self.0
            .call_pages(Route::Broker(address), v1::DescribeLoadRequest::default())
            .await
    }

    /// Returns a group's lag and progress, if the broker at `address` coordinates the group.
    pub async fn describe_group_load(self, address: &str, group: &str) -> Result<Option<v1::GroupLoad>> {
        let request = v1::DescribeLoadRequest {
            group_id: Some(group.to_owned()),
            page: None,
        };
        let load = self.0.call_pages(Route::Broker(address), request).await?;
        Ok(load.groups.into_iter().find(|load| load.group_id == group))
    }
}

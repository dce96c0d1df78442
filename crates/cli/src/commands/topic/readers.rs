//! The queues that read a topic.

use tidelog_client::Admin;
use tidelog_toolkit::admin::AdminExt as _;

use crate::suggest::LOOKUP_TIMEOUT;

/// Returns the topic's queues that the user may describe, or `None` if they cannot be listed.
pub(super) async fn queues(admin: &Admin, topic: &str) -> Option<Vec<String>> {
    let admin = admin.clone().timeout(LOOKUP_TIMEOUT);
    let listed = admin.tools().list_queue_names(Some(topic)).await;
    // Other errors mean that there are no queues to show, as for the id of a deleted topic.
    if let Err(error) = &listed
        && error.is_retriable()
    {
        crate::report!("tidelog: warning: cannot list the queues of topic {topic}: {error}");
    }
    listed.ok()
}

//! The members of KIP-848 groups that use one connection.

use std::collections::HashMap;

use parking_lot::Mutex;
use tidelog_broker::service::groups::GroupService;
use tidelog_group::{MemberId, StreamId, Subscription};
use tidelog_types::GroupId;

pub(crate) type MemberKey = (GroupId, MemberId);

/// The group members on one connection, each with its stream id and its subscription. The
/// subscription is kept because a heartbeat may contain only the parts that changed.
#[derive(Default)]
pub(crate) struct ConnectionMembers(pub(crate) Mutex<HashMap<MemberKey, (StreamId, Subscription)>>);

impl ConnectionMembers {
    /// Reports the end of the connection to each member's coordinator.
    pub(crate) async fn disconnect_all(&self, groups: &GroupService) {
        let members = std::mem::take(&mut *self.0.lock());
        for ((group, _), (stream, _)) in members {
            groups.disconnect(&group, stream).await;
        }
    }

    pub(crate) async fn disconnect(&self, groups: &GroupService, key: &MemberKey) {
        let removed = self.0.lock().remove(key);
        if let Some((stream, _)) = removed {
            groups.disconnect(&key.0, stream).await;
        }
    }
}

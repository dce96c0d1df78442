//! Distinguishes a reset of offsets from the commit of a consumer that chooses its own partitions.
//!
//! Both commit without being a member. A consumer shows by going on, so only the first such
//! commits of a connection count as resets, and all of those of an administrator's tool.

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::Duration;

use parking_lot::Mutex;
use tidelog_types::GroupId;
use tokio::time::Instant;

use crate::service::Caller;

/// The beginnings of the client ids of Tidelog's tools, and of Kafka's admin client.
const TOOLS: [&str; 3] = ["tidelog-cli", "tidelog-console", "adminclient"];
const FIRST_COMMITS: u32 = 10;
/// Time without a commit after which the count begins again.
const SILENCE: Duration = Duration::from_mins(10);
const MAX_COMMITTERS: usize = 20_000;

type Committer = (Option<IpAddr>, u16, GroupId);

#[derive(Default)]
pub(super) struct Resets(Mutex<HashMap<Committer, (u32, Instant)>>);

impl Resets {
    /// Notes a commit without a member, and returns true if it counts as a reset.
    pub(super) fn note(&self, caller: &Caller, group: &GroupId) -> bool {
        let (mut all, now) = (self.0.lock(), Instant::now());
        if all.len() >= MAX_COMMITTERS {
            all.clear();
        }
        let (count, last) = all
            .entry((caller.address, caller.port, group.clone()))
            .or_insert((0, now));
        (*count, *last) = (
            if now > *last + SILENCE {
                1
            } else {
                count.saturating_add(1)
            },
            now,
        );
        *count <= FIRST_COMMITS || is_tool(caller)
    }
}

/// True if the caller is an administrator's tool.
pub(super) fn is_tool(caller: &Caller) -> bool {
    TOOLS.iter().any(|tool| caller.client_id.starts_with(tool))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_tool_resets_again_and_again() {
        let counts = ["flink", "adminclient-1"].map(|name| {
            let (resets, caller) = (
                Resets::default(),
                Caller {
                    client_id: name.into(),
                    ..Caller::test()
                },
            );
            (0..50)
                .filter(|_| resets.note(&caller, &"g".parse().unwrap()))
                .count()
        });
        assert_eq!(counts, [10, 50]);
    }
}

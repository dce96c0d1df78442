//! Explains to the user why a consumer has nothing to read.

use std::time::{Duration, Instant};

use tidelog_client::admin::v1::DescribeGroupResponse;
use tidelog_client::{Client, Consumer};
use tidelog_toolkit::admin::{AdminExt as _, each_partition};
use tidelog_types::plural;

use crate::report;
use crate::waiting::NOTICE_DELAY;

/// Timeout for describing the group.
const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of members named in the message.
const MAX_NAMED: usize = 3;

/// Prints a single notice if the consumer is idle after one second. The notice either names the
/// members that own the group's partitions, or states that no record has arrived.
pub(super) struct Idle {
    pub(super) client: Client,
    pub(super) group: Option<String>,
    pub(super) since: Instant,
    pub(super) reported: bool,
    /// True if the command ends after a number of records.
    pub(super) counts: bool,
}

impl Idle {
    /// Prints the notice if it is due. `left` is the number of records still expected, if there is
    /// a limit.
    pub(super) async fn check(&mut self, consumer: &Consumer, has_read: bool, left: u64) {
        if self.reported || self.since.elapsed() < NOTICE_DELAY {
            return;
        }
        self.reported = true;
        if self.counts && has_read {
            report!("tidelog: waiting for {}", plural(left, "more record"));
            return;
        }
        let Some(group) = &self.group else {
            if !has_read {
                report!("tidelog: waiting for records");
            }
            return;
        };
        if !consumer.assignment().is_empty() {
            if !has_read {
                report!(
                    "tidelog: waiting for records; --from applies only to partitions for which group \
                     {group} has committed no offset"
                );
            }
            return;
        }
        let admin = self.client.admin().timeout(DESCRIBE_TIMEOUT);
        if let Ok(group) = admin.tools().describe_group(group).await
            && consumer.assignment().is_empty()
        {
            report!("tidelog: {}", explain(&group));
        }
    }
}

fn explain(group: &DescribeGroupResponse) -> String {
    let name = &group.group_id;
    let owners = group.members.iter().filter(|member| !member.assigned.is_empty());
    let owners: Vec<String> = owners
        .map(|member| {
            let id = member.instance_id.as_ref().unwrap_or(&member.member_id);
            let count = each_partition(&member.assigned).count();
            format!("{} {id} at {} ({count})", member.client_id, member.client_host)
        })
        .collect();
    if owners.is_empty() {
        return format!("no partitions assigned yet: group {name} is rebalancing");
    }
    let more = match owners.len().saturating_sub(MAX_NAMED) {
        0 => String::new(),
        more => format!(" and {more} more"),
    };
    format!(
        "no partitions assigned yet: the partitions of group {name} belong to {}{more}. If a member has \
         disconnected, its partitions are reassigned after 3 s. For a Kafka client or static member, this \
         takes the session timeout (45 s by default)",
        owners[..owners.len().min(MAX_NAMED)].join(", ")
    )
}

#[cfg(test)]
mod tests {
    use tidelog_client::admin::v1::{GroupMember, TopicPartitions};

    use super::*;

    fn group(owned: &[usize]) -> DescribeGroupResponse {
        let partition = |index| TopicPartitions {
            topic: "t".to_owned(),
            partitions: vec![index],
            ..Default::default()
        };
        let member = |(id, count): (usize, &usize)| GroupMember {
            member_id: format!("m{id}"),
            instance_id: None,
            client_id: "billing".to_owned(),
            client_host: "10.0.0.7".to_owned(),
            member_epoch: 1,
            assigned: (0..*count as u32).map(partition).collect(),
            target: Vec::new(),
            topics: Vec::new(),
            topic_regex: None,
        };
        DescribeGroupResponse {
            group_id: "g".to_owned(),
            state: "Stable".to_owned(),
            assignor: "uniform".to_owned(),
            group_epoch: 1,
            members: owned.iter().enumerate().map(member).collect(),
            ..Default::default()
        }
    }

    #[test]
    fn notice_names_partition_owners() {
        let reported = explain(&group(&[0, 6]));
        assert!(
            reported.contains("billing m1 at 10.0.0.7 (6)") && !reported.contains("m0"),
            "{reported}"
        );
        assert!(explain(&group(&[1; 5])).contains("and 2 more"));
        assert!(explain(&group(&[0])).contains("is rebalancing"));
    }
}

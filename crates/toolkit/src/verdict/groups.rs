//! Finds the consumer groups that need attention. They leave the cluster healthy, because the cure
//! lies with their members, and an upgrade must not wait for it.

use std::cmp::Reverse;
use std::time::Duration;

use futures::future::join_all;
use tidelog_client::Admin;
use tidelog_client::admin::v1::{DescribeClusterResponse, GroupLoad, TopicLag};
use tidelog_types::RetentionRisk;
use tidelog_types::printable::Printable;

use super::{HealthFinding, MAX_NAMES, counted, first_names, sentence};
use crate::FindingKind;
use crate::admin::{AdminExt as _, progress_of};
use crate::lag::{lag_of, skips_text};
use crate::units::rough_duration;

/// A growing lag is a finding from this many records.
const NOTABLE_LAG: u64 = 1_000;
/// Time for which a loss is a finding, in milliseconds.
const RECENT_LOSS_MS: i64 = 24 * 60 * 60 * 1000;
const TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the groups of all brokers that respond.
pub async fn loads(admin: &Admin, cluster: &DescribeClusterResponse) -> Vec<GroupLoad> {
    let admin = admin.clone().timeout(TIMEOUT);
    let live = cluster.brokers.iter().filter(|broker| broker.alive);
    let loads = join_all(live.map(|broker| admin.tools().describe_load(&broker.address))).await;
    loads.into_iter().flatten().flat_map(|load| load.groups).collect()
}

/// Returns the gravest finding of each of the worst groups, and sums up the others.
pub fn findings(groups: &[GroupLoad]) -> Vec<HealthFinding> {
    let now_ms = jiff::Timestamp::now().as_millisecond();
    let of_group = |group| {
        let (rank, finding) = gravest(group, now_ms)?;
        Some((rank, Reverse(lag_of(group)), group, finding))
    };
    let mut all: Vec<_> = groups.iter().filter_map(of_group).collect();
    all.sort_by_key(|(rank, lag, ..)| (*rank, *lag));
    let rest = all.split_off(MAX_NAMES.min(all.len()));
    let named = all.into_iter().map(|(.., group, finding)| HealthFinding {
        group: Some(group.group_id.clone()),
        ..finding
    });
    let mut found: Vec<_> = named.collect();
    let name = |group: &GroupLoad| Printable(&group.group_id).to_string();
    found.extend(
        first_names(rest.iter().map(|(.., group, _)| name(group)), rest.len()).map(|names| {
            let title = format!(
                "Findings about {} are not shown",
                counted(rest.len() as u64, "more group")
            );
            let action = "see `tidelog group lag`, and delete the groups that are not used";
            finding(
                FindingKind::GroupFallsBehind,
                title,
                &format!("more groups need attention: {names}"),
                action,
            )
        }),
    );
    let is_unused = |topic: &TopicLag| progress_of(topic).risk == Some(RetentionRisk::Unused);
    let unused: Vec<_> = groups
        .iter()
        .filter(|group| group.members == 0 && group.topics.iter().any(is_unused))
        .collect();
    found.extend(
        first_names(unused.iter().copied().map(name), unused.len()).map(|names| {
            finding(
                FindingKind::GroupsUnused,
                format!(
                    "Retention does not wait for {}",
                    counted(unused.len() as u64, "unused group")
                ),
                &format!(
                    "retention deletes the unread records of the groups that were unused for 35 days: {names}"
                ),
                "start their consumers, or delete the groups",
            )
        }),
    );
    found
}

type Rule = fn(&GroupLoad, &TopicLag, i64) -> Option<HealthFinding>;

/// Returns a group's gravest finding, after its rank.
fn gravest(group: &GroupLoad, now_ms: i64) -> Option<(usize, HealthFinding)> {
    const RULES: [Rule; 5] = [beyond_end, lost, stuck, at_risk, falls_behind];
    let mut rules = RULES.iter().enumerate();
    rules.find_map(|(rank, rule)| {
        Some((
            rank,
            group.topics.iter().find_map(|topic| rule(group, topic, now_ms))?,
        ))
    })
}

fn finding(kind: FindingKind, title: String, effect: &str, action: &str) -> HealthFinding {
    HealthFinding {
        brief: format!("{effect}; {action}"),
        ..HealthFinding::warning(kind, title, sentence(effect), sentence(action))
    }
}

fn beyond_end(group: &GroupLoad, topic: &TopicLag, _: i64) -> Option<HealthFinding> {
    let (id, name) = (Printable(&group.group_id), &topic.topic);
    (topic.beyond_end > 0).then(|| {
        let partitions = counted(topic.beyond_end.into(), "partition");
        finding(
            FindingKind::GroupBeyondEnd,
            format!("Group {id} has committed beyond the end of {name}"),
            &format!(
                "in {partitions} of {name}, group {id} will skip new records until the log reaches its offset"
            ),
            "reset its offsets. Either they were copied from another cluster, or the topic lost records",
        )
    })
}

fn lost(group: &GroupLoad, topic: &TopicLag, now_ms: i64) -> Option<HealthFinding> {
    let (id, name, progress) = (Printable(&group.group_id), &topic.topic, progress_of(topic));
    let effect = if topic.lost > 0 && progress.risk != Some(RetentionRisk::Unused) {
        format!(
            "topic {name} deleted {} before group {id} read them",
            counted(topic.lost, "record")
        )
    } else {
        let since_ms = progress
            .lost_ms
            .map(|ms| now_ms - ms)
            .filter(|ms| *ms < RECENT_LOSS_MS)?;
        let (ago, skips) = (rough_duration(since_ms), skips_text(&progress.skipped)?);
        format!("group {id} skipped records of {name} {ago} ago. Its skips so far are {skips}")
    };
    Some(finding(
        FindingKind::GroupLostRecords,
        format!("Group {id} has missed records"),
        &effect,
        "consume faster, enlarge the disks, or raise a retention that you have set. Delete the group if it is not used",
    ))
}

fn stuck(group: &GroupLoad, topic: &TopicLag, now_ms: i64) -> Option<HealthFinding> {
    let progress = progress_of(topic);
    let oldest = progress.oldest.filter(|_| progress.is_stuck)?;
    let (id, age) = (
        Printable(&group.group_id),
        rough_duration(now_ms - oldest.appended_ms),
    );
    let action = match &oldest.member {
        Some(member) => format!("look at its member {}, or start more members", Printable(member)),
        None => "look at the consumer that reads that partition".to_owned(),
    };
    let effect = format!(
        "a record of {}-{} has waited {age} for group {id}",
        topic.topic, oldest.partition
    );
    Some(HealthFinding {
        since: Some(oldest.appended_ms),
        ..finding(
            FindingKind::GroupStuck,
            format!("Group {id} does not catch up"),
            &effect,
            &action,
        )
    })
}

fn at_risk(group: &GroupLoad, topic: &TopicLag, now_ms: i64) -> Option<HealthFinding> {
    let (id, name, lag) = (
        Printable(&group.group_id),
        &topic.topic,
        counted(topic.lag, "record"),
    );
    Some(match progress_of(topic).risk? {
        RetentionRisk::Unused => return None,
        RetentionRisk::Held { until_ms } => finding(
            FindingKind::GroupHoldsRetention,
            format!("Group {id} holds old records of {name}"),
            &format!(
                "group {id} has yet to read {lag} of {name}. Retention waits for it until a disk fills up, or \
                 for {} if the group stays unused",
                rough_duration(until_ms - now_ms)
            ),
            "let its consumers catch up, or delete the group",
        ),
        RetentionRisk::NearLimit => finding(
            FindingKind::GroupNearRetention,
            format!("Group {id} is about to miss records of {name}"),
            &format!(
                "group {id} has yet to read {lag} of {name}, and the oldest are near the topic's retention"
            ),
            "let its consumers catch up, or raise retention.ms or retention.bytes",
        ),
    })
}

fn falls_behind(group: &GroupLoad, _: &TopicLag, _: i64) -> Option<HealthFinding> {
    let (id, lag) = (Printable(&group.group_id), lag_of(group));
    let since_ms = group.grows_since_ms.filter(|_| lag >= NOTABLE_LAG)?;
    let action = match group.members {
        0 => "start its consumers, or delete the group",
        _ => "find the slow member in the group's description, or start more members",
    };
    let effect = format!("group {id} is {}", growth(lag, group.growth_per_second));
    Some(HealthFinding {
        since: Some(since_ms),
        ..finding(
            FindingKind::GroupFallsBehind,
            format!("The lag of {id} is growing"),
            &effect,
            action,
        )
    })
}

fn growth(lag: u64, per_second: f64) -> String {
    let lag = counted(lag, "record");
    if per_second < 1.0 {
        format!("{lag} behind, and the lag is growing slowly")
    } else {
        format!("{lag} behind, and the lag is growing by {per_second:.0} per second")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_growth_is_not_rounded_up() {
        assert_eq!(
            growth(1_000, 0.03),
            "1,000 records behind, and the lag is growing slowly"
        );
        assert_eq!(
            growth(1_000, 120.2),
            "1,000 records behind, and the lag is growing by 120 per second"
        );
    }
}

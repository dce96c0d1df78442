//! Finds the queues that need attention. They leave the cluster healthy, because the cure lies with
//! their workers or settings.

use std::collections::{BTreeMap, HashSet};

use futures::StreamExt;
use tidelog_client::Admin;
use tidelog_client::admin::v1::{DescribeQueueResponse, Hindrance, QueueSummary};
use tidelog_types::HindranceKind;
use tidelog_types::advice::{Explanation, HasAdvice};
use tidelog_types::setting::queue::{DEAD_LETTER_EXCHANGE, TIME_TO_LIVE_MS};

use super::{HealthFinding, sentence};
use crate::FindingKind;
use crate::admin::{AdminExt as _, non_empty};
use crate::units::rough_duration;

/// The first feature level that has queues.
pub const FEATURE_LEVEL: u32 = 4;
const MAX_CONCURRENT_REQUESTS: usize = 16;
/// Age of the oldest record from which a queue may stand.
const OLD_BACKLOG_MS: i64 = 15 * 60 * 1000;
/// Maximum number of queues with such a backlog that are looked at, the oldest first.
const MAX_LOOKS: usize = 64;

/// Returns the queues that are held up or stand, and those that hold a record for over twice its
/// topic's `retention.ms`. A topic that cannot be described is not judged.
pub async fn findings(admin: &Admin, queues: &[QueueSummary]) -> Vec<HealthFinding> {
    let holding: Vec<&QueueSummary> = queues.iter().filter(|queue| holds_records(queue)).collect();
    let topics = holding.iter().flat_map(|queue| &queue.topics);
    let mut retentions: BTreeMap<&String, Option<i64>> = topics.map(|topic| (topic, None)).collect();
    let lookups = retentions.keys().map(|topic| retention_ms(admin, topic));
    let found = all(lookups.collect()).await;
    retentions
        .values_mut()
        .zip(found)
        .for_each(|(slot, found)| *slot = found);
    let oldest = all(holding.iter().map(|queue| oldest_ms(admin, queue)).collect()).await;

    let now_ms = jiff::Timestamp::now().as_millisecond();
    let overdue = holding.iter().zip(oldest).filter_map(|(queue, oldest_ms)| {
        // The record's topic is not known, so the longest retention counts.
        let retention_ms = queue.topics.iter().filter_map(|topic| retentions[topic]).max()?;
        let age_ms = now_ms.saturating_sub(oldest_ms?);
        (age_ms / 2 > retention_ms).then_some((*queue, age_ms))
    });
    let mut found: Vec<_> = queues.iter().filter_map(held_up).collect();
    let looks = overdue.enumerate().map(|(at, (queue, age_ms))| async move {
        let is_timer = at < MAX_LOOKS
            && admin
                .tools()
                .describe_queue(&queue.name)
                .await
                .is_ok_and(|it| only_delays(&it));
        (!is_timer).then(|| long_hold(queue, age_ms))
    });
    found.extend(all(looks.collect()).await.into_iter().flatten());
    // A dead-letter queue needs no workers.
    let letters = queues
        .iter()
        .filter_map(|queue| non_empty(&queue.dead_letter_topic));
    let known: HashSet<_> = found
        .iter()
        .filter_map(|one| one.queue.as_ref())
        .chain(letters)
        .collect();
    let mut old: Vec<_> = queues
        .iter()
        .filter(|queue| !known.contains(&queue.name) && backlog_age_ms(queue, now_ms).is_some())
        .collect();
    old.sort_by_key(|queue| queue.oldest_timestamp_ms);
    let looks = old
        .into_iter()
        .take(MAX_LOOKS)
        .map(|queue| standstill(admin, queue, now_ms));
    found.extend(all(looks.collect()).await.into_iter().flatten());
    found
}

/// Returns the age of an old backlog. Beside delayed records, the oldest may be one of those.
fn backlog_age_ms(queue: &QueueSummary, now_ms: i64) -> Option<i64> {
    let (age_ms, counts) = (now_ms.saturating_sub(queue.oldest_timestamp_ms?), queue.counts?);
    (age_ms >= OLD_BACKLOG_MS && counts.available + counts.acquired > 0 && counts.delayed == 0)
        .then_some(age_ms)
}

/// True if a queue passes its messages on after a time, and so needs no workers.
fn only_delays(details: &DescribeQueueResponse) -> bool {
    let summary = details.summary();
    // Older brokers show a timer only in its configs.
    let has = |name| (details.configs.iter()).any(|own| own.name == name && !own.value.is_empty());
    summary.worker_count == 0 && (summary.is_timer || (has(DEAD_LETTER_EXCHANGE) && has(TIME_TO_LIVE_MS)))
}

/// Reports a queue that has finished no record in its last minutes, whether it has workers or not.
async fn standstill(admin: &Admin, queue: &QueueSummary, now_ms: i64) -> Option<HealthFinding> {
    let details = admin.tools().describe_queue(&queue.name).await.ok()?;
    if only_delays(&details)
        || details
            .history
            .iter()
            .chain(&details.summary().rates)
            .any(|rates| rates.accepted > 0.0)
    {
        return None;
    }
    let (name, age) = (&queue.name, rough_duration(backlog_age_ms(queue, now_ms)?));
    let effect = format!("its oldest record is {age} old, and none has been accepted lately");
    let action = match queue.worker_count {
        0 if !details.source_queues.is_empty() => {
            "it gets the dead letters of other queues, so read them, and redrive or discard them"
        }
        0 => "start its workers, or look at its messages",
        _ => "look for workers that hang or fail",
    };
    Some(stands(name, &effect, action))
}

fn stands(name: &str, effect: &str, action: &str) -> HealthFinding {
    HealthFinding {
        brief: format!("queue \"{name}\" stands: {effect}; {action}"),
        queue: Some(name.to_owned()),
        ..HealthFinding::warning(
            FindingKind::QueueStands,
            format!("Queue \"{name}\" stands"),
            sentence(effect),
            sentence(action),
        )
    }
}

async fn all<T>(lookups: Vec<impl Future<Output = T>>) -> Vec<T> {
    let lookups = futures::stream::iter(lookups);
    lookups.buffered(MAX_CONCURRENT_REQUESTS).collect().await
}

fn has_dead(queue: &QueueSummary) -> bool {
    queue.counts.is_some_and(|counts| counts.dead > 0)
}

fn holds_records(queue: &QueueSummary) -> bool {
    queue.holds_retention && (queue.oldest_timestamp_ms.is_some() || has_dead(queue))
}

/// Returns `None` for a topic that deletes nothing by age.
async fn retention_ms(admin: &Admin, topic: &str) -> Option<i64> {
    let configs = admin.describe_topic(topic).await.ok()?.effective_configs;
    let value = |name| Some(&configs.iter().find(|config| config.name == name)?.value);
    value("cleanup.policy").filter(|policy| policy.contains("delete"))?;
    value("retention.ms")?.parse().ok().filter(|ms| *ms >= 0)
}

/// Dead records that stay in the queue hold retention too. Their first page stands for them.
async fn oldest_ms(admin: &Admin, queue: &QueueSummary) -> Option<i64> {
    let mut times = Vec::from_iter(queue.oldest_timestamp_ms);
    if has_dead(queue)
        && let Ok((page, _)) = admin.tools().dead_letters(&queue.name).page(None).await
    {
        let in_place = page.iter().filter(|dead| dead.dead_letter.is_none());
        times.extend(in_place.filter_map(|dead| Some(dead.record.as_ref()?.timestamp_ms)));
    }
    times.into_iter().min()
}

fn held_up(queue: &QueueSummary) -> Option<HealthFinding> {
    // Open transactions are part of normal work.
    let hindrance = queue
        .hindrance
        .as_ref()
        .filter(|it| it.kind != HindranceKind::OpenTransaction.name())?;
    let (name, message) = (&queue.name, &hindrance.message);
    let text = explanation(hindrance).or_advice("look at the queue's partitions");
    let (code, state) = crate::queue::condition(hindrance);
    let title = format!("Queue \"{name}\" {state}");
    Some(HealthFinding {
        brief: format!("queue \"{name}\" {state}: {message}"),
        queue: Some(name.clone()),
        ..HealthFinding::warning(code, title, sentence(&text.fact()), sentence(text.advice()))
    })
}

/// Sets the usual advice apart. Other messages stay whole.
fn explanation(hindrance: &Hindrance) -> Explanation {
    let advice = HindranceKind::from_name(&hindrance.kind).map_or("", HindranceKind::usual_advice);
    Explanation::from_whole(hindrance.message.clone(), advice)
}

fn long_hold(queue: &QueueSummary, age_ms: i64) -> HealthFinding {
    let (name, age) = (&queue.name, rough_duration(age_ms));
    let effect = format!(
        "its oldest unfinished record is {age} old (over twice retention.ms), so its topics keep growing"
    );
    let action = "process its old records, and redrive its dead letters. To lose them instead, purge the queue or set \
         share.retention.hold=false";
    let title = format!("Queue \"{name}\" holds back retention");
    HealthFinding {
        brief: format!("queue \"{name}\" holds back retention: {effect}; {action}"),
        queue: Some(name.clone()),
        ..HealthFinding::warning(
            FindingKind::QueueHoldsRetention,
            title,
            sentence(&effect),
            sentence(action),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hindrance_keeps_name_with_semicolon() {
        let fact = "group a; b cannot be read";
        let kind = HindranceKind::NoLeader;
        for message in [fact.to_owned(), format!("{fact}; {}", kind.usual_advice())] {
            let kind = kind.name().to_owned();
            assert_eq!(explanation(&Hindrance { kind, message }).fact(), fact);
        }
    }
}

//! Finds the queues that need attention. They leave the cluster healthy, because the cure lies with
//! their workers or settings.

use std::collections::BTreeMap;

use futures::StreamExt;
use tidelog_client::{Admin, Hindrance, QueueSummary};
use tidelog_types::HindranceKind;
use tidelog_types::advice::{Explanation, HasAdvice};

use super::{HealthFinding, sentence};
use crate::FindingKind;
use crate::units::rough_duration;

/// The first feature level that has queues.
pub const FEATURE_LEVEL: u32 = 4;
const MAX_CONCURRENT_REQUESTS: usize = 16;

/// Returns the queues that are held up, and those that hold a record for more than twice its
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
        (age_ms / 2 > retention_ms).then(|| long_hold(queue, age_ms))
    });
    queues.iter().filter_map(held_up).chain(overdue).collect()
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
        && let Ok(page) = admin.list_dead_letters(&queue.name, None).await
    {
        let in_place = page.dead_letters.iter().filter(|dead| dead.dead_letter.is_none());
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
    let action = "process or purge its old records and dead letters, or set share.retention.hold=false";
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

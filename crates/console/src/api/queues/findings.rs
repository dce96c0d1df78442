//! Finds the queues that the overview names.

use std::collections::HashSet;

use futures::future::join_all;
use tidelog_client::admin::v1::QueueSummary;
use tidelog_client::{Admin, ErrorKind};
use tidelog_toolkit::FindingKind;
use tidelog_toolkit::admin::{AdminExt as _, non_empty};
use tidelog_toolkit::units::rough_duration;
use tidelog_toolkit::verdict::{HealthFinding, counted, queues};
use tokio::time::timeout;

use super::manage::dead_of;
use crate::sessions::{READ_TIMEOUT, Session};
use crate::state::now_ms;

/// Maximum number of findings about queues.
const MAX_FINDINGS: usize = 10;
/// Age of the oldest record from which a queue without workers is a finding. A script that polls
/// counts as a worker only during its calls and locks.
const NOTABLE_AGE_MS: i64 = 60_000;

/// Returns the queues that are held up, then those with dead letters or an unattended backlog.
pub(in crate::api) async fn findings(session: &Session) -> Vec<HealthFinding> {
    let look = async {
        let listed = session.queues().await?;

        let mut found = queues::findings(&session.admin(), &listed).await;
        let mut more: Vec<_> = unattended(&listed, now_ms()).collect();
        let lacks_workers = |queue| {
            more.iter()
                .any(|one| one.name == FindingKind::QueueWithoutWorkers && one.queue == queue)
        };
        found.retain(|one| one.name != FindingKind::QueueStands || !lacks_workers(one.queue.clone()));
        more.truncate(MAX_FINDINGS.saturating_sub(found.len()));
        let admin = &session.admin();
        found.extend(join_all(more.into_iter().map(|one| with_sources(admin, one))).await);
        found.truncate(MAX_FINDINGS);
        Ok::<_, tidelog_client::Error>(found)
    };
    match timeout(READ_TIMEOUT, look).await {
        Ok(Ok(found)) => found,
        Ok(Err(error)) if error.kind() == ErrorKind::Unsupported => Vec::new(),
        _ => vec![HealthFinding::warning(
            FindingKind::QueuesNotChecked,
            "The queues were not checked".to_owned(),
            "The brokers did not list them in time, so their problems are missing here.",
            "Open the screen Queues, which shows the reason.",
        )],
    }
}

/// A queue behind a dead-letter exchange needs no workers, and deleting it would lose letters.
async fn with_sources(admin: &Admin, finding: HealthFinding) -> HealthFinding {
    let (FindingKind::QueueWithoutWorkers, Some(name)) = (finding.name, &finding.queue) else {
        return finding;
    };
    let sources = admin
        .tools()
        .describe_queue(name)
        .await
        .map_or_default(|it| it.source_queues);
    let Some(first) = sources.first() else {
        return finding;
    };
    let others = match sources.len() - 1 {
        0 => String::new(),
        count => format!(" and {}", counted(count as u64, "other queue")),
    };
    HealthFinding {
        queue: finding.queue.clone(),
        ..HealthFinding::warning(
            FindingKind::QueueWithoutWorkers,
            format!("Queue {name} has messages and no workers"),
            format!("It gets the dead letters of {first}{others}."),
            "Redrive or discard them on the page of the queue in which they died, or start its workers.",
        )
    }
}

fn unattended(listed: &[QueueSummary], now_ms: i64) -> impl Iterator<Item = HealthFinding> {
    let all = listed.iter();
    // A dead-letter queue needs no workers, and its records are reported for their own queue.
    let letter_queues: HashSet<_> = all
        .clone()
        .filter_map(|queue| non_empty(&queue.dead_letter_topic))
        .collect();
    // A timer needs none either: its messages wait for their time, as in Celery's delay queues.
    let others = listed
        .iter()
        .filter(move |queue| !queue.is_timer && !letter_queues.contains(&queue.name));
    let backlogs = others.filter_map(move |queue| backlog(queue, now_ms));
    backlogs.chain(all.filter_map(dead_letters))
}

fn backlog(queue: &QueueSummary, now_ms: i64) -> Option<HealthFinding> {
    let (available, age_ms) = (
        queue.counts?.available,
        now_ms.saturating_sub(queue.oldest_timestamp_ms?),
    );
    (available > 0 && queue.worker_count == 0 && age_ms >= NOTABLE_AGE_MS).then(|| HealthFinding {
        queue: Some(queue.name.clone()),
        ..HealthFinding::warning(
            FindingKind::QueueWithoutWorkers,
            format!("Queue {} has a backlog and no workers", queue.name),
            format!(
                "It has {} available, and its oldest is {} old.",
                counted(available, "record"),
                rough_duration(age_ms)
            ),
            "Start its workers. Delete the queue if it is no longer used.",
        )
    })
}

fn dead_letters(queue: &QueueSummary) -> Option<HealthFinding> {
    let dead = dead_of(queue);
    (dead > 0).then(|| HealthFinding {
        queue: Some(queue.name.clone()),
        ..HealthFinding::warning(
            FindingKind::QueueHasDeadLetters,
            format!("Queue {} has {}", queue.name, counted(dead, "dead letter")),
            "Dead letters are not delivered again until they are redriven.",
            "Read their reasons on the queue's page, and redrive or discard them.",
        )
    })
}

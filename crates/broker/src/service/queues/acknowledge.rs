//! Checks workers' verdicts, and passes them to the coordinators.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tidelog_cluster::image::ClusterImage;
use tidelog_share::Receipt;
use tidelog_share::command::{Acknowledgement, Outcome};
use tidelog_share::limits::{MAX_ACKNOWLEDGEMENTS, MAX_DELAY, MAX_REASON_BYTES};
use tidelog_types::{ErrorCode, GroupId, QueueId, Refusal};
use tokio::time::{Instant, timeout};

use super::work::check_lock;
use super::{Failures, QueueService, invalid, kept_topic};
use crate::service::access::Operation;
use crate::service::{Caller, DecodeResult};
use crate::share::coordinators::QueueCoordinators;

/// Time that this broker's metadata gets to reach the state that a receipt claims.
const METADATA_WAIT: Duration = Duration::from_secs(1);

type Entry = DecodeResult<(QueueId, Acknowledgement)>;

impl QueueService {
    /// Acknowledges records of any queues, or only of `queue`. Returns the entries that failed, by
    /// index, once the others are replicated.
    pub async fn acknowledge(
        &self,
        caller: &Caller,
        queue: Option<&GroupId>,
        entries: Vec<Entry>,
    ) -> Result<Failures, Refusal> {
        caller.authorize_any_user()?;
        if let Some(name) = queue {
            self.find(caller, Operation::Read, name)?;
        }
        if entries.len() > MAX_ACKNOWLEDGEMENTS {
            let text = format!("the request has more than {MAX_ACKNOWLEDGEMENTS} acknowledgements");
            return Err(invalid(text).with_advice("split it"));
        }
        let image = self.image_for(&entries).await;
        let mut failures = Vec::new();
        let mut by_queue: BTreeMap<QueueId, (Vec<u32>, Vec<Acknowledgement>)> = BTreeMap::new();
        for (index, entry) in (0..).zip(entries) {
            match entry.and_then(|(id, one)| Ok((id, self.checked(caller, &image, (id, queue), one)?))) {
                Ok((id, one)) => {
                    if let Outcome::Renew { lock } = one.outcome
                        && let Some(queue) = image.queues.get(&id).filter(|queue| queue.expires().is_some())
                    {
                        self.shared
                            .uses
                            .prolong(id, Instant::now() + lock.unwrap_or(queue.settings.lock));
                    }
                    let (indexes, all) = by_queue.entry(id).or_default();
                    indexes.push(index);
                    all.push(one);
                }
                Err(error) => failures.push((index, error)),
            }
        }
        let requests = by_queue.into_iter().map(async |(id, (indexes, all))| {
            let failed: Failures = match self.shared.dispatcher.acknowledge(id, all).await {
                Ok(failed) => failed
                    .into_iter()
                    .map(|(at, why)| (indexes[at as usize], why))
                    .collect(),
                Err(error) => indexes.iter().map(|index| (*index, error.clone())).collect(),
            };
            failed
        });
        failures.extend(join_all(requests).await.into_iter().flatten());
        failures.sort_by_key(|(index, _)| *index);
        Ok(failures)
    }

    /// Like [`Self::acknowledge`], for any number of records that this broker has delivered.
    /// Neighbours share an entry.
    pub async fn acknowledge_all(&self, caller: &Caller, all: &[(Receipt, Outcome)]) -> Failures {
        let mut parts = Vec::new();
        for first in (0..all.len()).step_by(MAX_ACKNOWLEDGEMENTS) {
            let part = first..all.len().min(first + MAX_ACKNOWLEDGEMENTS);
            parts.push(self.acknowledge_runs(caller, all, runs(all, part)));
        }
        let mut failures: Failures = join_all(parts).await.into_iter().flatten().collect();
        failures.sort_by_key(|(index, _)| *index);
        failures
    }

    /// Releases records that this broker has delivered to a caller which has lost its right.
    pub async fn take_back(&self, caller: &Caller, receipts: Vec<Receipt>) {
        let release = Outcome::Release {
            delay: Some(Duration::ZERO),
            reason: None,
        };
        let all: Vec<_> = receipts
            .into_iter()
            .map(|receipt| (receipt, release.clone()))
            .collect();
        // If this fails, their locks run out.
        self.acknowledge_all(&caller.without_checks(), &all).await;
    }

    /// One lost lock fails its whole run, whose records are then tried one by one.
    async fn acknowledge_runs(
        &self,
        caller: &Caller,
        all: &[(Receipt, Outcome)],
        mut runs: Vec<Range<usize>>,
    ) -> Failures {
        let mut failures = Vec::new();
        while !runs.is_empty() {
            let (tried, mut entries) = (std::mem::take(&mut runs), Vec::new());
            let image = self.image();
            for run in &tried {
                let (receipt, outcome) = &all[run.start];
                let mut one = receipt.acknowledgement(outcome.clone());
                one.span.last = all[run.end - 1].0.offset;
                // This broker has known the queue, so waiting for newer metadata would not help.
                entries.push(if image.queues.contains_key(&receipt.queue) {
                    Ok((receipt.queue, one))
                } else {
                    Err(Refusal::new(
                        ErrorCode::GroupIdNotFound,
                        "the queue has been deleted",
                    ))
                });
            }
            let failed = match self.acknowledge(caller, None, entries).await {
                Ok(failed) => failed,
                Err(error) => (0..tried.len() as u32).map(|at| (at, error.clone())).collect(),
            };
            for (at, error) in failed {
                let run = tried[at as usize].clone();
                if run.len() > 1 && error.code == ErrorCode::InvalidRecordState {
                    runs.extend(run.map(|index| index..index + 1));
                } else {
                    failures.extend(run.map(|index| (index as u32, error.clone())));
                }
            }
        }
        failures
    }

    /// Returns metadata that knows the receipts' coordinators, unless it takes too long to arrive.
    async fn image_for(&self, entries: &[Entry]) -> Arc<ClusterImage> {
        let knows_all = |image: &Arc<ClusterImage>| {
            entries
                .iter()
                .flatten()
                .all(|(id, one)| is_known(image, *id, one))
        };
        let image = self.image();
        if knows_all(&image) {
            return image;
        }
        let _ = timeout(
            METADATA_WAIT,
            self.shared.metadata.subscribe().wait_for(knows_all),
        )
        .await;
        self.image()
    }

    fn checked(
        &self,
        caller: &Caller,
        image: &ClusterImage,
        (id, expected): (QueueId, Option<&GroupId>),
        mut one: Acknowledgement,
    ) -> Result<Acknowledgement, Refusal> {
        let foreign = |why: &str| {
            Refusal::new(
                ErrorCode::InvalidRecordState,
                format!("the receipt (the id of a delivery) is not valid: {why}"),
            )
        };
        let Some(queue) = image.queues.get(&id) else {
            self.check_current()?;
            return Err(foreign("its queue has been deleted, or is in another cluster"));
        };
        if let Some(name) = expected.filter(|name| **name != queue.name) {
            return Err(foreign(&format!("it was not issued by queue \"{name}\""))
                .with_advice("send it to the queue that delivered the record"));
        }
        caller.authorize_group(Operation::Read, &queue.name)?;
        let topic = kept_topic(image, one.partition.topic_id).filter(|topic| queue.has_topic(topic.id));
        let Some(topic) = topic.filter(|_| is_known(image, id, &one)) else {
            self.check_current()?;
            return Err(foreign(
                "this queue never delivered that record, or the record's topic was deleted",
            ));
        };
        caller.authorize_by_id(Operation::Read, topic)?;
        match &mut one.outcome {
            Outcome::Release {
                delay: Some(delay), ..
            } if *delay > MAX_DELAY => {
                let text = format!(
                    "the redelivery delay of {} s exceeds the limit of 14 days",
                    delay.as_secs()
                );
                return Err(invalid(text).with_advice("choose a shorter delay"));
            }
            Outcome::Release { reason, .. } | Outcome::Reject { reason } => {
                let long = reason.as_ref().filter(|text| text.len() > MAX_REASON_BYTES);
                if let Some(text) = long {
                    *reason = Some(text[..text.floor_char_boundary(MAX_REASON_BYTES)].into());
                }
            }
            Outcome::Renew { lock } => check_lock(*lock)?,
            Outcome::Accept
            | Outcome::Delete
            | Outcome::Requeue
            | Outcome::Unused
            | Outcome::Unread
            | Outcome::Missing => {}
        }
        Ok(one)
    }
}

/// True if the metadata has the receipt's queue, and a coordinator at least as new as its own.
fn is_known(image: &ClusterImage, queue: QueueId, one: &Acknowledgement) -> bool {
    let epoch = image
        .queues
        .get(&queue)
        .and_then(|queue| QueueCoordinators::epoch(image, &queue.name));
    epoch.is_some_and(|epoch| epoch >= one.epoch)
}

/// Cuts a part of `all` into runs of neighbouring records with one grant and one outcome.
fn runs(all: &[(Receipt, Outcome)], part: Range<usize>) -> Vec<Range<usize>> {
    let mut end = part.start;
    let runs = all[part].chunk_by(|(one, outcome), (next, next_outcome)| {
        let offset = one.offset.next();
        outcome == next_outcome && *next == Receipt { offset, ..*one }
    });
    runs.map(|run| {
        end += run.len();
        end - run.len()..end
    })
    .collect()
}

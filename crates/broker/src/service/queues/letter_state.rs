//! Counts a queue's dead letters, and finds what is wrong with the way that they take.

use std::sync::Arc;
use std::time::Duration;

use tidelog_cluster::image::ClusterImage;
use tidelog_cluster::level::FIFTH;
use tidelog_cluster::queue::QueueImage;
use tidelog_share::report::Hindrance;
use tidelog_types::TopicId;
use tokio::time::Instant;

use super::{QueueService, Readable, dead_letter_queue, topics_of};
use crate::service::Caller;
use crate::service::access::Operation;
use crate::share::dead_letters::CopyRights as _;

/// Time for which the answer is used again whether a dead-letter topic has a reader.
const READER_TTL: Duration = Duration::from_secs(10);

impl QueueService {
    /// Returns the number of dead letters that wait, and a hindrance if nothing reads them. The
    /// number is unknown if only groups or other queues read them.
    pub(super) async fn waiting_letters(
        &self,
        caller: Option<&Caller>,
        (image, readable): (&ClusterImage, &Readable),
        queue: &QueueImage,
        patience: Duration,
    ) -> Option<(u64, Option<Hindrance>)> {
        let topic = image.topic_by_name(queue.settings.dead_letter_topic.as_ref()?)?;
        caller
            .is_none_or(|caller| caller.may_know(&topic.name))
            .then_some(())?;
        if let Some((letters, _)) = dead_letter_queue(image, queue) {
            caller
                .is_none_or(|caller| caller.may_on_group(Operation::Describe, &letters.name))
                .then_some(())?;
            let counts = self.counts(letters, readable, patience).await.ok()?;
            return Some((counts.available + counts.acquired + counts.delayed, None));
        }
        let sizes = topic
            .iter()
            .map(|(id, _)| readable.get(&id).map(|log| log.end.0.saturating_sub(log.start.0)));
        let stored = sizes.sum::<Option<u64>>()?;
        if stored == 0 {
            return Some((0, None));
        }
        let hindrance = Hindrance::DeadLettersUnread(topic.name.clone(), stored);
        (!self.is_read(image, queue, topic.id).await?).then_some((stored, Some(hindrance)))
    }

    /// Queues that share a topic wait for one answer, because it takes a call to every coordinator.
    async fn is_read(&self, image: &ClusterImage, queue: &QueueImage, topic: TopicId) -> Option<bool> {
        let (_, answer) = {
            let mut known = self.shared.readers.lock();
            known.retain(|_, (at, _)| at.elapsed() < READER_TTL);
            known
                .entry(topic)
                .or_insert_with(|| (Instant::now(), Arc::default()))
                .clone()
        };
        *answer
            .get_or_init(|| async { self.has_other_reader(image, queue.id, topic).await.ok() })
            .await
    }
}

/// Returns a hindrance if the queue's owner lacks a right, even before a record has died, or if the
/// queue copies without any user's rights.
pub(super) fn owner_hindrance(
    caller: &Caller,
    image: &ClusterImage,
    queue: &QueueImage,
) -> Option<Hindrance> {
    let without_owner = match &queue.settings.dead_letter_topic {
        Some(to) => caller.may_know(to).then(|| Hindrance::NoOwner(to.clone()))?,
        None => queue
            .settings
            .forwards_dead()
            .then_some(Hindrance::ExchangeWithoutOwner)
            .filter(|_| !queue.holds_delays())?,
    };
    let rights = caller.listener.authorizer.as_ref()?;
    if rights.owner_of(queue).is_none() {
        return (caller.is_restricted() && image.feature_level >= FIFTH).then_some(without_owner);
    }
    let mut known = topics_of(image, queue).filter(|topic| caller.may_know(&topic.name));
    let refusal = known.find_map(|topic| rights.check(queue, &topic.name).err())?;
    Some(stuck_letters(Some(caller), queue, refusal.message.into()))
}

/// Returns the hindrance of a failed copy. Its error may name what the caller must not know.
pub(super) fn stuck_letters(caller: Option<&Caller>, queue: &QueueImage, error: Arc<str>) -> Hindrance {
    let hidden = |what: &str| format!("of an error that is shown only to users who may describe {what}");
    match &queue.settings.dead_letter_topic {
        Some(to) if caller.is_none_or(|caller| caller.may_know(to)) => Hindrance::DeadLettersStuck(error),
        Some(_) => Hindrance::DeadLettersStuck(hidden("that topic").into()),
        None if queue.settings.dead_letter_exchange.is_none() => Hindrance::NoLetterTarget,
        _ if caller.is_none_or(|caller| caller.may_on_group(Operation::DescribeConfigs, &queue.name)) => {
            Hindrance::ExchangeStuck(error)
        }
        _ => Hindrance::ExchangeStuck(hidden("the queue's configs").into()),
    }
}

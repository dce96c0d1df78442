//! The calls of operators: they list, describe and abort transactions.

use std::time::Duration;

use tidelog_cluster::image::ClusterImage;
use tidelog_transaction::{IdQuery, IdState, Phase, Record, Reply, Request};
use tidelog_types::limits::MAX_PAGE_SIZE;
use tidelog_types::{
    ErrorCode, Offset, PartitionIndex, Printable, ProducerId, ProducerIdentity, Refusal, TopicIdPartition,
    TopicPartition, TransactionalId,
};

use super::producers::{MAX_WAIT, TransactionService};
use crate::partition::OpenInLog;
use crate::service::access::Operation;
use crate::service::audit::{Deed, list};
use crate::service::{Caller, TopicRef};
use crate::transaction::TransactionCoordinators;

/// Maximum size of a page's stored records, in bytes. Topic names make a response larger.
const PAGE_BYTES: usize = 96 * 1024;

/// The state of a transactional id, without the topics that the caller may not describe.
#[derive(Debug, Clone)]
pub struct TransactionDescription {
    pub id: TransactionalId,
    pub phase: Phase,
    pub producer: ProducerIdentity,
    pub timeout: Duration,
    /// Start of the oldest transaction that is open or ending, in milliseconds since 1970.
    pub since_ms: Option<i64>,
    /// The partitions of the open transaction, sorted.
    pub open: Vec<TopicPartition>,
    /// The partitions that still lack the marker of an ended one, sorted.
    pub owed: Vec<TopicPartition>,
}

/// A transaction that is open in a log, although no coordinator will end it.
#[derive(Debug, Clone)]
pub struct HangingTransaction {
    pub partition: TopicPartition,
    pub producer: ProducerIdentity,
    pub first_offset: Offset,
    /// Timestamp of its last batch, in milliseconds since 1970.
    pub last_timestamp_ms: i64,
}

/// The ids that a list has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ListScope {
    /// Those of the cluster with something open or ending.
    Unfinished,
    Cluster,
    /// Those that this broker coordinates, as Kafka's brokers list them.
    Broker,
}

impl TransactionService {
    /// Lists ids after `after` in their order, and reports whether more may follow. `size` defaults
    /// to, and is capped at, [`MAX_PAGE_SIZE`]. Ids that the caller may not describe are left out.
    pub async fn list(
        &self,
        caller: &Caller,
        scope: ListScope,
        after: Option<TransactionalId>,
        size: Option<usize>,
    ) -> Result<(Vec<TransactionDescription>, bool), Refusal> {
        caller.authorize_any_user()?;
        let caller = caller.by_cluster_right(Operation::Describe);
        let mut query = IdQuery {
            after,
            max: MAX_PAGE_SIZE as usize,
            only_unfinished: scope == ListScope::Unfinished,
            ..IdQuery::default()
        };
        loop {
            let _turn = self.reads.take(&caller.party(), 1).await;
            let (mut page, has_more) = match scope {
                ListScope::Broker => self.coordinators.list_here(&query).await?,
                ListScope::Unfinished | ListScope::Cluster => self.coordinators.list(&query).await?,
            };
            query.after = page.last().map(|(id, _)| id.clone());
            page.retain(|(id, _)| caller.may_describe_transaction(id));
            if page.is_empty() && has_more {
                continue;
            }
            let (image, count) = (self.metadata.image(), page.len());
            let (mut listed, mut bytes) = (Vec::new(), 0);
            for (id, state) in page.into_iter().take(size.unwrap_or(count)) {
                listed.push(description(&caller, &image, id.clone(), &state));
                bytes += Record {
                    id,
                    state: Some(state),
                }
                .size_bytes();
                // Kafka's list has no pages, so the rest would only be read again.
                if bytes > PAGE_BYTES && scope != ListScope::Broker {
                    break;
                }
            }
            let has_more = has_more || listed.len() < count;
            return Ok((listed, has_more));
        }
    }

    /// Describes an id that this broker coordinates.
    pub async fn describe(
        &self,
        caller: &Caller,
        id: &TransactionalId,
    ) -> Result<TransactionDescription, Refusal> {
        caller.authorize_transaction(Operation::Describe, id)?;
        match self.ask(id, Request::Describe).await? {
            Reply::States(states, _) if states.len() == 1 => Ok(description(
                caller,
                &self.metadata.image(),
                id.clone(),
                &states[0].1,
            )),
            other => unreachable!("unexpected reply to a description: {other:?}"),
        }
    }

    /// Aborts an id's open transaction, as its timeout would.
    pub async fn abort(&self, caller: &Caller, id: &TransactionalId) -> Result<(), Refusal> {
        caller.authorize_transaction(Operation::Write, id)?;
        let deed = Deed::new("transaction aborted by an operator").detail(Printable(id.as_str()));
        caller.audit(deed).around(self.ask(id, Request::Abort)).await?;
        Ok(())
    }

    async fn ask(&self, id: &TransactionalId, request: Request) -> Result<Reply, Refusal> {
        if !TransactionCoordinators::exist(&self.metadata.image()) {
            self.coordinators.check_current()?;
            let text = format!("transactional id {} does not exist", Printable(id.as_str()));
            return Err(Refusal::new(ErrorCode::TransactionalIdNotFound, text));
        }
        self.coordinators.decide_here(id, request, MAX_WAIT).await
    }

    /// Returns up to [`MAX_PAGE_SIZE`] hanging transactions of the logs that this broker leads.
    pub async fn hanging(&self, caller: &Caller) -> Result<Vec<HangingTransaction>, Refusal> {
        caller.authorize_cluster(Operation::Describe)?;
        let found = self.hanging.find(|_| true).await?;
        Ok(self.named(&caller.by_cluster_right(Operation::Describe), &found))
    }

    /// Aborts the hanging transactions of a partition that this broker leads, or only that of
    /// `producer`. Fails if there is none.
    pub async fn abort_hanging(
        &self,
        caller: &Caller,
        (topic, index): (&TopicRef, PartitionIndex),
        producer: Option<ProducerId>,
    ) -> Result<Vec<HangingTransaction>, Refusal> {
        caller.authorize_cluster(Operation::Alter)?;
        let caller = caller.by_cluster_right(Operation::Alter);
        let partition = self.log.led_here(&caller, topic, index)?;
        let found = self.hanging.find_in(partition, producer).await?;
        if found.is_empty() {
            let text = "the partition has no hanging transaction, so nothing was aborted";
            return Err(Refusal::new(ErrorCode::InvalidTxnState, text)
                .with_advice("abort a transaction that its coordinator knows by its transactional id"));
        }
        let aborted = self.named(&caller, &found);
        for open in &found {
            let place = self.named(&caller, std::slice::from_ref(open)).into_iter();
            let place = place.map(|one| format!("{} from offset {}", one.partition, one.first_offset));
            let line = caller.audit(Deed::new("hanging transaction aborted").detail(list(place)));
            line.around(self.hanging.abort(open)).await?;
        }
        Ok(aborted)
    }

    fn named(&self, caller: &Caller, found: &[OpenInLog]) -> Vec<HangingTransaction> {
        let image = self.metadata.image();
        let named = found.iter().filter_map(|open| {
            Some(HangingTransaction {
                partition: name(caller, &image, open.partition)?,
                producer: open.transaction.producer,
                first_offset: open.transaction.from,
                last_timestamp_ms: open.transaction.last_timestamp_ms,
            })
        });
        named.take(MAX_PAGE_SIZE as usize).collect()
    }
}

fn description(
    caller: &Caller,
    image: &ClusterImage,
    id: TransactionalId,
    state: &IdState,
) -> TransactionDescription {
    let names = |partitions: &mut dyn Iterator<Item = &TopicIdPartition>| {
        let mut names: Vec<_> = partitions
            .filter_map(|partition| name(caller, image, *partition))
            .collect();
        names.sort();
        names
    };
    TransactionDescription {
        id,
        phase: state.phase(),
        producer: state.producer,
        timeout: state.timeout,
        since_ms: state.since_ms(),
        open: names(&mut state.open.iter().flat_map(|open| &open.partitions)),
        owed: names(&mut state.owed.iter().flat_map(|debt| &debt.partitions)),
    }
}

fn name(caller: &Caller, image: &ClusterImage, partition: TopicIdPartition) -> Option<TopicPartition> {
    let topic = image
        .topic(partition.topic_id)
        .filter(|topic| caller.may_know(&topic.name))?;
    Some(TopicPartition {
        topic: topic.name.clone(),
        partition: partition.partition,
    })
}

//! Finds out how far moves have come. Each broker knows only its own replicas, so all are asked.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::admin::AdminExt as _;
use futures::StreamExt as _;
use serde::Serialize;
use tidelog_client::admin::v1::{
    CopyState, DescribeClusterResponse, ListPlacementsResponse, PartitionMove, Placement,
};
use tidelog_client::{Admin, Error, ErrorCode, ErrorKind};
use tidelog_types::sickness::Stage;

/// Time for which one broker's response is awaited.
const TIMEOUT: Duration = Duration::from_secs(3);
const MAX_CONCURRENT_REQUESTS: usize = 16;

/// The placements of the newest metadata, with what each broker holds of them.
#[derive(Debug, Clone)]
pub struct Survey {
    pub cluster: DescribeClusterResponse,
    /// The view of the broker with the newest metadata.
    pub newest: ListPlacementsResponse,
    /// The broker that is severely sick. It joins no ISR, so no move to it can end.
    pub sick: Option<u32>,
    /// By topic, partition and broker.
    replicas: BTreeMap<(String, u32, u32), ReplicaFigures>,
    /// The room of each broker that has responded.
    rooms: BTreeMap<u32, u64>,
}

#[derive(Debug, Clone, Copy)]
struct ReplicaFigures {
    size_bytes: u64,
    /// The part that a move copies: a tiered partition's tail, or else everything.
    copy_bytes: u64,
    copy: CopyState,
}

/// A replica on its way, or a move that has nothing to copy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Transfer {
    pub topic: String,
    pub partition: u32,
    /// The broker that gives up its replica, if one does.
    pub from: Option<u32>,
    /// The broker that gets one, if one does.
    pub to: Option<u32>,
    /// `None` if the broker did not respond, as for the next.
    pub copied_bytes: Option<u64>,
    pub size_bytes: Option<u64>,
    pub state: TransferState,
    /// The state in words, with the next step for an operator.
    pub description: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum TransferState {
    Copying,
    Queued,
    /// The copy has come no closer since the earlier survey.
    Behind,
    DiskFull,
    /// The receiving broker is down or sick.
    BrokerDown,
    NoLeader,
    /// The move has no copy left to make, and waits for other replicas to be in sync.
    Waiting,
}

/// A broker that leaves the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct RetiringBroker {
    pub broker: u32,
    /// Names the broker, and says what keeps it in the cluster.
    pub description: String,
    /// True if the broker stays until an operator acts.
    pub needs_operator: bool,
}

impl Survey {
    /// Asks the brokers that are alive. Fails if none responds.
    pub async fn take(admin: &Admin, moving_only: bool) -> Result<Self, Error> {
        let (cluster, quick) = (
            admin.tools().describe_cluster().await?,
            admin.clone().timeout(TIMEOUT),
        );
        let brokers = cluster
            .brokers
            .iter()
            .filter(|broker| broker.alive && !broker.address.is_empty());
        let calls: Vec<_> = brokers
            .map(|broker| quick.tools().list_placements(&broker.address, moving_only))
            .collect();
        let results: Vec<_> = futures::stream::iter(calls)
            .buffered(MAX_CONCURRENT_REQUESTS)
            .collect()
            .await;
        let error = results.iter().find_map(|result| result.as_ref().err()).cloned();
        let survey = Self::of(cluster, results.into_iter().flatten()).ok_or_else(|| {
            let text = "no broker is ready to list its partitions; retry, or see `tidelog cluster status`";
            error.unwrap_or_else(|| Error::new(ErrorKind::Unreachable, text))
        })?;
        let sick = survey.find_sick(&quick).await;
        Ok(Self { sick, ..survey })
    }

    async fn find_sick(&self, admin: &Admin) -> Option<u32> {
        let id = self.newest.answered_by.as_ref()?.broker_id;
        let broker = self
            .cluster
            .brokers
            .iter()
            .find(|broker| broker.broker_id == id)?;
        let (sick, mark) = admin
            .tools()
            .broker_report(&broker.address)
            .await
            .ok()?
            .sick_broker?;
        (mark.stage == Stage::Severe).then_some(sick)
    }

    fn of(
        cluster: DescribeClusterResponse,
        views: impl Iterator<Item = ListPlacementsResponse>,
    ) -> Option<Self> {
        let (mut replicas, mut rooms) = (BTreeMap::new(), BTreeMap::new());
        let views = views.inspect(|view| {
            let broker = view.answered_by.as_ref().map_or(0, |standing| standing.broker_id);
            let own = view.placements.iter().filter_map(|one| {
                Some((
                    (one.topic.clone(), one.partition, broker),
                    ReplicaFigures {
                        size_bytes: one.size_bytes?,
                        copy_bytes: one.tail_bytes.or(one.size_bytes)?,
                        copy: one.copy(),
                    },
                ))
            });
            replicas.extend(own);
            rooms.insert(broker, view.room_bytes);
        });
        let is_current =
            |view: &ListPlacementsResponse| view.answered_by.as_ref().is_some_and(|it| !it.stale);
        let newest = views.max_by_key(|view| (view.metadata_index, is_current(view)))?;
        Some(Self {
            cluster,
            newest,
            sick: None,
            replicas,
            rooms,
        })
    }

    /// Returns the brokers that vote now: the old and the new ones during a change.
    pub fn voters(&self) -> Vec<u32> {
        let voting = self.newest.brokers.iter().filter(|broker| broker.votes);
        voting.map(|broker| broker.broker_id).collect()
    }

    /// Returns the brokers that vote once no change is running.
    pub fn chosen_voters(&self) -> Vec<u32> {
        let chosen = self.newest.brokers.iter().filter(|broker| broker.shall_vote);
        chosen.map(|broker| broker.broker_id).collect()
    }

    /// Describes a running change of the voters.
    pub fn voter_change(&self) -> Option<String> {
        let chosen = self.chosen_voters();
        let mut brokers = self.newest.brokers.iter();
        let why = match brokers.find(|broker| broker.shall_vote && !broker.votes && !broker.alive) {
            Some(down) => format!("; that waits for broker {}, which is down", down.broker_id),
            None => String::new(),
        };
        let ids: Vec<_> = chosen.iter().map(u32::to_string).collect();
        (self.voters() != chosen).then(|| format!("the voters are changing to {}{why}", ids.join(",")))
    }

    /// Lists the retiring brokers by id.
    pub fn retiring(&self) -> Vec<RetiringBroker> {
        let retiring = self.newest.brokers.iter().filter_map(|role| {
            let (broker, retirement) = (role.broker_id, role.retirement.as_ref()?);
            Some(RetiringBroker {
                broker,
                description: format!("broker {broker} is retiring, and {}", retirement.reason),
                needs_operator: retirement.needs_operator,
            })
        });
        retiring.collect()
    }

    /// Returns the bytes that a broker may be given beyond its running moves, if it has responded.
    pub fn room_bytes(&self, broker: u32) -> Option<u64> {
        let coming = self
            .newest
            .placements
            .iter()
            .filter(|one| one.moving && one.to.contains(&broker));
        let left = coming.map(|one| self.size_bytes(one) - self.copy_at(one, broker).unwrap_or(0));
        Some(self.rooms.get(&broker)?.saturating_sub(left.sum()))
    }

    /// Returns the bytes that a new replica would copy, by the largest replica that is known.
    pub fn size_bytes(&self, placement: &Placement) -> u64 {
        let brokers = placement.from.iter().chain(&placement.to);
        brokers
            .filter_map(|broker| self.copy_at(placement, *broker))
            .max()
            .unwrap_or(0)
    }

    /// Returns the size of a broker's replica, if that broker has responded.
    pub fn size_at(&self, placement: &Placement, broker: u32) -> Option<u64> {
        self.replica(placement, broker).map(|own| own.size_bytes)
    }

    fn copy_at(&self, placement: &Placement, broker: u32) -> Option<u64> {
        self.replica(placement, broker).map(|own| own.copy_bytes)
    }

    fn replica(&self, placement: &Placement, broker: u32) -> Option<ReplicaFigures> {
        let key = (placement.topic.clone(), placement.partition, broker);
        self.replicas.get(&key).copied()
    }

    /// Lists what is on its way. An `earlier` survey shows which copies do not keep up.
    pub fn transfers(&self, earlier: Option<&Self>) -> Vec<Transfer> {
        let mut transfers = Vec::new();
        for one in self.newest.placements.iter().filter(|one| one.moving) {
            let mut leaving = one.from.iter().copied().filter(|broker| !one.to.contains(broker));
            let added = one.to.iter().copied().filter(|broker| !one.from.contains(broker));
            let pairs = added.map(|broker| (leaving.next(), Some(broker)));
            let mut open: Vec<_> = pairs
                .filter(|(_, to)| to.is_some_and(|to| !one.isr.contains(&to)))
                .collect();
            if open.is_empty() {
                open.push((
                    one.from.iter().copied().find(|broker| !one.to.contains(broker)),
                    None,
                ));
            }
            transfers.extend(open.into_iter().map(|(from, to)| {
                let (state, description) = self.state(one, to, earlier);
                Transfer {
                    topic: one.topic.clone(),
                    partition: one.partition,
                    from,
                    to,
                    copied_bytes: to.and_then(|to| self.copy_at(one, to)),
                    size_bytes: self.copy_at(one, one.leader),
                    state,
                    description,
                }
            }));
        }
        transfers
    }

    fn state(&self, one: &Placement, to: Option<u32>, earlier: Option<&Self>) -> (TransferState, String) {
        let leader @ 1.. = one.leader else {
            let down = self.cluster.brokers.iter().filter(|broker| !broker.alive);
            let down = down.map(|broker| broker.broker_id);
            let holders = down.filter(|broker| one.from.contains(broker) || one.to.contains(broker));
            let advice = holders.map(|broker| format!("; start broker {broker}"));
            let text = format!("waits for a leader{}", advice.collect::<Vec<_>>().concat());
            return (TransferState::NoLeader, text);
        };
        let Some(to) = to else {
            let behind = one.to.iter().filter(|broker| !one.isr.contains(broker));
            let behind: Vec<_> = behind.map(|broker| format!("broker {broker}")).collect();
            return (
                TransferState::Waiting,
                format!("waits for {} to be in sync", behind.join(" or ")),
            );
        };
        if !self
            .cluster
            .brokers
            .iter()
            .any(|broker| broker.broker_id == to && broker.alive)
        {
            return (
                TransferState::BrokerDown,
                format!("waits for broker {to}, which is down"),
            );
        }
        if self.sick == Some(to) {
            let text = format!(
                "waits for broker {to}, which is sick; see `tidelog cluster health`, or cancel the move"
            );
            return (TransferState::BrokerDown, text);
        }
        let sizes = |survey: &Self| survey.size_at(one, leader).zip(survey.size_at(one, to));
        let is_behind = earlier
            .and_then(sizes)
            .zip(sizes(self))
            .is_some_and(|(before, now)| {
                // A copy that has not grown is waiting for the one before it.
                now.1 > before.1 && now.0.saturating_sub(now.1) > before.0.saturating_sub(before.1)
            });
        match self.replica(one, to).map(|own| own.copy) {
            Some(CopyState::DiskFull) => (
                TransferState::DiskFull,
                format!(
                    "has stopped, because broker {to} is low on disk space; make room, or cancel the move"
                ),
            ),
            Some(CopyState::Queued) => (TransferState::Queued, "waits for its turn".to_owned()),
            _ if is_behind => (
                TransferState::Behind,
                "does not keep up with its producers; raise the rate".to_owned(),
            ),
            _ => (TransferState::Copying, "copying".to_owned()),
        }
    }
}

impl Transfer {
    /// Returns the bytes that are still to be copied, as far as they are known.
    pub fn left_bytes(&self) -> u64 {
        let size_bytes = self.size_bytes.filter(|_| self.to.is_some()).unwrap_or(0);
        size_bytes.saturating_sub(self.copied_bytes.unwrap_or(0))
    }
}

/// Sends cancellations, and returns the number of moves that had not ended yet.
pub async fn cancel_all(admin: &Admin, moves: &[PartitionMove]) -> Result<usize, Error> {
    let mut cancelled = 0;
    for result in admin.tools().move_partitions(moves).await? {
        match result {
            Ok(()) => cancelled += 1,
            Err(error) if error.code() == Some(ErrorCode::NoReassignmentInProgress) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(cancelled)
}

/// Returns the time that the busiest broker needs for its share of `(broker, bytes)`.
pub fn time_to_copy(copies: impl IntoIterator<Item = (u32, u64)>, bytes_per_second: u64) -> Duration {
    let mut by_broker = BTreeMap::<u32, u64>::new();
    for (broker, bytes) in copies {
        *by_broker.entry(broker).or_default() += bytes;
    }
    let most = by_broker.into_values().max().unwrap_or(0);
    Duration::from_secs(most.div_ceil(bytes_per_second.max(1)))
}

#[cfg(test)]
mod tests {
    use tidelog_client::admin::v1::BrokerStanding;

    use super::*;
    use crate::verdict::tests::cluster;

    /// Partition 0 moves from broker 1 to broker 3, which has `copied` of its `size`.
    fn survey(size: u64, copied: u64, copy: CopyState) -> Survey {
        with_tails(size, copied, copy, None)
    }

    fn with_tails(size: u64, copied: u64, copy: CopyState, max_tail: Option<u64>) -> Survey {
        let view = |broker_id, size_bytes: u64, copy: CopyState| ListPlacementsResponse {
            metadata_index: 9,
            placements: vec![Placement {
                leader: 1,
                isr: vec![1, 2],
                from: vec![1, 2],
                to: vec![3, 2],
                moving: true,
                size_bytes: Some(size_bytes),
                tail_bytes: max_tail.map(|tail| tail.min(size_bytes)),
                copy: copy.into(),
                ..Placement::default()
            }],
            answered_by: Some(BrokerStanding {
                broker_id,
                ..BrokerStanding::default()
            }),
            ..ListPlacementsResponse::default()
        };
        let before_the_move = ListPlacementsResponse::default();
        let views = [
            view(1, size, CopyState::Unspecified),
            view(3, copied, copy),
            before_the_move,
        ];
        Survey::of(cluster(), views.into_iter()).unwrap()
    }

    #[test]
    fn move_of_tiered_partition_counts_only_its_tail() {
        let survey = with_tails(1_000, 10, CopyState::Copying, Some(30));
        let placement = &survey.newest.placements[0];
        assert_eq!(survey.transfers(None)[0].left_bytes(), 20);
        assert_eq!(
            (survey.size_bytes(placement), survey.size_at(placement, 1)),
            (30, Some(1_000))
        );
    }

    #[test]
    fn every_transfer_has_its_reason() {
        let earlier = survey(100, 10, CopyState::Copying);
        let state = |now: &Survey| now.transfers(Some(&earlier))[0].state;
        let first = &earlier.transfers(None)[0];
        assert_eq!((first.from, first.to, first.left_bytes()), (Some(1), Some(3), 90));
        assert_eq!(
            state(&survey(110, 30, CopyState::Copying)),
            TransferState::Copying
        );
        assert_eq!(state(&survey(130, 30, CopyState::Copying)), TransferState::Behind);
        assert_eq!(state(&survey(130, 10, CopyState::Queued)), TransferState::Queued);
        assert_eq!(
            state(&survey(130, 10, CopyState::DiskFull)),
            TransferState::DiskFull
        );
        let mut now = earlier.clone();
        now.sick = Some(3);
        assert!(
            now.transfers(None)[0]
                .description
                .contains("broker 3, which is sick")
        );
        now.cluster.brokers[2].alive = false;
        assert_eq!(state(&now), TransferState::BrokerDown);
        now.newest.placements[0].isr = vec![1, 3];
        assert_eq!(
            now.transfers(None)[0].description,
            "waits for broker 2 to be in sync"
        );
        now.newest.placements[0].leader = 0;
        assert_eq!(state(&now), TransferState::NoLeader);
    }
}

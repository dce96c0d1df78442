//! The plans of `cluster balance`, `cluster decommission` and `topic alter --replication-factor`.
//! [`tidelog_cluster::balance`] makes them from what the brokers report.

use std::collections::BTreeMap;

use anyhow::{Result, bail};
use indicatif::BinaryBytes;
use serde::Serialize;
use tidelog_client::Admin;
use tidelog_client::admin::v1::{PartitionMove, Placement};
use tidelog_cluster::balance::{self, Broker, BrokerState, Goal, Partition, Shortage};
use tidelog_cluster::level::FOURTH;
use tidelog_cluster::placement::Spot;
use tidelog_toolkit::admin::{AdminExt as _, move_to};
use tidelog_toolkit::moves::{Survey, time_to_copy};
use tidelog_toolkit::units::rough_duration;
use tidelog_types::{BrokerId, plural};

use crate::commands::confirm::{self, ConfirmFlag};
use crate::output::{Columns, or_dash};
use crate::staleness::refuse_stale;

/// Moves that have not begun. It is also the JSON output.
#[derive(Debug, Serialize)]
pub(crate) struct Plan {
    routes: Vec<Route>,
    /// Number of partitions that only get another preferred leader.
    reordered: usize,
    /// The time that the copies take at the current rate.
    seconds: u64,
    #[serde(skip)]
    bytes_per_second: u64,
    #[serde(skip)]
    moves: Vec<PartitionMove>,
    /// The partitions that move, as they were when the plan was made.
    #[serde(skip)]
    premises: Vec<Placement>,
}

/// The replicas that go from one broker to another. One side is missing if a replication factor
/// changes.
#[derive(Debug, Serialize)]
struct Route {
    from: Option<u32>,
    to: Option<u32>,
    replicas: usize,
    bytes: u64,
}

/// Asks the brokers where all partitions are. Fails if the cluster cannot move any.
pub(crate) async fn survey(admin: &Admin) -> Result<Survey> {
    let cluster = admin.tools().describe_cluster().await?;
    // A broker that has not joined knows no level.
    refuse_stale(cluster.answered_by.as_ref())?;
    let level = cluster.feature_level;
    if level < FOURTH.0 {
        bail!(
            "changing a cluster's shape needs feature level {FOURTH}, but this cluster is at level {level}; \
             upgrade all brokers, then run `tidelog cluster finalize`. If a broker is lost, first start an empty \
             one with its id"
        );
    }
    let survey = Survey::take(admin, false).await?;
    crate::waiting::answered();
    refuse_stale(survey.newest.answered_by.as_ref())?;
    Ok(survey)
}

fn ids(numbers: &[u32]) -> Vec<BrokerId> {
    numbers.iter().copied().filter_map(BrokerId::new).collect()
}

/// Returns the brokers as they are once those in `retiring` are marked too. One that has not
/// responded, or is sick, counts as down.
pub(super) fn brokers<'a>(survey: &'a Survey, retiring: &[u32]) -> Vec<Broker<'a>> {
    let all = survey.newest.brokers.iter().filter_map(|broker| {
        let room_bytes = survey.room_bytes(broker.broker_id).filter(|_| broker.alive);
        let state = match room_bytes {
            _ if broker.retirement.is_some() || retiring.contains(&broker.broker_id) => BrokerState::Retiring,
            Some(_) if survey.sick != Some(broker.broker_id) => BrokerState::Up,
            _ => BrokerState::Down,
        };
        Some(Broker {
            spot: Spot {
                id: BrokerId::new(broker.broker_id)?,
                rack: broker.rack.as_deref(),
            },
            state,
            room_bytes: room_bytes.unwrap_or(0),
        })
    });
    all.collect()
}

/// Returns the voters for the time after these brokers have retired.
pub(super) fn voters(survey: &Survey, retiring: &[u32]) -> Vec<u32> {
    let chosen = balance::choose_voters(&brokers(survey, retiring), &ids(&survey.chosen_voters()));
    chosen.into_iter().map(BrokerId::get).collect()
}

impl Plan {
    /// Plans the partitions for which `factor` returns a number of replicas.
    pub(crate) fn of(
        survey: &Survey,
        retiring: &[u32],
        goal: Goal,
        factor: impl Fn(&Placement) -> Option<usize>,
    ) -> Result<Self> {
        let (brokers, placements) = (brokers(survey, retiring), &survey.newest.placements);
        let partitions = placements.iter().map(|one| Partition {
            topic: &one.topic,
            replicas: ids(&one.to),
            isr: ids(&one.isr),
            size_bytes: survey.size_bytes(one),
            factor: factor(one),
        });
        let partitions: Vec<_> = partitions.collect();
        let planned = balance::plan(&brokers, &partitions, goal)
            .map_err(|shortage| anyhow::anyhow!(explain(shortage, &brokers, survey, &partitions)))?;
        let (mut routes, mut moves, mut reordered) = (BTreeMap::<_, (usize, u64)>::new(), Vec::new(), 0);
        let mut premises = Vec::new();
        for (one, target) in placements.iter().zip(planned) {
            let target: Vec<_> = target.into_iter().map(BrokerId::get).collect();
            if target == one.to {
                continue;
            }
            let mut leaving = one.to.iter().copied().filter(|id| !target.contains(id));
            let added = target.iter().copied().filter(|id| !one.to.contains(id));
            let mut pairs: Vec<_> = added.map(|to| (leaving.next(), Some(to))).collect();
            if one.leader == 0 && (!pairs.is_empty() || leaving.clone().next().is_some()) {
                bail!(
                    "{}-{} cannot move, because it has no leader; start broker {}. If its disk is lost, start it \
                     empty, and see `tidelog cluster health`",
                    one.topic,
                    one.partition,
                    crate::output::join(&one.from).replace(',', " or ")
                );
            }
            pairs.extend(leaving.map(|from| (Some(from), None)));
            reordered += usize::from(pairs.is_empty());
            for pair in pairs {
                let (replicas, bytes) = routes.entry(pair).or_default();
                (*replicas, *bytes) = (*replicas + 1, *bytes + survey.size_bytes(one));
            }
            moves.push(move_to(&one.topic, one.partition, target));
            premises.push(one.clone());
        }
        let bytes_per_second = survey.newest.bytes_per_second;
        let copies = routes
            .iter()
            .filter_map(|((_, to), (_, bytes))| Some(((*to)?, *bytes)));
        Ok(Self {
            seconds: time_to_copy(copies, bytes_per_second).as_secs(),
            routes: routes
                .into_iter()
                .map(|((from, to), (replicas, bytes))| Route {
                    from,
                    to,
                    replicas,
                    bytes,
                })
                .collect::<Vec<_>>(),
            reordered,
            bytes_per_second,
            moves,
            premises,
        })
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.moves.is_empty()
    }

    /// Prints the table, and the sums on standard error.
    pub(crate) fn print(&self) -> Result<()> {
        if !self.routes.is_empty() {
            let mut columns = Columns::new(&["FROM", "TO", "REPLICAS", "BYTES"]);
            for route in &self.routes {
                let size = BinaryBytes(route.bytes).to_string();
                columns.row([
                    or_dash(route.from),
                    or_dash(route.to),
                    route.replicas.to_string(),
                    size,
                ]);
            }
            columns.print()?;
        }
        let copies = self.routes.iter().filter(|route| route.to.is_some());
        let count: usize = copies.clone().map(|route| route.replicas).sum();
        if count > 0 {
            crate::report!(
                "{} to copy: {}, about {} at {}/s",
                plural(count, "replica"),
                BinaryBytes(copies.map(|route| route.bytes).sum()),
                rough_duration(
                    self.seconds
                        .max(1)
                        .saturating_mul(1000)
                        .try_into()
                        .unwrap_or(i64::MAX)
                ),
                BinaryBytes(self.bytes_per_second)
            );
        }
        if self.reordered > 0 {
            crate::report!(
                "{} to get another preferred leader",
                plural(self.reordered, "partition")
            );
        }
        Ok(())
    }

    /// Asks for confirmation. The answer may take long, so this fails if another operator has moved
    /// one of the partitions meanwhile.
    pub(crate) async fn confirm(&self, admin: &Admin, flag: ConfirmFlag, question: &str) -> Result<()> {
        if confirm::would_ask(flag) {
            confirm::ask(flag, question)?;
            check_unchanged(&self.premises, &survey(admin).await?.newest.placements)?;
        }
        Ok(())
    }

    /// Begins the moves. Fails with the first refusal, after the others have begun.
    pub(crate) async fn start(&self, admin: &Admin) -> Result<()> {
        let results = admin.tools().move_partitions(&self.moves).await?;
        let mut refusals = results.into_iter().filter_map(Result::err);
        let Some(first) = refusals.next() else {
            return Ok(());
        };
        let (refused, all) = (refusals.count() + 1, plural(self.moves.len(), "move"));
        Err(anyhow::Error::new(first).context(format!("the cluster refused {refused} of {all}")))
    }
}

fn check_unchanged(before: &[Placement], now: &[Placement]) -> Result<()> {
    let targets: BTreeMap<_, _> = now
        .iter()
        .map(|one| ((&one.topic, one.partition), &one.to))
        .collect();
    for one in before {
        if targets.get(&(&one.topic, one.partition)) != Some(&&one.to) {
            bail!(
                "{}-{} has changed since the plan was made, so nothing was moved; run the command again",
                one.topic,
                one.partition
            );
        }
    }
    Ok(())
}

fn explain(
    shortage: Shortage,
    brokers: &[Broker<'_>],
    survey: &Survey,
    partitions: &[Partition<'_>],
) -> String {
    let placements = &survey.newest.placements;
    match shortage {
        Shortage::Brokers(at) => {
            let one = &partitions[at];
            let can_hold = |broker: &&Broker<'_>| match broker.state {
                BrokerState::Up => true,
                BrokerState::Down => one.replicas.contains(&broker.spot.id),
                BrokerState::Retiring => false,
            };
            let is_down = |broker: &&Broker<'_>| broker.state == BrokerState::Down && !can_hold(broker);
            let advice = match brokers.iter().find(is_down) {
                Some(sick) if survey.sick == Some(sick.spot.id.get()) => {
                    format!(
                        "wait until broker {} is no longer sick, or start another",
                        sick.spot.id
                    )
                }
                Some(down) => format!(
                    "start broker {}, which is down, or decommission it too",
                    down.spot.id
                ),
                None => {
                    "start another broker, or choose a lower replication factor with `tidelog topic alter`"
                        .to_owned()
                }
            };
            format!(
                "topic {} needs {}, but only {} could hold one; {advice}",
                one.topic,
                plural(one.factor.unwrap_or(0), "replica"),
                plural(brokers.iter().filter(can_hold).count(), "broker")
            )
        }
        Shortage::Room(at) => format!(
            "no broker has room for the {} of {}-{}, and twice its reserve; free disk space, or add a broker",
            BinaryBytes(partitions[at].size_bytes),
            placements[at].topic,
            placements[at].partition
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn placed(partition: u32, to: &[u32]) -> Placement {
        Placement {
            topic: "t".to_owned(),
            partition,
            to: to.to_vec(),
            ..Placement::default()
        }
    }

    #[test]
    fn plan_holds_only_while_its_partitions_stay() {
        let before = [placed(0, &[1])];
        check_unchanged(&before, &[placed(0, &[1]), placed(1, &[2, 3])]).unwrap();
        for now in [placed(0, &[1, 2, 3]), placed(1, &[1])] {
            let error = check_unchanged(&before, &[now]).unwrap_err();
            assert!(error.to_string().starts_with("t-0 has changed"), "{error}");
        }
    }
}

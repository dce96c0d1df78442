//! Retires brokers, chooses the voters, and describes both.

use std::collections::BTreeSet;
use std::time::Duration;

use tidelog_cluster::command::RetireBroker;
use tidelog_cluster::image::MetadataIndex;
use tidelog_cluster::retirement::{self, Obstacle};
use tidelog_cluster::{BrokerImage, proposal};
use tidelog_types::advice::Explanation;
use tidelog_types::{BrokerId, ErrorCode, Refusal};
use tokio::time::{Instant, timeout_at};

use super::{MoveService, Placements};
use crate::service::access::Operation;
use crate::service::{Caller, DecodeResult};

/// A broker's place in the cluster.
pub struct BrokerRole<'a> {
    pub broker: &'a BrokerImage,
    pub votes: bool,
    /// Differs from `votes` while the voters change.
    pub shall_vote: bool,
    /// Set while the broker is retiring.
    pub retirement: Option<Retirement>,
}

/// The reason why a retiring broker is still in the cluster.
pub struct Retirement {
    /// Completes a sentence whose subject is the broker.
    pub reason: String,
    pub needs_operator: bool,
}

impl MoveService {
    /// Marks a broker as retiring, or takes that back.
    pub async fn retire(
        &self,
        caller: &Caller,
        (broker, retiring): (DecodeResult<BrokerId>, bool),
        within: Duration,
    ) -> Result<MetadataIndex, Refusal> {
        let authorize = || caller.authorize_cluster(Operation::Alter);
        let broker = authorize().and(broker)?;
        let proposal = proposal::retire_broker(RetireBroker { broker, retiring });
        self.apply(caller, authorize, proposal, within).await
    }

    /// Removes a broker that is down and that nothing needs, and waits until it is gone.
    pub async fn unregister(
        &self,
        caller: &Caller,
        broker: DecodeResult<BrokerId>,
        within: Duration,
    ) -> Result<(), Refusal> {
        let broker = caller.authorize_cluster(Operation::Alter).and(broker)?;
        self.check_current()?;
        let (image, deadline) = (self.metadata.image(), Instant::now() + within);
        let why = image.broker(broker).and_then(|known| {
            let obstacle = retirement::obstacle(&image, known, &self.metadata.voters());
            let running = Explanation::new(
                "is running",
                "stop it, or run `tidelog cluster decommission` for it",
            );
            match obstacle {
                Some(obstacle) => Some(describe(&obstacle, caller)),
                None => (!known.fenced).then_some(running),
            }
        });
        if let Some(why) = why {
            let text = why.after(format!("broker {broker} cannot be unregistered, because it "));
            return Err(Refusal::explained(ErrorCode::InvalidRequest, text));
        }
        self.retire(caller, (Ok(broker), true), within).await?;
        let mut images = self.metadata.subscribe();
        let is_gone = timeout_at(deadline, images.wait_for(|image| image.broker(broker).is_none())).await;
        if matches!(is_gone, Ok(Ok(_))) {
            return Ok(());
        }
        let text = format!("broker {broker} is retiring, but not removed yet");
        Err(Refusal::new(ErrorCode::RequestTimedOut, text).with_advice("see `tidelog cluster moves`"))
    }

    /// Chooses the voters. They take over once they have caught up.
    pub async fn set_voters(
        &self,
        caller: &Caller,
        named: DecodeResult<Vec<BrokerId>>,
        within: Duration,
    ) -> Result<MetadataIndex, Refusal> {
        let authorize = || caller.authorize_cluster(Operation::Alter);
        let named = authorize().and(named)?;
        self.check_current()?;
        let (image, voting, mut chosen) = (self.metadata.image(), self.metadata.voters(), BTreeSet::new());
        for &id in &named {
            let (why, advice) = if !chosen.insert(id) {
                ("is named twice", "name each broker once")
            } else if image.broker(id).is_some_and(|known| !known.is_active()) && !voting.contains(&id) {
                ("is down", "start it, or name another")
            } else {
                continue;
            };
            let text = format!("the voters cannot change, because broker {id} {why}");
            return Err(Refusal::new(ErrorCode::InvalidRequest, text).with_advice(advice));
        }
        self.apply(caller, authorize, proposal::set_voters(chosen), within)
            .await
    }
}

impl Placements {
    /// Returns the brokers by id.
    pub fn brokers(&self) -> impl Iterator<Item = BrokerRole<'_>> {
        self.image.brokers.values().map(|broker| {
            let votes = self.voters.contains(&broker.id);
            let retirement = || {
                let obstacle = retirement::obstacle(&self.image, broker, &self.voters);
                Retirement {
                    needs_operator: obstacle.as_ref().is_some_and(Obstacle::needs_operator),
                    reason: obstacle.map_or_else(
                        || "is being removed".to_owned(),
                        |it| describe(&it, &self.caller).into(),
                    ),
                }
            };
            BrokerRole {
                broker,
                votes,
                shall_vote: self
                    .image
                    .voters
                    .as_ref()
                    .map_or(votes, |chosen| chosen.contains(&broker.id)),
                retirement: broker.retiring.then(retirement),
            }
        })
    }
}

fn describe(obstacle: &Obstacle, caller: &Caller) -> Explanation {
    match obstacle {
        Obstacle::LastCopy(topic) | Obstacle::MinimumCopy(topic)
            if !caller.may(Operation::Describe, topic) =>
        {
            "has a needed copy of a deleted topic that you may not describe".into()
        }
        _ => Explanation::of(obstacle),
    }
}

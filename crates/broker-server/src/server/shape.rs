//! Compares this broker's configuration with the cluster's shape: its rack, and the voters.

use std::time::Duration;

use tidelog_broker::ticks;
use tidelog_cluster::Command;
use tidelog_cluster::ids::BrokerIncarnation;
use tidelog_cluster::level::FOURTH;
use tidelog_metadata::Metadata;
use tidelog_types::BrokerId;

const INTERVAL: Duration = Duration::from_secs(1);
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs until the future is dropped.
pub(super) async fn follow(metadata: Metadata, rack: Option<String>, mut configured: Vec<BrokerId>) {
    configured.sort_unstable();
    let (mut checks, mut reported) = (ticks::every(INTERVAL), None);
    loop {
        checks.tick().await;
        let image = metadata.image();
        let own = image.broker(metadata.broker());
        let Some(own) = own.filter(|own| !own.fenced && own.directory == metadata.directory()) else {
            continue;
        };
        // A registration below level 4 has no rack.
        if let Some(rack) = rack
            .as_ref()
            .filter(|_| own.rack.is_none() && image.feature_level >= FOURTH)
        {
            let broker = BrokerIncarnation {
                broker: own.id,
                epoch: own.epoch,
            };
            let command = Command::SetRack {
                broker,
                rack: rack.clone(),
            };
            if let Err(error) = metadata.propose(command, PROPOSE_TIMEOUT).await {
                tracing::debug!(%error, "cannot report this broker's rack to the metadata leader; retrying");
            }
        }
        let chosen = image
            .voters
            .as_ref()
            .filter(|chosen| !chosen.iter().eq(&configured));
        if let Some(chosen) = chosen.filter(|chosen| !own.retiring && reported.as_ref() != Some(*chosen)) {
            tracing::warn!(
                voters = ?chosen.iter().map(|id| id.get()).collect::<Vec<_>>(),
                "this broker's cluster.voters is out of date; list the current voters there before its next \
                 start, or after the loss of its disk it may not find its cluster, or form a new one"
            );
            reported = Some(chosen.clone());
        }
    }
}

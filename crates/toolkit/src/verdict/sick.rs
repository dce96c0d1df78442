//! The finding about a broker that is marked as sick.

use std::collections::BTreeMap;

use crate::admin::BrokerReport;
use tidelog_client::admin::v1::DescribeClusterResponse;
use tidelog_types::sickness::{Sickness, Stage, Symptom};

/// Returns a broker's mark, as the metadata leader knows it, or else another broker.
pub fn mark(
    cluster: &DescribeClusterResponse,
    figures: &BTreeMap<u32, BrokerReport>,
    id: u32,
) -> Option<Sickness> {
    let leader = cluster.leader().and_then(|leader| figures.get(&leader));
    let (sick, mark) = leader.or_else(|| figures.values().next())?.sick_broker?;
    (sick == id).then_some(mark)
}

/// Returns the title, the effect and the next step.
pub(super) fn texts(id: u32, mark: Sickness) -> (String, &'static str, String) {
    let effect = match mark.stage {
        Stage::Mild => {
            "Where it follows and enough replicas remain, records are acknowledged without its copy."
        }
        Stage::Severe => {
            "Other brokers lead its partitions. Where enough replicas remain, records are \
             acknowledged without its copy."
        }
    };
    let check = match mark.symptom {
        Symptom::Silence => "Check its machine and its network.",
        Symptom::Link => "Check its network for delay and packet loss.",
        Symptom::Process => "Check its CPU limit, its load and swapping.",
        Symptom::Disk => "Check the disk, and whether other processes are using it.",
    };
    let action = format!("{check} The mark ends about 10 s after it recovers, and later after a relapse.");
    (
        format!("Broker {id} is sick: {}", mark.symptom.text()),
        effect,
        action,
    )
}

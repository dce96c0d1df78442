//! Commands that register, fence, unfence and drain brokers.

use std::collections::BTreeSet;
use std::sync::Arc;

use tidelog_types::advice::Explanation;
use tidelog_types::mutant::{self, Mutant};
use tidelog_types::{BrokerEpoch, BrokerId, ErrorCode, PartitionRegistration, Refusal};

use super::{Decision, deletion, partition_change, registered, replicas_of};
use crate::broker::{BrokerImage, DiskPace};
use crate::change::Change;
use crate::command::{MarkBroker, MarkSick, RegisterBroker, ReportWrites};
use crate::ids::BrokerIncarnation;
use crate::image::{ClusterImage, MetadataIndex};
use crate::level::{FOURTH, SEVENTH, SIXTH};
use crate::outcome::CommandOutput;
use crate::placement::{Spot, check_rack};
use crate::retirement;

/// Maximum number of registered brokers.
pub(crate) const MAX_BROKERS: usize = 1000;
/// Maximum number of client listeners per broker.
const MAX_LISTENERS: usize = 16;
/// Maximum length of an address or listener name, in bytes. Fits a DNS name and a port.
const MAX_ADDRESS_BYTES: usize = 262;

/// Registers a broker as fenced, with a new broker epoch. The broker loses its leaderships and
/// their leader epochs are bumped, so it never resumes an old leadership (R3). If its data
/// directory is new, it holds no data and is also removed from every ELR.
pub(super) fn register(image: &ClusterImage, index: MetadataIndex, register: &RegisterBroker) -> Decision {
    check_registration(image, register)?;
    let directory_lost = image
        .broker(register.broker)
        .is_some_and(|known| known.directory != register.directory);
    let broker = BrokerImage {
        id: register.broker,
        epoch: BrokerEpoch(index.0),
        directory: register.directory,
        emptied_in: if directory_lost && image.feature_level >= SIXTH {
            Some(BrokerEpoch(index.0))
        } else {
            image.broker(register.broker).and_then(|known| known.emptied_in)
        },
        synced_writes: image
            .broker(register.broker)
            .filter(|_| !directory_lost)
            .map_or(0, |known| known.synced_writes),
        fenced: true,
        draining: false,
        disk: DiskPace::Healthy,
        sickness: None,
        retiring: image.broker(register.broker).is_some_and(|known| known.retiring),
        rack: register.rack.clone().filter(|_| image.feature_level >= FOURTH),
        peer_address: register.peer_address.clone(),
        listeners: register.listeners.clone(),
    };
    let epoch = broker.epoch;
    if mutant::is_on(Mutant::ResumeOldEpoch) && !directory_lost {
        let fenced = image.broker(broker.id).is_none_or(|known| known.fenced);
        let (changes, _) = with_broker(image, BrokerImage { fenced, ..broker });
        return Ok((changes, CommandOutput::BrokerRegistered { epoch }));
    }
    let changes = take_out(image, broker, directory_lost);
    Ok((changes, CommandOutput::BrokerRegistered { epoch }))
}

fn check_registration(image: &ClusterImage, register: &RegisterBroker) -> Result<(), Refusal> {
    let invalid = |message: String| Refusal::new(ErrorCode::InvalidRequest, message);
    let id = register.broker;
    if image.removed_brokers.get(&id) == Some(&register.directory) && !mutant::is_on(Mutant::TakeBackRetired)
    {
        return Err(retirement::refusal(id));
    }
    if let Some(rack) = register.rack.as_ref().filter(|_| image.feature_level >= FOURTH) {
        valid_rack(id, rack)?;
    }
    if image.broker(id).is_none() && image.brokers.len() >= MAX_BROKERS {
        return Err(invalid(format!(
            "broker {id} cannot register, because the cluster has reached its limit of {MAX_BROKERS} \
             brokers"
        )));
    }
    if register.listeners.len() > MAX_LISTENERS {
        return Err(
            invalid(format!("broker {id} has {} listeners", register.listeners.len()))
                .with_advice(format!("at most {MAX_LISTENERS} are allowed")),
        );
    }
    let texts = register
        .listeners
        .iter()
        .flat_map(|listener| [&listener.name, &listener.address]);
    if texts
        .chain([&register.peer_address])
        .any(|text| text.len() > MAX_ADDRESS_BYTES)
    {
        return Err(invalid(format!(
            "an advertised address or listener name of broker {id} has more than {MAX_ADDRESS_BYTES} bytes"
        ))
        .with_advice("shorten it in the configuration"));
    }
    if register.supported_level < image.feature_level {
        return Err(invalid(format!(
            "broker {id} supports feature level {}, but the cluster is at level {}",
            register.supported_level, image.feature_level
        ))
        .with_advice("upgrade it to the version of the other brokers"));
    }
    Ok(())
}

/// Fences a broker. It leaves every ISR, and other replicas take over its leaderships.
pub(super) fn fence(image: &ClusterImage, incarnation: BrokerIncarnation) -> Decision {
    let broker = registered(image, incarnation)?;
    if broker.fenced {
        return Ok((Vec::new(), CommandOutput::BrokerFenced));
    }
    let changes = take_out(
        image,
        BrokerImage {
            fenced: true,
            sickness: None,
            ..broker.clone()
        },
        false,
    );
    Ok((changes, CommandOutput::BrokerFenced))
}

/// Returns the changes that store the fenced `broker` and remove it from every ISR.
fn take_out(image: &ClusterImage, broker: BrokerImage, directory_lost: bool) -> Vec<Change> {
    let id = broker.id;
    let (mut changes, next) = with_broker(image, broker);
    for (_, partition, mut election) in replicas_of(image, id) {
        election.lost = directory_lost.then_some(id);
        changes.extend(partition_change(partition, election.without(id), &next));
    }
    if directory_lost {
        changes.extend(deletion::without_directory(image, id));
    }
    changes
}

/// Stores a directory's number of synced writes. Reports may be late or repeated.
pub(super) fn report_writes(image: &ClusterImage, report: ReportWrites) -> Decision {
    let known = registered(image, report.broker)?;
    let change = (report.synced > known.synced_writes).then(|| {
        Change::Broker(Arc::new(BrokerImage {
            synced_writes: report.synced,
            ..known.clone()
        }))
    });
    Ok((change.into_iter().collect(), CommandOutput::BrokerMarked))
}

/// Unfences a broker, and runs elections for its partitions that have no leader.
pub(super) fn unfence(image: &ClusterImage, incarnation: BrokerIncarnation) -> Decision {
    let broker = registered(image, incarnation)?;
    if !broker.fenced {
        return Ok((Vec::new(), CommandOutput::BrokerUnfenced));
    }
    if broker.draining {
        return Err(Refusal::new(
            ErrorCode::InvalidRequest,
            format!(
                "broker {} is shutting down, so it stays fenced until it registers again at its next start",
                broker.id
            ),
        ));
    }
    let id = broker.id;
    let (mut changes, next) = with_broker(
        image,
        BrokerImage {
            fenced: false,
            ..broker.clone()
        },
    );
    for (_, partition, election) in replicas_of(image, id) {
        if election.registration.leader.is_none() {
            changes.extend(partition_change(partition, election, &next));
        }
    }
    Ok((changes, CommandOutput::BrokerUnfenced))
}

/// Drains a broker that is about to stop. In every partition with another active ISR member, the
/// broker gives up the leadership and leaves the ISR. Writes then do not wait for the broker after
/// it has stopped (R11).
pub(super) fn drain(image: &ClusterImage, incarnation: BrokerIncarnation) -> Decision {
    let broker = registered(image, incarnation)?;
    let id = broker.id;
    let (mut changes, next) = with_broker(
        image,
        BrokerImage {
            draining: true,
            sickness: None,
            ..broker.clone()
        },
    );
    if broker.draining {
        changes.clear();
    }
    let mut still_leading = 0;
    for (_, partition, election) in replicas_of(image, id) {
        let led = election.registration.leader;
        let change = election
            .registration
            .isr
            .contains(&id)
            .then(|| partition_change(partition, election, &next))
            .flatten();
        let leader = match &change {
            Some(Change::Partition { registration, .. }) => registration.leader,
            _ => led,
        };
        still_leading += u32::from(leader == Some(id));
        changes.extend(change);
    }
    Ok((changes, CommandOutput::BrokerDrained { still_leading }))
}

/// Marks a broker's disk as slow or healthy. A slow broker's leaderships move to another in-sync
/// replica if there is one. Once the broker is healthy again, the next preferred leader election
/// moves them back.
pub(super) fn mark(image: &ClusterImage, mark: MarkBroker) -> Decision {
    let broker = registered(image, mark.broker)?;
    if broker.disk == mark.disk {
        return Ok((Vec::new(), CommandOutput::BrokerMarked));
    }
    let broker = BrokerImage {
        disk: mark.disk,
        ..broker.clone()
    };
    Ok((with_elections(image, broker), CommandOutput::BrokerMarked))
}

/// Marks a broker as sick, which takes it out of ISRs (R28), or ends its mark. Each partition's
/// leader then lets it join again.
pub(super) fn mark_sick(image: &ClusterImage, mark: MarkSick) -> Decision {
    let broker = registered(image, mark.broker)?;
    if mark.sickness.is_some() && !(broker.is_active() && image.may_mark(broker.id)) {
        let text = format!(
            "broker {} is down, or another broker is marked already",
            broker.id
        );
        return Err(Refusal::new(ErrorCode::InvalidRequest, text));
    }
    let broker = BrokerImage {
        sickness: mark.sickness,
        ..broker.clone()
    };
    Ok((with_elections(image, broker), CommandOutput::BrokerMarked))
}

/// Returns the changes that store `broker`, and hand over what it should no longer lead.
pub(super) fn with_elections(image: &ClusterImage, broker: BrokerImage) -> Vec<Change> {
    let id = broker.id;
    let (mut changes, next) = with_broker(image, broker);
    let held = replicas_of(image, id).filter(|(_, _, election)| election.registration.isr.contains(&id));
    changes.extend(held.filter_map(|(_, partition, election)| partition_change(partition, election, &next)));
    changes
}

pub(super) fn set_rack(image: &ClusterImage, incarnation: BrokerIncarnation, rack: &str) -> Decision {
    let broker = registered(image, incarnation)?;
    valid_rack(broker.id, rack)?;
    let broker = BrokerImage {
        rack: Some(rack.to_owned()),
        ..broker.clone()
    };
    Ok((
        vec![Change::Broker(Arc::new(broker))],
        CommandOutput::BrokersChanged,
    ))
}

fn valid_rack(broker: BrokerId, rack: &str) -> Result<(), Refusal> {
    check_rack(rack).map_err(|why| {
        Refusal::new(
            ErrorCode::InvalidRequest,
            format!("the rack of broker {broker} {why}"),
        )
    })
}

/// Returns the change that stores `broker`, and an image to run elections against. That image
/// contains only the brokers, and has the change applied.
fn with_broker(image: &ClusterImage, broker: BrokerImage) -> (Vec<Change>, ClusterImage) {
    let change = Change::Broker(Arc::new(broker));
    let mut next = image.brokers_only();
    next.replay(image.index, std::slice::from_ref(&change));
    (vec![change], next)
}

/// Returns the brokers that may hold new replicas, sorted by id.
pub(super) fn active(image: &ClusterImage) -> Vec<BrokerId> {
    image
        .brokers
        .values()
        .filter(|broker| broker.takes_replicas())
        .map(|broker| broker.id)
        .collect()
}

/// True if the broker's former directory may hold the only copy of a partition. A recovery with
/// that directory gives up whatever the new one alone has.
fn awaits_old_directory(image: &ClusterImage, broker: &BrokerImage) -> bool {
    let is_lost = |known: &PartitionRegistration| {
        known.isr.is_empty() && known.elr.is_empty() && known.replicas.contains(&broker.id)
    };
    image.feature_level >= SEVENTH
        && broker.emptied_in.is_some()
        && image.kept_partitions().any(|(_, known)| is_lost(known))
}

/// The active brokers that may get new replicas. Brokers with slow disks are left out, unless fewer
/// than `replicas` would remain. So is one that awaits its old directory, for a single replica.
pub(super) fn for_new_replicas<'a>(
    image: &'a ClusterImage,
    active: &[BrokerId],
    replicas: u32,
) -> Vec<Spot<'a>> {
    let all = active.iter().filter_map(|id| image.broker(*id));
    let is_fit = |broker: &&Arc<BrokerImage>| {
        broker.should_lead() && (replicas > 1 || !awaits_old_directory(image, broker))
    };
    let fit: Vec<_> = all.clone().filter(is_fit).collect();
    let chosen = if fit.len() >= replicas as usize {
        fit
    } else {
        all.collect()
    };
    chosen
        .into_iter()
        .map(|broker| Spot {
            id: broker.id,
            rack: broker.rack.as_deref(),
        })
        .collect()
}

/// Returns the reason and advice if a partition cannot have these replicas. Brokers that hold it
/// already may be down.
pub(super) fn misplacement(
    image: &ClusterImage,
    replicas: &[BrokerId],
    holders: &[BrokerId],
) -> Option<Explanation> {
    if replicas.is_empty() {
        return Some(Explanation::new(
            "the list of brokers is empty",
            "name at least one",
        ));
    }
    let mut seen = BTreeSet::new();
    replicas.iter().find_map(|&id| match image.broker(id) {
        _ if !seen.insert(id) => Some(Explanation::new(
            format!("broker {id} is named twice"),
            "name each broker once",
        )),
        None => Some(Explanation::new(
            format!("the cluster has no broker {id}"),
            "check its id, or start it first",
        )),
        Some(broker) if !broker.is_active() && !holders.contains(&id) => Some(Explanation::new(
            format!("broker {id} is down"),
            "start it, or name another",
        )),
        Some(broker) if broker.retiring && !holders.contains(&id) => Some(Explanation::new(
            format!("broker {id} is retiring"),
            "name another",
        )),
        Some(_) => None,
    })
}

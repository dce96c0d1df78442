//! Commands that [retire](crate::retirement) and remove brokers, and choose the
//! [voters](crate::voters).

use std::collections::BTreeSet;

use tidelog_types::advice::Explanation;
use tidelog_types::{BrokerId, ErrorCode, PartitionRegistration, Reassignment, Refusal};

use super::{Decision, brokers};
use crate::broker::BrokerImage;
use crate::change::Change;
use crate::image::ClusterImage;
use crate::outcome::CommandOutput;
use crate::retirement::{self, MAX_REMOVED_BROKERS};
use crate::voters::MAX_VOTERS;

fn find(image: &ClusterImage, id: BrokerId) -> Result<&BrokerImage, Refusal> {
    image.broker(id).map(AsRef::as_ref).ok_or_else(|| {
        let text = if image.removed_brokers.contains_key(&id) {
            Explanation::new(
                format!("broker {id} has been removed"),
                "to bring it back, start it on an empty data directory",
            )
        } else {
            Explanation::new(
                format!("the cluster has no broker {id}"),
                "check its id, or start it first",
            )
        };
        Refusal::explained(ErrorCode::BrokerIdNotRegistered, text)
    })
}

pub(super) fn retire(image: &ClusterImage, id: BrokerId, retiring: bool) -> Decision {
    let broker = find(image, id)?;
    if broker.retiring == retiring {
        return Ok((Vec::new(), CommandOutput::BrokersChanged));
    }
    if retiring && image.staying_brokers() == 1 {
        let text = format!("broker {id} cannot retire, because no other broker would be left");
        return Err(Refusal::new(ErrorCode::InvalidRequest, text).with_advice("start another first"));
    }
    if retiring
        && image.removed_brokers.len() >= MAX_REMOVED_BROKERS
        && !image.removed_brokers.contains_key(&id)
    {
        let text = format!(
            "broker {id} cannot retire, because the cluster has reached its limit of \
             {MAX_REMOVED_BROKERS} removed ids"
        );
        return Err(Refusal::new(ErrorCode::InvalidRequest, text)
            .with_advice("keep the id, and give it to the next machine"));
    }
    let broker = BrokerImage {
        retiring,
        ..broker.clone()
    };
    Ok((
        brokers::with_elections(image, broker),
        CommandOutput::BrokersChanged,
    ))
}

/// Removes a retiring broker. Only the metadata leader knows that it no longer votes.
pub(super) fn remove(image: &ClusterImage, id: BrokerId) -> Decision {
    let broker = find(image, id)?;
    let why = match retirement::obstacle(image, broker, &[]) {
        _ if !broker.retiring => Some("is not retiring".into()),
        obstacle => obstacle.map(|obstacle| Explanation::of(&obstacle)),
    };
    if let Some(why) = why {
        let text = why.after(format!("broker {id} cannot be removed, because it "));
        return Err(Refusal::explained(ErrorCode::InvalidRequest, text));
    }
    let listed = image
        .kept_partitions()
        .filter(|(_, known)| known.replicas.contains(&id) || known.has_removed(id));
    let changes = listed.map(|(partition, known)| Change::Partition {
        partition,
        registration: without(known, id),
        unclean: false,
    });
    let removal = Change::BrokerRemoved {
        broker: id,
        directory: broker.directory,
    };
    Ok((changes.chain([removal]).collect(), CommandOutput::BrokersChanged))
}

/// Returns a partition without any trace of a broker. Only a deleted topic still has a replica
/// there, and is restored with one fewer. If it was moving there, it keeps a replica that it would
/// have given up.
fn without(old: &PartitionRegistration, gone: BrokerId) -> PartitionRegistration {
    let others = |brokers: &[BrokerId]| {
        brokers
            .iter()
            .copied()
            .filter(|id| *id != gone)
            .collect::<Vec<_>>()
    };
    let replicas = others(&old.replicas);
    let or_all = |brokers: Vec<_>| {
        if brokers.is_empty() {
            replicas.clone()
        } else {
            brokers
        }
    };
    let kept = old.removing().next().filter(|_| old.target().contains(&gone));
    let reassignment = old.reassignment.as_deref().map(|it| Reassignment {
        from: or_all(others(&it.from)),
        to: or_all(others(&it.to).into_iter().chain(kept).collect()),
        ..*it
    });
    let removed = old.removed.iter().filter(|removed| removed.broker != gone);
    PartitionRegistration {
        isr: others(&old.isr),
        elr: others(&old.elr),
        reassignment: reassignment.map(Box::new),
        removed: removed.copied().collect(),
        partition_epoch: old.partition_epoch.next(),
        replicas,
        ..old.clone()
    }
}

pub(super) fn set_voters(image: &ClusterImage, voters: &BTreeSet<BrokerId>) -> Decision {
    let cannot = |why: Explanation| {
        let text = why.after("the voters cannot change, because ");
        Err(Refusal::explained(ErrorCode::InvalidRequest, text))
    };
    let count = voters.len();
    if count.is_multiple_of(2) || count > MAX_VOTERS {
        return cannot(Explanation::new(
            format!("{count} are named"),
            "name 1, 3, 5, 7 or 9, since an even number adds no safety",
        ));
    }
    for &id in voters {
        if find(image, id)?.retiring {
            return cannot(Explanation::new(
                format!("broker {id} is retiring"),
                "name another",
            ));
        }
    }
    let down: Vec<_> = voters.iter().filter(|id| !image.is_active(**id)).collect();
    if 2 * down.len() > count {
        return cannot(Explanation::new(
            "most of the new ones are down",
            format!("start broker {}, or name others", down[0]),
        ));
    }
    let change = (image.voters.as_ref() != Some(voters)).then(|| Change::Voters(voters.clone()));
    Ok((change.into_iter().collect(), CommandOutput::BrokersChanged))
}

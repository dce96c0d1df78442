//! P18: every ISR and ELR member has all committed records on stable storage, according to the
//! simulated disk.

use std::fmt;

use tidelog_types::TopicIdPartition;

use super::{Check, Moment, Verdict};
use crate::event::EventKind;
use crate::world::World;

#[derive(Default)]
pub(super) struct MembersAreDurable;

impl Check for MembersAreDurable {
    fn after(&mut self, moment: &Moment<'_>, world: &World) -> Verdict {
        match moment.kind {
            EventKind::HighWatermark {
                broker,
                partition,
                to,
                leading: true,
                ..
            } => check_members(
                *partition,
                world,
                format_args!("the high watermark of broker {broker} is {to}"),
            ),
            EventKind::Registered {
                partition,
                registration,
                ..
            } => {
                let epoch = registration.partition_epoch;
                check_members(
                    *partition,
                    world,
                    format_args!("registered in partition epoch {epoch}"),
                )
            }
            _ => Ok(()),
        }
    }
}

fn check_members(partition: TopicIdPartition, world: &World, why: fmt::Arguments<'_>) -> Verdict {
    // A leader that was frozen during the purge still counts its old members.
    let Some(known) = world.judged(partition).filter(|known| !known.is_purged) else {
        return Ok(());
    };
    let Some(registration) = &known.registration else {
        return Ok(());
    };
    let committed = known.committed.end();
    // Skip brokers whose disk was lost. The cluster metadata learns of the loss only when the
    // broker registers again.
    let mut members = registration
        .isr
        .iter()
        .chain(&registration.elr)
        .filter(|member| !world.is_disk_lost(**member));
    let durable = |member| known.replicas.get(member).map(|replica| replica.durable_end);
    let Some(lacking) = members.find(|member| durable(member).unwrap_or_default() < committed) else {
        return Ok(());
    };
    let list = if registration.isr.contains(lacking) {
        "ISR"
    } else {
        "ELR"
    };
    Err(format!(
        "broker {lacking} is in the {list} of {partition}, committed up to {committed}, and its disk keeps up to {}: {why}",
        durable(lacking).unwrap_or_default()
    ))
}

//! Brokers that stutter, freeze, or have slow links or a slow disk, and marks without a cause.

use tidelog_cluster::Command;
use tidelog_cluster::command::MarkSick;
use tidelog_cluster::ids::BrokerIncarnation;
use tidelog_types::BrokerId;
use tidelog_types::sickness::{Sickness, Stage, Symptom};

use super::FaultStep;
use crate::ailment::Ailment;
use crate::config::Outliers;
use crate::context::SimEvent;
use crate::world::World;

impl World {
    /// Returns the marked broker in the newest metadata.
    pub(crate) fn mark_of_sickness(&self) -> Option<(BrokerId, Sickness)> {
        self.newest_image()?.sick_broker()
    }

    pub(crate) fn sicken(&mut self, broker: BrokerId, ailment: Ailment) {
        self.context.ailments.insert(broker, ailment);
        self.stutter(broker);
    }

    pub(super) fn stutter(&mut self, broker: BrokerId) {
        if let Some(&Ailment::Stutter { pause, period }) = self.context.ailments.get(&broker) {
            self.run_fault_step(FaultStep::Pause(broker, pause));
            self.context
                .later(period, SimEvent::FaultStep(FaultStep::Stutter(broker)));
        }
    }

    pub(super) fn sicken_some(&mut self) -> bool {
        let broker = self.some_important_broker().filter(|broker| self.is_up(*broker));
        let Some(broker) = broker.filter(|broker| !self.context.ailments.contains_key(broker)) else {
            return false;
        };
        let random = &mut self.context.random;
        let (delay, lasts) = (random.millis(50, 250), random.millis(500, 8000));
        let ailment = match random.below(4) {
            0 => return self.pause_one(Some(broker)),
            1 => Ailment::Links(delay),
            2 => Ailment::Disk(delay),
            _ => Ailment::Stutter {
                pause: delay,
                period: delay + random.millis(30, 400),
            },
        };
        self.sicken(broker, ailment);
        self.context
            .later(lasts, SimEvent::FaultStep(FaultStep::Cure(broker)));
        true
    }

    /// Proposes a mark without evidence. Witnesses mark little amid other faults, but a mark must
    /// be safe at any moment.
    pub(super) fn misjudge(&mut self) -> bool {
        let (Some(broker), Some(leader), Some(image)) =
            (self.some_leader(), self.metadata_leader(), self.newest_image())
        else {
            return false;
        };
        let process = self.hosts[Self::index_of(leader)].process.as_deref_mut();
        let Some((process, known)) = process.zip(image.broker(broker)) else {
            return false;
        };
        let context = &mut self.context;
        let stage = context.random.pick(&[Stage::Mild, Stage::Severe]);
        let mark = MarkSick {
            broker: BrokerIncarnation {
                broker,
                epoch: known.epoch,
            },
            sickness: stage.map(|stage| Sickness {
                symptom: Symptom::Silence,
                stage,
                since_ms: context.wall_ms(),
            }),
        };
        process.propose_as_operator(Command::MarkSick(mark), context);
        context.history.stats.false_verdicts += 1;
        true
    }

    /// Ends all delays that a witness can see. Even outliers would restart a long probation.
    pub(super) fn cure_all(&mut self) {
        self.context.ailments.clear();
        if self.context.config.has_watch {
            self.context.config.outliers = Outliers::Unwatched;
        }
    }
}

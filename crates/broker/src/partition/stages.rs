//! Times the stages that a leader's batches pass between their append and their acknowledgement.

use std::collections::VecDeque;
use std::time::Duration;

use tidelog_types::Offset;

use super::stage_times::{ProduceStage, ProduceStages};

/// Maximum number of a partition's batches that are timed at once. Further ones are left out.
const MAX_TIMED: usize = 1_000;
const STAGES: [ProduceStage; 3] = [ProduceStage::Write, ProduceStage::Sync, ProduceStage::Replicate];

#[derive(Default)]
pub(super) struct TimedBatches {
    /// In offset order, so no batch is further than one before it.
    batches: VecDeque<TimedBatch>,
}

struct TimedBatch {
    end: Offset,
    /// The position of its current stage in [`STAGES`].
    stage: usize,
    since: Duration,
}

impl TimedBatches {
    pub(super) fn appended(&mut self, end: Offset, since: Duration) {
        if self.batches.len() < MAX_TIMED {
            self.batches.push_back(TimedBatch { end, stage: 0, since });
        }
    }

    /// Notes that the batches up to `end` have passed `stage`, and so all earlier stages.
    pub(super) fn passed(
        &mut self,
        (stage, end): (ProduceStage, Offset),
        now: impl FnOnce() -> Duration,
        stages: &ProduceStages,
    ) {
        if self.batches.is_empty() {
            return;
        }
        let (passed, now) = (STAGES.iter().take_while(|own| **own <= stage).count(), now());
        let first = self.batches.partition_point(|batch| batch.stage >= passed);
        for batch in self
            .batches
            .range_mut(first..)
            .take_while(|batch| batch.end <= end)
        {
            for stage in &STAGES[std::mem::replace(&mut batch.stage, passed)..passed] {
                stages.note(
                    *stage,
                    now.saturating_sub(std::mem::replace(&mut batch.since, now)),
                );
            }
        }
        while self
            .batches
            .pop_front_if(|batch| batch.stage == STAGES.len())
            .is_some()
        {}
    }

    pub(super) fn forget(&mut self) {
        self.batches.clear();
    }
}

#[cfg(test)]
mod tests {
    use prometheus_client::encoding::text::encode;
    use prometheus_client::registry::Registry;

    use super::*;

    #[test]
    fn each_batch_passes_each_stage_once() {
        let (stages, mut registry) = (ProduceStages::default(), Registry::default());
        stages.register(&mut registry);
        let mut timed = TimedBatches::default();
        timed.appended(Offset(1), Duration::ZERO);
        timed.appended(Offset(2), Duration::ZERO);
        for (stage, end, seconds) in [
            (ProduceStage::Write, 1, 1),
            (ProduceStage::Write, 1, 2),
            (ProduceStage::Sync, 2, 3),
            (ProduceStage::Replicate, 2, 10),
        ] {
            timed.passed((stage, Offset(end)), || Duration::from_secs(seconds), &stages);
        }
        let mut text = String::new();
        encode(&mut text, &registry).unwrap();
        for (stage, sum) in [("write", 4), ("sync", 2), ("replicate", 14)] {
            assert!(
                text.contains(&format!("_sum{{stage=\"{stage}\"}} {sum}.0")),
                "{text}"
            );
            assert!(text.contains(&format!("_count{{stage=\"{stage}\"}} 2")), "{text}");
        }
        assert!(timed.batches.is_empty());
    }
}

//! Puts the bucket's problems into words.

use std::time::Duration;

use tidelog_archive::objects::FailureKind;
use tidelog_archive::tier;
use tidelog_bucket::Status;
use tidelog_cluster::bucket::state::Stop;
use tidelog_cluster::level::FIFTH;
use tidelog_cluster::{ClusterImage, TopicImage, copies};
use tidelog_types::advice::Explanation;
use tidelog_types::bucket::ProblemKind::{Delay, Failure, Loss, Notice};
use tidelog_types::bucket::{BucketProblem, ProblemKind};
use tidelog_types::{TopicIdPartition, plural};

use crate::service::Caller;

/// Number of intervals after which the newest restore point counts as old.
const LATE_INTERVALS: u32 = 3;
const SET_URL: &str = "give every broker the same bucket.url";
const MEND_LOSS: &str = "put the object back, and check that the bucket has no lifecycle rule. Otherwise move its \
     readers past it. As a last resort, trim the topic past it, which also deletes all earlier records";

pub(super) struct Facts<'a> {
    pub(super) image: &'a ClusterImage,
    /// Topics that this caller may not know are named by their ids.
    pub(super) caller: Option<&'a Caller>,
    pub(super) point_age: Option<Duration>,
    pub(super) interval: Duration,
    /// `None` if this broker lacks the setting.
    pub(super) store: Option<Status>,
    pub(super) tier: tier::Status,
    pub(super) local_stop: Option<Stop>,
    pub(super) lacks_key: bool,
}

/// Kinds, facts and advice.
type Problems = Vec<(ProblemKind, String, &'static str)>;

impl Facts<'_> {
    pub(super) fn problems(&self) -> Vec<BucketProblem> {
        let mut all = Vec::new();
        for (is_local, some) in [
            (false, self.of_points()),
            (false, self.of_restores()),
            (false, self.of_sweep()),
            (false, self.of_topics()),
            (true, self.of_store()),
            (true, self.of_partitions()),
        ] {
            all.extend(some.into_iter().map(|(kind, fact, advice)| BucketProblem {
                kind,
                is_local,
                message: Explanation::new(fact, advice),
            }));
        }
        if [self.image.bucket.stop, self.local_stop].contains(&Some(Stop::PointMissing)) {
            // The objects may be safe under the right URL.
            all.retain(|problem| problem.kind != Loss);
        }
        all
    }

    fn of_restores(&self) -> Problems {
        let (bucket, mut found) = (&self.image.bucket, Vec::new());
        if bucket.is_trial {
            let fact = "this cluster is a drill, and its old records vanish when production deletes them";
            found.push((Notice, fact.to_owned(), "keep production's clients away from it"));
        }
        if bucket.retention_rests {
            let fact =
                "retention has deleted nothing since the restore, so the logs grow and deleted topics stay";
            let advice = "run `tidelog bucket resume-retention`, which first shows what it would delete";
            found.push((Notice, fact.to_owned(), advice));
        }
        if let Some(other) = bucket.complete.as_ref().and_then(|point| point.neighbour) {
            let fact =
                format!("this cluster began empty, in a bucket that has restore points of cluster {other}");
            let advice =
                "if it was to replace that cluster, start its brokers on empty directories with --recover";
            found.push((Notice, fact, advice));
        }
        if let Some(copy) = self
            .image
            .topics()
            .find(|topic| copies::is_unfinished(topic) && self.may_know(topic))
        {
            let fact = format!(
                "topic {} is offline, because its restore from the bucket has not finished",
                copy.name
            );
            let advice = "if `tidelog bucket restore` was interrupted, repeat it, or delete that topic";
            found.push((Notice, fact, advice));
        }
        let saved = self
            .image
            .topics()
            .filter(|topic| topic.is_internal || topic.configs.uses_bucket());
        let mut bereft = saved.flat_map(|topic| topic.iter()).filter(|(_, known)| {
            known.last_known_leader.is_some() && known.isr.is_empty() && known.elr.is_empty()
        });
        if let Some((first, _)) = bereft.next().filter(|_| bucket.is_active()) {
            let fact = format!(
                "no replica has all records of {}{}",
                self.name(first),
                more(bereft.count() + 1)
            );
            let advice = "run `tidelog bucket refill`, which loses only what came after the newest restore point. An \
                 unclean election would lose more";
            found.push((Notice, fact, advice));
        }
        found
    }

    fn of_points(&self) -> Problems {
        let (bucket, level) = (&self.image.bucket, self.image.feature_level);
        if level < FIFTH {
            let fact = format!("the bucket needs feature level {FIFTH}, but the cluster is at level {level}");
            return vec![(Delay, fact, "finalize the upgrade")];
        }
        if let Some(stop) = bucket.stop {
            return stopped(stop);
        }
        let cause = bucket.error.as_ref().map_or_default(|error| format!(": {error}"));
        if let Some(broker) = bucket.awaited.first() {
            let fact = format!(
                "uploads have not begun, because broker {broker} has not read the first restore point{cause}"
            );
            return vec![(Delay, fact, SET_URL)];
        }
        let Some((point, age)) = bucket.complete.as_ref().zip(self.point_age) else {
            let advice = "if this stays, check that every broker reaches the bucket";
            return vec![(
                Delay,
                format!("the bucket has no restore point yet{cause}"),
                advice,
            )];
        };
        let mut found = Vec::new();
        if age > self.interval * LATE_INTERVALS {
            let fact = format!("the newest restore point is {} s old{cause}", age.as_secs());
            found.push((Delay, fact, "check the store, and the metadata leader's log"));
        }
        if bucket.awaits_audit() {
            let fact = "the segments have not been checked since the claim, so restore points may lack some";
            found.push((Delay, fact.to_owned(), "wait for the next restore points"));
        }
        if let Some((first, lag)) = point.behind.examples.first() {
            let (name, more) = (self.name(*first), more(point.behind.count as usize));
            let fact = format!("the newest restore point lacks records of {name}{more}: {lag}");
            found.push((Delay, fact, "if this stays, check that partition's leader"));
        }
        found
    }

    fn of_sweep(&self) -> Problems {
        let (sweep, mut found) = (&self.image.bucket.sweep, Vec::new());
        if let Some(first) = sweep.missing.examples.first() {
            let (name, more) = (self.name(*first), more(sweep.missing.count as usize));
            found.push((
                Loss,
                format!("a segment of {name}{more} is missing or damaged"),
                MEND_LOSS,
            ));
        }
        if let Some(error) = &sweep.error {
            let fact = format!("dead objects are not deleted, so erasures wait: {error}");
            found.push((Notice, fact, "check that the store allows listing and deleting"));
        }
        if let Some(first) = sweep.unknown.examples.first() {
            let folders = plural(sweep.unknown.count as usize, "folder");
            let fact = format!("the bucket has {folders} of unknown topics, such as topics/{first}");
            found.push((
                Notice,
                fact,
                "they may have the only copy of a later topic's records. Delete them by hand only if those are not needed",
            ));
        }
        found
    }

    fn of_store(&self) -> Problems {
        let Some(store) = &self.store else {
            let fact =
                "the cluster has a bucket, but this broker does not, so it cannot upload or read old records";
            return vec![(ProblemKind::Stop, fact.to_owned(), SET_URL)];
        };
        let own_stop = self.local_stop.filter(|_| self.image.bucket.stop.is_none());
        let mut found = own_stop.map_or_default(stopped);
        let check_store = "check the store, and the network to it";
        if let Some(failure) = &store.failure {
            let (kind, advice) = match failure.error.kind {
                FailureKind::Forbidden => (Failure, "check the credentials and the bucket's policy"),
                FailureKind::Full => (ProblemKind::Stop, "enlarge the store"),
                _ => (Failure, check_store),
            };
            let fact = format!(
                "requests have failed for {} s: {}",
                failure.age.as_secs(),
                failure.error
            );
            found.push((kind, fact, advice));
        } else if store.slow_requests > 0 {
            let fact = format!(
                "the store is slow: a request has waited for {} s",
                store.oldest_request.as_secs()
            );
            found.push((Failure, fact, check_store));
        } else if let Some((id, error)) = &self.tier.last_error {
            found.push((
                Delay,
                format!(
                    "uploads, evictions or retention of {} fail: {error}",
                    self.name(*id)
                ),
                "the broker retries automatically",
            ));
        }
        if self.lacks_key {
            found.push((
                Notice,
                "the newest restore point is encrypted with a key that this broker lacks".to_owned(),
                "copy the metadata leader's keys into every bucket.key_file, and into your saved copy",
            ));
        }
        if let Some(error) = &store.key_error {
            found.push((
                Notice,
                error.clone(),
                "the broker uses the former keys until that file is right",
            ));
        }
        if let Some(loss) = store.losses.first() {
            let fact = format!(
                "{} cannot be read at offset {}: {}",
                self.name(loss.partition),
                loss.offset,
                loss.error
            );
            let advice = match loss.error.kind {
                FailureKind::Sealed => {
                    "the records are not lost, so do not trim the topic. This ends when they are read"
                }
                _ => MEND_LOSS,
            };
            found.push((Loss, fact, advice));
        }
        found
    }

    fn of_partitions(&self) -> Problems {
        let (tier, mut found) = (&self.tier, Vec::new());
        if let Some((id, hole)) = tier.holes.first() {
            let fact = format!(
                "{} has no records from offset {} until {}, here or in the bucket",
                self.name(*id),
                hole.start,
                hole.end
            );
            found.push((Loss, fact, "move its readers past them. As a last resort, trim the topic past them, which also deletes all earlier records"));
        }
        if let Some((id, offset)) = tier.missing.first() {
            found.push((
                Loss,
                format!(
                    "the segment of {} at offset {offset} is missing or damaged",
                    self.name(*id)
                ),
                MEND_LOSS,
            ));
        }
        if let Some((id, offset)) = tier.held_by_transaction.first() {
            let fact = format!(
                "an open transaction at offset {offset} holds up the uploads of {}",
                self.name(*id)
            );
            found.push((Delay, fact, "end or abort that transaction"));
        }
        if let Some(id) = tier.awaiting_bucket.first() {
            let fact = format!(
                "the replica of {}{} waits for the bucket",
                self.name(*id),
                more(tier.awaiting_bucket.len())
            );
            found.push((Notice, fact, "if this stays, check the store"));
        }
        found
    }

    /// Kafka's tools store `remote.storage.enable=false` as a default, so it may not be a choice.
    fn of_topics(&self) -> Problems {
        let is_left_out =
            |topic: &TopicImage| !topic.configs.uses_bucket() && !topic.configs.deletes_on_disable();
        let mut topics = self
            .image
            .topics()
            .filter(|topic| is_left_out(topic) && self.may_know(topic));
        let Some(first) = topics.next() else {
            return Vec::new();
        };
        let count = plural(topics.count() + 1, "topic");
        let fact = format!(
            "a restore would lack the records of {count}, such as {}",
            first.name
        );
        vec![(
            Notice,
            fact,
            "set remote.storage.enable=true there, or confirm it with remote.log.delete.on.disable=true",
        )]
    }

    fn may_know(&self, topic: &TopicImage) -> bool {
        self.caller.is_none_or(|caller| caller.may_know(&topic.name))
    }

    fn name(&self, id: TopicIdPartition) -> String {
        let topic = self
            .image
            .topic(id.topic_id)
            .or_else(|| self.image.deleted_topic(id.topic_id))
            .filter(|topic| self.may_know(topic));
        topic.map_or_else(
            || id.to_string(),
            |topic| format!("{}-{}", topic.name, id.partition),
        )
    }
}

fn stopped(stop: Stop) -> Problems {
    let advice = match stop {
        Stop::PointMissing => {
            "correct bucket.url. Claim the bucket only if its objects are lost permanently, because evicted \
             records then count as lost"
        }
        Stop::ForeignPoint => {
            "stop the other cluster, and claim the bucket. Its points then stay for bucket.history, for \
             `tidelog bucket restore`. If the disks were rolled back, you can instead restore the whole \
             cluster, which loses what was written here since"
        }
        Stop::Successor => {
            "this cluster takes no writes, so stop it. To keep it instead, stop the other one and claim the \
             bucket, which gives up what was written there"
        }
    };
    vec![(ProblemKind::Stop, stop.to_string(), advice)]
}

/// Counts the partitions that a sentence leaves out after the first.
fn more(count: usize) -> String {
    match count {
        0 | 1 => String::new(),
        _ => format!(" (and of {})", plural(count - 1, "other partition")),
    }
}

#[cfg(test)]
mod tests {
    use tidelog_archive::objects::BucketError;
    use tidelog_bucket::Operation;
    use tidelog_cluster::bucket::state::{BucketImage, PointName, PointSummary, Sample};
    use tidelog_cluster::level::FOURTH;
    use tidelog_types::{ClusterId, Offset, PartitionIndex, TopicId};
    use uuid::Uuid;

    use super::*;

    const PARTITION: TopicIdPartition = TopicIdPartition {
        topic_id: TopicId(Uuid::max()),
        partition: PartitionIndex(0),
    };

    fn image(change: impl FnOnce(&mut BucketImage)) -> ClusterImage {
        let name = PointName {
            cluster: ClusterId(Uuid::max()),
            round: 1,
            random: 1,
        };
        let mut bucket = BucketImage {
            complete: Some(PointSummary {
                name,
                cut_ms: 0,
                pack_bytes: 0,
                behind: Sample::default(),
                oldest_ms: None,
                neighbour: None,
            }),
            ..BucketImage::default()
        };
        change(&mut bucket);
        let mut image = ClusterImage::default();
        (image.feature_level, image.bucket) = (FIFTH, bucket.into());
        image
    }

    fn facts(image: &ClusterImage) -> Facts<'_> {
        Facts {
            caller: None,
            image,
            point_age: Some(Duration::from_mins(3)),
            interval: Duration::from_mins(1),
            store: Some(Status::default()),
            tier: tier::Status::default(),
            local_stop: None,
            lacks_key: false,
        }
    }

    #[track_caller]
    fn assert_only(facts: &Facts, kind: ProblemKind, is_local: bool, words: &str) {
        let problems = facts.problems();
        let found: Vec<_> = problems
            .iter()
            .map(|one| (one.kind, one.is_local, one.message.to_string().contains(words)))
            .collect();
        assert_eq!(found, [(kind, is_local, true)], "{problems:?}");
    }

    #[test]
    fn point_is_late_after_three_intervals() {
        let image = image(|bucket| bucket.error = Some("timeout".to_owned()));
        let mut facts = facts(&image);
        assert_eq!(facts.problems(), []);
        facts.point_age = Some(Duration::from_secs(181));
        assert_only(&facts, Delay, false, "181 s old: timeout");
    }

    #[test]
    fn missing_first_point_names_a_low_level() {
        let mut image = image(|bucket| bucket.complete = None);
        assert_only(&facts(&image), Delay, false, "no restore point yet");
        image.feature_level = FOURTH;
        assert_only(&facts(&image), Delay, false, "finalize");
    }

    #[test]
    fn stop_is_local_only_until_the_cluster_stops() {
        for stop in [None, Some(Stop::ForeignPoint)] {
            let image = image(|bucket| bucket.stop = stop);
            let mut facts = facts(&image);
            facts.local_stop = Some(Stop::ForeignPoint);
            assert_only(&facts, ProblemKind::Stop, stop.is_none(), "claim");
        }
    }

    #[test]
    fn sweep_reports_its_error_and_missing_segments() {
        let failed = image(|bucket| bucket.sweep.error = Some("403".to_owned()));
        assert_only(&facts(&failed), Notice, false, "erasures wait: 403");
        let lost = image(|bucket| bucket.sweep.missing = [PARTITION; 20].into_iter().collect());
        assert_only(&facts(&lost), Loss, false, "19 other partitions");
    }

    #[test]
    fn failure_of_the_store_hides_its_consequences() {
        let image = image(|_| ());
        let mut facts = facts(&image);
        facts.tier.last_error = Some((PARTITION, "403".to_owned()));
        assert_only(&facts, Delay, true, "fail: 403");
        facts.store.as_mut().unwrap().failure = Some(tidelog_bucket::Failure {
            operation: Operation::Write,
            error: BucketError::new(FailureKind::Forbidden, "403"),
            age: Duration::from_secs(9),
        });
        assert_only(&facts, Failure, true, "9 s: 403; check the credentials");
        facts.store = None;
        assert_only(&facts, ProblemKind::Stop, true, SET_URL);
    }

    #[test]
    fn hole_is_a_loss_with_its_offsets() {
        let image = image(|_| ());
        let mut facts = facts(&image);
        facts.tier.holes.push((PARTITION, Offset(3)..Offset(8)));
        assert_only(&facts, Loss, true, "from offset 3 until 8");
    }
}

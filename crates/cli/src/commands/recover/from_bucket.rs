//! `tidelog recover --from`: restores a cluster from its bucket.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::{Result, ensure};
use bytesize::ByteSize;
use serde::Serialize;
use tidelog_broker_server::restore::{Plan, Query, RestoreError, is_unused};
use tidelog_types::{BrokerId, ClusterId, plural};
use uuid::Uuid;

use super::{Flags, await_silence, refuse_living_cluster};
use crate::commands::bucket::{find_point, reporting};
use crate::commands::{confirm, runtime};
use crate::exit::{Exit, Failure};
use crate::output::some_of;
use crate::output::{self, OutputFormat, join};

/// The JSON output.
#[derive(Debug, Serialize)]
struct Preview {
    /// The new cluster's id. `None` after a dry run.
    cluster_id: Option<String>,
    old_cluster_id: String,
    point_ms: i64,
    brokers: Vec<u32>,
    topics: usize,
    queues: usize,
    /// The partitions that lack acknowledged records, by the reason.
    losses: BTreeMap<String, Vec<String>>,
    /// The time of the newest earlier point that has no losses, if this one has some.
    earlier_whole_point_ms: Option<i64>,
    /// The topics that had opted out of the bucket, or are erased.
    empty_topics: Vec<String>,
}

pub(super) fn run(flags: &Flags, url: &str) -> Result<()> {
    runtime()?.block_on(Box::pin(restore(flags, url)))
}

async fn restore(flags: &Flags, url: &str) -> Result<()> {
    let query = Query {
        cluster: flags.cluster_id.map(ClusterId),
        trial: flags.trial.then(|| Uuid::new_v4().as_u64_pair().0),
        at_ms: flags.at,
    };
    let chosen = flags
        .with
        .iter()
        .map(|id| broker_id(*id))
        .collect::<Result<_>>()?;
    let (plan, interval) = find_point(&flags.bucket_access, url, query, chosen).await?;
    let mut shown = Preview::of(&plan, flags).await?;
    if flags.dry_run {
        return output::done(flags.output.output, &shown, "nothing was changed (dry run)");
    }
    directories(flags, &plan)?;
    if !(flags.force || flags.trial || plan.source.is_taken) {
        refuse_living_cluster(&plan.source.latest.1.image, &plan.source.latest.1.voters)?;
    }
    if !flags.trial {
        confirm::ask(
            flags.confirm,
            "Create a new cluster, and take the bucket from the old one?",
        )?;
        await_silence(flags, &plan.silence(interval)).await?;
    }
    let previewed = plan.source.chosen.name;
    let plan = reporting(plan.take_over(), || format!("writing to {url}")).await?;
    if plan.source.chosen.name != previewed {
        shown = Preview::of(&plan, flags).await?;
    }
    for (broker, dir) in directories(flags, &plan)? {
        let done_bytes = Cell::new(0);
        let count = |bytes| done_bytes.set(done_bytes.get() + bytes as u64);
        let progress = || format!("restoring broker {broker}: {}", ByteSize(done_bytes.get()));
        for loss in reporting(plan.write(&dir, broker, flags.accept_loss, &count), progress).await? {
            crate::report!("tidelog: warning: {loss}");
        }
        crate::report!("restored broker {broker} in {}", dir.display());
    }
    for id in plan.image.brokers.keys().filter(|id| !plan.brokers.contains(id)) {
        crate::report!(
            "tidelog: warning: broker {id} got no records; start it empty, because writes may need its replicas"
        );
    }
    let cluster = plan.source.successor;
    shown.cluster_id = Some(cluster.to_string());
    if flags.trial {
        let sentence = format!(
            "created cluster {cluster} as a drill; production is unchanged. Start it with this bucket on other \
             ports, and afterwards delete only the folder {cluster} there"
        );
        return output::done(flags.output.output, &shown, &sentence);
    }
    let sentence = format!(
        "created cluster {cluster}. Start all brokers with this bucket, and with broker {} in their --cluster. \
         It serves once these have started on restored directories: {}",
        plan.founder,
        join(&shown.brokers)
    );
    output::done(flags.output.output, &shown, &sentence)
}

fn broker_id(id: u32) -> Result<BrokerId> {
    BrokerId::new(id).ok_or_else(|| Failure::usage(format!("{id} is not a broker id")).into())
}

/// Returns the directories to write. Fails unless all are empty.
fn directories(flags: &Flags, plan: &Plan) -> Result<Vec<(BrokerId, PathBuf)>> {
    let all = match flags.broker {
        Some(id) => vec![(broker_id(id)?, flags.dir.clone())],
        None => plan
            .brokers
            .iter()
            .map(|id| (*id, flags.dir.join(format!("broker-{id}"))))
            .collect(),
    };
    for (id, dir) in &all {
        let text = format!("broker {id} gets no records in this restore; start it on an empty directory");
        ensure!(plan.brokers.contains(id), Failure::new(Exit::NotFound, text));
        ensure!(is_unused(dir), RestoreError::NotEmpty(dir.clone()));
    }
    Ok(all)
}

impl Preview {
    /// Prints the preview. Fails if it has losses that the operator must accept.
    async fn of(plan: &Plan, flags: &Flags) -> Result<Self> {
        let mut shown = Self {
            cluster_id: None,
            old_cluster_id: plan.source.cluster().to_string(),
            point_ms: plan.point().cut_ms,
            brokers: plan.brokers.iter().map(|id| id.get()).collect(),
            topics: plan.image.topics().filter(|topic| !topic.is_internal).count(),
            queues: plan.image.queues.len(),
            losses: reporting(plan.losses(), || "listing the bucket's objects".to_owned()).await?,
            earlier_whole_point_ms: None,
            empty_topics: plan.empty_topics(),
        };
        if !shown.losses.is_empty() {
            let text = || "looking for an earlier point".to_owned();
            shown.earlier_whole_point_ms = reporting(plan.earlier_whole_ms(), text).await?;
        }
        if flags.output.output != OutputFormat::Json {
            shown.print()?;
        }
        ensure!(
            shown.losses.is_empty() || flags.accept_loss || flags.dry_run,
            "the restore point lacks records of some partitions; {}pass --accept-loss to go on without them",
            shown.earlier_whole_point_ms.map_or_else(String::new, |ms| {
                format!(
                    "restore the earlier whole one with --at {}, or ",
                    output::exact_moment(ms)
                )
            })
        );
        Ok(shown)
    }

    fn print(&self) -> Result<()> {
        output::line(&format!(
            "cluster {} at {}: {}, {} and {}",
            self.old_cluster_id,
            output::moment(self.point_ms),
            plural(self.brokers.len(), "broker"),
            plural(self.topics, "topic"),
            plural(self.queues, "queue"),
        ))?;
        for (reason, names) in &self.losses {
            output::line(&format!("records may be missing in {}: {reason}", some_of(names)))?;
        }
        if let Some(ms) = self.earlier_whole_point_ms {
            output::line(&format!(
                "the newest whole point is that of {}",
                output::exact_moment(ms)
            ))?;
        }
        if !self.empty_topics.is_empty() {
            output::line(&format!(
                "these topics are not in the bucket, and begin empty: {}",
                self.empty_topics.join(", ")
            ))?;
        }
        output::line(
            "Everything later is undone, also deletions and revocations. Retention rests until `tidelog bucket \
             resume-retention`.",
        )
    }
}

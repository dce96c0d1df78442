//! `tidelog queue delete`

use anyhow::Result;
use clap::Args;
use tidelog_client::Admin;
use tidelog_toolkit::admin::{AdminExt as _, non_empty};

use super::name::VhostFlag;
use crate::commands::delete::DeleteFlags;
use crate::commands::each::Undo;
use crate::report;
use crate::suggest::{LOOKUP_TIMEOUT, for_queue};

/// Flags of `tidelog queue delete`.
#[derive(Debug, Args)]
pub(crate) struct Flags {
    /// Queues to delete
    #[arg(required = true)]
    queues: Vec<String>,
    #[command(flatten)]
    vhost: VhostFlag,
    /// Also delete the topic and the dead-letter queue that were created for a job queue, unless
    /// other queues or groups use them
    #[arg(long)]
    with_topic: bool,
    #[command(flatten)]
    delete: DeleteFlags,
}

impl Flags {
    fn names(&self) -> Vec<String> {
        self.queues.iter().map(|name| self.vhost.queue(name)).collect()
    }
}

/// Prompts for confirmation on a terminal.
pub(super) fn confirm(flags: &Flags) -> Result<()> {
    let belongings = if flags.with_topic {
        "all own topics, with their messages and dead letters"
    } else {
        "forget which records are unfinished"
    };
    flags.delete.confirm("queue", &flags.names(), belongings)
}

/// Runs the command.
pub(super) async fn run(flags: &Flags) -> Result<()> {
    if flags.with_topic {
        let queues = owners_last(flags).await?;
        flags.delete.run("queue", &queues, delete_with_topic).await
    } else {
        flags.delete.run("queue", &flags.names(), delete).await
    }
}

/// Orders the queues so that a topic does not stay for a queue that is deleted after its owner.
async fn owners_last(flags: &Flags) -> Result<Vec<String>> {
    if flags.queues.len() == 1 {
        return Ok(flags.names());
    }
    let (admin, mut ranked) = (flags.delete.connect.admin().await?, Vec::new());
    for queue in &flags.names() {
        let details = admin.tools().describe_queue(queue).await.ok();
        ranked.push((
            details.map(|it| (it.summary().has_own_topic, it.has_own_dead_letters)),
            queue.clone(),
        ));
    }
    ranked.sort_by_key(|(rank, _)| *rank);
    Ok(ranked.into_iter().map(|(_, queue)| queue).collect())
}

async fn delete(admin: &Admin, queue: &str) -> Result<Option<Undo>> {
    let details = admin
        .clone()
        .timeout(LOOKUP_TIMEOUT)
        .tools()
        .queue_summary(queue)
        .await;
    for_queue(admin, queue, admin.delete_queue(queue).await).await?;
    let counts = details.as_ref().ok().and_then(|it| it.counts.as_ref());
    if counts.is_some_and(|counts| counts.dead > 0)
        && admin
            .clone()
            .timeout(LOOKUP_TIMEOUT)
            .tools()
            .describe_queue(queue)
            .await
            .is_ok()
    {
        report!(
            "tidelog: warning: queue {queue} stays until its dead letters are sent; `tidelog cluster health` says why they wait"
        );
    } else if let Ok(details) = details
        && details.has_own_topic
        && let [topic] = details.topics.as_slice()
    {
        report!(
            "tidelog: without --with-topic, the messages stay stored; `tidelog topic delete {topic}` deletes them"
        );
    }
    Ok(None)
}

async fn delete_with_topic(admin: &Admin, queue: &str) -> Result<Option<Undo>> {
    let before = admin
        .clone()
        .timeout(LOOKUP_TIMEOUT)
        .tools()
        .queue_summary(queue)
        .await;
    let deletion = for_queue(admin, queue, admin.tools().delete_queue_with_own(queue).await).await?;
    if let Some(letters) = non_empty(&deletion.deleted_dead_letter_queue) {
        report!("queue {letters} deleted");
    }
    for topic in &deletion.deleted_topics {
        report!("topic {topic} deleted");
    }
    for topic in &deletion.kept_topics {
        report!(
            "tidelog: warning: topic {topic} stays, because other queues or groups use it, or it may hold \
             dead letters of another queue; `tidelog topic delete {topic}` deletes it"
        );
    }
    if deletion.deleted_topics.is_empty() && deletion.kept_topics.is_empty() {
        let topics = before.map_or_default(|it| it.topics);
        if topics.is_empty() {
            report!(
                "tidelog: warning: no topic was deleted with queue \"{queue}\"; use `tidelog topic delete`"
            );
        }
        for topic in topics {
            // A queue also lists a topic that was deleted earlier.
            if admin.describe_topic(&topic).await.is_err() {
                continue;
            }
            report!(
                "tidelog: warning: topic {topic} stays, because it is not known to have been created with this \
                 queue; `tidelog topic delete {topic}` deletes it"
            );
        }
    }
    Ok(None)
}

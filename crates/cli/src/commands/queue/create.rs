//! `tidelog queue create`

use anyhow::Result;
use clap::Args;
use serde::Serialize;
use tidelog_client::admin::QueueId;
use tidelog_client::{Admin, ErrorCode};
use tidelog_toolkit::admin::AdminExt as _;
use tidelog_types::HindranceKind;
use tidelog_types::setting::queue::START;

use super::name::VhostFlag;
use super::options::OptionFlags;
use crate::args::ConnectFlags;
use crate::commands::confirm::several;
use crate::exit::Failure;
use crate::output::{self, OutputFlag};
use crate::suggest;

/// Flags of `tidelog queue create`.
#[derive(Debug, Args)]
pub(crate) struct Flags {
    /// Queue name, which no consumer group may have
    name: String,
    #[command(flatten)]
    vhost: VhostFlag,
    /// Topic whose records the queue hands out; repeatable. By default the topic of the queue's
    /// name, which is created if it is missing
    #[arg(short, long, value_name = "TOPIC", value_delimiter = ',')]
    topic: Vec<String>,
    #[command(flatten)]
    options: OptionFlags<true>,
    /// Succeed if the queue already exists, whatever its settings
    #[arg(long)]
    if_not_exists: bool,
    #[command(flatten)]
    output: OutputFlag,
    #[command(flatten)]
    connect: ConnectFlags,
}

/// The JSON output.
#[derive(Debug, Serialize)]
struct CreateOutput<'a> {
    name: &'a str,
    queue_id: Option<QueueId>,
    /// False if the queue existed already.
    created: bool,
}

/// Runs the command.
pub(super) async fn run(flags: &Flags) -> Result<()> {
    let (options, name) = (
        flags.vhost.options(&flags.options.0),
        &flags.vhost.queue(&flags.name),
    );
    let queue = options.new_queue(name, &flags.topic).map_err(Failure::usage)?;
    let admin = flags.connect.admin().await?;
    let (queue_id, created) = match admin.create_queue(queue).await {
        Ok(id) => (Some(id), true),
        Err(error) => (existing(&admin, flags, error).await?, false),
    };
    let details = admin.tools().describe_queue(name).await.ok();
    let mut configs = details.iter().flat_map(|queue| &queue.configs);
    let is_from_now = configs.any(|one| one.name == START && one.value == "latest");
    let (topics, has_own_topic) = match flags.topic.as_slice() {
        [] => (
            format!("topic {name}"),
            details.is_some_and(|queue| queue.summary().has_own_topic),
        ),
        topics => (several("topic", topics), false),
    };
    let sentence = match (created, topics) {
        (false, _) => format!("queue {name} exists already"),
        _ if has_own_topic => format!("queue {name} created; send to it with `tidelog queue send {name}`"),
        (true, topics) if is_from_now => {
            format!("queue {name} created on {topics}; it gets the records produced from now on")
        }
        (true, topics) => format!("queue {name} created on {topics}"),
    };
    let shown = CreateOutput {
        name,
        queue_id,
        created,
    };
    output::done(flags.output.output, &shown, &sentence)
}

/// Returns the id of the queue that is in the way, if `--if-not-exists` allows for it.
async fn existing(admin: &Admin, flags: &Flags, error: tidelog_client::Error) -> Result<Option<QueueId>> {
    // A consumer group of the name causes the same error.
    if flags.if_not_exists
        && error.code() == Some(ErrorCode::DuplicateResource)
        && let Ok(queue) = admin.tools().queue_summary(&flags.vhost.queue(&flags.name)).await
    {
        let own = &queue.topics;
        if let Some(topic) = flags.topic.iter().find(|topic| !own.contains(topic)) {
            anyhow::bail!(
                "queue {} exists already, but does not read topic {topic}; see `tidelog queue describe`, \
                 and delete that queue or choose another name",
                flags.name
            );
        }
        let lost = queue
            .hindrance
            .as_ref()
            .filter(|why| why.kind == HindranceKind::TopicDeleted.name());
        if let Some(why) = lost {
            anyhow::bail!("queue {} exists already, but gets no records: {why}", flags.name);
        }
        return Ok(queue.id());
    }
    Err(match flags.topic.as_slice() {
        [topic] if error.message().contains(topic) => suggest::topic_error(admin, topic, error).await,
        _ => error.into(),
    })
}

//! A librdkafka member. It polls its coordinator for assignments (KIP-848), whereas Tidelog's
//! client has them pushed.

use std::sync::Arc;

use anyhow::{Context, Result, bail};
use tidelog_history::event::Name;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::GROUP;
use super::group::Group;
use crate::torture::Kind;
use crate::torture::librdkafka::{Librdkafka, ProcessInput, ProcessOutput, numbers};

/// Reads until `leave` is cancelled.
pub(super) async fn read(
    librdkafka: &Librdkafka,
    group: Arc<Group>,
    name: Name,
    leave: CancellationToken,
) -> Result<()> {
    let (mut input, mut output) = librdkafka.start("join", &[GROUP.to_owned()])?;
    let (mut is_leaving, mut offset_fetches) = (false, JoinSet::new());
    loop {
        let line = tokio::select! {
            () = leave.cancelled(), if !is_leaving => {
                is_leaving = true;
                input.send_line("leave").await?;
                continue;
            }
            line = output.next() => line?,
        };
        let Some(line) = line else {
            break;
        };
        let (what, of) = line.split_once(' ').unwrap_or((&line, ""));
        match what {
            "read" => {
                let [partition, offset] = numbers(of)?;
                group.read(&name, Kind::Librdkafka, u32::try_from(partition)?, offset);
            }
            "assigned" => group.assigned(&name, partitions(of)?),
            "gave-up" => {
                group.gave_up(&name, partitions(of)?);
                input.send_line("go on").await?;
            }
            "commit" => {
                commit(&group, &offsets(of)?, &mut input, &mut output).await?;
                // Fetch on a separate task, so that the process's events are still recorded
                // promptly.
                let group = Arc::clone(&group);
                offset_fetches.spawn(async move { group.record_committed_offsets().await });
            }
            _ => bail!("librdkafka says {line:?}"),
        }
    }
    group.ended(name);
    Ok(())
}

async fn commit(
    group: &Group,
    offsets: &[(u32, u64)],
    input: &mut ProcessInput,
    output: &mut ProcessOutput,
) -> Result<()> {
    let mut outcome = Ok(None);
    let how = async || {
        outcome = match input.send_line("go on").await {
            Ok(()) => output.next().await,
            Err(error) => Err(error),
        };
        matches!(&outcome, Ok(Some(reply)) if reply == "committed")
    };
    group.commit(offsets, how).await;
    outcome?.context("librdkafka ended while it committed")?;
    Ok(())
}

fn partitions(words: &str) -> Result<Vec<u32>> {
    let numbers = words.split_whitespace().map(str::parse);
    numbers
        .collect::<Result<_, _>>()
        .with_context(|| format!("librdkafka names the partitions {words:?}"))
}

fn offsets(words: &str) -> Result<Vec<(u32, u64)>> {
    let offset = |word: &str| {
        let (partition, offset) = word.split_once(':')?;
        Some((partition.parse().ok()?, offset.parse().ok()?))
    };
    let offsets = words.split(' ').map(offset);
    offsets
        .collect::<Option<_>>()
        .with_context(|| format!("librdkafka commits {words:?}"))
}

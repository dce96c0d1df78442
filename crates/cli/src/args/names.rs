//! Shell completion of topic, group, queue and exchange names.
//!
//! The names are fetched from the cluster within [`NAMES_TIMEOUT`]. On failure the shell offers no
//! names and shows no message.

use std::ffi::{OsStr, OsString};
use std::path::PathBuf;
use std::time::Duration;

use clap::Arg;
use clap_complete::engine::{ArgValueCompleter, CompletionCandidate};
use tidelog_client::{Client, Result as ClientResult};
use tidelog_cluster::routing::Vhost;
use tidelog_toolkit::admin::{AdminExt as _, ExchangesExt as _};
use tidelog_types::shell::is_plain;

use super::DEFAULT_BOOTSTRAP;
use super::login::{CERTS, with_login};

/// Timeout for fetching names while the user waits at the prompt.
const NAMES_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum number of names offered.
const MAX_NAMES: usize = 1_000;

/// Arguments that take topic names, as (command, argument id).
const TOPICS: &[(&str, &str)] = &[
    ("topic describe", "name"),
    ("topic alter", "name"),
    ("topic delete", "names"),
    ("topic add-partitions", "name"),
    ("produce", "topic"),
    ("consume", "topics"),
    ("group reset-offsets", "topic"),
    ("queue create", "topic"),
    ("queue list", "topic"),
    ("bench produce", "topic"),
    ("bench consume", "topic"),
    ("bench latency", "topic"),
];
/// Arguments that take names of deleted topics, as (command, argument id).
const DELETED: &[(&str, &str)] = &[("topic restore", "topic")];
/// Arguments that take group names, as (command, argument id).
const GROUPS: &[(&str, &str)] = &[
    ("consume", "group"),
    ("group describe", "group"),
    ("group lag", "groups"),
    ("group reset-offsets", "group"),
    ("group delete", "groups"),
];

/// Arguments that take queue names, as (command, argument id).
const QUEUES: &[(&str, &str)] = &[
    ("queue alter", "queue"),
    ("queue describe", "queue"),
    ("queue send", "queue"),
    ("queue peek", "queue"),
    ("queue free-locks", "queue"),
    ("queue work", "queue"),
    ("queue receive", "queue"),
    ("queue inspect", "queue"),
    ("queue dead-letters", "queue"),
    ("queue dead-letters", "from"),
    ("queue redrive", "queue"),
    ("queue redrive", "from"),
    ("queue take-over", "queue"),
    ("queue purge", "queue"),
    ("queue delete", "queues"),
    ("exchange bind", "destination"),
    ("exchange unbind", "destination"),
];
/// Arguments that take exchange names, as (command, argument id).
const EXCHANGES: &[(&str, &str)] = &[
    ("exchange describe", "exchange"),
    ("exchange create", "alternate"),
    ("exchange delete", "exchanges"),
    ("exchange bind", "exchange"),
    ("exchange unbind", "exchange"),
    ("exchange route", "exchange"),
    ("exchange publish", "exchange"),
];

/// Adds a completer to an argument that takes topic, group, queue or exchange names.
pub(super) fn with_names(arg: Arg, path: &str) -> Arg {
    let is_in = |list: &[(&str, &str)]| list.contains(&(path, arg.get_id().as_str()));
    if is_in(TOPICS) {
        return arg.add(ArgValueCompleter::new(topics));
    }
    if is_in(DELETED) {
        return arg.add(ArgValueCompleter::new(deleted_topics));
    }
    if is_in(GROUPS) {
        return arg.add(ArgValueCompleter::new(groups));
    }
    if is_in(QUEUES) {
        return arg.add(ArgValueCompleter::new(queues));
    }
    if is_in(EXCHANGES) {
        return arg.add(ArgValueCompleter::new(exchanges));
    }
    arg
}

fn topics(typed: &OsStr) -> Vec<CompletionCandidate> {
    candidates(typed, async |client| {
        let topics = client.admin().list_topics(false).await?.topics;
        Ok(topics.into_iter().map(|topic| topic.name).collect())
    })
}

fn deleted_topics(typed: &OsStr) -> Vec<CompletionCandidate> {
    candidates(typed, async |client| {
        let topics = client.admin().list_deleted_topics().await?;
        Ok(topics.into_iter().map(|topic| topic.name).collect())
    })
}

fn groups(typed: &OsStr) -> Vec<CompletionCandidate> {
    candidates(typed, async |client| {
        let groups = client.admin().list_groups().await?.groups;
        Ok(groups.into_iter().map(|group| group.group_id).collect())
    })
}

fn queues(typed: &OsStr) -> Vec<CompletionCandidate> {
    candidates(typed, async |client| {
        client.admin().tools().list_queue_names(None).await.map(in_vhost)
    })
}

fn exchanges(typed: &OsStr) -> Vec<CompletionCandidate> {
    candidates(typed, async |client| {
        let all = client.admin().exchanges("/").tools().list_exchanges().await?;
        Ok(in_vhost(
            all.iter().map(|one| one.exchange().name.clone()).collect(),
        ))
    })
}

/// Keeps the names of a vhost that was typed, without its prefix.
fn in_vhost(names: Vec<String>) -> Vec<String> {
    let vhost = Vhost::new(&typed_value(std::env::args_os(), "--vhost").unwrap_or_default());
    names
        .iter()
        .filter_map(|name| name.strip_prefix(vhost.prefix()))
        .map(str::to_owned)
        .collect()
}

fn candidates(
    typed: &OsStr,
    fetch: impl AsyncFnOnce(Client) -> ClientResult<Vec<String>>,
) -> Vec<CompletionCandidate> {
    let Ok(runtime) = tokio::runtime::Builder::new_current_thread().enable_all().build() else {
        return Vec::new();
    };
    let names = runtime.block_on(async {
        let request = async {
            let bootstrap = bootstrap(std::env::args_os());
            let builder = Client::builder([&bootstrap]);
            let certs = std::env::var_os(CERTS).map(PathBuf::from);
            let client = with_login(builder, certs.as_deref(), &bootstrap, false)?
                .connect()
                .await?;
            anyhow::Ok(fetch(client).await?)
        };
        tokio::time::timeout(NAMES_TIMEOUT, request).await
    });
    runtime.shutdown_background();
    let typed = typed.to_string_lossy();
    let names = names.ok().and_then(Result::ok).unwrap_or_default();
    offers(names, &typed)
}

/// Leaves out names that need quotes, because bash puts an offer on the command line as it is.
fn offers(names: Vec<String>, typed: &str) -> Vec<CompletionCandidate> {
    let fitting = names
        .into_iter()
        .filter(|name| name.starts_with(typed) && is_plain(name) && !name.starts_with('-'));
    fitting.take(MAX_NAMES).map(CompletionCandidate::new).collect()
}

/// Returns the bootstrap addresses from the words typed so far, the environment or the default, in
/// that order.
fn bootstrap(words: impl Iterator<Item = OsString>) -> String {
    typed_value(words, "--bootstrap")
        .or_else(|| std::env::var("TIDELOG_BOOTSTRAP").ok())
        .unwrap_or_else(|| DEFAULT_BOOTSTRAP.to_owned())
}

fn typed_value(words: impl Iterator<Item = OsString>, flag: &str) -> Option<String> {
    let mut words = words.map(|word| word.to_string_lossy().into_owned());
    let word = words.find(|word| word.split('=').next() == Some(flag))?;
    word.split_once('=')
        .map(|(_, value)| value.to_owned())
        .or_else(|| words.next())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::command;

    #[test]
    fn listed_arguments_exist_and_have_completers() {
        let all = command();
        for (path, id) in TOPICS
            .iter()
            .chain(DELETED)
            .chain(GROUPS)
            .chain(QUEUES)
            .chain(EXCHANGES)
        {
            let of = path
                .split(' ')
                .fold(&all, |command, name| command.find_subcommand(name).unwrap());
            let found = of.get_arguments().find(|arg| arg.get_id() == *id);
            let found = found.unwrap_or_else(|| panic!("{path} has no argument {id}"));
            assert!(found.get::<ArgValueCompleter>().is_some(), "{path} {id}");
        }
    }

    #[test]
    fn name_that_a_shell_would_interpret_is_not_offered() {
        let names = ["a;b", "$(a)", "a\nb", "--yes", "billing"].map(str::to_owned);
        assert_eq!(offers(names.into(), ""), [CompletionCandidate::new("billing")]);
    }

    #[test]
    fn completion_uses_typed_bootstrap() {
        let of = |line: &str| bootstrap(line.split(' ').map(OsString::from));
        assert_eq!(of("tidelog -- tidelog topic list --bootstrap a:1 "), "a:1");
        assert_eq!(of("tidelog -- tidelog --bootstrap=b:1 topic"), "b:1");
    }
}

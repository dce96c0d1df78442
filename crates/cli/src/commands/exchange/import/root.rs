//! Gives the file's vhost `/` a prefix of its own.
//!
//! At RabbitMQ, `/` is a vhost like any other. Here it has no prefix, so it contains all vhosts and
//! topics. Its entries therefore move into a named vhost, which its users get when they ask for
//! `/`.

use std::collections::BTreeSet;

use anyhow::{Result, bail, ensure};
use tidelog_cluster::routing::Vhost;

use super::expression::{Pattern, patterns};
use super::file::{Definitions, Entity};
use super::plan::{Inventory, KEEP, Plan, Step, Subject, Work};
use super::users::SUPER_USER;

const DEFAULT: &str = "root";

/// The operator's wish for the vhost `/`.
#[derive(Clone, Copy)]
pub(super) enum Choice<'a> {
    /// It moves only if it could not be imported faithfully otherwise.
    AsNeeded,
    /// It stays, unless an earlier import has moved it.
    Widen,
    Named(&'a str),
}

/// Moves the entries of `/`, if that is chosen or needed.
pub(super) fn settle(file: &mut Definitions, cluster: &Inventory, choice: Choice<'_>) -> Result<()> {
    let is_imported =
        file.vhosts.iter().any(|one| one.name == "/") && file.only.as_deref().is_none_or(|only| only == "/");
    let earlier = users_in(file, "/")
        .into_iter()
        .find_map(|user| cluster.root_vhosts.get(user));
    let root = match (choice, earlier) {
        (Choice::Named(root), _) => root,
        (_, Some(root)) => root.as_str(),
        (Choice::AsNeeded, None) if cluster.is_level_six && must_move(file, cluster) => DEFAULT,
        _ => "/",
    };
    // Definitions that come in several files must all find the same place.
    if is_imported && earlier.is_none() && !matches!(choice, Choice::Named(_)) {
        let has_entities = file
            .queues
            .iter()
            .chain(&file.exchanges)
            .any(|one| one.vhost == "/");
        let moved = cluster.root_vhosts.values().next();
        let other = if root == "/" {
            moved
                .filter(|_| users_in(file, "/").is_empty() && has_entries(file))
                .map(String::as_str)
        } else {
            let is_taken = cluster.root_vhosts.values().any(|taken| taken == root);
            (is_taken || (!has_entities && !cluster.queues.is_empty())).then_some(root)
        };
        if let Some(other) = other {
            bail!(
                "the cluster has another file's vhost /, or may have, so the place of this one is unclear; pass \
                 --root-vhost with {other} or / to join it, or with a new name to keep them apart"
            );
        }
    }
    let vhost = Vhost::new(root);
    if !is_imported || vhost.prefix().is_empty() {
        return Ok(());
    }
    ensure!(
        cluster.is_level_six,
        "--root-vhost needs feature level 6; finish the cluster's upgrade"
    );
    ensure!(
        file.vhosts
            .iter()
            .all(|other| Vhost::new(&other.name).prefix() != vhost.prefix()),
        "the vhost / cannot become '{vhost}', which the file has too; choose another name with --root-vhost"
    );
    file.move_root(root);
    Ok(())
}

/// True if a queue's publishers choose, by their keys, the queue for its dead letters.
fn has_open_letters(queue: &Entity) -> bool {
    let arguments = &queue.arguments;
    arguments
        .get("x-dead-letter-exchange")
        .is_some_and(|name| name == "")
        && !arguments.contains_key("x-dead-letter-routing-key")
}

/// True if the file has more for `/` than the vhost itself.
fn has_entries(file: &Definitions) -> bool {
    let entities = file.queues.iter().chain(&file.exchanges).map(|one| &one.vhost);
    let policies = file
        .policies
        .iter()
        .chain(&file.operator_policies)
        .map(|one| &one.vhost);
    let bindings = file.bindings.iter().map(|one| &one.vhost);
    entities.chain(policies).chain(bindings).any(|vhost| vhost == "/")
}

/// True if a permission, a name or a dead letter of `/` would reach beyond it. Entries that the
/// cluster has without a prefix may be in use, so they keep `/` in its place.
fn must_move(file: &Definitions, cluster: &Inventory) -> bool {
    let is_in_root = |one: &&Entity| one.vhost == "/";
    let (queues, exchanges) = (
        file.queues.iter().filter(is_in_root),
        file.exchanges.iter().filter(is_in_root),
    );
    let is_in_use = queues.clone().any(|one| cluster.queues.contains(&one.name))
        || exchanges
            .clone()
            .any(|one| !one.name.starts_with("amq.") && cluster.exchanges.contains_key(&one.name));
    let others: BTreeSet<_> = file
        .vhosts
        .iter()
        .map(|one| Vhost::new(&one.name).prefix().to_owned())
        .collect();
    let is_in_other = |one: &Entity| {
        one.name
            .find('.')
            .is_some_and(|dot| others.contains(&one.name[..=dot]))
    };
    let mut expressions = (file.permissions.iter())
        .filter(|one| one.vhost == "/" && one.user != SUPER_USER)
        .flat_map(|one| [&one.configure, &one.write, &one.read]);
    let allows_all = expressions.any(|text| {
        patterns(text)
            .unwrap_or_default()
            .iter()
            .any(Pattern::is_everything)
    });
    // Without users, no client would be led to the new vhost.
    let has_clash = !users_in(file, "/").is_empty()
        && (queues.clone().any(has_open_letters) || queues.chain(exchanges).any(is_in_other));
    !is_in_use && (allows_all || has_clash)
}

/// Leads the file's users to the new place of `/`. A user that has rules already may use the names
/// without a prefix, so it is changed only if the operator has named the vhost.
pub(super) fn add(plan: &mut Plan, file: &Definitions, cluster: &Inventory, choice: Choice<'_>) {
    let Some(root) = &file.root else {
        return;
    };
    let permitted = users_in(file, root);
    let planned = plan
        .steps
        .iter()
        .filter(|step| step.subject.kind == "user" && step.work.is_some());
    let mut users: BTreeSet<_> = planned.map(|step| step.subject.name.clone()).collect();
    users.extend(permitted.iter().copied().map(str::to_owned));
    for user in users.iter().map(String::as_str) {
        let (subject, known) = (
            Subject::new("root-vhost", root, user),
            cluster.root_vhosts.get(user),
        );
        let detail = format!("its connections to / get the vhost {root}");
        let is_in_use = known.is_some() || (cluster.users.contains(user) && cluster.rules.contains_key(user));
        let step = if known == Some(root) {
            Step::new(subject, KEEP, detail, Work::Nothing)
        } else if is_in_use && !permitted.contains(user) {
            continue;
        } else if let Some(other) = known {
            Step::omission(
                subject,
                format!(
                    "its connections to / get the vhost {other}; rename the user, or use `tidelog user root-vhost`"
                ),
            )
        } else if is_in_use && !matches!(choice, Choice::Named(_)) {
            Step::omission(
                subject,
                "the user exists, and may use other names in /; pass --root-vhost to change that",
            )
        } else {
            Step::new(subject, "set", detail, Work::RootVhost)
        };
        plan.push(step.after(Subject::global("user", user)));
    }
}

/// The super user is never imported, so nothing would lead it to another vhost.
fn users_in<'a>(file: &'a Definitions, vhost: &str) -> BTreeSet<&'a str> {
    let permissions = file.permissions.iter().filter(|one| one.vhost == vhost);
    permissions
        .map(|one| one.user.as_str())
        .filter(|user| *user != SUPER_USER)
        .collect()
}

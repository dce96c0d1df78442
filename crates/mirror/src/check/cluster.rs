//! Checks a source's groups, its brokers' configs, and its users with their rights and quotas.

use std::collections::BTreeSet;

use tidelog_client::Admin;
use tidelog_toolkit::admin::AdminExt as _;
use tidelog_types::{GroupId, UserName};

use super::finding::{Remarks, Severity};
use crate::source::{Acl, Configs, Group, Metadata, Source};
use crate::topics::{HIDDEN_GROUPS, Selection};

/// Kafka's operations from the number 2 on. Tidelog has none for the brokers' own actions.
const OPERATIONS: [&str; 11] = [
    "all",
    "read",
    "write",
    "create",
    "delete",
    "alter",
    "describe",
    "",
    "describe-configs",
    "alter-configs",
    "idempotent-write",
];

pub(super) async fn check(
    (admin, source): (&Admin, &mut Source),
    (metadata, selection): (&Metadata, &Selection),
    all: &mut Remarks,
) {
    if !metadata.shows_all_groups && selection.group_names().is_none() {
        all.add(Severity::Blocks, "groups", HIDDEN_GROUPS.0, HIDDEN_GROUPS.1);
    }
    let groups = all.seen("groups", source.groups().await).unwrap_or_default();
    let queues = all.seen("Tidelog's queues", admin.tools().list_queues(None).await);
    let queues: BTreeSet<_> = queues.into_iter().flatten().map(|queue| queue.name).collect();
    for group in groups
        .iter()
        .filter(|group| selection.groups.is_match(&group.name))
    {
        check_group(group, &queues, all);
        if group.kind != "share" {
            all.seen(format!("group {}", group.name), source.group_offsets(group).await);
        }
    }
    if let Some(configs) = all.seen("brokers' configs", source.broker_configs().await) {
        check_brokers(&configs, all);
    }
    // An open cluster has no users.
    let here: BTreeSet<_> = admin
        .tools()
        .list_users()
        .await
        .into_iter()
        .flatten()
        .map(|user| user.user)
        .collect();
    for user in all
        .seen("users", source.users().await)
        .into_iter()
        .flatten()
        .filter(|user| !here.contains(user))
    {
        all.add(
            Severity::Changes,
            format!("user {user}"),
            "passwords cannot be copied",
            format!("tidelog user create {}", quoted(&user)),
        );
    }
    for acl in all.seen("ACLs", source.acls().await).unwrap_or_default() {
        match command(&acl) {
            Ok(command) => all.add(
                Severity::Changes,
                &acl.principal,
                "its ACL is not copied",
                command,
            ),
            Err(problem) => all.add(
                Severity::Changes,
                &acl.principal,
                problem,
                "give its clients a user and rights by hand",
            ),
        }
    }
    for (holder, values) in all.seen("quotas", source.quotas().await).unwrap_or_default() {
        let subject = holder
            .iter()
            .map(|(kind, name)| format!("{kind} {name}"))
            .collect::<Vec<_>>()
            .join(", ");
        for (key, value) in values {
            let flag = [("producer_byte_rate", "produce"), ("consumer_byte_rate", "fetch")]
                .into_iter()
                .find(|(own, _)| *own == key);
            let cure = match (&holder[..], flag) {
                ([(kind, user)], Some((_, flag))) if kind == "user" => {
                    format!(
                        "tidelog quota set {} --{flag} {value:.0}",
                        quoted(if user.is_empty() { "*" } else { user })
                    )
                }
                _ => "Tidelog has only byte rates for users, and fair shares".to_owned(),
            };
            all.add(
                Severity::Changes,
                &subject,
                format!("its quota {key} is not copied"),
                cure,
            );
        }
    }
}

fn check_group(group: &Group, queues: &BTreeSet<String>, all: &mut Remarks) {
    let (severity, problem, cure) = match (&*group.kind, &*group.protocol) {
        _ if group.name.parse::<GroupId>().is_err() => (
            Severity::Blocks,
            "Tidelog refuses its name",
            "leave it out with --groups",
        ),
        (kind, _) if kind != "share" && queues.contains(&group.name) => (
            Severity::Blocks,
            "a queue at Tidelog has its name, and groups and queues share their names",
            "give that queue another name, or leave the group out with --groups",
        ),
        ("streams", _) => (
            Severity::Blocks,
            "it uses the protocol of KIP-1071",
            "set group.protocol=classic in the application",
        ),
        ("share", _) => (
            Severity::Changes,
            "a share group's state is not copied",
            "let it finish its records at the source",
        ),
        ("consumer", _) => (
            Severity::Changes,
            "it uses the protocol of KIP-848, and cannot also have classic members here",
            "give all of its members the same group.protocol",
        ),
        _ => return,
    };
    all.add(severity, format!("group {}", group.name), problem, cure);
}

fn check_brokers(configs: &Configs, all: &mut Remarks) {
    let get = |key: &str| configs.get(key).map_or("", |(value, _)| value.as_str());
    let listeners = get("listeners");
    let has_sasl = get("listener.security.protocol.map")
        .split(',')
        .filter_map(|pair| pair.trim().split_once(':'))
        .any(|(name, protocol)| {
            protocol.starts_with("SASL")
                && listeners
                    .split(',')
                    .any(|one| one.trim().starts_with(&format!("{name}:")))
        });
    if has_sasl && get("sasl.enabled.mechanisms").contains("GSSAPI") {
        all.add(
            Severity::Changes,
            "brokers",
            "they accept Kerberos, and Tidelog does not",
            "give those clients SCRAM, OAUTHBEARER or certificates",
        );
    }
    if get("auto.create.topics.enable") == "true" {
        all.add(
            Severity::Changes,
            "brokers",
            "they create topics on demand",
            "if clients rely on that, set kafka.auto_create_topics after the move",
        );
    }
    if !get("replica.selector.class").is_empty() {
        all.add(
            Severity::Changes,
            "brokers",
            "consumers may read from followers",
            "plan for traffic between zones: here they read from leaders",
        );
    }
}

/// Returns the command that adds a rule, or why there is none.
fn command(acl: &Acl) -> Result<String, &'static str> {
    let user = acl
        .principal
        .strip_prefix("User:")
        .filter(|user| *user == "*" || user.parse::<UserName>().is_ok());
    let user = user.ok_or("its name is not valid for a user of Tidelog")?;
    let operation = usize::try_from(acl.operation)
        .ok()
        .and_then(|number| OPERATIONS.get(number.checked_sub(2)?));
    let operation = operation
        .filter(|name| !name.is_empty())
        .ok_or("Tidelog lacks the operation of its ACL")?;
    if !acl.is_prefix && acl.resource.1.len() > 1 && acl.resource.1.ends_with('*') {
        return Err("its ACL has a name that ends with *, which the command would read as a prefix");
    }
    let name = format!("{}{}", acl.resource.1, if acl.is_prefix { "*" } else { "" });
    let resource = match acl.resource.0 {
        2 => format!("topic:{name}"),
        3 => format!("group:{name}"),
        4 => "cluster".to_owned(),
        5 => format!("transactional-id:{name}"),
        _ => return Err("Tidelog lacks the resource of its ACL"),
    };
    let host = if acl.host == "*" {
        String::new()
    } else {
        format!(" --host {}", quoted(&acl.host))
    };
    let deny = if acl.is_deny { " --deny" } else { "" };
    Ok(format!(
        "tidelog acl add {} {operation} {}{host}{deny}",
        quoted(user),
        quoted(&resource)
    ))
}

/// People paste these commands, and the names come from another cluster.
fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', r"'\''"))
}

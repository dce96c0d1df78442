//! `tidelog acl`

use anyhow::Result;
use clap::{Args, Subcommand};
use serde::Serialize;
use tidelog_toolkit::admin::{AclNames, AclResource, AclRule, AdminExt as _};
use tidelog_types::{AclHost, AclOperation, TopicName, UnknownOperation, UserName};

use super::common::{CommonFlags, user_or_every};
use super::refused;
use crate::commands::{Effect, run_interruptible};
use crate::exit::Failure;
use crate::output::{self, Columns};

/// `tidelog acl …`
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Allow or deny operations on topics, groups, queues, transactional ids or the cluster
    Add(RuleFlags),
    /// Remove rules; takes the same arguments as `acl add`
    Remove(RuleFlags),
    /// List rules
    List {
        /// List only the rules for this user, or for '*'
        #[arg(value_parser = user_or_every)]
        user: Option<String>,
        #[command(flatten)]
        common: CommonFlags,
    },
    /// List the rights that clients were missing, and the commands that grant them
    Refused(CommonFlags),
}

/// Flags that name one rule for each operation and resource.
#[derive(Debug, Args)]
pub(crate) struct RuleFlags {
    /// A user, sso:NAME or team:NAME for single sign-on, or '*' for every user
    #[arg(value_parser = user_or_every)]
    user: String,
    /// One or more of read, write, create, delete, alter, describe, describe-configs,
    /// alter-configs, idempotent-write and all, separated by commas
    #[arg(value_parser = operations)]
    operations: Operations,
    /// topic:NAME, group:NAME, queue:NAME, exchange:NAME, transactional-id:NAME or cluster;
    /// 'topic:PREFIX*' for a prefix, 'topic:*' for all. Queues share the rules of groups, and
    /// exchanges those of topics
    #[arg(required = true, value_parser = resource)]
    resources: Vec<Resource>,
    /// Deny instead of allow; deny rules take precedence over allow rules
    #[arg(long)]
    deny: bool,
    /// Apply the rule only to clients at this address, or in a network such as 10.0.0.0/8
    #[arg(long, value_name = "IP[/BITS]")]
    host: Option<AclHost>,
    #[command(flatten)]
    common: CommonFlags,
}

#[derive(Debug, Clone)]
struct Operations(Vec<AclOperation>);

#[derive(Debug, Clone)]
struct Resource {
    parsed: AclResource,
    /// True if it was written as an exchange, whose name may have any character.
    is_exchange: bool,
}

#[derive(Serialize)]
struct ShownRule {
    user: String,
    permission: &'static str,
    operation: String,
    resource: String,
    host: Option<String>,
}

#[derive(Serialize)]
struct ShownRules {
    rules: Vec<ShownRule>,
}

impl From<&AclRule> for ShownRule {
    fn from(rule: &AclRule) -> Self {
        Self {
            user: rule.user.clone(),
            permission: if rule.deny { "deny" } else { "allow" },
            operation: rule.operation.to_string(),
            resource: rule.resource.to_string(),
            host: rule.host_text(),
        }
    }
}

/// Runs the subcommand.
pub(crate) fn run(command: &Command) -> Result<()> {
    match command {
        Command::Add(flags) => {
            check_topics(&flags.resources)?;
            check_operations(&flags.operations.0, &flags.resources)?;
            run_interruptible(Effect::Changes, change(flags, true))
        }
        Command::Remove(flags) => run_interruptible(Effect::Changes, change(flags, false)),
        Command::List { user, common } => run_interruptible(Effect::Reads, list(user.as_deref(), common)),
        Command::Refused(flags) => run_interruptible(Effect::Reads, refused::run(flags)),
    }
}

fn operations(text: &str) -> Result<Operations, String> {
    let parsed: Result<_, UnknownOperation> = text.split(',').map(str::parse).collect();
    parsed.map(Operations).map_err(|error| error.to_string())
}

fn resource(text: &str) -> Result<Resource, String> {
    Ok(Resource {
        parsed: text
            .parse::<AclResource>()
            .map_err(|error| error.message().to_owned())?,
        is_exchange: text.starts_with("exchange:"),
    })
}

/// Refuses a name that no topic can have. A deny with a misplaced `*` would otherwise deny nothing.
fn check_topics(resources: &[Resource]) -> Result<(), Failure> {
    for Resource { parsed, is_exchange } in resources {
        if let AclResource::Topic(AclNames::Exact(name) | AclNames::Prefix(name)) = parsed
            && (!is_exchange || name.contains('*'))
            && name.replace('.', "_").parse::<TopicName>().is_err()
        {
            return Err(Failure::usage(format!(
                "{parsed} is not a valid topic pattern; use a-z, A-Z, 0-9, '.', '_' and '-', and a * \
                 only at the end. For an exchange with other characters, write exchange:NAME"
            )));
        }
    }
    Ok(())
}

/// Refuses a resource on which none of the operations exists, as `kafka-acls` does. `read cluster`
/// would otherwise look like a right to read everything.
fn check_operations(operations: &[AclOperation], resources: &[Resource]) -> Result<(), Failure> {
    for resource in resources.iter().map(|one| &one.parsed) {
        let specific = match resource {
            AclResource::Topic(_) => AclOperation::OF_TOPIC,
            AclResource::Group(_) => AclOperation::OF_GROUP,
            AclResource::TransactionalId(_) => AclOperation::OF_TRANSACTIONAL_ID,
            AclResource::Cluster => AclOperation::OF_CLUSTER,
        };
        let known = [specific, &[AclOperation::All]].concat();
        if !operations.iter().any(|operation| known.contains(operation)) {
            let names: Vec<_> = known.iter().map(ToString::to_string).collect();
            let advice = match resource {
                AclResource::Group(_) if operations.contains(&AclOperation::Write) => {
                    "; sending to a queue requires describe on the queue, and write on its topic"
                }
                _ => "",
            };
            let text = format!(
                "this ACL rule would have no effect on {resource}, which supports only these operations: \
                 {}{advice}",
                names.join(", ")
            );
            return Err(Failure::usage(text));
        }
    }
    Ok(())
}

async fn change(flags: &RuleFlags, adds: bool) -> Result<()> {
    let new_rule = if flags.deny { AclRule::deny } else { AclRule::allow };
    let mut rules = Vec::new();
    for resource in &flags.resources {
        for operation in &flags.operations.0 {
            let rule = new_rule(flags.user.clone(), *operation, resource.parsed.clone());
            rules.push(flags.host.into_iter().fold(rule, AclRule::network));
        }
    }
    let shown = ShownRules {
        rules: rules.iter().map(ShownRule::from).collect(),
    };
    let admin = flags.common.connect.admin().await?;
    let (receipt, verb) = if adds {
        (admin.tools().add_acls(rules).await?, "added")
    } else {
        (admin.tools().remove_acls(rules).await?, "removed")
    };
    let count = shown.rules.len();
    let plural = if count == 1 { "" } else { "s" };
    let kind = if flags.user.starts_with(UserName::TEAM_PREFIX) {
        ""
    } else {
        "user "
    };
    let sentence = format!("{count} rule{plural} {verb} for {kind}{}", flags.user);
    flags.common.done(shown, &sentence, None, &receipt)
}

async fn list(user: Option<&str>, flags: &CommonFlags) -> Result<()> {
    let rules = flags.connect.admin().await?.tools().list_acls(user).await?;
    let shown: Vec<_> = rules.iter().map(ShownRule::from).collect();
    output::show(flags.format(), &shown, |_| {
        let mut columns = Columns::new(&["USER", "PERMISSION", "OPERATION", "RESOURCE", "HOST"]);
        for rule in &shown {
            let host = rule.host.as_deref().unwrap_or("*");
            columns
                .row([&rule.user, rule.permission, &rule.operation, &rule.resource, host].map(str::to_owned));
        }
        columns
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_that_no_topic_can_have_is_refused() {
        let is_valid = |text| check_topics(&[resource(text).unwrap()]).is_ok();
        assert!(
            [
                "topic:a.b",
                "topic:.*",
                "topic:*",
                "group:a*b",
                "exchange:Shop:Order"
            ]
            .into_iter()
            .all(is_valid)
        );
        assert!(
            !["topic:*-eu", "topic:a,b", "topic:a**", "exchange:*-eu"]
                .into_iter()
                .any(is_valid)
        );
    }

    #[test]
    fn resource_needs_one_of_its_operations() {
        let is_valid =
            |names, text| check_operations(&operations(names).unwrap().0, &[resource(text).unwrap()]).is_ok();
        assert!(is_valid("read,write", "group:g") && is_valid("all", "cluster"));
        assert!(!is_valid("write", "group:g") && !is_valid("read", "cluster"));
    }
}

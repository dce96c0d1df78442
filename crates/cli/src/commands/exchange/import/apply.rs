//! Makes the changes of a plan.

use std::pin::pin;

use anyhow::{Context, Result};
use futures::{StreamExt as _, stream};
use tidelog_client::{Admin, Error, ErrorCode};
use tidelog_toolkit::admin::{AdminExt as _, ExchangesExt as _, Password, secret_of};

use super::plan::{Plan, Secret, Step, Subject, Work};
use crate::{output, report, waiting};

/// Number of changes at once. Brokers gather them into few commands.
const IN_FLIGHT: usize = 8;
/// Maximum number of rules in one request.
const MAX_RULES: usize = 500;
/// Number of steps between two reports of progress.
const REPORT_EVERY: usize = 500;

/// Returns the steps as they ended. It goes on after a refusal, and stops if the cluster fails.
pub(super) async fn run(admin: &Admin, plan: &Plan, is_json: bool) -> Result<Plan> {
    let mut outcome = Plan::new(None);
    // A policy waits for the one before it.
    let run_together =
        |a: &Step, b: &Step| a.subject.kind == b.subject.kind && !a.subject.kind.ends_with("policy");
    for stage in plan.steps.chunk_by(run_together) {
        // Each password is printed before the next is made, so an interruption loses at most one.
        let has_users = stage.iter().any(|step| matches!(step.work, Some(Work::User(_))));
        let steps: Vec<_> = stage.iter().map(|step| outcome.checked(step.clone())).collect();
        let running = stream::iter(steps).map(|step| finish(admin, step));
        let mut results = pin!(running.buffered(if has_users { 1 } else { IN_FLIGHT }));
        while let Some(step) = results.next().await.transpose()? {
            waiting::answered();
            if is_json {
                output::json_line(&step)?;
            } else if let Some(password) = &step.password {
                output::line(&format!(
                    "password of {}, shown only once: {password}",
                    step.subject.name
                ))?;
            }
            outcome.push(step);
            if outcome.steps.len().is_multiple_of(REPORT_EVERY) {
                report!("{} of {} items done", outcome.steps.len(), plan.steps.len());
            }
        }
    }
    Ok(outcome)
}

async fn finish(admin: &Admin, mut step: Step) -> Result<Step> {
    let Some(work) = &step.work else {
        return Ok(step);
    };
    let result = perform(admin, &step.subject, work).await;
    match result {
        Ok(password) => {
            step.password = password;
            Ok(step)
        }
        Err(error) if ends_import(&error) => Err(error)
            .with_context(|| format!("the import stopped at the {}, and can be repeated", step.subject)),
        Err(error) => Ok(Step::omission(step.subject, error.message())),
    }
}

fn ends_import(error: &Error) -> bool {
    error.is_retriable() || matches!(error.code(), None | Some(ErrorCode::UnsupportedVersion))
}

/// Returns the password that the brokers made, if any.
async fn perform(admin: &Admin, subject: &Subject, work: &Work) -> Result<Option<String>, Error> {
    let vhost = subject.vhost.as_deref().unwrap_or_default();
    let routing = admin.exchanges(vhost);
    match work {
        Work::Nothing => {}
        Work::Exchange(exchange) => routing.declare(exchange).await?,
        Work::Queue(queue) => routing.declare_queue(queue).await?,
        Work::Bind(binding) => routing.bind(binding).await?,
        Work::Policy(policy) => routing.tools().set_policy(policy).await?,
        Work::Rules(rules) => {
            for some in rules.chunks(MAX_RULES) {
                admin.tools().add_acls(some.iter().cloned()).await?;
            }
        }
        Work::RootVhost => drop(admin.tools().set_root_vhost(&subject.name, vhost).await?),
        Work::User(secret) => {
            let password = match secret {
                Secret::Random => Password::Random,
                Secret::Chosen(text) => Password::Chosen(text),
                Secret::Hash(hash) => {
                    return admin.tools().import_user(&subject.name, hash).await.map(|_| None);
                }
                Secret::None => Password::None,
            };
            let created = admin.tools().create_user(&subject.name, password).await?;
            return Ok(secret_of(&created).map(str::to_owned));
        }
    }
    Ok(None)
}

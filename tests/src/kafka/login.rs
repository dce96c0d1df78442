//! Logins of Kafka's client libraries at a secure cluster. All libraries make the same attempts.
//!
//! A library's program takes the path of a plan as its last argument. The plan is a JSON list of
//! attempts, which the program runs concurrently. For each attempt it prints one line: the name,
//! and then `done` or the library's error.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde::Serialize;
use tokio::process::Command;

use crate::cluster::{Cluster, READY};
use crate::secure;

/// The user that all clients log in as.
pub const USER: &str = "ada";
/// The topic that [`USER`] may write and read.
pub const ALLOWED_TOPIC: &str = "orders";
/// A topic for which [`USER`] has no right.
pub const FORBIDDEN_TOPIC: &str = "payroll";
/// A topic that [`USER`] may only describe, so that the refusal comes from Produce and Fetch.
const VISIBLE_TOPIC: &str = "audit";
const MECHANISMS: [&str; 3] = ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"];
/// Timeout for all attempts of one library.
const TIMEOUT: Duration = Duration::from_mins(3);

/// A secure cluster of three brokers, with one user who has few rights.
pub struct Site {
    /// The secure cluster that the clients log in to.
    pub cluster: Cluster,
    /// The password of [`USER`].
    pub password: String,
    /// A token of [`USER`].
    pub token: String,
}

/// A part of a library's error for each kind of refusal. `|` separates alternatives.
#[derive(Debug, Clone, Copy)]
pub struct Errors {
    /// The error for a wrong password.
    pub password: &'static str,
    /// The error for a missing right on a topic.
    pub topic: &'static str,
    /// The error for a missing right on a group.
    pub group: &'static str,
}

/// One login, and the work that follows it.
#[derive(Debug, Clone, Serialize)]
pub struct Attempt {
    /// A unique name, which is also the value of the attempt's record.
    name: String,
    bootstrap: String,
    ca: PathBuf,
    /// The SASL mechanism, or `None` for a login by `cert` and `key`.
    mechanism: Option<&'static str>,
    user: &'static str,
    password: String,
    cert: Option<PathBuf>,
    key: Option<PathBuf>,
    topic: &'static str,
    /// True to write the record first.
    writes: bool,
    /// Time for which the producer writes the value `filler` before the record.
    duration_ms: u64,
    /// The group in which the client reads up to the record and commits, if it reads.
    group: Option<String>,
    /// A part of the error that must end the attempt, or `None` if it must succeed.
    #[serde(skip)]
    error: Option<&'static str>,
}

impl Site {
    /// Starts the brokers with these environment variables, and creates the user and the topics.
    pub async fn start(environment: &[(&str, &str)]) -> Result<Self> {
        let mut cluster = Cluster::prepare(3, false, &super::LISTEN)?;
        secure::configure(&mut cluster)?;
        secure::cert(&cluster, &["--user", USER])?;
        for id in 1..=3 {
            let broker = cluster.broker(id);
            broker.set_env("TIDELOG__GROUPS__INITIAL_REBALANCE_DELAY_MS", "0");
            for (name, value) in environment {
                broker.set_env(name, value);
            }
        }
        cluster.start_all()?;
        cluster.wait_ready(READY).await?;
        let admin = secure::admin(&cluster);
        for topic in [ALLOWED_TOPIC, FORBIDDEN_TOPIC, VISIBLE_TOPIC] {
            admin.ok(&["topic", "create", topic, "-p", "3"])?;
        }
        let (allowed, visible) = (format!("topic:{ALLOWED_TOPIC}"), format!("topic:{VISIBLE_TOPIC}"));
        let rules = [
            ("write", allowed.as_str()),
            ("read", &allowed),
            ("describe", &visible),
            ("read", "group:team-*"),
        ];
        let password = secure::create_user(&cluster, USER, &rules)?;
        let token = admin.ok(&["token", "create", USER])?.trim().to_owned();
        Ok(Self {
            cluster,
            password,
            token,
        })
    }

    /// Returns one attempt for each SASL mechanism. Each writes for `duration_ms`, and reads.
    pub fn sasl_logins(&self, library: &str, duration_ms: u64) -> Result<Vec<Attempt>> {
        let login = |mechanism| {
            Ok(Attempt {
                mechanism: Some(mechanism),
                duration_ms,
                ..self.attempt(library, mechanism)?
            })
        };
        MECHANISMS.into_iter().map(login).collect()
    }

    /// Returns an attempt for each kind of login, and for each kind of refusal.
    pub fn attempts(&self, library: &str, errors: Errors) -> Result<Vec<Attempt>> {
        let mut attempts = self.sasl_logins(library, 0)?;
        let own = secure::certs(&self.cluster).join(USER);
        attempts.push(Attempt {
            mechanism: None,
            cert: Some(own.join("tls.crt")),
            key: Some(own.join("tls.key")),
            ..self.attempt(library, "certificate")?
        });
        attempts.push(Attempt {
            mechanism: Some("PLAIN"),
            password: self.token.clone(),
            ..self.attempt(library, "token")?
        });
        for mechanism in MECHANISMS {
            attempts.push(Attempt {
                mechanism: Some(mechanism),
                password: "not-the-password".to_owned(),
                group: None,
                error: Some(errors.password),
                ..self.attempt(library, &format!("wrong-password-{mechanism}"))?
            });
        }
        for topic in [FORBIDDEN_TOPIC, VISIBLE_TOPIC] {
            attempts.push(Attempt {
                topic,
                group: None,
                error: Some(errors.topic),
                ..self.attempt(library, &format!("write-{topic}"))?
            });
            attempts.push(Attempt {
                topic,
                writes: false,
                error: Some(errors.topic),
                ..self.attempt(library, &format!("read-{topic}"))?
            });
        }
        attempts.push(Attempt {
            writes: false,
            group: Some("strangers".to_owned()),
            error: Some(errors.group),
            ..self.attempt(library, "foreign-group")?
        });
        Ok(attempts)
    }

    fn attempt(&self, library: &str, case: &str) -> Result<Attempt> {
        let name = format!("{library}-{case}");
        Ok(Attempt {
            bootstrap: super::addresses(&self.cluster)?,
            ca: secure::certs(&self.cluster).join("ca.crt"),
            mechanism: Some("SCRAM-SHA-256"),
            user: USER,
            password: self.password.clone(),
            cert: None,
            key: None,
            topic: ALLOWED_TOPIC,
            writes: true,
            duration_ms: 0,
            group: Some(format!("team-{name}")),
            error: None,
            name,
        })
    }

    /// Runs a library's program, and fails unless each attempt ends as expected. Returns the
    /// program's output.
    pub async fn run(&self, mut program: Command, attempts: &[Attempt]) -> Result<String> {
        let plan = tempfile::NamedTempFile::new_in(self.cluster.folder())?;
        serde_json::to_writer(&plan, attempts)?;
        program.arg(plan.path()).stdin(Stdio::null()).kill_on_drop(true);
        let output = tokio::time::timeout(TIMEOUT, program.output()).await;
        let output = output.with_context(|| format!("{program:?} hangs"))??;
        let printed = String::from_utf8(output.stdout)?;
        let outcomes: BTreeMap<_, _> = printed.lines().filter_map(|line| line.split_once(' ')).collect();
        let unexpected = attempts.iter().filter_map(|attempt| {
            let outcome = outcomes.get(attempt.name.as_str()).unwrap_or(&"no outcome");
            let holds = attempt.error.map_or(*outcome == "done", |error| {
                error.split('|').any(|part| outcome.contains(part))
            });
            let expected = attempt.error.unwrap_or("done");
            (!holds).then(|| format!("{}: expected {expected:?}, found {outcome:?}", attempt.name))
        });
        let unexpected: Vec<_> = unexpected.collect();
        ensure!(
            unexpected.is_empty(),
            "{}\n{:.4000}",
            unexpected.join("\n"),
            String::from_utf8_lossy(&output.stderr)
        );
        self.check_effects(attempts)?;
        Ok(printed)
    }

    /// Checks that the cluster has the record and the commit of each attempt that succeeded, and no
    /// record of any other.
    fn check_effects(&self, attempts: &[Attempt]) -> Result<()> {
        let admin = secure::admin(&self.cluster);
        let mut stored = BTreeSet::new();
        for topic in [ALLOWED_TOPIC, FORBIDDEN_TOPIC, VISIBLE_TOPIC] {
            let values = admin.ok(&["consume", topic, "--from", "beginning", "--until-end"])?;
            stored.extend(values.lines().map(str::to_owned));
        }
        for Attempt {
            name, error, group, ..
        } in attempts
        {
            let is_stored = stored.contains(name);
            ensure!(
                is_stored == error.is_none(),
                "{name}: its record is stored: {is_stored}"
            );
            if let (None, Some(group)) = (error, group) {
                let group = admin.json(&["group", "describe", group, "-o", "json"])?;
                let mut offsets = group["offsets"].as_array().into_iter().flatten();
                let has_commit = offsets.any(|offset| offset["committed"].as_u64() > Some(0));
                ensure!(has_commit, "{name} has not committed: {group}");
            }
        }
        Ok(())
    }
}

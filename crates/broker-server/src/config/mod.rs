//! Broker configuration. It is read from one TOML file. Environment variables
//! `TIDELOG__SECTION__KEY` override the file, and flags override both.
//!
//! - [`raw`]: the keys as written, with their defaults
//! - [`Config`]: the validated configuration, in domain types
//!
//! An unknown key is an error, and so is a value that the broker would not honour.

mod addresses;
mod bucket;
pub mod raw;
mod validate;

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::time::Duration;

use figment::providers::{Env, Format, Serialized, Toml};
use figment::value::{Dict, Map, Value};
use figment::{Figment, Metadata, Profile, Provider};
use tidelog_cluster::DiskPace;
use tidelog_oidc::Providers;
use tidelog_tls::{BrokerCerts, CertsError};
use tidelog_types::{BrokerId, HostPort};

pub use addresses::{ClientListener, InvalidAddress, Voter, parse_client_listener, parse_voters};
pub use bucket::BucketConfig;
use raw::RawConfig;
pub use tidelog_broker::service::access::authorizer::{SecurityMode, SecuritySettings};
pub use tidelog_broker::service::topics::TopicDefaults;
pub use tidelog_broker_kafka::KafkaSettings;

/// Error from loading a configuration.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The file could not be read.
    #[error("cannot read the configuration {path}: {source}; check --config")]
    Unreadable { path: PathBuf, source: std::io::Error },
    /// A key is unknown, or a value has the wrong type.
    #[error("configuration error: {0}")]
    Malformed(String),
    /// A value failed validation.
    #[error("configuration error in {key}: {problem}")]
    Invalid {
        /// The key, "section.key".
        key: &'static str,
        /// Description of the problem and of how to fix it.
        problem: String,
    },
}

/// The sources of configuration values.
#[derive(Debug, Clone, Default)]
pub struct Sources {
    /// The TOML file, if there is one.
    pub file: Option<PathBuf>,
    /// Flags as (section.key, value). If a key is repeated, the last value wins.
    pub flags: Vec<(String, toml::Value)>,
    /// True if `TIDELOG__…` environment variables are read.
    pub environment: bool,
}

/// A validated broker configuration.
#[derive(Debug, Clone)]
pub struct Config {
    /// This broker's id.
    pub broker_id: BrokerId,
    /// The rack or zone, across which replicas are spread.
    pub rack: Option<String>,
    /// Path of the data directory.
    pub data_dir: PathBuf,
    /// Memory limit for caches, memtables and unwritten data together, in bytes.
    pub memory_budget_bytes: u64,
    /// Disk space to keep free, in bytes. With less free space, produce requests are refused.
    /// `None` means the smaller of 2 GiB and 5 % of the disk.
    pub reserve_bytes: Option<u64>,
    /// Maximum duration of a write or sync before the disk counts as stalled.
    pub stall_limit: Duration,
    /// `None` if stored batches are not checked in the background.
    pub scrub: Option<tidelog_broker::partition::ScrubPace>,
    /// The object store for old records and restore points.
    pub bucket: Option<BucketConfig>,
    /// Voters of the metadata quorum, with their peer addresses. This broker is usually one of
    /// them.
    pub voters: Vec<Voter>,
    /// True if this broker, as metadata leader, raises the cluster's feature level automatically.
    pub auto_finalize: bool,
    /// Time after which a fenced broker's replicas move to others. `None` if they never do.
    pub replace_after: Option<Duration>,
    /// Listeners for native clients; at least one.
    pub client_listeners: Vec<ClientListener>,
    /// Listeners for Kafka clients.
    pub kafka_listeners: Vec<ClientListener>,
    /// Settings for Kafka clients.
    pub kafka: KafkaSettings,
    /// Bind address of the listener for SQS clients, "host:port".
    pub sqs_bind: Option<String>,
    /// Bind address of the schema registry's listener, "host:port".
    pub registry_bind: Option<String>,
    /// Bind address of the listener for AMQP clients, "host:port".
    pub amqp_bind: Option<String>,
    /// Bind address of the listener for RabbitMQ's management API, "host:port".
    pub rabbitmq_api_bind: Option<String>,
    /// True if the broker starts without those four listeners when their ports are taken.
    pub may_skip_listeners: bool,
    /// Time for which a queue that an AMQP client declares keeps its finished messages.
    pub amqp_retention: Duration,
    /// Settings for the clients of SQS and SNS.
    pub sqs: tidelog_broker_sqs::SqsSettings,
    /// The place where new Protobuf schemas are compiled.
    pub schema_compiler: tidelog_registry::Compiler,
    /// Bind address of the peer listener, "host:port".
    pub peer_bind: String,
    /// Address of the peer listener that is advertised to other brokers, "host:port".
    pub peer_advertise: String,
    /// Bind address of the HTTP listener for metrics and health, "host:port".
    pub http_bind: String,
    /// Host names that the HTTP listener accepts in the `Host` header, in addition to the host
    /// names that appear elsewhere in the configuration.
    pub http_allowed_hosts: Vec<String>,
    /// Whether the HTTP listener serves the web console and its API.
    pub console: ConsoleMode,
    /// Settings for TLS, logins and rights.
    pub security: SecuritySettings,
    /// Limits on the number of client connections.
    pub connection_limits: ConnectionLimits,
    /// Timeouts for idle and slow connections.
    pub connection_times: ConnectionTimes,
    /// Number of brokers that run in this process and share its open file limit.
    pub brokers_in_process: u32,
    /// True if some disk space is set aside so that the broker can start on a full disk.
    pub keeps_ballast: bool,
    /// Defaults for new topics.
    pub topic_defaults: TopicDefaults,
    /// Timings of replication and sessions.
    pub replication: ReplicationTimes,
    /// Timings of consumer groups.
    pub groups: GroupTimes,
    /// Timings and limits of transactions.
    pub transactions: tidelog_transaction::Settings,
    /// Timings of the metadata log.
    pub raft: RaftTimes,
    /// Log filter in tracing syntax, such as "info,tidelog_broker=debug".
    pub log_filter: String,
    /// Version that the broker reports. Defaults to the release; the embedding program may set a
    /// more detailed one.
    pub version: String,
}

/// The use of the web console and its API.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConsoleMode {
    On,
    /// Every change is refused, also publishing.
    ReadOnly,
    Off,
}

/// Limits on the number of client connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ConnectionLimits {
    /// Limit for all client listeners together. `None` means as many as fit in a quarter of the
    /// memory budget, at most 10,000. Always capped by the process's open file limit.
    pub all: Option<u32>,
    /// Limit per client address. `None` means half of the total limit, at most 1,000.
    pub per_address: Option<u32>,
}

/// Timeouts for idle and slow connections. They have no configuration keys; only tests change them.
#[derive(Debug, Clone, Copy)]
pub struct ConnectionTimes {
    /// Time allowed between connecting and the first request.
    pub first_request: Duration,
    /// Time allowed for a TLS handshake.
    pub handshake: Duration,
    /// Time allowed between connecting to a secure broker and logging in.
    pub login: Duration,
    /// Time that a client connection may stay open with no request in flight.
    pub idle: Duration,
    /// Idle timeout at the HTTP listener. It runs until the next request's headers are complete.
    pub http_idle: Duration,
    /// Time limit for serving an HTTP request, from its arrival until the client has read the
    /// response.
    pub http_response: Duration,
    /// Once part of a message has arrived, the time allowed for the rest to arrive. Applies to
    /// every listener.
    pub message: Duration,
}

impl Default for ConnectionTimes {
    fn default() -> Self {
        Self {
            first_request: Duration::from_secs(10),
            handshake: Duration::from_secs(10),
            login: Duration::from_secs(30),
            idle: Duration::from_mins(10),
            http_idle: Duration::from_mins(1),
            http_response: Duration::from_secs(30),
            message: Duration::from_secs(30),
        }
    }
}

/// Timings of replication and broker sessions.
#[derive(Debug, Clone, Copy)]
pub struct ReplicationTimes {
    /// Kafka's `replica.lag.time.max.ms`. A replica that has not caught up for this long leaves the
    /// ISR.
    pub lag_time_max: Duration,
    /// Session timeout. A broker without a heartbeat for this long is fenced, and also fences
    /// itself.
    pub session: Duration,
    /// Interval between a broker's heartbeats to the metadata leader.
    pub heartbeat: Duration,
    /// Status that the metadata leader gives to a broker with a slow disk. With `SlowAndOut` the
    /// broker also leaves ISRs; with `Slow` it stays in them.
    pub slow_disk: DiskPace,
}

/// Timings of consumer groups.
#[derive(Debug, Clone, Copy)]
pub struct GroupTimes {
    /// Session timeout. A member without a heartbeat for this long is removed.
    pub session: Duration,
    /// Interval between a member's heartbeats.
    pub heartbeat: Duration,
    /// Retention time of an empty group's offsets, if they expire at all.
    pub offsets_retention: Option<Duration>,
    /// Time that the first members of a Kafka client group wait for more members to join.
    pub initial_rebalance_delay: Duration,
}

/// Timings of the metadata log.
#[derive(Debug, Clone, Copy)]
pub struct RaftTimes {
    /// Interval between the leader's heartbeats.
    pub heartbeat: Duration,
    /// Shortest election timeout.
    pub election_min: Duration,
    /// Longest election timeout.
    pub election_max: Duration,
}

/// A loaded configuration, with the origin of each value for display.
#[derive(Debug)]
pub struct LoadedConfig {
    pub config: Config,
    /// Every key with its effective value, as TOML.
    pub effective: String,
    /// Tuples of (section.key, value, origin), sorted by key.
    pub origins: Vec<(String, String, String)>,
}

impl Config {
    /// Reads and validates the configuration.
    pub fn load(sources: &Sources) -> Result<LoadedConfig, ConfigError> {
        let figment = figment(sources)?;
        let raw: RawConfig = figment
            .extract()
            .map_err(|error| ConfigError::Malformed(describe(&error)))?;
        let config = validate::validate(&raw)?;
        let effective =
            toml::to_string_pretty(&raw).map_err(|error| ConfigError::Malformed(error.to_string()))?;
        Ok(LoadedConfig {
            config,
            effective,
            origins: origins(&figment, &raw)?,
        })
    }

    /// Returns the hosts that this broker advertises to clients, without duplicates.
    pub fn advertised_hosts(&self) -> Vec<String> {
        let listeners = self.client_listeners.iter().chain(&self.kafka_listeners);
        let addresses = listeners.map(|listener| listener.advertise.as_ref().unwrap_or(&listener.bind));
        let hosts: BTreeSet<String> = addresses
            .filter_map(|address| HostPort::parse_bind(address).ok())
            .map(|address| address.host().trim_matches(['[', ']']).to_owned())
            .collect();
        hosts.into_iter().collect()
    }

    /// Reads and checks the broker's certificates, if it has any.
    pub fn load_certs(&self) -> Result<Option<BrokerCerts>, CertsError> {
        let load = |path| BrokerCerts::load(path, self.broker_id, self.advertised_hosts());
        self.security.certs.as_deref().map(load).transpose()
    }

    /// Reads the files of the identity providers. Sends no request.
    pub fn open_providers(&self) -> Result<Providers, ConfigError> {
        Providers::open(&self.security.oidc, &self.data_dir).map_err(|error| ConfigError::Invalid {
            key: "security.oidc",
            problem: error.to_string(),
        })
    }

    /// Default client port of the first broker of `tidelog dev`.
    pub const DEV_PORT: u16 = 7171;

    /// Returns the configuration of one broker in a local `tidelog dev` cluster. The first broker
    /// uses `base_port` and the next seven ports for native clients, peers, HTTP, Kafka, SQS, the
    /// schema registry, AMQP and RabbitMQ's API. If `base_port` is [`Self::DEV_PORT`], the last
    /// five get their usual ports instead. Each further broker's ports are 100 higher.
    pub fn for_dev(index: u32, brokers: u32, base_port: u16, data_dir: &Path) -> Result<Self, ConfigError> {
        const USUAL_PORTS: [u32; 5] = [9092, 9324, 8081, 5672, 15672];
        let port = |which: u32, index: u32| u32::from(base_port) + which + 100 * index;
        let [kafka_port, sqs_port, registry_port, amqp_port, rabbitmq_api_port] = match base_port {
            Self::DEV_PORT => USUAL_PORTS.map(|usual| usual + 100 * index),
            _ => [3, 4, 5, 6, 7].map(|which| port(which, index)),
        };
        let optional = |port| u16::try_from(port).ok().map(|port| format!("127.0.0.1:{port}"));
        let voters: Vec<String> = (0..brokers)
            .map(|i| format!("{}=127.0.0.1:{}", i + 1, port(1, i)))
            .collect();
        let text = |value: String| toml::Value::String(value);
        let mut flags = vec![
            ("broker.id".to_owned(), toml::Value::Integer(i64::from(index) + 1)),
            (
                "broker.data_dir".to_owned(),
                text(
                    data_dir
                        .join(format!("broker-{}", index + 1))
                        .display()
                        .to_string(),
                ),
            ),
            ("cluster.voters".to_owned(), text(voters.join(","))),
            (
                "listeners.client".to_owned(),
                text(format!("127.0.0.1:{}", port(0, index))),
            ),
            (
                "listeners.kafka".to_owned(),
                text(format!("127.0.0.1:{kafka_port}")),
            ),
            (
                "listeners.peer.bind".to_owned(),
                text(format!("127.0.0.1:{}", port(1, index))),
            ),
            (
                "listeners.http.bind".to_owned(),
                text(format!("127.0.0.1:{}", port(2, index))),
            ),
        ];
        // A dev cluster is for experiments, so groups do not wait for more members to join, and
        // topics are created on demand.
        let defaults = [
            ("groups.initial_rebalance_delay_ms", toml::Value::Integer(0)),
            ("kafka.auto_create_topics", toml::Value::Boolean(true)),
        ];
        let is_unset = |key: &str| std::env::var_os(variable_of(key)).is_none();
        let others = ["sqs", "registry", "amqp", "rabbitmq_api", "peer", "http"]
            .map(|name| format!("listeners.{name}"));
        if let Some(key) = flags
            .iter()
            .map(|(key, _)| key)
            .chain(&others)
            .find(|key| !is_unset(key))
        {
            let name = variable_of(key);
            return Err(ConfigError::Malformed(format!(
                "`tidelog dev` chooses {key} by its own flags; unset {name}, or use `tidelog server`"
            )));
        }
        let defaults = defaults.into_iter().filter(|(key, _)| is_unset(key));
        flags.extend(defaults.map(|(key, value)| (key.to_owned(), value)));
        let loaded = Self::load(&Sources {
            file: None,
            flags,
            environment: true,
        })?;
        Ok(Self {
            brokers_in_process: brokers,
            // A dev data directory is short-lived and often in memory, so no disk space is set
            // aside.
            keeps_ballast: false,
            sqs_bind: optional(sqs_port),
            registry_bind: optional(registry_port),
            amqp_bind: optional(amqp_port),
            rabbitmq_api_bind: optional(rabbitmq_api_port),
            // Another program may have one of those ports, and most users need none of them.
            may_skip_listeners: true,
            ..loaded.config
        })
    }
}

/// Returns the name of the environment variable that sets a key.
fn variable_of(key: &str) -> String {
    format!("TIDELOG__{}", key.replace('.', "__").to_uppercase())
}

fn figment(sources: &Sources) -> Result<Figment, ConfigError> {
    let mut figment = Figment::from(Serialized::defaults(RawConfig::default()));
    if let Some(path) = &sources.file {
        std::fs::metadata(path).map_err(|source| ConfigError::Unreadable {
            path: path.clone(),
            source,
        })?;
        figment = figment.merge(Toml::file(path).search(false).required(true));
    }
    if sources.environment {
        figment = figment.merge(Environment(Env::prefixed("TIDELOG__").split("__")));
    }
    for (key, value) in &sources.flags {
        figment = figment.merge(Serialized::default(key, value));
    }
    Ok(figment)
}

/// Configuration provider that reads environment variables. If a key expects a string, a value that
/// looks like a number is kept as a string, so that a directory can be named 2026, for example.
struct Environment(Env);

impl Provider for Environment {
    fn metadata(&self) -> Metadata {
        self.0.metadata()
    }

    fn data(&self) -> Result<Map<Profile, Dict>, figment::Error> {
        let defaults = Figment::from(Serialized::defaults(RawConfig::default()));
        let mut given = Dict::new();
        for (key, text) in self.0.iter() {
            let takes_text = defaults
                .find_value(key.as_str())
                .is_ok_and(|value| value.as_str().is_some());
            let value = if takes_text {
                Value::from(text)
            } else {
                text.parse().unwrap_or_else(|never: Infallible| match never {})
            };
            put(&mut given, key.as_str(), value);
        }
        Ok(Profile::Default.collect(given))
    }
}

/// Sets the value of a key such as `broker.id`.
fn put(section: &mut Dict, key: &str, value: Value) {
    let Some((first, rest)) = key.split_once('.') else {
        section.insert(key, value);
        return;
    };
    let inner = section.entry(first).or_insert_with(Dict::new);
    if let Value::Dict(_, inner) = inner {
        put(inner, rest, value);
    }
}

fn describe(error: &figment::Error) -> String {
    let mut origins = error.origins().iter();
    let place = origins.find_map(|origin| origin.metadata.source.as_ref());
    let key = error.path.join(".");
    let mut text = error.kind.to_string();
    if !key.is_empty() {
        text = format!("{key}: {text}");
    }
    if key == "security.oidc" {
        text += "; write [[security.oidc]] for each provider";
    }
    if let Some(place) = place {
        text = format!("{text} (in {place})");
    }
    text
}

fn origins(figment: &Figment, raw: &RawConfig) -> Result<Vec<(String, String, String)>, ConfigError> {
    let value = toml::Value::try_from(raw).map_err(|error| ConfigError::Malformed(error.to_string()))?;
    let mut leaves = Vec::new();
    collect_leaves(&value, String::new(), &mut leaves);
    let place = |key: &str| {
        let metadata = figment.find_metadata(key);
        match metadata.and_then(|metadata| metadata.source.as_ref()) {
            Some(figment::Source::File(path)) => format!("{}", path.display()),
            _ if metadata.is_some_and(|metadata| metadata.name.contains("environment")) => {
                "environment".to_owned()
            }
            _ if metadata.is_some_and(|metadata| metadata.name.contains("RawConfig")) => "default".to_owned(),
            Some(_) => "flag".to_owned(),
            None => "default".to_owned(),
        }
    };
    Ok(leaves
        .into_iter()
        .map(|(key, value)| {
            let from = place(&key);
            (key, value, from)
        })
        .collect())
}

fn collect_leaves(value: &toml::Value, path: String, leaves: &mut Vec<(String, String)>) {
    match value {
        toml::Value::Table(table) => {
            for (key, inner) in table {
                let path = if path.is_empty() {
                    key.clone()
                } else {
                    format!("{path}.{key}")
                };
                collect_leaves(inner, path, leaves);
            }
        }
        leaf => leaves.push((path, leaf.to_string())),
    }
}

/// Parses a duration, or `off`.
fn time_or_off(key: &'static str, text: &str) -> Result<Option<Duration>, ConfigError> {
    if text == "off" {
        return Ok(None);
    }
    let days = jiff::SpanRelativeTo::days_are_24_hours();
    let time = text.parse::<jiff::Span>().and_then(|span| span.to_duration(days));
    let allowed = Duration::from_secs(1)..=Duration::from_hours(24 * 365);
    match time.map(Duration::try_from) {
        Ok(Ok(time)) if allowed.contains(&time) => Ok(Some(time)),
        _ => Err(ConfigError::Invalid {
            key,
            problem: "must be a duration from 1s to 365d, such as `30m`, or `off`".to_owned(),
        }),
    }
}

#[cfg(test)]
mod tests;

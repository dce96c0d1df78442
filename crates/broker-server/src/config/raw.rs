//! The keys of the configuration file, with their defaults.

use std::collections::BTreeMap;
use std::time::Duration;

use bytesize::ByteSize;
use serde::{Deserialize, Deserializer, Serialize};

use super::addresses::{ClientListener, parse_client_listener};

/// The default time between restore points.
pub(crate) const BUCKET_INTERVAL: Duration = Duration::from_mins(1);

/// The whole configuration file.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct RawConfig {
    /// `[broker]`
    pub broker: Broker,
    /// `[cluster]`
    pub cluster: Cluster,
    /// `[listeners]`
    pub listeners: Listeners,
    /// `[defaults]`
    pub defaults: Defaults,
    /// `[storage]`
    pub storage: Storage,
    /// `[bucket]`
    pub bucket: Bucket,
    /// `[replication]`
    pub replication: Replication,
    /// `[groups]`
    pub groups: Groups,
    /// `[transactions]`
    pub transactions: Transactions,
    /// `[raft]`
    pub raft: Raft,
    /// `[security]`
    pub security: Security,
    /// `[kafka]`
    pub kafka: Kafka,
    /// `[amqp]`
    pub amqp: Amqp,
    /// `[sqs]`
    pub sqs: Sqs,
    /// `[log]`
    pub log: Log,
}

/// `[broker]`: settings of this broker.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Broker {
    /// Broker id, at least 1. The default 0 means "not set" and is refused.
    pub id: u32,
    /// Path of the data directory.
    pub data_dir: String,
    /// Memory limit for caches, memtables and unwritten data together, such as "512MiB".
    pub memory_budget: ByteSize,
    /// Disk space to keep free. Defaults to the smaller of 2 GiB and 5 % of the disk.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reserve: Option<ByteSize>,
    /// The rack or zone; empty for none.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub rack: String,
}

impl Default for Broker {
    fn default() -> Self {
        Self {
            id: 0,
            data_dir: String::new(),
            memory_budget: ByteSize::mib(512),
            reserve: None,
            rack: String::new(),
        }
    }
}

/// `[cluster]`: the metadata voters, and finalization of upgrades.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Cluster {
    /// The metadata voters, either as a list such as `["1=host:7172", …]` or as one comma-separated
    /// string.
    #[serde(deserialize_with = "text_or_list")]
    pub voters: Vec<String>,
    /// True if the cluster moves to a new feature level automatically.
    pub auto_finalize: bool,
    /// Time after which a fenced broker's replicas move to others, such as `30m`, or `off`.
    pub replace_after: String,
}

impl Default for Cluster {
    fn default() -> Self {
        Self {
            voters: Vec::new(),
            auto_finalize: true,
            replace_after: "30m".to_owned(),
        }
    }
}

/// `[listeners]`: listen addresses and connection limits.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Listeners {
    /// Listeners for native clients: either `[[listeners.client]]` tables or a comma-separated
    /// string of `[NAME=]BIND[@ADVERTISED]`.
    #[serde(deserialize_with = "client_listeners")]
    pub client: Vec<ClientListener>,
    /// Listeners for Kafka clients: `[[listeners.kafka]]` tables, or a string in the format of
    /// `client`. None by default.
    #[serde(deserialize_with = "kafka_listeners")]
    pub kafka: Vec<ClientListener>,
    /// Bind address of the listener for SQS clients, "host:port". Empty means none.
    pub sqs: String,
    /// Bind address of the listener for AMQP clients, "host:port". Empty means none.
    pub amqp: String,
    /// Bind address of the schema registry's listener, "host:port". Empty means none.
    pub registry: String,
    /// Bind address of the listener for RabbitMQ's management API, "host:port". Empty means none.
    pub rabbitmq_api: String,
    /// `[listeners.peer]`
    pub peer: Peer,
    /// `[listeners.http]`
    pub http: Http,
    /// Maximum number of client connections. By default derived from the memory budget and the open
    /// file limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_connections: Option<u32>,
    /// Maximum number of client connections from one address. Defaults to half of the total, at
    /// most 1,000.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_connections_per_address: Option<u32>,
}

impl Default for Listeners {
    fn default() -> Self {
        let client = ClientListener {
            name: ClientListener::DEFAULT_NAME.to_owned(),
            bind: "127.0.0.1:7171".to_owned(),
            advertise: None,
        };
        Self {
            client: vec![client],
            kafka: Vec::new(),
            sqs: String::new(),
            amqp: String::new(),
            registry: String::new(),
            rabbitmq_api: String::new(),
            peer: Peer::default(),
            http: Http::default(),
            max_connections: None,
            max_connections_per_address: None,
        }
    }
}

/// `[listeners.peer]`: the listener for other brokers.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Peer {
    /// Bind address, "host:port". Port 0 is refused, because other brokers have the port in their
    /// configuration.
    pub bind: String,
    /// Address advertised to other brokers. Defaults to the address in `cluster.voters`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub advertise: Option<String>,
}

impl Default for Peer {
    fn default() -> Self {
        Self {
            bind: "127.0.0.1:7172".to_owned(),
            advertise: None,
        }
    }
}

/// `[listeners.http]`: health, metrics and the console.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Http {
    /// Bind address, "host:port".
    pub bind: String,
    /// Names accepted in the `Host` header. IP addresses, `localhost` and the host names in other
    /// configuration keys are always accepted.
    #[serde(deserialize_with = "text_or_list")]
    pub allowed_hosts: Vec<String>,
    /// The web console and the HTTP API: "auto", "on", "read-only" or "off".
    pub console: String,
}

impl Default for Http {
    fn default() -> Self {
        Self {
            bind: "127.0.0.1:7173".to_owned(),
            allowed_hosts: Vec::new(),
            console: "auto".to_owned(),
        }
    }
}

/// `[defaults]`: defaults for new topics.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Defaults {
    pub partitions: u32,
    /// Number of replicas, capped at the number of registered brokers.
    pub replication_factor: u32,
}

impl Default for Defaults {
    fn default() -> Self {
        Self {
            partitions: 3,
            replication_factor: 3,
        }
    }
}

/// `[storage]`: how the disk is watched.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Storage {
    /// Maximum duration of a write or sync before the broker stops serving, in milliseconds.
    pub stall_ms: u64,
    /// Time from one check of all stored batches to the next, in milliseconds. 0 turns them off.
    pub scrub_interval_ms: u64,
    /// Bytes that such a check reads in a second.
    pub scrub_rate: ByteSize,
}

impl Default for Storage {
    fn default() -> Self {
        Self {
            stall_ms: 5_000,
            scrub_interval_ms: 86_400_000,
            scrub_rate: ByteSize::mib(8),
        }
    }
}

/// `[bucket]`: the object store for old records and restore points.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Bucket {
    /// An `s3://`, `gs://`, `az://` or `file://` URL, or a directory. Empty means none.
    pub url: String,
    /// "env", "instance", or the path of a file.
    pub credentials: String,
    /// Path of the keys that encrypt restore points, or "none".
    pub key_file: String,
    /// Memory limit for uploads and downloads, in addition to `broker.memory_budget`.
    pub memory: ByteSize,
    /// Disk space that evictions keep free. Defaults to a fifth, or more of a small disk.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep_free: Option<ByteSize>,
    /// Time between restore points.
    pub interval_ms: u64,
    /// Time for which restore points stay, such as "7d", or "off".
    pub history: String,
    /// Deadline of one request.
    pub timeout_ms: u64,
    /// The id of a lost cluster, from whose restore point an empty data directory is filled.
    pub recover: String,
    /// That recovery takes the last point up to this time. Empty means the newest.
    pub recover_at: String,
    /// True if that recovery goes on although records are missing.
    pub accept_loss: bool,
    /// The store's own settings, such as its endpoint.
    pub options: BTreeMap<String, toml::Value>,
}

impl Default for Bucket {
    fn default() -> Self {
        let settings = tidelog_bucket::Settings::new("");
        Self {
            url: String::new(),
            credentials: String::new(),
            key_file: String::new(),
            memory: ByteSize(settings.memory_bytes),
            interval_ms: BUCKET_INTERVAL.as_millis() as u64,
            timeout_ms: settings.request_timeout.as_millis() as u64,
            history: "1d".to_owned(),
            recover: String::new(),
            recover_at: String::new(),
            keep_free: None,
            accept_loss: false,
            options: BTreeMap::new(),
        }
    }
}

/// `[replication]`: timings, in milliseconds.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Replication {
    /// Kafka's `replica.lag.time.max.ms`.
    pub lag_time_max_ms: u64,
    /// Timeout of a broker's session with the metadata leader.
    pub session_ms: u64,
    /// Interval between a broker's heartbeats.
    pub heartbeat_ms: u64,
    /// Policy for a replica whose disk is much slower than the other brokers' disks. With "stay" it
    /// remains in the ISR. With "leave" it leaves the ISR, provided that enough in-sync replicas
    /// remain.
    pub slow_replica: String,
}

impl Default for Replication {
    fn default() -> Self {
        Self {
            lag_time_max_ms: 10_000,
            session_ms: 6_000,
            heartbeat_ms: 500,
            slow_replica: "leave".to_owned(),
        }
    }
}

/// `[groups]`: timings, in milliseconds.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Groups {
    /// Timeout of a member's session.
    pub session_ms: u64,
    /// Interval between a member's heartbeats.
    pub heartbeat_ms: u64,
    /// Retention time of an empty group's offsets, or -1 for none.
    pub offsets_retention_ms: i64,
    /// Kafka's `group.initial.rebalance.delay.ms`.
    pub initial_rebalance_delay_ms: u64,
}

impl Default for Groups {
    fn default() -> Self {
        Self {
            session_ms: 45_000,
            heartbeat_ms: 5_000,
            offsets_retention_ms: -1,
            initial_rebalance_delay_ms: 3_000,
        }
    }
}

/// `[transactions]`: timings, in milliseconds.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Transactions {
    /// The longest transaction timeout that a client may ask for.
    pub max_timeout_ms: u64,
    /// Time after which an unused transactional id is forgotten.
    pub id_expiration_ms: u64,
}

impl Default for Transactions {
    fn default() -> Self {
        let settings = tidelog_transaction::Settings::default();
        Self {
            max_timeout_ms: settings.max_timeout.as_millis() as u64,
            id_expiration_ms: settings.id_expiration.as_millis() as u64,
        }
    }
}

/// `[raft]`: timings of the metadata log, in milliseconds.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Raft {
    pub heartbeat_ms: u64,
    /// Shortest election timeout.
    pub election_min_ms: u64,
    /// Longest election timeout.
    pub election_max_ms: u64,
}

impl Default for Raft {
    fn default() -> Self {
        Self {
            heartbeat_ms: 200,
            election_min_ms: 500,
            election_max_ms: 1_000,
        }
    }
}

/// `[security]`: encryption and access control.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Security {
    /// Folder with `ca.crt`, `tls.crt` and `tls.key`. Empty means no TLS.
    pub certs: String,
    /// Users and teams that have every right.
    #[serde(deserialize_with = "text_or_list")]
    pub super_users: Vec<String>,
    /// True if other hosts may connect without TLS and without logging in. Any such host has full
    /// access.
    pub allow_open_network: bool,
    /// `[[security.oidc]]`: the identity providers of single sign-on.
    pub oidc: Vec<tidelog_oidc::Settings>,
}

impl Default for Security {
    fn default() -> Self {
        Self {
            certs: String::new(),
            super_users: vec!["admin".to_owned()],
            allow_open_network: false,
            oidc: Vec::new(),
        }
    }
}

/// `[kafka]`: settings for Kafka clients.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Kafka {
    /// Kafka's `auto.create.topics.enable`.
    pub auto_create_topics: bool,
    /// Kafka's `connections.max.reauth.ms`. 0 means no limit.
    pub connections_max_reauth_ms: u64,
}

/// `[amqp]`: settings for RabbitMQ's clients.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Amqp {
    /// The `retention.ms` of a declared queue's topic.
    pub retention_ms: u64,
}

impl Default for Amqp {
    fn default() -> Self {
        Self {
            retention_ms: tidelog_cluster::own_topic::DECLARED_RETENTION_MS as u64,
        }
    }
}

/// `[sqs]`: settings for the clients of SQS and SNS.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Sqs {
    /// True if the operator has encrypted the disks. Queues may then have SqsManagedSseEnabled.
    pub disks_are_encrypted: bool,
}

/// `[log]`: the broker's diagnostic logging.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Log {
    /// A tracing filter.
    pub filter: String,
}

impl Default for Log {
    fn default() -> Self {
        Self {
            filter: "info".to_owned(),
        }
    }
}

#[derive(Deserialize)]
#[serde(untagged)]
enum TextOrList<T> {
    Text(String),
    List(Vec<T>),
}

fn text_or_list<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<String>, D::Error> {
    Ok(match TextOrList::<String>::deserialize(deserializer)? {
        TextOrList::Text(text) => text
            .split(',')
            .map(str::trim)
            .filter(|part| !part.is_empty())
            .map(str::to_owned)
            .collect(),
        TextOrList::List(list) => list,
    })
}

/// A listener written as a TOML table.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct WrittenListener {
    name: Option<String>,
    bind: String,
    advertise: Option<String>,
}

fn client_listeners<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<ClientListener>, D::Error> {
    listeners(deserializer, ClientListener::DEFAULT_NAME)
}

fn kafka_listeners<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<ClientListener>, D::Error> {
    listeners(deserializer, ClientListener::KAFKA_NAME)
}

fn listeners<'de, D: Deserializer<'de>>(
    deserializer: D,
    unnamed: &str,
) -> Result<Vec<ClientListener>, D::Error> {
    use serde::de::Error as _;
    let written = |listener: WrittenListener| ClientListener {
        name: listener.name.unwrap_or_else(|| unnamed.to_owned()),
        bind: listener.bind,
        advertise: listener.advertise,
    };
    match TextOrList::<WrittenListener>::deserialize(deserializer)? {
        TextOrList::Text(text) => text
            .split(',')
            .map(str::trim)
            .filter(|part| !part.is_empty())
            .map(|part| parse_client_listener(part, unnamed).map_err(D::Error::custom))
            .collect(),
        TextOrList::List(list) => Ok(list.into_iter().map(written).collect()),
    }
}

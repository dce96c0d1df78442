//! Validates the raw keys and turns them into a consistent configuration.

use std::collections::HashSet;
use std::time::Duration;

use tidelog_broker::partition::ScrubPace;
use tidelog_cluster::DiskPace;
use tidelog_cluster::placement::check_rack;
use tidelog_cluster::voters::MAX_VOTERS;
use tidelog_types::{BrokerId, UserName, limits};

use super::addresses::{check_advertised, check_bind, check_host, is_loopback, is_unspecified, parse_voters};
use super::raw::RawConfig;
use super::{
    BucketConfig, ClientListener, Config, ConfigError, ConnectionLimits, ConnectionTimes, ConsoleMode,
    GroupTimes, KafkaSettings, RaftTimes, ReplicationTimes, SecurityMode, SecuritySettings, TopicDefaults,
    Voter,
};

/// Minimum memory budget, in bytes.
const MIN_MEMORY_BUDGET_BYTES: u64 = 32 * 1024 * 1024;
/// Lowest allowed value of `storage.stall_ms`. Even a healthy disk occasionally takes this long for
/// a write or sync.
const MIN_STALL_LIMIT: Duration = Duration::from_secs(1);
/// Maximum number of client listeners per broker.
const MAX_CLIENT_LISTENERS: usize = 16;
/// Lowest allowed connection limit. A client has one connection to each broker.
const MIN_CONNECTIONS: u32 = 16;

fn invalid(key: &'static str, problem: impl ToString) -> ConfigError {
    ConfigError::Invalid {
        key,
        problem: problem.to_string(),
    }
}

pub(super) fn validate(raw: &RawConfig) -> Result<Config, ConfigError> {
    let broker_id = BrokerId::new(raw.broker.id)
        .ok_or_else(|| invalid("broker.id", "must be set to 1 or more (--node-id)"))?;
    if raw.broker.data_dir.is_empty() {
        return Err(invalid(
            "broker.data_dir",
            "must be set to the broker's data directory (--data-dir)",
        ));
    }
    let memory_budget_bytes = raw.broker.memory_budget.as_u64();
    if memory_budget_bytes < MIN_MEMORY_BUDGET_BYTES {
        return Err(invalid("broker.memory_budget", "must be at least 32MiB"));
    }
    let rack = Some(raw.broker.rack.clone()).filter(|rack| !rack.is_empty());
    if let Some(rack) = &rack {
        check_rack(rack).map_err(|problem| invalid("broker.rack", problem))?;
    }
    let voters = voters(raw, broker_id)?;
    let peer_port =
        check_bind(&raw.listeners.peer.bind).map_err(|error| invalid("listeners.peer.bind", error))?;
    if peer_port == 0 {
        return Err(invalid(
            "listeners.peer.bind",
            "port 0 is not allowed; set a fixed port, so that other brokers can reach this one",
        ));
    }
    check_bind(&raw.listeners.http.bind).map_err(|error| invalid("listeners.http.bind", error))?;
    let peer_advertise = match &raw.listeners.peer.advertise {
        Some(address) => {
            check_advertised(address).map_err(|error| invalid("listeners.peer.advertise", error))?;
            address.clone()
        }
        None => voters
            .iter()
            .find(|voter| voter.id == broker_id)
            .map_or_else(|| raw.listeners.peer.bind.clone(), |voter| voter.address.clone()),
    };
    if is_unspecified(&peer_advertise) {
        return Err(invalid(
            "listeners.peer.advertise",
            format!(
                "other brokers cannot connect to the wildcard address {peer_advertise}; advertise an \
                 address that they can reach, with --peer-listen BIND@ADVERTISED or in cluster.voters"
            ),
        ));
    }
    let (client_listeners, kafka_listeners) = client_listeners(raw)?;
    let optional = |key, address: &String| {
        let address = Some(address.clone()).filter(|address| !address.is_empty());
        address
            .iter()
            .try_for_each(|address| check_bind(address).map(drop))
            .map_err(|error| invalid(key, error))?;
        Ok::<_, ConfigError>(address)
    };
    let sqs_bind = optional("listeners.sqs", &raw.listeners.sqs)?;
    let amqp_bind = optional("listeners.amqp", &raw.listeners.amqp)?;
    let registry_bind = optional("listeners.registry", &raw.listeners.registry)?;
    let rabbitmq_api_bind = optional("listeners.rabbitmq_api", &raw.listeners.rabbitmq_api)?;
    check_port_conflicts(raw)?;
    let security = security(raw)?;
    Ok(Config {
        console: console(raw, &client_listeners, security.mode)?,
        broker_id,
        rack,
        data_dir: raw.broker.data_dir.clone().into(),
        memory_budget_bytes,
        reserve_bytes: raw.broker.reserve.map(|size| size.as_u64()),
        stall_limit: stall_limit(raw)?,
        scrub: scrub(raw)?,
        bucket: BucketConfig::validate(raw)?,
        voters,
        auto_finalize: raw.cluster.auto_finalize,
        replace_after: super::time_or_off("cluster.replace_after", &raw.cluster.replace_after)?,
        client_listeners,
        kafka_listeners,
        kafka: KafkaSettings {
            max_session: Some(Duration::from_millis(raw.kafka.connections_max_reauth_ms))
                .filter(|limit| !limit.is_zero()),
            auto_create_topics: raw.kafka.auto_create_topics,
        },
        sqs_bind,
        registry_bind,
        rabbitmq_api_bind,
        amqp_bind,
        amqp_retention: amqp_retention(raw)?,
        sqs: tidelog_broker_sqs::SqsSettings {
            disks_are_encrypted: raw.sqs.disks_are_encrypted,
        },
        may_skip_listeners: false,
        schema_compiler: tidelog_registry::Compiler::default(),
        peer_bind: raw.listeners.peer.bind.clone(),
        peer_advertise,
        http_bind: raw.listeners.http.bind.clone(),
        http_allowed_hosts: allowed_hosts(raw)?,
        security,
        connection_limits: connection_limits(raw)?,
        connection_times: ConnectionTimes::default(),
        brokers_in_process: 1,
        keeps_ballast: true,
        topic_defaults: topic_defaults(raw)?,
        replication: replication(raw)?,
        groups: groups(raw)?,
        transactions: transactions(raw)?,
        raft: raft(raw)?,
        log_filter: raw.log.filter.clone(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
    })
}

fn voters(raw: &RawConfig, broker_id: BrokerId) -> Result<Vec<Voter>, ConfigError> {
    const KEY: &str = "cluster.voters";
    let mut voters = parse_voters(&raw.cluster.voters).map_err(|error| invalid(KEY, error))?;
    if voters.is_empty() {
        // Without configured voters, the broker is a single-node cluster.
        voters.push(Voter {
            id: broker_id,
            address: raw.listeners.peer.bind.clone(),
        });
    }
    if voters.len() > MAX_VOTERS {
        return Err(invalid(
            KEY,
            format!(
                "{} voters are listed, but at most {MAX_VOTERS} are allowed",
                voters.len()
            ),
        ));
    }
    if voters.len() > 1
        && let Some(voter) = voters.iter().find(|voter| is_unspecified(&voter.address))
    {
        let problem = format!(
            "{} is a wildcard address; use the broker's host name or IP address",
            voter.address
        );
        return Err(invalid(KEY, problem));
    }
    let ids: HashSet<_> = voters.iter().map(|voter| voter.id).collect();
    let addresses: HashSet<_> = voters.iter().map(|voter| &voter.address).collect();
    if ids.len() < voters.len() || addresses.len() < voters.len() {
        return Err(invalid(
            KEY,
            "two voters have the same id or address; give each voter its own",
        ));
    }
    Ok(voters)
}

/// Validates and returns the native listeners and the Kafka listeners.
fn client_listeners(raw: &RawConfig) -> Result<(Vec<ClientListener>, Vec<ClientListener>), ConfigError> {
    const KEY: &str = "listeners.client";
    const KAFKA_KEY: &str = "listeners.kafka";
    let (clients, kafka) = (&raw.listeners.client, &raw.listeners.kafka);
    if clients.is_empty() || clients.len() + kafka.len() > MAX_CLIENT_LISTENERS {
        let problem = if clients.is_empty() {
            "no gRPC listener is configured; add at least one (a Kafka listener is not enough)".to_owned()
        } else {
            format!(
                "{} gRPC and {} Kafka listeners are configured, but at most {MAX_CLIENT_LISTENERS} are \
                 allowed in total",
                clients.len(),
                kafka.len()
            )
        };
        return Err(invalid(KEY, problem));
    }
    let mut names = HashSet::new();
    let clients = clients.iter().map(|listener| (KEY, "--listen", listener));
    let kafka = kafka
        .iter()
        .map(|listener| (KAFKA_KEY, "--kafka-listen", listener));
    for (key, flag, listener) in clients.chain(kafka) {
        check_bind(&listener.bind).map_err(|error| invalid(key, error))?;
        if let Some(address) = &listener.advertise {
            check_advertised(address).map_err(|error| invalid(key, error))?;
        }
        let advertised = listener.advertise.as_ref().unwrap_or(&listener.bind);
        if is_unspecified(advertised) {
            let problem = format!(
                "listener {:?} would advertise the wildcard address {advertised}, which clients cannot \
                 connect to; set the listener's `advertise` key, or pass {flag} {}@HOST:PORT",
                listener.name, listener.bind
            );
            return Err(invalid(key, problem));
        }
        if !names.insert(listener.name.as_str()) {
            return Err(invalid(
                key,
                format!("two listeners are named {:?}", listener.name),
            ));
        }
    }
    Ok((raw.listeners.client.clone(), raw.listeners.kafka.clone()))
}

fn amqp_retention(raw: &RawConfig) -> Result<Duration, ConfigError> {
    match raw.amqp.retention_ms {
        ms if ms >= 1000 && i64::try_from(ms).is_ok() => Ok(Duration::from_millis(ms)),
        ms => Err(invalid(
            "amqp.retention_ms",
            format!("{ms} is out of range; use at least 1000, such as 86400000 for a day"),
        )),
    }
}

/// Returns every bind address with its configuration key.
fn binds(raw: &RawConfig) -> impl Iterator<Item = (&'static str, &str)> {
    let clients = raw.listeners.client.iter();
    let clients = clients.map(|listener| ("listeners.client", listener.bind.as_str()));
    let kafka = raw.listeners.kafka.iter();
    let kafka = kafka.map(|listener| ("listeners.kafka", listener.bind.as_str()));
    let others = [
        ("listeners.peer.bind", raw.listeners.peer.bind.as_str()),
        ("listeners.http.bind", raw.listeners.http.bind.as_str()),
    ];
    let optional = [
        ("listeners.sqs", raw.listeners.sqs.as_str()),
        ("listeners.amqp", raw.listeners.amqp.as_str()),
        ("listeners.registry", raw.listeners.registry.as_str()),
        ("listeners.rabbitmq_api", raw.listeners.rabbitmq_api.as_str()),
    ];
    let optional = optional.into_iter().filter(|(_, address)| !address.is_empty());
    clients.chain(kafka).chain(others).chain(optional)
}

/// Refuses two listeners on the same port. Port 0 (any free port) never conflicts.
fn check_port_conflicts(raw: &RawConfig) -> Result<(), ConfigError> {
    let mut bound: Vec<(&str, &str)> = Vec::new();
    for (key, address) in binds(raw) {
        let (host, port) = address.rsplit_once(':').unwrap_or((address, "0"));
        let overlaps = |other: &&(&str, &str)| {
            let (other, at) = other.1.rsplit_once(':').unwrap_or((other.1, "0"));
            let all = is_unspecified(address) || is_unspecified(&format!("{other}:{at}"));
            port != "0" && at == port && (all || other == host)
        };
        if let Some((first, at)) = bound.iter().find(overlaps) {
            let problem = format!(
                "{address} is already used by {first}, which binds {at}; give each listener its own port"
            );
            return Err(invalid(key, problem));
        }
        bound.push((key, address));
    }
    Ok(())
}

/// Refuses a listener that other hosts can reach, unless the broker has certificates or
/// `security.allow_open_network` is set.
fn security(raw: &RawConfig) -> Result<SecuritySettings, ConfigError> {
    let security = &raw.security;
    let mode = match (security.certs.is_empty(), security.allow_open_network) {
        (true, _) => SecurityMode::Open,
        (false, true) => SecurityMode::Migrating,
        (false, false) => SecurityMode::Secure,
    };
    let reachable = binds(raw).find(|(_, address)| !is_loopback(address));
    if let Some((key, address)) = reachable
        && mode == SecurityMode::Open
        && !security.allow_open_network
    {
        return Err(invalid(
            "security.allow_open_network",
            format!(
                "authentication is off, so any host could get full access through {key} = {address}; bind \
                 a loopback address, or enable authentication with --certs (see `tidelog cert`). On a \
                 trusted network, pass --allow-open-network"
            ),
        ));
    }
    if mode == SecurityMode::Open && !security.oidc.is_empty() {
        let problem = "single sign-on needs TLS; start the broker with --certs (see `tidelog cert`)";
        return Err(invalid("security.oidc", problem));
    }
    tidelog_oidc::Settings::validate(&security.oidc).map_err(|error| invalid("security.oidc", error))?;
    let super_users = security.super_users.iter();
    // Kafka writes its principals with this prefix.
    let super_users = super_users.map(|name| name.strip_prefix("User:").unwrap_or(name).parse());
    let super_users: Vec<UserName> = super_users
        .collect::<Result<_, _>>()
        .map_err(|error| invalid("security.super_users", error))?;
    let is_possible = |name: &UserName| name.is_local() || security.oidc.iter().any(|one| one.can_give(name));
    if let Some(name) = super_users.iter().find(|name| !is_possible(name)) {
        let problem =
            format!("no provider gives the name {name}; check prefix and groups_claim in [[security.oidc]]");
        return Err(invalid("security.super_users", problem));
    }
    Ok(SecuritySettings {
        mode,
        certs: (mode != SecurityMode::Open).then(|| security.certs.clone().into()),
        super_users,
        oidc: security.oidc.clone(),
        open_network: reachable.is_some() && mode != SecurityMode::Secure,
    })
}

/// By default the console gives no host access to records that it lacked: it is off if only the
/// HTTP listener is open to other hosts, as for a metrics scraper.
fn console(
    raw: &RawConfig,
    clients: &[ClientListener],
    mode: SecurityMode,
) -> Result<ConsoleMode, ConfigError> {
    let http = &raw.listeners.http;
    let would_open = mode != SecurityMode::Secure
        && !is_loopback(&http.bind)
        && clients.iter().all(|listener| is_loopback(&listener.bind));
    match http.console.as_str() {
        "auto" if would_open => Ok(ConsoleMode::Off),
        "auto" | "on" => Ok(ConsoleMode::On),
        "read-only" => Ok(ConsoleMode::ReadOnly),
        "off" => Ok(ConsoleMode::Off),
        other => Err(invalid(
            "listeners.http.console",
            format!("{other:?} is not a console mode; use auto, on, read-only or off"),
        )),
    }
}

fn allowed_hosts(raw: &RawConfig) -> Result<Vec<String>, ConfigError> {
    let hosts = &raw.listeners.http.allowed_hosts;
    for host in hosts {
        check_host(host).map_err(|error| invalid("listeners.http.allowed_hosts", error))?;
    }
    Ok(hosts.clone())
}

fn connection_limits(raw: &RawConfig) -> Result<ConnectionLimits, ConfigError> {
    let limits = ConnectionLimits {
        all: raw.listeners.max_connections,
        per_address: raw.listeners.max_connections_per_address,
    };
    let keys = [
        ("listeners.max_connections", limits.all),
        ("listeners.max_connections_per_address", limits.per_address),
    ];
    for (key, limit) in keys {
        if limit.is_some_and(|limit| limit < MIN_CONNECTIONS) {
            return Err(invalid(key, format!("must be at least {MIN_CONNECTIONS}")));
        }
    }
    Ok(limits)
}

fn topic_defaults(raw: &RawConfig) -> Result<TopicDefaults, ConfigError> {
    let partitions = raw.defaults.partitions;
    if !(1..=limits::MAX_PARTITIONS_PER_TOPIC).contains(&partitions) {
        let range = format!("must be between 1 and {}", limits::MAX_PARTITIONS_PER_TOPIC);
        return Err(invalid("defaults.partitions", range));
    }
    let replication_factor = raw.defaults.replication_factor;
    if replication_factor == 0 {
        return Err(invalid("defaults.replication_factor", "must be at least 1"));
    }
    Ok(TopicDefaults {
        partitions,
        replication_factor,
    })
}

fn stall_limit(raw: &RawConfig) -> Result<Duration, ConfigError> {
    let limit = Duration::from_millis(raw.storage.stall_ms);
    if limit < MIN_STALL_LIMIT {
        return Err(invalid("storage.stall_ms", "must be at least 1000"));
    }
    Ok(limit)
}

fn scrub(raw: &RawConfig) -> Result<Option<ScrubPace>, ConfigError> {
    let pace = ScrubPace {
        interval: Duration::from_millis(raw.storage.scrub_interval_ms),
        bytes_per_s: raw.storage.scrub_rate.as_u64(),
    };
    if pace.bytes_per_s < 64 * 1024 {
        let problem = "must be at least 64KiB. To turn the checks off, set storage.scrub_interval_ms to 0";
        return Err(invalid("storage.scrub_rate", problem));
    }
    if pace.interval > Duration::from_hours(24 * 366) {
        return Err(invalid("storage.scrub_interval_ms", "must be at most a year"));
    }
    Ok((!pace.interval.is_zero()).then_some(pace))
}

fn replication(raw: &RawConfig) -> Result<ReplicationTimes, ConfigError> {
    let times = &raw.replication;
    if times.heartbeat_ms == 0 || times.session_ms < 3 * times.heartbeat_ms {
        let problem = format!(
            "is {}, but must be at least three times replication.heartbeat_ms, which is {}. Both must be \
             above 0",
            times.session_ms, times.heartbeat_ms
        );
        return Err(invalid("replication.session_ms", problem));
    }
    if times.lag_time_max_ms < 1_000 {
        return Err(invalid("replication.lag_time_max_ms", "must be at least 1000"));
    }
    Ok(ReplicationTimes {
        lag_time_max: Duration::from_millis(times.lag_time_max_ms),
        session: Duration::from_millis(times.session_ms),
        heartbeat: Duration::from_millis(times.heartbeat_ms),
        slow_disk: slow_disk(&times.slow_replica)?,
    })
}

fn slow_disk(does: &str) -> Result<DiskPace, ConfigError> {
    match does {
        "stay" => Ok(DiskPace::Slow),
        "leave" => Ok(DiskPace::SlowAndOut),
        _ => Err(invalid(
            "replication.slow_replica",
            "must be \"stay\" or \"leave\"",
        )),
    }
}

fn transactions(raw: &RawConfig) -> Result<tidelog_transaction::Settings, ConfigError> {
    let time = |key, ms: u64| {
        const RANGE_MS: std::ops::RangeInclusive<u64> = 1000..=366 * 24 * 3_600_000;
        if RANGE_MS.contains(&ms) {
            return Ok(Duration::from_millis(ms));
        }
        Err(invalid(
            key,
            format!("is {ms}, but must be between a second and a year, in milliseconds"),
        ))
    };
    Ok(tidelog_transaction::Settings {
        max_timeout: time("transactions.max_timeout_ms", raw.transactions.max_timeout_ms)?,
        id_expiration: time("transactions.id_expiration_ms", raw.transactions.id_expiration_ms)?,
        ..tidelog_transaction::Settings::default()
    })
}

fn groups(raw: &RawConfig) -> Result<GroupTimes, ConfigError> {
    let times = &raw.groups;
    if times.heartbeat_ms == 0 || times.session_ms < 2 * times.heartbeat_ms {
        let problem = format!(
            "is {}, but must be at least twice groups.heartbeat_ms, which is {}. Both must be above 0",
            times.session_ms, times.heartbeat_ms
        );
        return Err(invalid("groups.session_ms", problem));
    }
    if times.offsets_retention_ms < -1 {
        let problem = "must be a number of milliseconds, or -1 to keep offsets".to_owned();
        return Err(invalid("groups.offsets_retention_ms", problem));
    }
    Ok(GroupTimes {
        session: Duration::from_millis(times.session_ms),
        heartbeat: Duration::from_millis(times.heartbeat_ms),
        offsets_retention: u64::try_from(times.offsets_retention_ms)
            .ok()
            .map(Duration::from_millis),
        initial_rebalance_delay: Duration::from_millis(times.initial_rebalance_delay_ms),
    })
}

fn raft(raw: &RawConfig) -> Result<RaftTimes, ConfigError> {
    let times = &raw.raft;
    if times.heartbeat_ms == 0 || times.election_min_ms < 2 * times.heartbeat_ms {
        return Err(invalid(
            "raft.election_min_ms",
            format!(
                "the value {} must be at least twice raft.heartbeat_ms ({}), and both must be above 0",
                times.election_min_ms, times.heartbeat_ms
            ),
        ));
    }
    if times.election_max_ms <= times.election_min_ms {
        return Err(invalid(
            "raft.election_max_ms",
            "must be above raft.election_min_ms",
        ));
    }
    Ok(RaftTimes {
        heartbeat: Duration::from_millis(times.heartbeat_ms),
        election_min: Duration::from_millis(times.election_min_ms),
        election_max: Duration::from_millis(times.election_max_ms),
    })
}

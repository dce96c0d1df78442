//! Checks that dependencies point one way. Pure crates use no runtime, network, disk or protobuf,
//! and each crate uses only the crates below it. Also checks that pure crates have the lints that
//! ban clocks and disk access.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};
use serde_json::Value;

use crate::run::output_of;
use crate::sizes::sources;

/// Crates that hold protocol rules and do no I/O.
const PURE: &[&str] = &[
    "tidelog-amqp",
    "tidelog-archive",
    "tidelog-cluster",
    "tidelog-coordinator",
    "tidelog-group",
    "tidelog-history",
    "tidelog-log",
    "tidelog-member",
    "tidelog-producer",
    "tidelog-replica",
    "tidelog-share",
    "tidelog-transaction",
];

/// Crates without protocol rules that do no I/O either.
const PURE_BELOW: &[&str] = &[
    "tidelog-filter",
    "tidelog-kafka",
    "tidelog-record",
    "tidelog-schema",
    "tidelog-sqs",
    "tidelog-types",
];

/// Clippy's settings for [`PURE`] and [`PURE_BELOW`]. Each of those crates links its `clippy.toml`
/// to this file.
const PURE_SETTINGS: &str = "clippy-pure.toml";

/// Crates that a pure crate must not depend on, directly or transitively.
const IMPURE: &[&str] = &[
    "tokio", "tonic", "prost", "rocksdb", "openraft", "rand", "mio", "socket2",
];

/// Crates that the client's users must not have to build: a web server, and crates that only
/// binaries need.
const NOT_FOR_CLIENTS: &[&str] = &[
    "axum",
    "axum-core",
    "matchit",
    "tower-http",
    "tonic-health",
    "tonic-reflection",
    "rocksdb",
    "openraft",
    "x509-parser",
    "rcgen",
    "protox",
];

/// The most external crates that a user of the client builds, by the choice of features.
const CLIENT_CRATES: [(&str, usize); 2] = [("--features=default", 100), ("--no-default-features", 75)];

/// The crates that serve a protocol. Outside their tests they may use only the core's services.
pub(crate) const FRONT_ENDS: &[&str] = &[
    "crates/broker-amqp",
    "crates/broker-grpc",
    "crates/broker-kafka",
    "crates/broker-registry",
    "crates/broker-sqs",
];

/// The workspace crates that each workspace crate may depend on.
const MAY_NAME: &[(&str, &[&str])] = &[
    ("tidelog-types", &[]),
    ("tidelog-record", &["types"]),
    ("tidelog-kafka", &["types"]),
    ("tidelog-filter", &[]),
    ("tidelog-sqs", &["filter"]),
    ("tidelog-amqp", &["types"]),
    ("tidelog-fair", &["types"]),
    ("tidelog-schema", &["types", "record"]),
    (
        "tidelog-registry",
        &["types", "fair", "record", "cluster", "schema"],
    ),
    ("tidelog-cluster", &["types", "filter"]),
    ("tidelog-coordinator", &["types"]),
    ("tidelog-group", &["types", "cluster", "coordinator"]),
    ("tidelog-share", &["types", "cluster", "coordinator"]),
    ("tidelog-transaction", &["types", "cluster", "coordinator"]),
    ("tidelog-member", &["types"]),
    ("tidelog-producer", &["types"]),
    ("tidelog-replica", &["types"]),
    ("tidelog-archive", &["types", "cluster", "replica"]),
    (
        "tidelog-bucket",
        &["types", "fair", "record", "cluster", "archive", "proto"],
    ),
    ("tidelog-oidc", &["types"]),
    ("tidelog-history", &["types"]),
    ("tidelog-log", &["types"]),
    // Only tests use it.
    ("tidelog-ports", &[]),
    // Its tests enable its own features.
    ("tidelog-tls", &["types", "tls"]),
    (
        "tidelog-sim",
        &[
            "types",
            "archive",
            "cluster",
            "coordinator",
            "group",
            "log",
            "member",
            "producer",
            "replica",
            "share",
            "transaction",
            "history",
            "amqp",
        ],
    ),
    ("tidelog-api", &["types"]),
    ("tidelog-proto", &["api"]),
    ("tidelog-rocksdb-build", &[]),
    (
        "tidelog-storage",
        &["types", "log", "record", "proto", "rocksdb-build"],
    ),
    (
        "tidelog-metadata",
        &["types", "fair", "cluster", "storage", "proto", "tls", "ports"],
    ),
    (
        "tidelog-broker",
        &[
            "types",
            "archive",
            "bucket",
            "fair",
            "filter",
            "record",
            "cluster",
            "coordinator",
            "group",
            "share",
            "transaction",
            "log",
            "producer",
            "replica",
            "registry",
            "storage",
            "proto",
            "metadata",
            "oidc",
            "tls",
        ],
    ),
    (
        "tidelog-broker-net",
        &["types", "fair", "cluster", "proto", "metadata", "tls", "broker"],
    ),
    // No front end depends on another.
    (
        "tidelog-broker-grpc",
        &[
            "types",
            "fair",
            "record",
            "cluster",
            "group",
            "share",
            "transaction",
            "amqp",
            "registry",
            "proto",
            "metadata",
            "broker",
            "broker-net",
        ],
    ),
    (
        "tidelog-broker-kafka",
        &[
            "types",
            "fair",
            "record",
            "cluster",
            "group",
            "share",
            "transaction",
            "kafka",
            "broker",
            "broker-net",
        ],
    ),
    (
        "tidelog-broker-sqs",
        &[
            "types",
            "fair",
            "filter",
            "cluster",
            "share",
            "sqs",
            "broker",
            "broker-net",
        ],
    ),
    (
        "tidelog-broker-amqp",
        &[
            "types",
            "fair",
            "cluster",
            "share",
            "amqp",
            "broker",
            "broker-net",
        ],
    ),
    (
        "tidelog-broker-registry",
        &["types", "cluster", "registry", "broker", "broker-net"],
    ),
    (
        "tidelog-broker-server",
        &[
            "types",
            "archive",
            "bucket",
            "fair",
            "cluster",
            "group",
            "share",
            "transaction",
            "log",
            "replica",
            "storage",
            "metadata",
            "oidc",
            "tls",
            "broker",
            "broker-net",
            "broker-amqp",
            "broker-grpc",
            "broker-kafka",
            "broker-registry",
            "broker-sqs",
            "registry",
        ],
    ),
    (
        "tidelog-client",
        &[
            "types", "api", "member", "producer", "record", "proto", "tls", "ports",
        ],
    ),
    ("tidelog-toolkit", &["types", "amqp", "client", "schema"]),
    ("tidelog-mirror", &["types", "record", "client", "toolkit", "tls"]),
    ("tidelog-console", &["types", "fair", "client", "toolkit"]),
    (
        "tidelog",
        &[
            "toolkit",
            "console",
            "mirror",
            "types",
            "record",
            "schema",
            "group",
            "cluster",
            "log",
            "storage",
            "broker-server",
            "client",
            "oidc",
            "tls",
            "ports",
        ],
    ),
    (
        "tidelog-tests",
        &[
            "types", "record", "client", "toolkit", "history", "amqp", "tls", "ports",
        ],
    ),
    (
        "tidelog-proving",
        &[
            "types", "proto", "client", "toolkit", "history", "amqp", "sqs", "filter", "tls", "tests",
        ],
    ),
    (
        "tidelog-features",
        &[
            "broker",
            "broker-server",
            "client",
            "console",
            "log",
            "mirror",
            "tests",
        ],
    ),
    ("tidelog-xtask", &[]),
];

/// Fails with every dependency that points the wrong way.
pub(crate) fn check() -> Result<()> {
    let output = Command::new(env!("CARGO"))
        .args(["metadata", "--format-version", "1", "--locked"])
        .output()
        .context("running cargo metadata")?;
    if !output.status.success() {
        bail!(
            "cargo metadata failed: {}",
            String::from_utf8_lossy(&output.stderr)
        );
    }
    let metadata: Value = serde_json::from_slice(&output.stdout).context("reading cargo metadata")?;
    let graph = Graph::read(&metadata)?;

    let mut wrong = graph.unknown_members();
    wrong.extend(graph.edges_upwards());
    for package in PURE {
        wrong.extend(impurities(package, &tree(package)?));
    }
    wrong.extend(client_burdens(&tree("tidelog-client")?));
    for (features, limit) in CLIENT_CRATES {
        let words = [
            "tree",
            "--package=tidelog-client",
            "--edges=normal,build",
            features,
        ];
        let built = output_of(
            env!("CARGO"),
            &[&words[..], &["--prefix=none", "--locked"]].concat(),
        )?;
        let count = external_crates(&built);
        if count > limit {
            wrong.push(format!(
                "tidelog-client builds {count} external crates with {features}, and may build {limit}"
            ));
        }
    }
    wrong.extend(front_ends_past_services()?);
    wrong.extend(without_pure_settings(Path::new("."))?);
    if wrong.is_empty() {
        return Ok(());
    }
    bail!("layering:\n  {}", wrong.join("\n  "))
}

/// Returns an error message for each file of a front end that names another part of the core than
/// its services.
fn front_ends_past_services() -> Result<Vec<String>> {
    let mut wrong = Vec::new();
    for path in sources()? {
        let is_for_tests = |part: &OsStr| matches!(part.to_str(), Some("tests" | "tests.rs" | "fuzz.rs"));
        if !FRONT_ENDS.iter().any(|folder| path.starts_with(folder)) || path.iter().any(is_for_tests) {
            continue;
        }
        let text = std::fs::read_to_string(&path).with_context(|| format!("reading {}", path.display()))?;
        if bypasses_services(&text) {
            wrong.push(format!(
                "{} must use only tidelog_broker::service of the core",
                path.display()
            ));
        }
    }
    Ok(wrong)
}

fn bypasses_services(source: &str) -> bool {
    let mut paths = source.split("tidelog_broker::").skip(1);
    paths.any(|path| !path.starts_with("service"))
}

/// Returns an error message for each pure crate whose clippy settings differ from
/// [`PURE_SETTINGS`].
fn without_pure_settings(root: &Path) -> Result<Vec<String>> {
    let settings =
        std::fs::read(root.join(PURE_SETTINGS)).with_context(|| format!("reading {PURE_SETTINGS}"))?;
    let paths = PURE.iter().chain(PURE_BELOW).map(|name| {
        let folder = name.trim_start_matches("tidelog-");
        PathBuf::from("crates").join(folder).join("clippy.toml")
    });
    Ok(paths
        .filter(|path| std::fs::read(root.join(path)).ok().as_ref() != Some(&settings))
        .map(|path| {
            let path = path.display();
            format!("{path} must be a link to {PURE_SETTINGS}: ln -sf ../../{PURE_SETTINGS} {path}")
        })
        .collect())
}

/// Returns the crates that a user of `package` builds, one per line with name, version and
/// features. The graph below is not used, because it unifies the features of all members and their
/// tests.
fn tree(package: &str) -> Result<String> {
    let output = Command::new(env!("CARGO"))
        .args(["tree", "--package", package, "--edges", "normal"])
        .args(["--prefix", "none", "--format", "{p} {f}", "--locked"])
        .output()
        .context("running cargo tree")?;
    if !output.status.success() {
        bail!("cargo tree failed: {}", String::from_utf8_lossy(&output.stderr));
    }
    String::from_utf8(output.stdout).context("crates' names in UTF-8")
}

/// Returns an error message for each forbidden dependency of a pure package.
fn impurities(package: &str, tree: &str) -> BTreeSet<String> {
    let names = tree.lines().filter_map(|line| line.split_whitespace().next());
    names
        .filter(|name| IMPURE.contains(name))
        .map(|name| format!("{package} is pure and must not reach {name}"))
        .collect()
}

/// Counts the crates of a `cargo tree` that are not ours. Each version counts once.
fn external_crates(tree: &str) -> usize {
    let external = tree.lines().filter(|line| !line.starts_with("tidelog-"));
    let versions = external.map(|line| Vec::from_iter(line.split_whitespace().take(2)));
    BTreeSet::from_iter(versions).len()
}

fn client_burdens(tree: &str) -> BTreeSet<String> {
    let burden = |line: &str| {
        // `cargo tree` marks repeated crates with "(*)".
        let line = line.trim_end_matches(" (*)");
        let name = line.split_whitespace().next()?;
        if NOT_FOR_CLIENTS.contains(&name) {
            return Some(format!("tidelog-client must not reach {name}"));
        }
        let features = line.rsplit(' ').next()?;
        let serves = matches!(name, "hyper" | "tonic")
            && features
                .split(',')
                .any(|feature| matches!(feature, "server" | "router"));
        serves.then(|| format!("tidelog-client must not have the server of {name}"))
    };
    tree.lines().filter_map(burden).collect()
}

/// Normal dependencies by package id.
struct Graph {
    names: BTreeMap<String, String>,
    edges: BTreeMap<String, Vec<String>>,
    members: Vec<String>,
}

impl Graph {
    fn read(metadata: &Value) -> Result<Self> {
        let packages = metadata["packages"]
            .as_array()
            .context("no packages in cargo metadata")?;
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let names = packages
            .iter()
            .map(|package| (text(&package["id"]), text(&package["name"])))
            .collect();
        let nodes = metadata["resolve"]["nodes"]
            .as_array()
            .context("no resolve in cargo metadata")?;
        let edges = nodes
            .iter()
            .map(|node| {
                let normal = |dep: &&Value| {
                    dep["dep_kinds"]
                        .as_array()
                        .is_some_and(|kinds| kinds.iter().any(|kind| kind["kind"].is_null()))
                };
                let deps = node["deps"].as_array().into_iter().flatten();
                (
                    text(&node["id"]),
                    deps.filter(normal).map(|dep| text(&dep["pkg"])).collect(),
                )
            })
            .collect();
        let members = metadata["workspace_members"]
            .as_array()
            .context("no members in cargo metadata")?;
        Ok(Self {
            names,
            edges,
            members: members.iter().map(text).collect(),
        })
    }

    fn name<'a>(&'a self, id: &'a str) -> &'a str {
        self.names.get(id).map_or(id, String::as_str)
    }

    fn dependencies<'a>(&'a self, id: &str) -> impl Iterator<Item = &'a str> {
        self.edges.get(id).into_iter().flatten().map(String::as_str)
    }

    fn unknown_members(&self) -> Vec<String> {
        self.members
            .iter()
            .map(|id| self.name(id))
            .filter(|name| !MAY_NAME.iter().any(|(known, _)| known == name))
            .map(|name| format!("{name} has no line in xtask/src/layering.rs"))
            .collect()
    }

    fn edges_upwards(&self) -> Vec<String> {
        let mut wrong = Vec::new();
        for id in &self.members {
            let name = self.name(id);
            let Some((_, allowed)) = MAY_NAME.iter().find(|(known, _)| *known == name) else {
                continue;
            };
            for dependency in self
                .dependencies(id)
                .filter(|dependency| self.members.iter().any(|m| m == dependency))
            {
                let short = self.name(dependency).trim_start_matches("tidelog-");
                if !allowed.contains(&short) {
                    wrong.push(format!("{name} must not depend on {}", self.name(dependency)));
                }
            }
        }
        wrong
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_version_of_an_external_crate_counts_once() {
        let tree = "tidelog-client v1.1.0 (/a)\nsyn v2.0.1\nsyn v3.0.1\nsyn v2.0.1 (*)\nbytes v1.0.0\n";
        assert_eq!(external_crates(tree), 3);
    }

    #[test]
    fn impure_dependency_is_reported_at_any_depth() {
        let tree = "tidelog-log v0.1.0 (/somewhere) \nbytes v1.12.2 std\nrand v0.10.0 std (*)";
        let named = impurities("tidelog-log", tree);
        assert_eq!(
            named.into_iter().collect::<Vec<_>>(),
            ["tidelog-log is pure and must not reach rand"]
        );
    }

    #[test]
    fn front_end_that_bypasses_the_services_is_reported() {
        assert!(!bypasses_services(
            "use tidelog_broker::service::Caller;\nuse tidelog_broker_net::Usage;"
        ));
        assert!(bypasses_services("use tidelog_broker::partition::Acks;"));
    }

    #[test]
    fn web_server_in_client_dependencies_is_reported() {
        let tree = "tidelog-client v0.1.0 (/somewhere) \nhyper v1.12.0 client,default,http1,http2\nhyper v1.12.0 client,server (*)";
        assert!(client_burdens("tonic v0.14.9 channel,codegen\nhyper v1.12.0 client,http2").is_empty());
        assert_eq!(client_burdens(tree).len(), 1);
        assert_eq!(
            client_burdens("axum v0.8.0 \ntonic v0.14.9 channel,router").len(),
            2
        );
    }

    #[test]
    fn every_pure_crate_has_pure_settings() {
        let root = crate::run::workspace_root();
        assert_eq!(
            without_pure_settings(&root).expect("settings"),
            Vec::<String>::new()
        );
        let empty = std::env::temp_dir().join(format!("tidelog-xtask-{}", std::process::id()));
        std::fs::create_dir_all(&empty).expect("a folder");
        std::fs::write(empty.join(PURE_SETTINGS), "x").expect("a file");
        let wrong = without_pure_settings(&empty).expect("settings");
        std::fs::remove_dir_all(&empty).expect("the folder that was made");
        assert_eq!(wrong.len(), PURE.len() + PURE_BELOW.len(), "{wrong:?}");
    }
}

//! The schema registry of one broker: the rules of its calls, and the check of produced records.
//!
//! The schemas are part of the cluster's metadata ([`tidelog_cluster::schemas`]), so every broker
//! answers from its own copy. The invariants, whose tests are in `tests`:
//!
//! - S1: an id or GUID never names two schemas, on any broker.
//! - S2: an acknowledged version stays until it is deleted.
//! - S3: no broker denies it. A broker that misses something catches up before it says so.
//! - S4: each version met its level against the versions that were live when it committed.
//! - S5: every reference resolves.
//! - S6: a record that a checking leader appends is valid.
//! - S7: no schema or record ends a broker, or makes it open a file or an address.
//!
//! | module | contents |
//! | --- | --- |
//! | `host` | the traits through which the broker gives metadata and rights |
//! | `registry` | the state that all callers share, and catching up |
//! | `reads`, `writes` | one caller's calls |
//! | `draft`, `judging` | a schema from a request: parsing it, and comparing it |
//! | `finding` | the version that a client means by a schema |
//! | `guard` | the schemas that a checking topic takes, and from whom |
//! | `compiler` | the child process that compiles Protobuf |
//! | `models`, `cache` | loaded schemas |
//! | `check` | the check of produced records |

mod cache;
mod check;
mod compiler;
mod draft;
mod finding;
mod guard;
mod host;
mod judging;
mod models;
mod reads;
mod registry;
#[cfg(test)]
mod tests;
mod writes;

pub use check::TopicRules;
pub use compiler::{Compiler, compile_as_child};
pub use draft::{Draft, SchemaMetadata};
pub use host::{Host, Need, Rights};
pub use reads::{Bundle, Calls, Catalog, Version, Which};
pub use registry::Registry;
pub use tidelog_record::SchemaKey;
pub use tidelog_schema::{is_base64_descriptor, with_base64_descriptor};
pub use writes::{Origin, Registration};

//! Rights and quotas of a secure broker, over both protocols.

mod cluster;
mod grpc_calls;
mod kafka_calls;
mod quotas;
mod rig;
mod streams;
mod topics;
mod walk;

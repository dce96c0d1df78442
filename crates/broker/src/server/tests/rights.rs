//! Rights and quotas of a secure broker, over both protocols.

mod grpc_calls;
mod kafka_calls;
mod quotas;
mod rig;
mod streams;
mod topics;
mod walk;

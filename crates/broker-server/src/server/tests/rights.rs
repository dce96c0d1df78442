//! Rights and quotas of a secure broker, over all protocols.

mod amqp_calls;
mod amqp_copies;
mod amqp_site;
mod audit;
mod cluster;
mod grpc_calls;
mod job_queues;
mod kafka_calls;
mod policies;
mod quotas;
mod rig;
mod sessions;
mod sns_calls;
mod sqs_calls;
mod sqs_client;
mod sqs_listener;
mod streams;
mod topics;
mod walk;

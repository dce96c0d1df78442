//! A broker's part in queues, except the dispatcher, which runs beside its worker.
//!
//! - `coordinator`: the coordinator as a kind, with its scans and copies of dead records
//! - `leader`: a leader's answers to scans, reads, copies and redrives
//! - `holds`: retention that waits for queues
//! - `calls`: the calls to other brokers that await their responses

mod accounts;
mod calls;
mod coordinator;
mod ending;
mod holds;
mod leader;

pub(super) use calls::QueueWork;
pub(super) use coordinator::Queues;

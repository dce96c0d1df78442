//! The client for programs without `async`.
//!
//! ```no_run
//! use std::time::Duration;
//! use tidelog_client::{Client, NewTopic, Record, blocking};
//!
//! # fn main() -> tidelog_client::Result<()> {
//! let client = Client::builder(["localhost:7171"]).connect_blocking()?;
//! blocking::wait(client.admin().create_topic(NewTopic::new("orders")))?;
//! client.producer().build_blocking()?.send(Record::to("orders").value("two bolts"))?;
//!
//! let mut consumer = client.group("inventory").topics(["orders"]).build_blocking()?;
//! let record = consumer.recv()?;
//! consumer.mark(&record);
//! consumer.close(Duration::from_secs(10))
//! # }
//! ```
//!
//! A thread of this crate renews leases and locks while the program works. It also runs a blocking
//! consumer's hooks, so those must not block. Each wrapper dereferences to its async type, for the
//! calls that never wait. Any other call goes through [`wait`].

use std::ops::Deref;
use std::time::Duration;

use crate::client::{Client, ClientBuilder};
use crate::consumer::{self, AssignedConsumerBuilder, GroupConsumerBuilder};
use crate::error::Result;
use crate::producer::{self, DeliveryFuture, ProducerBuilder};
use crate::queue::{self, Confirmation, Message, WorkerBuilder};
use crate::record::{ConsumedRecord, OnceMetadata, Record, RecordMetadata};
use crate::runtime;

/// Blocks the thread until an async call has finished.
///
/// # Panics
/// In async code, like every function of this module that waits.
pub fn wait<F: IntoFuture>(call: F) -> F::Output {
    runtime::OWN.block_on(call.into_future())
}

fn wait_at_most<T>(timeout: Duration, call: impl Future<Output = Result<T>>) -> Result<Option<T>> {
    wait(runtime::timeout(timeout, call)).ok().transpose()
}

/// A [`Producer`](crate::Producer) whose calls block.
#[derive(Debug, Clone)]
pub struct Producer(producer::Producer);

/// A [`Consumer`](crate::Consumer) whose calls block.
#[derive(Debug)]
pub struct Consumer(consumer::Consumer);

/// A [`Worker`](crate::Worker) whose calls block.
#[derive(Debug, Clone)]
pub struct Worker(queue::Worker);

impl ClientBuilder {
    /// Like [`connect`](Self::connect), but blocks.
    pub fn connect_blocking(self) -> Result<Client> {
        wait(self.connect())
    }
}

impl ProducerBuilder {
    /// Like [`build`](Self::build), for a producer whose calls block.
    pub fn build_blocking(self) -> Result<Producer> {
        wait(self.build()).map(Producer)
    }
}

impl GroupConsumerBuilder {
    /// Like [`build`](Self::build), for a consumer whose calls block.
    pub fn build_blocking(self) -> Result<Consumer> {
        wait(self.build()).map(Consumer)
    }
}

impl AssignedConsumerBuilder {
    /// Like [`build`](Self::build), for a consumer whose calls block.
    pub fn build_blocking(self) -> Result<Consumer> {
        wait(self.build()).map(Consumer)
    }
}

impl WorkerBuilder {
    /// Like [`build`](Self::build), for a worker whose calls block.
    pub fn build_blocking(self) -> Result<Worker> {
        wait(self.build()).map(Worker)
    }
}

impl DeliveryFuture {
    /// Blocks until the record is acknowledged or has failed.
    pub fn wait(self) -> Result<RecordMetadata> {
        wait(self)
    }
}

impl Confirmation {
    /// Blocks until the outcome is replicated or has failed.
    pub fn wait(self) -> Result<()> {
        wait(self)
    }
}

impl Producer {
    /// Blocks for [`send`](crate::Producer::send).
    pub fn send(&self, record: Record) -> Result<RecordMetadata> {
        wait(self.0.send(record))
    }

    /// Blocks for [`send_once`](crate::Producer::send_once).
    pub fn send_once(&self, record: Record) -> Result<OnceMetadata> {
        wait(self.0.send_once(record))
    }

    /// Blocks for [`enqueue`](crate::Producer::enqueue).
    pub fn enqueue(&self, record: Record) -> Result<DeliveryFuture> {
        wait(self.0.enqueue(record))
    }

    /// Blocks for [`flush`](crate::Producer::flush).
    pub fn flush(&self) -> Result<()> {
        wait(self.0.flush())
    }

    /// Blocks for [`close`](crate::Producer::close).
    pub fn close(&self, deadline: Duration) -> Result<()> {
        wait(self.0.close(deadline))
    }
}

impl Consumer {
    /// Blocks for [`recv`](crate::Consumer::recv).
    pub fn recv(&mut self) -> Result<ConsumedRecord> {
        wait(self.0.recv())
    }

    /// Like [`recv`](Self::recv), but returns `None` if no record arrives in time.
    pub fn recv_timeout(&mut self, timeout: Duration) -> Result<Option<ConsumedRecord>> {
        wait_at_most(timeout, self.0.recv())
    }

    /// Blocks for [`recv_many`](crate::Consumer::recv_many).
    pub fn recv_many(&mut self, limit: usize) -> Result<Vec<ConsumedRecord>> {
        wait(self.0.recv_many(limit))
    }

    /// Blocks for [`commit`](crate::Consumer::commit).
    pub fn commit(&self) -> Result<()> {
        wait(self.0.commit())
    }

    /// Blocks for [`close`](crate::Consumer::close).
    pub fn close(self, deadline: Duration) -> Result<()> {
        wait(self.0.close(deadline))
    }

    /// Returns the async consumer, for a call that needs to own or change it.
    pub fn into_async(self) -> consumer::Consumer {
        self.0
    }
}

impl Worker {
    /// Blocks for [`recv`](crate::Worker::recv).
    pub fn recv(&self) -> Result<Message> {
        wait(self.0.recv())
    }

    /// Like [`recv`](Self::recv), but returns `None` if no message arrives in time.
    pub fn recv_timeout(&self, timeout: Duration) -> Result<Option<Message>> {
        wait_at_most(timeout, self.0.recv())
    }

    /// Blocks for [`close`](crate::Worker::close).
    pub fn close(&self, timeout: Duration) -> Result<()> {
        wait(self.0.close(timeout))
    }
}

macro_rules! deref_to_async {
    ($($wrapper:ty => $inner:ty),+) => {$(
        impl Deref for $wrapper {
            type Target = $inner;

            fn deref(&self) -> &$inner {
                &self.0
            }
        }
    )+};
}

deref_to_async!(Producer => producer::Producer, Consumer => consumer::Consumer, Worker => queue::Worker);

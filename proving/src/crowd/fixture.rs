//! The names, sizes and logins that rows are built from.

use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};
use tidelog_client::producer::Compression;
use tidelog_tests::cluster::crowd::LARGE_BYTES;
use tidelog_tests::sqs::client::SqsClient;
use uuid::Uuid;

use super::link::Account;
use super::row::Row;

/// A pattern with a large automaton that a group still accepts. It matches half of the topics.
pub(super) const SUBSCRIPTION: &str = "[a-z0-9-]*a[ab]{8}";

/// Builds a row of the table.
pub type Recipe = fn(&Fixture) -> Row;

pub struct Fixture {
    /// The user of the crowd, who has all rights.
    pub(super) account: Account,
    pub(super) sqs: SqsClient,
    pub(super) scale: f64,
    pub(super) counter: AtomicUsize,
    pub(super) handles: Handles,
}

/// The values that the broker chose.
#[derive(Default)]
pub(super) struct Handles {
    /// The id of the topic `bombs`.
    pub(super) topic_id: Uuid,
    /// The GUID of schema 1.
    pub(super) guid: String,
    /// The receipts of the queue `held`.
    pub(super) receipts: Vec<String>,
    /// The only member of the group `classic`, which is in generation 1.
    pub(super) member: String,
    /// The producer id and epoch of the transactional id `by-kafka`.
    pub(super) kafka_producer: (i64, i16),
    /// The producer of the transactional id `by-grpc`.
    pub(super) grpc_producer: Value,
}

impl Fixture {
    /// Scales a count, a size or a time.
    pub(super) fn n(&self, full: usize) -> usize {
        ((full as f64 * self.scale) as usize).max(2)
    }

    /// Returns the size of each record of the topics `noise` and `bombs`.
    pub(super) fn large(&self) -> usize {
        self.n(LARGE_BYTES)
    }

    /// Returns the partitions of the topic `wide`.
    pub(super) fn wide(&self) -> Vec<i32> {
        (0..self.n(1000) as i32).collect()
    }

    pub(super) fn text(&self, full: usize) -> String {
        "a".repeat(self.n(full))
    }

    pub(super) fn times<T: Clone>(&self, full: usize, item: T) -> Vec<T> {
        vec![item; self.n(full)]
    }

    pub(super) fn each<T>(&self, full: usize, item: impl FnMut(usize) -> T) -> Vec<T> {
        (0..self.n(full)).map(item).collect()
    }

    /// Returns a new name. A row that calls this is built again for each request, and changes the
    /// fixture.
    pub(super) fn fresh(&self) -> String {
        format!("fresh{}", self.counter.fetch_add(1, Ordering::Relaxed))
    }

    /// Returns a new value for a config in milliseconds, with the effects of `fresh`.
    pub(super) fn fresh_ms(&self) -> String {
        (1_000_000_000 + self.counter.fetch_add(1, Ordering::Relaxed)).to_string()
    }

    /// Returns a row, and true if it has a new name each time.
    pub fn build(&self, recipe: Recipe) -> (Row, bool) {
        let before = self.counter.load(Ordering::Relaxed);
        let row = recipe(self);
        let is_fresh = self.counter.load(Ordering::Relaxed) != before;
        (if is_fresh { row.changing() } else { row }, is_fresh)
    }

    /// Returns a pattern that is slow on the names of `random_name`.
    pub(super) fn pattern(&self) -> String {
        format!(
            "(?s-u)[a-z0-9-]*a(?:{}){{{}}}[ab]{{50}}c",
            "[ab]?".repeat(6),
            self.n(900)
        )
    }

    /// Returns a tiny batch of two large records, with the timestamps 1 and 2.
    pub(super) fn bomb(&self) -> Bytes {
        let value = self.text(LARGE_BYTES);
        batch(Compression::Zstd, &[value.as_bytes(), value.as_bytes()])
    }

    /// Returns a tiny batch that the topic `checked` refuses, after a long search.
    pub(super) fn costly_batch(&self) -> Bytes {
        batch(
            Compression::Gzip,
            &[format!("\"{}\"", self.text(8_000_000)).as_bytes()],
        )
    }

    /// Returns an Avro schema of nearly 1 MiB. All schemas of one name are compatible.
    pub(super) fn avro(&self, name: &str, last_field: &str) -> String {
        let fields = self
            .each(10_000, |at| {
                format!(r#"{{"name":"f{at}","type":"int","doc":"{at:050}"}},"#)
            })
            .concat();
        let last = json!({"name": last_field, "type": "int", "default": 0});
        format!(r#"{{"type":"record","name":"{name}","fields":[{fields}{last}]}}"#)
    }

    /// Returns a large Protobuf schema that has not been compiled before.
    pub(super) fn protobuf(&self) -> String {
        let messages = self
            .each(10_000, |at| format!("message M{at} {{ M0 a = 1; }}\n"))
            .concat();
        format!("syntax = \"proto3\"; package {};\n{messages}", self.fresh())
    }
}

pub(super) fn batch(compression: Compression, values: &[&[u8]]) -> Bytes {
    tidelog_tests::steps::kafka::batch(compression, values).expect("the records fit into a batch")
}

/// Returns a name of the letters a and b, which is the same for the same number.
pub(super) fn random_name(number: usize, letters: usize) -> String {
    let mut random = StdRng::seed_from_u64(number as u64);
    let letters: String = (0..letters)
        .map(|_| if random.random_bool(0.5) { 'a' } else { 'b' })
        .collect();
    format!("many-{number}-{letters}")
}

/// Returns the name of one of the fixture's 500 further topics, groups and subjects.
pub(super) fn long_name(number: usize) -> String {
    random_name(number, 220)
}

/// Returns a name that nothing in the fixture has.
pub(super) fn absent(number: usize) -> String {
    format!("absent-{number:020}")
}

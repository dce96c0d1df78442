//! Pages through logs in memory, and compares the result with a plain sort.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use proptest::prelude::*;
use tidelog_client::Record;
use tidelog_client::admin::{ExcerptBatch, TopicId};

use regex::bytes::Regex;

use super::cursor::Place;
use super::lane::Lane;
use super::merge::{Budget, MERGE_BYTES, merge};
use super::*;

/// The smallest budget, with which a request stops as early as it may.
const NONE: Budget = Budget {
    time: Duration::ZERO,
    bytes: 0,
};

fn topic_id(byte: u8) -> TopicId {
    TopicId::from_slice(&[byte; 16]).unwrap()
}

/// Renders a record as its timestamp. The value `large` makes it take three megabytes.
fn selection(order: Order, word: &str, limit: usize) -> Arc<Selection> {
    Arc::new(Selection {
        order,
        filter: Filter {
            value: Vec::from_iter((!word.is_empty()).then(|| Regex::new(word).unwrap().into())),
            ..Filter::default()
        },
        limit,
        decoder: None,
        render: |record, _, out| {
            let is_large = record.value.as_deref() == Some(b"large");
            out.write_all(&record.timestamp_ms.to_be_bytes())?;
            out.write_all(&vec![0; 3_000_000 * usize::from(is_large)])
        },
    })
}

#[derive(Default)]
struct Logs {
    partitions: Vec<Vec<ExcerptBatch>>,
    read_bytes: AtomicU64,
    /// The number of reads that each request gets before its records are held back.
    quota: Option<u64>,
    reads: AtomicU64,
}

impl Logs {
    /// Appends a batch after a gap of offsets. Each record has a timestamp and a value.
    fn append(&mut self, partition: usize, gap: u64, size_bytes: usize, records: &[(i64, &'static str)]) {
        self.partitions
            .resize(self.partitions.len().max(partition + 1), Vec::new());
        let start = self.partitions[partition]
            .last()
            .map_or(0, |last| last.offsets.end)
            + gap;
        let record = |(offset, (timestamp_ms, value)): (u64, &(i64, &'static str))| {
            let record = Record::to("t").partition(partition as u32).value(*value);
            let mut record = ConsumedRecord::new(record.timestamp_ms(*timestamp_ms), offset).unwrap();
            record.topic_id = topic_id(1);
            record
        };
        let offsets = start..start + records.len() as u64;
        let records = offsets.clone().zip(records).map(record).collect();
        self.partitions[partition].push(ExcerptBatch {
            offsets,
            size_bytes,
            records,
        });
    }

    /// Requests one page after another, each with new lanes, and returns all timestamps.
    fn page_through(&self, order: Order, word: &str, limit: usize) -> Vec<i64> {
        let wanted = selection(order, word, limit);
        let whole = |log: &Vec<ExcerptBatch>| 0..log.last().map_or(0, |last| last.offsets.end);
        let (mut rests, mut all): (Vec<Range<u64>>, _) =
            (self.partitions.iter().map(whole).collect(), Vec::new());
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        while rests.iter().any(|rest| !rest.is_empty()) {
            let mut lanes: Vec<_> = (0..)
                .zip(&rests)
                .map(|(partition, rest)| Lane::new(partition, rest.clone(), 2, 100))
                .collect();
            self.reads.store(0, Ordering::Relaxed);
            if self.quota.is_some() {
                lanes.iter_mut().for_each(Lane::shorten);
            }
            let page = runtime.block_on(merge(self, &mut lanes, &wanted, NONE)).unwrap();
            assert!(page.records.len() <= limit && page.single.is_none());
            assert!(page.records.iter().map(Vec::len).sum::<usize>() <= MERGE_BYTES);
            all.extend(
                page.records
                    .into_iter()
                    .map(|json| i64::from_be_bytes(json[..8].try_into().unwrap())),
            );
            let after: Vec<_> = lanes.iter().map(|lane| lane.rest(order)).collect();
            assert_ne!(after, rests, "the request made no progress");
            rests = after;
        }
        all
    }
}

impl Source for Logs {
    async fn read<V: Visitor>(
        &self,
        partition: u32,
        offset: u64,
        max_bytes: u32,
        mut visitor: V,
    ) -> Result<V> {
        if self
            .quota
            .is_some_and(|quota| self.reads.fetch_add(1, Ordering::Relaxed) >= quota)
        {
            return Err(ReadError::Withheld);
        }
        let (log, mut bytes) = (&self.partitions[partition as usize], 0);
        for batch in log.iter().filter(|batch| batch.offsets.end > offset) {
            if bytes > 0 && bytes + batch.size_bytes > max_bytes as usize {
                break;
            }
            bytes += batch.size_bytes;
            let batch = Batch {
                offsets: batch.offsets.clone(),
                size_bytes: batch.size_bytes,
                records: batch.records.iter().cloned().map(Ok),
            };
            if visitor.visit(batch, &CancellationToken::new())?.is_break() {
                break;
            }
        }
        self.read_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
        Ok(visitor)
    }
}

proptest! {
    #[test]
    fn pages_hold_every_match_once_in_the_order_of_time(
        batches in prop::collection::vec(
            (0_usize..5, prop_oneof![5 => Just(0), 1 => 0_u64..5_000], prop_oneof![100_usize..9_000, Just(9_000_000)], prop::collection::vec(any::<bool>(), 1..12)),
            0..60,
        ),
        limit in 1_usize..20,
        word in prop::sample::select(vec!["", "hit"]),
    ) {
        let (mut logs, mut expected, mut clock) = (Logs::default(), Vec::new(), 0..);
        for (partition, gap, size_bytes, hits) in batches {
            let records: Vec<_> = hits.into_iter().zip(&mut clock).map(|(hit, ms)| (ms, if hit { "hit" } else { "miss" })).collect();
            expected.extend(records.iter().filter(|(_, value)| value.contains(word)).map(|(ms, _)| *ms));
            logs.append(partition, gap, size_bytes, &records);
        }
        prop_assert_eq!(&logs.page_through(Order::OldestFirst, word, limit), &expected);
        expected.reverse();
        prop_assert_eq!(logs.page_through(Order::NewestFirst, word, limit), expected);
    }

    #[test]
    fn cursor_round_trips_and_no_text_panics(numbers: BTreeMap<u32, i64>, text in "AQEB[A-Za-z0-9_-]{0,40}") {
        let place = |number: i64| u64::try_from(number).map_or(Place::Time(!number), Place::Offset);
        let places = numbers.into_iter().map(|(partition, number)| (partition, place(number))).collect();
        let encoded = cursor::encode(topic_id(1), &places);
        prop_assert_eq!(cursor::decode(topic_id(1), &encoded), Ok(places));
        prop_assert!(cursor::decode(topic_id(2), &encoded).is_err());
        let _ = cursor::decode(topic_id(1), &text);
    }
}

#[test]
fn offsets_keep_their_order_when_timestamps_do_not() {
    let mut logs = Logs::default();
    logs.append(0, 0, 100, &[(9, "a"), (1, "a"), (i64::MIN, "a"), (5, "a")]);
    assert_eq!(logs.page_through(Order::NewestFirst, "", 2), [5, i64::MIN, 1, 9]);
}

#[test]
fn matches_that_do_not_fit_are_read_again() {
    let mut logs = Logs::default();
    for number in 0..8 {
        let records = [0, 1, 2].map(|at| (3 * number + at, if at == number % 3 { "a" } else { "large" }));
        logs.append(number as usize % 3, 0, 100, &records);
    }
    assert_eq!(
        logs.page_through(Order::OldestFirst, "", 50),
        (0..24).collect::<Vec<_>>()
    );
    assert_eq!(
        logs.page_through(Order::NewestFirst, "", 50),
        (0..24).rev().collect::<Vec<_>>()
    );
}

#[test]
fn reader_under_a_quota_gets_every_record_once() {
    let mut logs = Logs {
        quota: Some(1),
        ..Logs::default()
    };
    for number in 0..60 {
        logs.append(number % 20, 0, 100_000, &[(number as i64, "a")]);
    }
    for order in [Order::OldestFirst, Order::NewestFirst] {
        let mut all = logs.page_through(order, "", 50);
        all.sort_unstable();
        assert_eq!(all, (0..60).collect::<Vec<_>>(), "{order:?}");
    }
}

#[tokio::test]
async fn search_backwards_reads_each_byte_about_once() {
    let mut logs = Logs::default();
    for number in 0..2_000 {
        logs.append(number % 3, 0, 100_000, &[(number as i64, "miss"); 100]);
    }
    let wanted = selection(Order::NewestFirst, "hit", 50);
    let mut lanes: Vec<_> = (0..3)
        .map(|partition| Lane::new(partition, 0..66_600, 18, 1_000))
        .collect();
    let all = Budget {
        time: Duration::from_hours(1),
        bytes: u64::MAX,
    };
    merge(&logs, &mut lanes, &wanted, all).await.unwrap();
    assert!(lanes.iter().all(|lane| lane.rest(wanted.order).is_empty()));
    assert!(logs.read_bytes.into_inner() < 220_000_000);
}

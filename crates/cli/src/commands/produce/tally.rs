//! Counts stored records and their bytes, and the failures by kind.

use std::time::Duration;

use tidelog_client::Error;
use tidelog_client::producer::RecordMetadata;
use tidelog_types::plural;

/// Maximum number of failure kinds that are counted separately.
const MAX_KINDS: usize = 16;

/// The counts of one run.
#[derive(Debug, Default)]
pub(super) struct Tally {
    pub(super) acknowledged: u64,
    /// Total size of the keys and values of acknowledged records, in bytes.
    pub(super) bytes: u64,
    pub(super) failed: u64,
    /// Number of acknowledged records that were left out for their message id.
    pub(super) duplicates: u64,
    /// The place of the record that was acknowledged last, if it is known.
    pub(super) last: Option<RecordMetadata>,
    kinds: Vec<Kind>,
    /// Number of failures that did not fit into `kinds` because it was full.
    others: u64,
}

#[derive(Debug)]
struct Kind {
    /// The message without its numbers, so that errors for different partitions or offsets count as
    /// one kind.
    pattern: String,
    first: String,
    count: u64,
}

impl Tally {
    /// Counts an acknowledged record of this size.
    pub(super) fn acknowledge(&mut self, bytes: u64) {
        self.acknowledged += 1;
        self.bytes += bytes;
    }

    /// Counts a failure. Returns its message if it is the first of its kind.
    pub(super) fn fail(&mut self, error: &Error) -> Option<String> {
        self.failed += 1;
        let text = error.to_string();
        let pattern = without_numbers(&text);
        if let Some(kind) = self.kinds.iter_mut().find(|kind| kind.pattern == pattern) {
            kind.count += 1;
            return None;
        }
        if self.kinds.len() >= MAX_KINDS {
            self.others += 1;
            return None;
        }
        self.kinds.push(Kind {
            pattern,
            first: text.clone(),
            count: 1,
        });
        Some(text)
    }

    /// Returns one line per kind of failure, with its count. Empty unless there are several kinds.
    pub(super) fn kinds(&self) -> Vec<String> {
        if self.kinds.len() < 2 {
            return Vec::new();
        }
        let mut lines: Vec<String> = self
            .kinds
            .iter()
            .map(|kind| format!("{} failed with: {}", plural(kind.count, "record"), kind.first))
            .collect();
        if self.others > 0 {
            lines.push(format!(
                "{} failed with other errors",
                plural(self.others, "record")
            ));
        }
        lines
    }

    /// Returns the summary line of a run that sends to a queue.
    pub(super) fn sent_to(&self, queue: &str) -> String {
        let sent = format!("sent {} to queue {queue}", plural(self.acknowledged, "message"));
        match (self.acknowledged, self.failed, &self.last) {
            (1, 0, Some(it)) => format!("{sent} as record {}:{}:{}", it.topic, it.partition, it.offset),
            (_, 0, _) => sent,
            (_, failed, _) => format!("{sent}, {failed} failed"),
        }
    }

    /// Returns the summary line of a run that sends to a topic.
    pub(super) fn figures(&self, elapsed: Duration) -> String {
        let seconds = elapsed.as_secs_f64();
        format!(
            "{} acknowledged, {} failed, {} bytes in {seconds:.2} s ({:.0} records/s, {:.1} MB/s)",
            plural(self.acknowledged, "record"),
            self.failed,
            self.bytes,
            self.acknowledged as f64 / seconds,
            self.bytes as f64 / seconds / 1e6
        )
    }
}

fn without_numbers(text: &str) -> String {
    let mut pattern = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            c if !c.is_ascii_digit() => pattern.push(c),
            _ if pattern.ends_with('#') => {}
            _ => pattern.push('#'),
        }
    }
    pattern
}

#[cfg(test)]
mod tests {
    use tidelog_client::ErrorKind;

    use super::*;

    fn error(text: impl Into<String>) -> Error {
        Error::new(ErrorKind::TimedOut, text.into())
    }

    #[test]
    fn similar_failures_are_reported_once_and_counted() {
        let mut tally = Tally::default();
        let reported: Vec<String> = (0..500)
            .filter_map(|n| tally.fail(&error(format!("orders-{} does not answer", n % 6))))
            .collect();
        assert_eq!(reported, ["orders-0 does not answer"]);
        assert!(tally.kinds().is_empty(), "the sum says it");
        assert!(tally.fail(&error("another")).is_some());
        assert_eq!(
            tally.kinds(),
            [
                "500 records failed with: orders-0 does not answer",
                "1 record failed with: another"
            ]
        );
        assert_eq!(tally.failed, 501);
    }

    #[test]
    fn kinds_are_bounded() {
        let mut tally = Tally::default();
        let text = |n: usize| "x".repeat(n + 1);
        let reported = (0..100).filter_map(|n| tally.fail(&error(text(n)))).count();
        assert_eq!(reported, MAX_KINDS);
        assert_eq!(
            tally.kinds().last().unwrap(),
            &format!("{} records failed with other errors", 100 - MAX_KINDS)
        );
    }

    #[test]
    fn only_acknowledged_records_count_as_throughput() {
        let mut tally = Tally::default();
        tally.acknowledge(2_000_000);
        tally.fail(&error("no"));
        let figures = tally.figures(Duration::from_secs(2));
        assert_eq!(
            figures,
            "1 record acknowledged, 1 failed, 2000000 bytes in 2.00 s (0 records/s, 1.0 MB/s)"
        );
    }
}

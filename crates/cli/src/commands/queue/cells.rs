//! The tables and cells that several commands show.

use jiff::Timestamp;
use tidelog_client::admin::v1::{QueueCounts, QueueRates, QueueSummary};
use tidelog_toolkit::units::rough_duration;

use crate::output::{Columns, or_dash, unless_empty};

/// Maximum number of bytes of a key or value in a table, unless it is wide.
const EXCERPT_BYTES: usize = 60;

/// The names of the cells that [`rates`] returns.
pub(super) const RATES: [&str; 7] = [
    "IN/S",
    "DELIVERED/S",
    "ACCEPTED/S",
    "RELEASED/S",
    "DEAD/S",
    "WAIT",
    "MAX-WAIT",
];

/// Returns one row for each queue. It ends with those of the [`RATES`] that `rate_names` has.
pub(super) fn summaries(
    queues: &[(&QueueSummary, Option<QueueRates>)],
    rate_names: &[&str],
    wide: bool,
) -> Columns {
    let mut names = vec![
        "QUEUE",
        "TOPICS",
        "AVAILABLE",
        "ACQUIRED",
        "DELAYED",
        "DEAD",
        "OLDEST",
        "WORKERS",
    ];
    if wide {
        names.extend([
            "DEAD-LETTERS",
            "HOLD",
            "DELIVERIES",
            "ACCEPTED",
            "RELEASED",
            "REJECTED",
            "LOST",
        ]);
    }
    names.extend(RATES.into_iter().filter(|name| rate_names.contains(name)));
    let mut columns = Columns::new(&names);
    let now_ms = Timestamp::now().as_millisecond();
    for (queue, recent) in queues {
        // Users look for dead letters under DEAD, wherever they are kept.
        let all = queue.counts.map(|counts| QueueCounts {
            dead: counts.dead + queue.dead_letters.unwrap_or(0),
            ..counts
        });
        let age = |oldest_ms| rough_duration(now_ms.saturating_sub(oldest_ms));
        let mut row = vec![queue.name.clone(), queue.topics.join(",")];
        row.extend(counts(all));
        row.extend([
            or_dash(queue.oldest_timestamp_ms.map(age)),
            queue.worker_count.to_string(),
        ]);
        if wide {
            let totals = queue.totals.unwrap_or_default();
            row.extend([
                unless_empty(&queue.dead_letter_topic),
                queue.holds_retention.to_string(),
            ]);
            let totals = [
                totals.deliveries,
                totals.accepted,
                totals.released,
                totals.rejected,
                totals.lost,
            ];
            row.extend(totals.map(|total| total.to_string()));
        }
        let named = RATES.into_iter().zip(rates(*recent));
        row.extend(named.filter_map(|(name, cell)| rate_names.contains(&name).then_some(cell)));
        columns.row(row);
    }
    columns
}

/// Returns the cells for AVAILABLE, ACQUIRED, DELAYED and DEAD.
pub(super) fn counts(counts: Option<QueueCounts>) -> [String; 4] {
    match counts {
        Some(it) => [it.available, it.acquired, it.delayed, it.dead].map(|count| count.to_string()),
        None => ["-"; 4].map(str::to_owned),
    }
}

/// Returns the cells under [`RATES`].
pub(super) fn rates(rates: Option<QueueRates>) -> [String; 7] {
    let Some(it) = rates else {
        return ["-"; 7].map(str::to_owned);
    };
    let rate = |rate: f64| format!("{rate:.1}");
    let wait = |millis: u64| match millis {
        ..10_000 => format!("{millis}ms"),
        _ => rough_duration(millis as i64),
    };
    [
        rate(it.incoming),
        rate(it.delivered),
        rate(it.accepted),
        rate(it.released),
        rate(it.dead),
        or_dash(it.mean_wait_ms.map(wait)),
        or_dash(it.max_wait_ms.map(wait)),
    ]
}

/// Prints why a queue is held up, if it is.
pub(super) fn report_hindrance(queue: &QueueSummary) {
    if let Some(hindrance) = &queue.hindrance {
        let (_, state) = tidelog_toolkit::queue::condition(hindrance);
        crate::report!("tidelog: warning: queue \"{}\" {state}: {hindrance}", queue.name);
    }
}

/// Formats a key or value as text. Unless `whole` is set, only its beginning is shown.
pub(super) fn content(bytes: Option<&[u8]>, whole: bool) -> String {
    let Some(bytes) = bytes else {
        return "-".to_owned();
    };
    match std::str::from_utf8(bytes) {
        Ok(text) if whole || text.len() <= EXCERPT_BYTES => text.to_owned(),
        Ok(text) => format!("{}…", &text[..text.floor_char_boundary(EXCERPT_BYTES)]),
        Err(_) => format!("({} of binary data)", tidelog_types::plural(bytes.len(), "byte")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_text_is_cut_between_characters() {
        let text = format!("a{}", "é".repeat(40));
        assert_eq!(
            content(Some(text.as_bytes()), false),
            format!("a{}…", "é".repeat(29))
        );
        assert_eq!(content(Some(text.as_bytes()), true), text);
        assert_eq!(content(Some(&[0xff, 0]), true), "(2 bytes of binary data)");
    }
}

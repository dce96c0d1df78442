//! The finished records beyond a committed offset, as that commit's metadata.
//!
//! The text is `tidelog:1:OFFSET:EPOCH:GAP+LENGTH,GAP+LENGTH`. It repeats its offset, because a
//! broker or a tool may move an offset and keep its metadata. No finished record has a leader epoch
//! above EPOCH, which tells them from those that get their offsets after a loss of records. A gap
//! counts from the end of the last range.

use std::ops::Range;

use tidelog_types::limits::MAX_OFFSET_METADATA_BYTES;
use tidelog_types::{LeaderEpoch, Offset};

fn prefix(offset: Offset) -> String {
    format!("tidelog:1:{offset}:")
}

/// Returns the metadata of a commit, which is empty without ranges. The last ranges are left out if
/// they do not fit. The next owner then repeats their records, still in the order of their keys.
pub(crate) fn encode(
    offset: Offset,
    epoch: LeaderEpoch,
    ranges: impl IntoIterator<Item = Range<Offset>>,
) -> String {
    let (mut text, mut end) = (String::new(), offset);
    for range in ranges.into_iter().filter(|range| range.start >= offset) {
        let separator = if text.is_empty() {
            format!("{}{}:", prefix(offset), epoch.0)
        } else {
            ",".to_owned()
        };
        let (gap, length) = (
            range.start.distance_from(end),
            range.end.distance_from(range.start),
        );
        let entry = format!("{separator}{gap}+{length}");
        if text.len() + entry.len() > MAX_OFFSET_METADATA_BYTES {
            break;
        }
        text.push_str(&entry);
        end = range.end;
    }
    text
}

/// Returns the leader epoch and the ranges in a commit's metadata, or `None` for any other text.
pub fn decode(offset: Offset, metadata: &str) -> Option<(LeaderEpoch, Vec<Range<Offset>>)> {
    let mut end = offset.0;
    let range = |entry: &str| {
        let (gap, length) = entry.split_once('+')?;
        let start = end.checked_add(gap.parse().ok()?)?;
        end = start.checked_add(length.parse().ok().filter(|length| *length > 0)?)?;
        Some(Offset(start)..Offset(end))
    };
    let (epoch, list) = metadata.strip_prefix(&prefix(offset))?.split_once(':')?;
    Some((
        LeaderEpoch(epoch.parse().ok()?),
        list.split(',').map(range).collect::<Option<_>>()?,
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    const EPOCH: LeaderEpoch = LeaderEpoch(7);

    #[test]
    fn ranges_count_only_under_their_own_offset() {
        let ranges = vec![Offset(11)..Offset(14), Offset(20)..Offset(21)];
        let text = encode(Offset(10), EPOCH, ranges.clone());
        assert_eq!(text, "tidelog:1:10:7:1+3,6+1");
        assert_eq!(decode(Offset(10), &text), Some((EPOCH, ranges)));
        assert_eq!(decode(Offset(9), &text), None);
        assert_eq!(encode(Offset(10), EPOCH, []), "");
    }

    #[test]
    fn damaged_metadata_has_no_ranges() {
        for list in ["", "1+0", "1+3,", "1+3,x+1", "-1+3", "18446744073709551615+1"] {
            assert_eq!(
                decode(Offset(10), &format!("tidelog:1:10:7:{list}")),
                None,
                "{list}"
            );
        }
    }

    #[test]
    fn last_ranges_are_left_out_when_they_do_not_fit() {
        let all: Vec<_> = (0..5000).map(|n| Offset(2 * n + 1)..Offset(2 * n + 2)).collect();
        let text = encode(Offset::ZERO, EPOCH, all.clone());
        let (_, kept) = decode(Offset::ZERO, &text).unwrap();
        assert!(text.len() <= MAX_OFFSET_METADATA_BYTES && kept.len() > 1000);
        assert_eq!(kept, all[..kept.len()]);
    }
}

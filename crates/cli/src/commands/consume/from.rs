//! `--from`: the position at which reading starts.

use std::str::FromStr;

use anyhow::Result;
use tidelog_client::consumer::StartAt;
use tidelog_client::{OffsetAt, OffsetReset};
use tidelog_toolkit::position::Position;

use crate::exit::Failure;

/// The position at which reading starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum From {
    Beginning,
    Latest,
    Offset(u64),
    /// This many records before the end of each partition.
    Tail(u64),
    /// A time in milliseconds since 1970.
    Timestamp(i64),
}

impl FromStr for From {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        Ok(match text.parse()? {
            Position::Beginning => Self::Beginning,
            Position::End => Self::Latest,
            Position::Offset(offset) => Self::Offset(offset),
            Position::Time(timestamp_ms) => Self::Timestamp(timestamp_ms),
        })
    }
}

impl From {
    /// Returns the start position for manually assigned partitions.
    pub(super) fn start(self) -> StartAt {
        match self {
            Self::Beginning => OffsetAt::Earliest.into(),
            // The caller must resolve `Tail` itself, because that needs the end offset.
            Self::Latest | Self::Tail(_) => OffsetAt::Latest.into(),
            Self::Offset(offset) => offset.into(),
            Self::Timestamp(timestamp_ms) => OffsetAt::Timestamp(timestamp_ms).into(),
        }
    }

    /// Returns the reset policy for a group's partitions that have no committed offset.
    pub(super) fn reset(self) -> Result<OffsetReset, Failure> {
        match self {
            Self::Beginning => Ok(OffsetReset::Earliest),
            Self::Latest => Ok(OffsetReset::Latest),
            Self::Offset(_) | Self::Tail(_) | Self::Timestamp(_) => Err(Failure::usage(
                "with --group, --from must be beginning or latest; to start a group at another position, \
                 use `tidelog group reset-offsets`",
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn all_from_values_parse() {
        let parse = |text: &str| text.parse::<From>();
        assert_eq!(parse("beginning"), Ok(From::Beginning));
        assert_eq!(parse("latest"), Ok(From::Latest));
        assert_eq!(parse("42"), Ok(From::Offset(42)));
        assert_eq!(parse("@1700000000000"), Ok(From::Timestamp(1_700_000_000_000)));
        assert_eq!(
            parse("@2013-01-01T10:00Z"),
            Ok(From::Timestamp(1_357_034_400_000))
        );
        assert_matches!(parse("-1h"), Ok(From::Timestamp(_)));
        for bad in ["", "-1", "yesterday", "-n"] {
            let refusal = parse(bad).unwrap_err();
            assert!(refusal.contains("not an offset or a time"), "{bad}: {refusal}");
        }
        for bad in ["@", "@x", "2013-13-01", "1h"] {
            let refusal = parse(bad).unwrap_err();
            assert!(!refusal.contains("offset"), "{bad}: {refusal}");
        }
    }

    #[test]
    fn group_accepts_only_beginning_or_latest() {
        assert_eq!(From::Beginning.reset().unwrap(), OffsetReset::Earliest);
        assert!(From::Offset(3).reset().unwrap_err().message.contains("--group"));
    }
}

//! The mutually exclusive flags that choose the target of an offset reset.

use clap::Args;
use tidelog_toolkit::reset::{Plan, Target};

use crate::args::moment;
use crate::exit::Failure;

/// The target flags. Exactly one must be given.
#[derive(Debug, Clone, Args)]
#[group(required = true, multiple = false)]
pub(super) struct TargetFlags {
    /// Reset to the oldest available record
    #[arg(long)]
    to_earliest: bool,
    /// Reset to the end, so that only new records are read
    #[arg(long)]
    to_latest: bool,
    /// Reset every partition to this offset
    #[arg(long, value_name = "OFFSET")]
    to_offset: Option<u64>,
    /// Reset to the first record at or after this time: @2026-03-01T12:00 (UTC, or with an offset
    /// like +02:00), @2026-03-01, @ followed by Unix seconds or milliseconds, or -1h for one hour
    /// ago
    #[arg(long, value_name = "MOMENT", value_parser = moment, allow_hyphen_values = true)]
    to_datetime: Option<i64>,
    /// Move the committed offset forward by this many records, or back if negative
    #[arg(long, value_name = "N", allow_negative_numbers = true)]
    shift_by: Option<i64>,
    /// Reset to exactly the offsets of a dry run, which prints its plan; fails if the group or a
    /// topic has changed since
    #[arg(long, value_name = "PLAN", allow_hyphen_values = true)]
    pub(super) to_plan: Option<Plan>,
}

impl TargetFlags {
    /// Returns the target from the flag that was given, unless that is `--to-plan`.
    pub(super) fn target(&self) -> Result<Target, Failure> {
        let flags = [
            self.to_earliest.then_some(Target::Earliest),
            self.to_latest.then_some(Target::Latest),
            self.to_offset.map(Target::Offset),
            self.to_datetime.map(Target::Time),
            self.shift_by.map(Target::Shift),
        ];
        let given = flags.into_iter().flatten().next();
        given.ok_or_else(|| {
            Failure::usage(
                "specify the new position with --to-earliest, --to-latest, --to-offset, --to-datetime or \
                 --shift-by",
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        to: TargetFlags,
    }

    #[test]
    fn to_datetime_accepts_date_or_relative_time() {
        let target =
            |words: [&str; 2]| Line::try_parse_from(["x", words[0], words[1]]).map(|line| line.to.target());
        let date = target(["--to-datetime", "@2013-01-01T10:00Z"]).unwrap().unwrap();
        assert_eq!(date, Target::Time(1_357_034_400_000));
        assert_matches!(
            target(["--to-datetime", "-1h"]).unwrap().unwrap(),
            Target::Time(_)
        );
        let refusal = target(["--to-datetime", "-5"]).unwrap_err().to_string();
        assert!(refusal.contains("use -5s"), "{refusal}");
        assert_eq!(target(["--shift-by", "-5"]).unwrap().unwrap(), Target::Shift(-5));
    }
}

//! The `--output` flag.

use clap::{Args, ValueEnum};

/// The output format of a result.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
pub(crate) enum OutputFormat {
    /// A human-readable table
    #[default]
    Table,
    /// A table with more columns
    Wide,
    /// JSON for programs
    Json,
}

/// The flag that selects the output format.
#[derive(Debug, Clone, Copy, Args)]
pub(crate) struct OutputFlag {
    /// Output format
    #[arg(short, long, value_enum, value_name = "FORMAT", default_value_t)]
    pub(crate) output: OutputFormat,
}

//! The `tidelog` binary: the broker and its command line tools.
//!
//! | module | purpose |
//! | --- | --- |
//! | `args` | the command line, and parsers for values with their own syntax |
//! | `commands` | one file per command: parse → options → validate → run |
//! | `output` | tables, JSON and record formats |
//! | `encoding` | text files with a byte order mark |
//! | `escape` | escape sequences such as `\t` in delimiters and formats |
//! | `exit` | exit codes and the final error message |
//! | `fail_stop` | reports panics, and aborts a broker after one |
//! | `footprint` | the allocator's arenas and the threads of a broker |
//! | `interrupt`, `waiting` | signals, and notices about what a command is waiting for |
//! | `stderr`, `logging` | diagnostics that never block on their reader |
//! | `suggest` | suggestions for misspelt names |
//! | `probe` | GET requests to a broker's HTTP listener |

#![deny(clippy::print_stderr, clippy::print_stdout)]

mod args;
mod commands;
mod encoding;
mod escape;
mod exit;
mod fail_stop;
mod footprint;
mod interrupt;
mod logging;
mod output;
mod probe;
mod staleness;
mod stderr;
mod suggest;
mod waiting;

use std::io::{self, IsTerminal};
use std::process::ExitCode;

use clap::Parser;
use commands::Command;
use exit::Exit;

const EXIT_CODES: &str = "\
Exit codes:
    0  success
    1  failure
    2  invalid usage, or the addresses belong to another cluster
    3  the broker could not be reached, or the request timed out
    4  the requested resource does not exist
    5  unhealthy, or a verification failed
    6  authentication or authorization failed
    7  the data directory is damaged or belongs to another broker; do not restart
  130  interrupted

Data goes to standard output, everything else to standard error. Streamed JSON has one object per line.";

/// Tidelog: a replicated, partitioned log.
#[derive(Debug, Parser)]
#[command(name = "tidelog", version = args::VERSION, after_help = EXIT_CODES, max_term_width = 120)]
struct Cli {
    /// The command to run.
    #[command(subcommand)]
    command: Command,
}

fn main() -> ExitCode {
    if std::env::args_os().skip(1).eq([commands::COMPILER_ARGUMENT]) {
        return tidelog_broker_server::compile_as_child().map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS);
    }
    if std::env::args_os().skip(1).eq([commands::REAPER_ARGUMENT]) {
        commands::reap();
        return ExitCode::SUCCESS;
    }
    fail_stop::report_panics();
    if commands::try_complete() {
        return Exit::Ok.into();
    }
    let exit = match args::parse() {
        Ok(cli) => commands::run(&cli.command).map(|()| Exit::Ok),
        Err(unparsed) => usage(&unparsed),
    };
    let exit = match exit {
        Ok(exit) => exit,
        Err(error) => exit::report(&error),
    };
    stderr::flush(stderr::EXIT_FLUSH_TIMEOUT);
    exit.into()
}

/// Prints a command line error. clap also returns help and version output as errors, and those go
/// to standard output.
fn usage(error: &clap::Error) -> anyhow::Result<Exit> {
    if !error.use_stderr() {
        return output::printed(error.print()).map(|()| Exit::Ok);
    }
    let text = error.render();
    let text = if io::stderr().is_terminal() {
        text.ansi().to_string()
    } else {
        text.to_string()
    };
    stderr::emit(text.into_bytes());
    Ok(Exit::Usage)
}

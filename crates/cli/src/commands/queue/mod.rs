//! `tidelog queue`

mod ack;
mod alter;
mod cells;
mod create;
mod dead_letters;
mod delete;
mod describe;
mod free_locks;
mod inspect;
mod list;
mod listing;
mod name;
mod options;
mod parking;
mod peek;
mod purge;
mod receive;
mod redrive;
mod search;
mod send;
mod take_over;
mod vhosts;
mod work;

use anyhow::Result;
use clap::Subcommand;

use super::{Effect, run_interruptible};

pub(crate) use work::reaper::{REAPER_ARGUMENT, reap};

/// `tidelog queue …`
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Create a job queue, or a queue on existing topics
    Create(create::Flags),
    /// Change a queue's settings
    Alter(alter::Flags),
    /// List queues with their backlogs and rates
    List(list::Flags),
    /// List the virtual hosts of AMQP that have queues
    Vhosts(vhosts::Flags),
    /// Show a queue's counts, rates, workers, bindings and settings
    Describe(describe::Flags),
    /// Send messages, from arguments or standard input
    Send(Box<send::Flags>),
    /// List the available, delayed and acquired messages, without locking them
    Peek(peek::Flags),
    /// Run a program for each message
    Work(work::Flags),
    /// Lock messages, and print them with their receipts
    Receive(receive::Flags),
    /// Accept, release, reject or renew messages by their receipts
    Ack(ack::Flags),
    /// Release the messages that a worker holds; asks for confirmation on a terminal
    FreeLocks(free_locks::Flags),
    /// Show the state of one record in a queue
    Inspect(inspect::Flags),
    /// List a queue's dead letters, with the reasons why they failed
    DeadLetters(dead_letters::Flags),
    /// Give dead letters new attempts, or discard them; asks for confirmation on a terminal
    Redrive(redrive::Flags),
    /// Copy a queue's dead records with your rights; asks for confirmation on a terminal
    TakeOver(take_over::Flags),
    /// Finish all of a queue's records without delivering them; asks for confirmation on a terminal
    Purge(purge::Flags),
    /// Delete queues; asks for confirmation on a terminal
    Delete(delete::Flags),
}

/// Runs the subcommand.
pub(crate) fn run(command: &Command) -> Result<()> {
    use Effect::{Changes, Reads};
    match command {
        Command::Create(flags) => run_interruptible(Changes, create::run(flags)),
        Command::Alter(flags) => run_interruptible(Changes, alter::run(flags)),
        Command::List(flags) => run_interruptible(Reads, list::run(flags)),
        Command::Vhosts(flags) => run_interruptible(Reads, vhosts::run(flags)),
        Command::Describe(flags) => run_interruptible(Reads, describe::run(flags)),
        Command::Send(flags) => send::run(flags),
        Command::Peek(flags) => run_interruptible(Reads, peek::run(flags)),
        Command::FreeLocks(flags) => {
            free_locks::confirm(flags)?;
            run_interruptible(Changes, free_locks::run(flags))
        }
        Command::Work(flags) => work::run(flags),
        Command::Receive(flags) => receive::run(flags),
        Command::Ack(flags) => run_interruptible(Changes, ack::run(flags)),
        Command::Inspect(flags) => run_interruptible(Reads, inspect::run(flags)),
        Command::DeadLetters(flags) => run_interruptible(Reads, dead_letters::run(flags)),
        Command::Redrive(flags) => run_interruptible(Changes, redrive::run(flags)),
        Command::TakeOver(flags) => run_interruptible(Changes, take_over::run(flags)),
        Command::Purge(flags) => run_interruptible(Changes, purge::run(flags)),
        Command::Delete(flags) => {
            delete::confirm(flags)?;
            run_interruptible(Changes, delete::run(flags))
        }
    }
}

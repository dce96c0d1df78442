//! Runs that keep the [account](tidelog_history::account) of consumer groups over months (G15).
//!
//! They have no network and no replication, so that days can pass. A request is a function call,
//! and a record is committed at its append. The metadata, the coordinator, retention and the rules
//! of positions, holds and counters are production code.
//!
//! - `leaders`: the metadata, the logs and their disk
//! - `coordinator`: the broker that leads the groups
//! - `library`, `member`, `reading`: clients, with the habits of real ones
//! - `site`: the state that all of them share
//! - `story`, `steps`: the passing of time, the audits, and all that the seed chooses

mod coordinator;
mod leaders;
mod library;
mod member;
mod openings;
mod reading;
mod site;
mod steps;
mod story;

use self::story::Story;
use crate::panics;
use crate::recorder::{Failure, FailureKind, Options, RunStats};

/// Runs a seed of groups. Returns its counters, its events as text, and its failure.
pub(crate) fn run(seed: u64, options: Options) -> (RunStats, Vec<String>, Option<Failure>) {
    let (mut story, mut outcome) = (Story::new(seed, options), Ok(()));
    let failure = match panics::caught(|| outcome = story.live(seed)).map(|()| outcome) {
        Ok(Ok(())) => None,
        Ok(Err((invariant, why))) => Some((FailureKind::Invariant(invariant), format!("{invariant}: {why}"))),
        Err(panic) => Some((FailureKind::Panic, panic)),
    };
    let failure = failure.map(|(broken, what)| Failure { broken, what });
    (story.site.stats, story.site.lines, failure)
}

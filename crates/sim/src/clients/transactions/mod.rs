//! Programs that copy an input in transactions, and read what is committed.

mod copier;
mod instance;

pub(super) use copier::Copier;

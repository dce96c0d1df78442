//! The console's HTTP API. The tests of its page need a browser, and are in `interop`.

mod calls;
mod crowds;
mod cursors;
mod logins;
mod operator;
mod queues;
mod tiers;

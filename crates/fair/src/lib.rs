//! Divides what callers share, so that none of them can hurt another.
//!
//! A [`Party`] is a user, or a connection without a login. A [`Pool`] divides memory or anything
//! else that is counted, by the rule in [`tidelog_types::fair`]. [`Cpu`] runs long work on threads
//! of its own, and gives each party the same time. [`Resources`] has all of one broker's, and
//! reports who holds them.

mod cpu;
mod gather;
mod limit;
mod pacer;
mod party;
mod pool;
mod resources;

pub use cpu::{Cpu, Work};
pub use gather::gather;
pub use limit::{Full, Limit, Reading};
pub use pacer::Pacer;
pub use party::Party;
pub use pool::{Lease, Pool};
pub use resources::Resources;

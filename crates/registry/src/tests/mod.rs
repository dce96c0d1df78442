//! Tests of the registry on brokers whose metadata lags as the test wishes. Each invariant is a
//! function that says whether it held, so that its mutant can be seen to break it.

mod calls;
mod finding;
mod records;
mod rig;

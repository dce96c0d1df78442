//! The filter policies of Amazon SNS. This crate knows no topic, queue or protocol.
//!
//! All keys of a policy must match, and a key's values are alternatives. An array of the message
//! matches by any one element. A dot in a key means the same as nesting, on both sides.
//!
//! - [`Policy`]: parses a policy, and checks AWS's limits
//! - [`Matcher`]: compares one message with policies, in a limited number of steps
//! - `condition`: one value of a policy
//! - `json`: the tree of a policy or a message

mod condition;
mod json;
mod matcher;
mod policy;
#[cfg(test)]
mod tests;

pub use matcher::{Attribute, Matcher, OutOfSteps};
pub use policy::{MAX_POLICY_BYTES, Policy, PolicyError, Scope};

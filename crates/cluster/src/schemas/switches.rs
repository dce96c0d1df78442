//! The settings that only Confluent's API has.

/// Further settings of a subject, or of the whole registry. They need feature level 5.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Switches {
    /// True if every request counts as one with `normalize=true`. `None` inherits.
    pub normalize: Option<bool>,
    /// True if the mode READONLY was set as READONLY_OVERRIDE. The registry's mode then also holds
    /// for subjects that have their own.
    pub overrides: bool,
}

//! The input from which a model is built.

/// Maximum memory of a schema's model, in bytes.
pub(crate) const MAX_MODEL_BYTES: usize = 32 * 1024 * 1024;

/// A stored schema, to be loaded or to serve as a reference of another.
#[derive(Debug, Clone, Copy, Default)]
pub struct Source<'a> {
    /// The name by which other schemas refer to it. Empty for the schema itself.
    pub name: &'a str,
    pub text: &'a str,
    pub descriptor: &'a [u8],
}

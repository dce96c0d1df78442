//! Gives all builds for tests the same features. This package has no code.
//!
//! Cargo chooses each dependency's features by the selected packages, and compiles a crate again
//! for every other choice. This package's manifest reaches every dependency of the workspace, with
//! every feature that a test uses. `cargo xtask` selects it beside any other package, and `cargo
//! xtask check` names what the manifest lacks.

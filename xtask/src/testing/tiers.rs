//! Sorts the tests by what they need.

/// The tests that only `--all` and `--rest` run, for the last line of any other run.
pub(super) const REST: &str = "most cluster tests, those that need other languages, a browser, root or Docker, \
    slow unit tests, the simulation's seeds, crash points, doc tests and the tests of proving/";

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Tier {
    /// Needs a Docker engine, and images of the program.
    Docker,
    /// Needs root, a browser or the tools of other languages.
    Interop,
    /// Needs only Rust, but takes long to build or to run.
    Long,
    /// Runs in a plain `cargo xtask test`.
    Basic,
}

impl Tier {
    /// Returns the tier of a test program, from its crate's folder and cargo's argument for it.
    pub(super) fn of_program(folder: &str, target: &str) -> Self {
        match (folder, target) {
            (_, "--test=interop") => Self::Interop,
            ("tests", "--lib" | "--test=smoke") => Self::Basic,
            ("tests" | "proving", _) => Self::Long,
            _ => Self::Basic,
        }
    }

    /// Returns the tier of a test in a program of this tier. A module's name can ask for more.
    pub(super) fn of_test(self, name: &str) -> Self {
        let has_module = |wanted| name.rsplit("::").skip(1).any(|module| module == wanted);
        if has_module("docker") {
            Self::Docker
        } else if has_module("interop") {
            Self::Interop
        } else {
            self
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tier_follows_folder_program_and_module() {
        for (folder, target, name, tier) in [
            ("crates/sim", "--test=scenarios", "a::b", Tier::Basic),
            ("tests", "--test=smoke", "a::docker", Tier::Basic),
            ("tests", "--test=new", "a", Tier::Long),
            ("proving", "--lib", "a", Tier::Long),
            ("tests", "--test=interop", "python::a", Tier::Interop),
            ("xtask", "--bin=xtask", "tests::interop::a", Tier::Interop),
            ("tests", "--test=interop", "docker::compose::a", Tier::Docker),
        ] {
            assert_eq!(
                Tier::of_program(folder, target).of_test(name),
                tier,
                "{target} {name}"
            );
        }
    }
}

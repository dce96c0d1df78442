//! Provides what tests need: the program, other makers' tools, and images.

use anyhow::Result;

use super::pool::Environment;
use super::programs::Test;
use super::tiers::Tier;
use crate::run::Binaries;
use crate::{image, package, prerequisites};

/// The image of the program under test.
const TEST_IMAGE: &str = "tidelog:test";
/// A system without Tidelog, to install its packages on.
const BASE_IMAGE: &str = "tidelog-base:test";

/// Builds the programs that these tests start, if there are any.
pub(super) fn programs(tests: &[Test]) -> Result<Option<Binaries>> {
    let tiers = tests
        .iter()
        .filter(|test| test.starts_brokers())
        .map(|test| test.tier);
    let build = |tier| Binaries::unoptimised(if tier == Tier::Basic { &[] } else { &["--examples"] });
    tiers.min().map(build).transpose()
}

/// Installs the tools and makes the images for these tests. Returns the variables that name them.
pub(super) fn environment(tests: &[Test], built: Option<&Binaries>) -> Result<Environment> {
    let needs = |tier| tests.iter().any(|test| test.tier <= tier);
    if needs(Tier::Interop) {
        prerequisites::for_tests()?;
    }
    let Some(built) = built else {
        return Ok(Environment::new());
    };
    let mut environment = vec![
        ("TIDELOG_BIN", built.binary("tidelog")?.into()),
        ("TIDELOG_EXAMPLES", built.folder().into()),
    ];
    if needs(Tier::Docker) {
        image::make(built, TEST_IMAGE)?;
        environment.push(("TIDELOG_IMAGE", TEST_IMAGE.into()));
    }
    if tests
        .iter()
        .any(|test| test.name.starts_with("docker::packages::"))
    {
        let packages = built.folder().join("packages");
        image::make_base(BASE_IMAGE)?;
        package::make(built, &packages)?;
        environment.extend([
            ("TIDELOG_BASE_IMAGE", BASE_IMAGE.into()),
            ("TIDELOG_PACKAGES", packages.into()),
        ]);
    }
    Ok(environment)
}

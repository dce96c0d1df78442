//! Tests the packages, each in a clean container without a network.

use std::process::Command;

use anyhow::{Result, ensure};
use tidelog_tests::program::stderr;

/// Shell functions that the test scripts share.
const FUNCTIONS: &str = r#"
healthy() { until tidelog cluster health; do kill -0 $!; sleep 0.2; done; }
produce() { healthy; tidelog topic create orders; echo placed | tidelog produce orders; }
consume() { healthy; test "$(tidelog consume orders --from beginning --until-end)" = placed; }
"#;

fn in_a_container(script: &str) -> Result<()> {
    let packages = super::variable("TIDELOG_PACKAGES")?;
    let image = super::variable("TIDELOG_BASE_IMAGE")?;
    let output = Command::new("docker")
        .args(["run", "--rm", "--init", "--network=none", "--volume"])
        .args([&format!("{packages}:/packages:ro"), &image])
        .args(["timeout", "180", "bash", "-exc", &format!("{FUNCTIONS}{script}")])
        .output()?;
    ensure!(output.status.success(), "{}", stderr(&output));
    Ok(())
}

#[test]
fn deb_serves_and_keeps_records_when_purged() -> Result<()> {
    // The container has no systemd: `start` runs the unit's command as the unit's user.
    in_a_container(
        r#"
        unit() { sed -n "s/^$1=//p" /lib/systemd/system/tidelog.service; }
        start() { setpriv --reuid $(unit User) --regid $(unit User) --init-groups $(unit ExecStart) "$@" & }
        dpkg --install /packages/*.deb
        start; produce; kill $!; wait $!
        dpkg --purge tidelog
        test ! -e /usr/bin/tidelog
        dpkg --install /packages/*.deb
        start; consume; kill $!; wait $!
        start --node-id 2; wait $! || status=$?
        test "$status" = 7
        unit RestartPreventExitStatus | grep -x 7
        "#,
    )
}

#[test]
fn archive_serves_without_cpp_library() -> Result<()> {
    in_a_container(
        "
        rm /usr/lib/*/libstdc++.so*
        tar -xf /packages/*.tar.gz && cd tidelog-* && PATH=$PWD:$PATH
        tidelog server --config tidelog.toml &
        produce; consume
        [[ -z $(tidelog topic list 2>&1 | grep warning) ]]
        ",
    )
}

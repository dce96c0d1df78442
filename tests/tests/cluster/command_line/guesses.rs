//! First guesses of users who come from other tools.

use anyhow::{Result, ensure};
use tidelog_tests::cluster::Cluster;
use tidelog_tests::program::{Program, refused, stderr};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn first_guesses_work_or_are_explained() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let (program, address) = (Program::of(&cluster), &cluster.bootstrap()[0]);
    program.ok(&[
        "topic",
        "create",
        "t",
        "-p",
        "1",
        "-c",
        "unclean.leader.election.enable=True",
    ])?;
    program.ok(&["topic", "alter", "t", "-c", "preallocate=TRUE"])?;
    let topic = program.json(&["topic", "describe", "t", "-o", "json"])?;
    for name in ["unclean.leader.election.enable", "preallocate"] {
        assert_eq!(topic["configs"][name], "true", "{topic}");
    }

    for (input, has_warning) in [("a,1\rb,2\r", true), ("c;3\nd,4\n", false)] {
        let sent = program.run_with_input(&["produce", "t", "-K", ";"], input)?;
        ensure!(sent.status.success(), "{sent:?}");
        assert_eq!(
            stderr(&sent).contains("no record has a key"),
            has_warning,
            "{sent:?}"
        );
    }
    for flag in ["-b", "--bootstrap-server"] {
        let read = Program::at("").ok(&["consume", "t", flag, address, "--from-beginning", "--until-end"])?;
        assert_eq!(read, "a,1\nb,2\n3\nd,4\n");
    }

    let folder = tempfile::tempdir()?;
    let cert = |name| {
        anyhow::Ok(
            program
                .command(&["cert", name, "--user", "ada"])?
                .current_dir(&folder)
                .output()?,
        )
    };
    refused(&cert("create")?, 2, &["has no subcommand", "write ./create"])?;
    ensure!(!folder.path().join("create").exists());
    for name in ["./create", "create"] {
        ensure!(cert(name)?.status.success(), "{name}");
    }
    Ok(())
}

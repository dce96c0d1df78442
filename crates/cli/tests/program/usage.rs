//! Wrong usage, help and version.

use super::{code, err, out, run, tidelog};

#[test]
fn tips_suggest_only_similar_names() {
    let near = run(&["topic", "descrbe", "orders"]);
    assert_eq!(code(&near), 2);
    assert!(err(&near).contains("'describe'"), "{}", err(&near));
    // A user who wants to delete records must not get a tip to delete the topic.
    for words in [
        &["topic", "delete-records", "orders"][..],
        &["consume", "orders", "--from", "-5"],
        &["produce", "orders", "-x"],
    ] {
        let output = run(words);
        assert_eq!(code(&output), 2, "{words:?}");
        assert!(!err(&output).contains("tip:"), "{words:?}: {}", err(&output));
    }
}

#[test]
fn invalid_moment_error_shows_syntax() {
    for (words, expected) in [
        (
            &["consume", "orders", "--from", "-5"][..],
            "not an offset or a time",
        ),
        (&["consume", "orders", "--from", "@yesterday"], "@2026-11-30"),
        (&["group", "reset-offsets", "g", "--to-datetime", "1h"], "use -1h"),
    ] {
        let output = run(words);
        assert_eq!(code(&output), 2, "{words:?}");
        assert!(err(&output).contains(expected), "{words:?}: {}", err(&output));
    }
}

#[test]
fn broker_id_must_be_positive() {
    let output = run(&["server", "--check-config", "--node-id", "0", "--data-dir", "d"]);
    assert_eq!(code(&output), 2);
    assert!(
        err(&output).contains("--node-id") && err(&output).contains("'0'"),
        "{}",
        err(&output)
    );
    let mut command = tidelog();
    command.args(["server", "--check-config", "--data-dir", "d"]);
    let output = command.env("TIDELOG__BROKER__ID", "0").output().unwrap();
    assert_eq!(code(&output), 2);
    assert!(err(&output).contains("1 or more"), "{}", err(&output));
}

#[test]
fn help_has_examples_and_is_short() {
    for words in [&["topic", "list", "-h"][..], &["topic", "list", "--help"]] {
        let output = run(words);
        assert_eq!(code(&output), 0);
        assert!(
            out(&output).contains("Examples:\n  tidelog topic list"),
            "{}",
            out(&output)
        );
        assert!(out(&output).lines().count() <= 24, "{}", out(&output));
    }
}

#[test]
fn version_includes_git_revision_if_known() {
    let output = run(&["--version"]);
    let version = out(&output).trim();
    let release = concat!("tidelog ", env!("CARGO_PKG_VERSION"));
    assert!(version.starts_with(release), "{version}");
    let known = std::process::Command::new("git")
        .args(["ls-files", "--error-unmatch", "build.rs"])
        .output()
        .is_ok_and(|output| output.status.success());
    let revision = version[release.len()..].trim().trim_matches(['(', ')']);
    if known {
        assert!(
            revision.len() >= 12 && revision.chars().all(|digit| digit.is_ascii_hexdigit()),
            "{version}"
        );
    } else {
        assert_eq!(revision, "");
    }
}

#[test]
fn check_config_finds_startup_errors() {
    let check = |more: &[&str], directory: &str| {
        let mut command = tidelog();
        command
            .args(["server", "--check-config", "--node-id", "1"])
            .args(more);
        command
            .env("TIDELOG__BROKER__DATA_DIR", directory)
            .output()
            .unwrap()
    };
    let named_by_a_number = check(&[], "2026");
    assert_eq!(code(&named_by_a_number), 0, "{}", err(&named_by_a_number));
    assert!(out(&named_by_a_number).contains("\"2026\""));
    for (flags, expected) in [
        (["--log", "warning"], "not a log level"),
        (["--kafka-listen", "127.0.0.1:7171"], "listeners.client"),
    ] {
        let refused = check(&flags, "d");
        assert_eq!(code(&refused), 2);
        assert!(err(&refused).contains(expected), "{}", err(&refused));
    }
}

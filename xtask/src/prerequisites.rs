//! Tools that a build needs besides Rust: a C++ compiler for RocksDB, and libclang for its
//! bindings. Missing tools are installed if that needs no prompt. Otherwise the error names the
//! command to run.

mod toolchains;

use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Mutex;

use anyhow::{Context, Result, bail};

use toolchains::{GO, MAVEN, NODE, OLDER_PYTHON, require};
pub(crate) use toolchains::{JDK, PYTHON};

/// Held while packages are looked for and installed. apt-get fails if it is already running.
static APT: Mutex<()> = Mutex::new(());

/// A tool that the build or the tests need, and the Debian packages that provide it.
struct Need {
    what: &'static str,
    packages: &'static [&'static str],
    present: fn() -> bool,
}

const BUILD: &[Need] = &[
    Need {
        what: "a C++ compiler",
        packages: &["g++"],
        present: || runs("c++") || runs("g++") || runs("clang++"),
    },
    Need {
        what: "libclang",
        packages: &["clang", "libclang-dev"],
        present: has_libclang,
    },
];

const JQ: Need = Need {
    what: "jq",
    packages: &["jq"],
    present: || runs("jq"),
};

const CHROMIUM: Need = Need {
    what: "Chromium",
    packages: &["chromium-headless-shell", "fonts-dejavu-core"],
    present: || runs("chromium-headless-shell") || runs("chromium"),
};

const PROTOC: Need = Need {
    what: "protoc",
    packages: &["protobuf-compiler"],
    present: || runs("protoc"),
};

const TESTS: &[Need] = &[
    PROTOC,
    CHROMIUM,
    Need {
        what: "curl",
        packages: &["curl"],
        present: || runs("curl"),
    },
    Need {
        what: "kcat",
        packages: &["kcat"],
        present: || runs("kcat"),
    },
    JQ,
];

const JUDGES: &[Need] = &[
    Need {
        what: "Debian's awscli",
        packages: &["awscli"],
        // An `aws` from pip may come first on the path.
        present: || Path::new("/usr/bin/aws").exists(),
    },
    Need {
        what: "make",
        packages: &["make"],
        present: || runs("make"),
    },
    Need {
        what: "the headers of zlib and RapidJSON",
        packages: &["zlib1g-dev", "rapidjson-dev"],
        present: || {
            let headers = ["zlib.h", "rapidjson/document.h"];
            headers
                .iter()
                .all(|header| Path::new("/usr/include").join(header).exists())
        },
    },
];

const IMAGE: &[Need] = &[Need {
    what: "debootstrap",
    packages: &["debootstrap"],
    present: || runs("debootstrap"),
}];

const KUBERNETES: &[Need] = &[
    Need {
        what: "containerd",
        packages: &["containerd", "runc"],
        present: || runs("containerd") && runs("runc"),
    },
    Need {
        what: "iptables, ip, openssl and curl",
        packages: &["iptables", "iproute2", "openssl", "curl"],
        present: || runs("iptables") && runs("ip") && runs("openssl") && runs("curl"),
    },
    JQ,
];

/// Ensures that the workspace can be built.
pub(crate) fn for_build() -> Result<()> {
    check_system(std::env::consts::OS)?;
    if !runs("apt-get") && runs("dnf") && !BUILD.iter().all(|need| (need.present)()) {
        bail!(
            "this system lacks a C++ compiler or libclang; run: sudo dnf install -y gcc-c++ clang clang-devel"
        );
    }
    ensure(BUILD)
}

fn check_system(system: &str) -> Result<()> {
    if system != "linux" {
        bail!(
            "brokers need Linux, and this system is {system}; run them in containers: docker compose up -d"
        );
    }
    Ok(())
}

/// Ensures that the third-party tools that tests run are installed.
pub(crate) fn for_tests() -> Result<()> {
    require(&[PYTHON, OLDER_PYTHON, GO, NODE, JDK, MAVEN])?;
    ensure(TESTS)
}

/// Ensures that third-party test suites can be built.
pub(crate) fn for_judges() -> Result<()> {
    require(&[GO, NODE, JDK, MAVEN])?;
    ensure(JUDGES)
}

/// Ensures that links in a network namespace can be delayed.
pub(crate) fn for_slow_links() -> Result<()> {
    ensure(&[Need {
        what: "iptables and ip",
        packages: &["iptables", "iproute2"],
        present: || runs("iptables") && runs("ip"),
    }])
}

/// Ensures that a script can get a network of its own.
pub(crate) fn for_own_network() -> Result<()> {
    ensure(&[Need {
        what: "ip and unshare",
        packages: &["iproute2", "util-linux"],
        present: || runs("ip") && runs("unshare"),
    }])
}

/// Ensures that the console can be photographed.
pub(crate) fn for_pictures() -> Result<()> {
    for_javascript()?;
    ensure(&[CHROMIUM])
}

/// Ensures that a base image can be built.
pub(crate) fn for_image() -> Result<()> {
    ensure(IMAGE)
}

/// Ensures that a Kubernetes node can be started.
pub(crate) fn for_kubernetes() -> Result<()> {
    for_python()?;
    ensure(KUBERNETES)
}

pub(crate) fn for_javascript() -> Result<()> {
    require(&[NODE])
}

pub(crate) fn for_python() -> Result<()> {
    require(&[PYTHON])
}

pub(crate) fn for_java() -> Result<()> {
    require(&[JDK, MAVEN])
}

pub(crate) fn for_go() -> Result<()> {
    require(&[GO])
}

/// Ensures that gRPC's stubs can be generated.
pub(crate) fn for_stubs() -> Result<()> {
    ensure(&[PROTOC])
}

fn ensure(needs: &[Need]) -> Result<()> {
    let _turn = APT.lock();
    let missing: Vec<&Need> = needs.iter().filter(|need| !(need.present)()).collect();
    if missing.is_empty() {
        return Ok(());
    }
    let what = missing
        .iter()
        .map(|need| need.what)
        .collect::<Vec<_>>()
        .join(" and ");
    let packages: Vec<&str> = missing.iter().flat_map(|need| need.packages).copied().collect();
    let by_hand = format!(
        "sudo apt-get update && sudo apt-get install -y {}",
        packages.join(" ")
    );

    if !runs("apt-get") {
        bail!("this system lacks {what}: use its package manager (on Debian: {by_hand})");
    }
    let Some(prefix) = privilege() else {
        bail!("this system lacks {what}; run: {by_hand}");
    };
    eprintln!(
        "this system lacks {what}: installing {} with apt-get",
        packages.join(", ")
    );
    apt_get(prefix, &["update", "-qq"])?;
    let mut install = vec!["install", "-y", "-qq", "--no-install-recommends"];
    install.extend(&packages);
    apt_get(prefix, &install)?;

    if let Some(still) = missing.iter().find(|need| !(need.present)()) {
        bail!(
            "this system still lacks {} after installing {}; run: {by_hand}",
            still.what,
            packages.join(", ")
        );
    }
    Ok(())
}

pub(crate) fn is_root() -> bool {
    let uid = Command::new("id").arg("-u").output();
    uid.is_ok_and(|uid| uid.stdout.trim_ascii() == b"0")
}

/// Returns the prefix for `apt-get`: nothing for root, or `sudo -n` if it needs no password.
fn privilege() -> Option<&'static [&'static str]> {
    if is_root() {
        return Some(&[]);
    }
    let sudo = Command::new("sudo")
        .args(["-n", "true"])
        .stderr(Stdio::null())
        .status();
    sudo.is_ok_and(|status| status.success())
        .then_some(&["sudo", "-n"])
}

fn apt_get(prefix: &[&str], args: &[&str]) -> Result<()> {
    let mut words = prefix.to_vec();
    words.push("apt-get");
    words.extend(args);
    let status = Command::new(words[0])
        .args(&words[1..])
        .env("DEBIAN_FRONTEND", "noninteractive")
        .stdout(Stdio::null())
        .status()
        .with_context(|| format!("running {}", words.join(" ")))?;
    if !status.success() {
        bail!("{} failed ({status})", words.join(" "));
    }
    Ok(())
}

/// True if `program` can be started.
pub(crate) fn runs(program: &str) -> bool {
    Command::new(program)
        .arg("--version")
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .status()
        .is_ok()
}

/// True if libclang is in a location that bindgen searches.
fn has_libclang() -> bool {
    if std::env::var_os("LIBCLANG_PATH").is_some() {
        return true;
    }
    let mut folders: Vec<std::path::PathBuf> = [
        "/usr/lib",
        "/usr/lib64",
        "/usr/local/lib",
        "/usr/lib/x86_64-linux-gnu",
        "/usr/lib/aarch64-linux-gnu",
    ]
    .iter()
    .map(Into::into)
    .collect();
    if let Ok(entries) = std::fs::read_dir("/usr/lib") {
        let llvm = entries
            .flatten()
            .filter(|entry| entry.file_name().to_string_lossy().starts_with("llvm"));
        folders.extend(llvm.map(|entry| entry.path().join("lib")));
    }
    folders.iter().any(|folder| holds_libclang(folder))
}

fn holds_libclang(folder: &Path) -> bool {
    std::fs::read_dir(folder).is_ok_and(|entries| {
        entries
            .flatten()
            .any(|entry| is_libclang(&entry.file_name().to_string_lossy()))
    })
}

/// True if `name` is a libclang library. `libclang-cpp` is a different library, which other LLVM
/// packages install.
fn is_libclang(name: &str) -> bool {
    let versioned = name.strip_prefix("libclang-");
    let has_version = versioned.is_some_and(|rest| rest.starts_with(|c: char| c.is_ascii_digit()));
    name.starts_with("libclang.so") || (has_version && name.contains(".so"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn macos_is_sent_to_the_containers() {
        let error = check_system("macos").unwrap_err().to_string();
        assert!(error.ends_with("docker compose up -d"), "{error}");
        check_system("linux").unwrap();
    }

    #[test]
    fn libclang_cpp_is_not_taken_for_libclang() {
        for name in ["libclang.so", "libclang.so.1", "libclang-14.so.13"] {
            assert!(is_libclang(name), "{name}");
        }
        for name in ["libclang-cpp.so.14", "libclang-cpp14.so", "libclangAST.a"] {
            assert!(!is_libclang(name), "{name}");
        }
    }
}

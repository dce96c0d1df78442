//! Compiles the RocksDB sources that `librocksdb-sys` ships.
//!
//! That crate's own build script parses the same headers for each of 340 files, and repeats this
//! for each profile. Its build also computes checksums in software, unless `RUSTFLAGS` enables CPU
//! features. Setting `ROCKSDB_LIB_DIR` turns that script's compilation off. The variable's value
//! also selects what this script does:
//!
//! - [`OURS`], as set by `.cargo/config.toml`: RocksDB is compiled in a few large parts, into a
//!   folder shared by all profiles. The dev profile takes the optimised library if that exists, and
//!   otherwise compiles an unoptimised one, which no other profile links.
//! - Unset, as with `cargo install --git`: only the hardware-accelerated checksum code is compiled.
//!   The linker then prefers that code to the slow version from `librocksdb-sys`.
//! - Any other value: the user's library is linked unchanged.

use std::env;
use std::error::Error;
use std::fmt::Write as _;
use std::fs::{self, File};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::path::{Path, PathBuf};
use std::process::Command;

type Result<T> = std::result::Result<T, Box<dyn Error>>;

const OURS: &str = "built-by-tidelog";
/// Number of sources in a compilation unit. With smaller units, the build uses more cores and each
/// unit needs less memory. With larger units, the build takes less total CPU time.
const PART_SOURCES: usize = 32;
/// Number of sources in a unit that clang does not optimise. Such a unit needs about 1 GiB.
const CLANG_PART_SOURCES: usize = 80;
const CLANG: &str = "clang++";
const ARCHIVE: &str = "librocksdb.a";
/// Preprocessor defines for the features that RocksDB can rely on under Linux.
const DEFINES: [&str; 10] = [
    "NDEBUG",
    "HAVE_ALIGNED_NEW",
    "HAVE_UINT128_EXTENSION",
    "OS_LINUX",
    "ROCKSDB_PLATFORM_POSIX",
    "ROCKSDB_LIB_IO_POSIX",
    "ROCKSDB_SCHED_GETCPU_PRESENT",
    "ROCKSDB_AUXV_GETAUXVAL_PRESENT",
    "ROCKSDB_FALLOCATE_PRESENT",
    "ROCKSDB_RANGESYNC_PRESENT",
];
/// Prefixes of the sources that RocksDB's C API cannot reach, and that are therefore not compiled.
/// If a newer RocksDB needs one, linking fails and names the missing symbol.
const UNREACHABLE: [&str; 20] = [
    "db/db_impl/db_impl_follower",
    "env/fs_on_demand",
    "table/adaptive/",
    "table/external_table",
    "table/sst_file_reader",
    "test_util/transaction_test_util",
    "tools/",
    "utilities/agg_merge/",
    "utilities/blob_db/",
    "utilities/cache_dump_load",
    "utilities/cassandra/",
    "utilities/debug",
    "utilities/env_mirror",
    "utilities/fault_injection",
    "utilities/leveldb_options/",
    "utilities/option_change_migration/",
    "utilities/persistent_cache/",
    "utilities/secondary_index/",
    "utilities/simulator_cache/",
    "utilities/sorted_run_builder/",
];
/// Prefixes of the sources that Tidelog runs only when it opens a database, or never. They are
/// optimised less, but not left unoptimised: the linker may take any unit's copy of a template.
const COLD: [&str; 16] = [
    "db/blob/blob_file_partition",
    "db/db_impl/compacted_db_impl",
    "db/db_impl/db_impl_readonly",
    "db/db_impl/db_impl_secondary",
    "db/external_sst_file",
    "db/import_column_family",
    "db/repair",
    "env/env_encryption",
    "env/file_system_tracer",
    "env/mock_env",
    "options/",
    "table/cuckoo/",
    "table/plain/",
    "test_util/",
    "trace_replay/",
    "utilities/",
];

fn main() -> Result<()> {
    println!("cargo::rerun-if-env-changed=ROCKSDB_LIB_DIR");
    let sources = PathBuf::from(env::var("DEP_ROCKSDB_CARGO_MANIFEST_DIR")?);
    println!("cargo::rustc-link-search=native={}", env::var("OUT_DIR")?);
    static_cpp_library(&sources)?;
    match env::var_os("ROCKSDB_LIB_DIR") {
        Some(folder) if folder == OURS => library(&sources),
        Some(_) => Ok(()),
        None => checksums(&sources),
    }
}

/// Configures the optimising compiler, with the same flags for every profile.
fn compiler(sources: &Path) -> Result<cc::Build> {
    let mut build = cc::Build::new();
    build.cpp(true).std("c++20").opt_level(2).debug(false);
    build.warnings(false).inherit_rustflags(false);
    build.includes(["", "rocksdb", "rocksdb/include"].map(|folder| sources.join(folder)));
    build.flags(["-include", "cstdint"]);
    for name in DEFINES {
        build.define(name, None);
    }
    match env::var("CARGO_CFG_TARGET_ARCH")?.as_str() {
        "x86_64" => build.flags(["-msse4.2", "-mpclmul"]),
        "aarch64" => build.flag("-march=armv8-a+crc+aes+crypto"),
        _ => &mut build,
    };
    Ok(build)
}

/// Makes the linker prefer the static C++ library, if the system has one. The program then needs
/// only glibc and libgcc.
fn static_cpp_library(sources: &Path) -> Result<()> {
    let mut command = compiler(sources)?.try_get_compiler()?.to_command();
    let found = String::from_utf8(command.arg("-print-file-name=libstdc++.a").output()?.stdout)?;
    let found = Path::new(found.trim());
    if found.is_absolute() {
        fs::copy(found, Path::new(&env::var("OUT_DIR")?).join("libstdc++.a"))?;
    }
    Ok(())
}

fn checksums(sources: &Path) -> Result<()> {
    let files = ["crc32c.cc", "crc32c_arm64.cc"].map(|name| sources.join("rocksdb/util").join(name));
    let mut build = compiler(sources)?;
    build.files(files).link_lib_modifier("+whole-archive");
    Ok(build.try_compile("rocksdb_checksums")?)
}

fn library(sources: &Path) -> Result<()> {
    let build = compiler(sources)?;
    let list = fs::read_to_string(sources.join("rocksdb_lib_sources.txt"))?;
    let names: Vec<&str> = reachable(&list).collect();
    // `PROFILE` is "release" for every profile that inherits from that one.
    let is_dev = env::var("PROFILE")? == "debug" && env::var("OPT_LEVEL")? == "0";
    let archive = if is_dev && !shared_folder(&build)?.join(ARCHIVE).exists() {
        unoptimised(build, &names)?
    } else {
        optimised(build, &names)?
    };
    // The hard link keeps the archive available to this build if the shared folder is deleted.
    let linked = Path::new(&env::var("OUT_DIR")?).join(ARCHIVE);
    let _ = fs::remove_file(&linked);
    fs::hard_link(&archive, &linked).or_else(|_| fs::copy(&archive, &linked).map(drop))?;
    Ok(())
}

fn optimised(build: cc::Build, names: &[&str]) -> Result<PathBuf> {
    archive(build, |build, work| {
        let (cold, hot): (Vec<&str>, Vec<&str>) = names.iter().partition(|name| is_among(name, &COLD));
        let mut cold_build = build.clone();
        cold_build.opt_level(1);
        cold_build.files(write_parts(&cold, PART_SOURCES, work, "cold")?);
        build.objects(cold_build.try_compile_intermediates()?);
        write_parts(&hot, PART_SOURCES, work, "hot")
    })
}

/// Tries clang first, which is faster at this than g++. An installed clang may still fail, for
/// example with the headers of a newer libstdc++.
fn unoptimised(mut build: cc::Build, names: &[&str]) -> Result<PathBuf> {
    build.opt_level(0);
    let compile = |build, size| archive(build, |_, work| write_parts(names, size, work, "all"));
    if may_use_clang() && !shared_folder(&build)?.join(ARCHIVE).exists() {
        let mut clang = build.clone();
        clang.compiler(CLANG).cargo_warnings(false);
        match compile(clang, CLANG_PART_SOURCES) {
            Ok(archive) => return Ok(archive),
            Err(_) => println!("cargo::warning={CLANG} cannot compile RocksDB; using the default compiler"),
        }
    }
    compile(build, PART_SOURCES)
}

/// True if clang is installed, and the user has chosen neither a compiler nor another target.
fn may_use_clang() -> bool {
    env::var_os("CXX").is_none()
        && env::var_os("HOST") == env::var_os("TARGET")
        && Command::new(CLANG).arg("--version").output().is_ok()
}

/// Returns the library of this compiler and its flags. If it does not exist yet, it is compiled
/// from the files that `parts` writes into a folder.
fn archive(
    mut build: cc::Build,
    parts: impl FnOnce(&mut cc::Build, &Path) -> Result<Vec<PathBuf>>,
) -> Result<PathBuf> {
    let folder = shared_folder(&build)?;
    let (work, archive) = (folder.join("work"), folder.join(ARCHIVE));
    fs::create_dir_all(&folder)?;
    // A build with another profile may be compiling the library right now.
    let lock = File::create(folder.join("lock"))?;
    lock.lock()?;
    if !archive.exists() {
        fs::create_dir_all(&work)?;
        // `librocksdb-sys` already passes the library name to the linker.
        build.out_dir(&work).cargo_metadata(false);
        let files = parts(&mut build, &work)?;
        let compiled = build.files(files).try_compile("rocksdb");
        if compiled.is_ok() {
            fs::rename(work.join(ARCHIVE), &archive)?;
        }
        // Files that stay would count in xtask's report of the progress.
        let _ = fs::remove_dir_all(&work);
        compiled?;
    }
    Ok(archive)
}

/// Returns `target/rocksdb/HASH`. The hash covers the compiler, the flags and the sources.
fn shared_folder(build: &cc::Build) -> Result<PathBuf> {
    let tool = build.try_get_compiler()?;
    let version = tool.to_command().arg("--version").output()?.stdout;
    let mut hasher = DefaultHasher::new();
    (tool.path(), tool.args(), version, UNREACHABLE, COLD).hash(&mut hasher);
    // `OUT_DIR` is target/PROFILE/build/PACKAGE/out.
    let out = PathBuf::from(env::var("OUT_DIR")?);
    let target = out.ancestors().nth(4).unwrap_or(&out);
    Ok(target.join(format!("rocksdb/{:016x}", hasher.finish())))
}

fn is_among(name: &str, prefixes: &[&str]) -> bool {
    prefixes.iter().any(|prefix| name.starts_with(prefix))
}

/// Returns the sources to compile, given the list that `librocksdb-sys` ships.
fn reachable(list: &str) -> impl Iterator<Item = &str> {
    // `librocksdb-sys` keeps this generated file in its root.
    let names = list
        .split_whitespace()
        .filter(|name| *name != "util/build_version.cc");
    names
        .chain(["build_version.cc"])
        .filter(|name| !is_among(name, &UNREACHABLE))
}

/// Writes unity-build files that each include `size` of the sources, similar to RocksDB's own
/// `make unity.a`.
fn write_parts(names: &[&str], size: usize, folder: &Path, kind: &str) -> Result<Vec<PathBuf>> {
    let mut parts = Vec::new();
    for (number, names) in names.chunks(size).enumerate() {
        let mut text = String::new();
        for name in names {
            writeln!(text, "#include \"{name}\"")?;
        }
        let part = folder.join(format!("part-{kind}-{number}.cc"));
        fs::write(&part, text)?;
        parts.push(part);
    }
    Ok(parts)
}

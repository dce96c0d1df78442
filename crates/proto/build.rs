//! Compiles the project's `.proto` files with protox, so that no protoc is needed.

use std::path::{Path, PathBuf};

const ROOT: &str = "../../proto";
/// Messages that hold a secret. `src/secrets.rs` gives them a debug text without their fields.
const WITH_SECRETS: [&str; 4] = [
    ".tidelog.v1.UserPassword",
    ".tidelog.v1.IssuedSecret",
    ".tidelog.storage.v1.VerifierRecord",
    ".tidelog.storage.v1.AccessKeyRecord",
];

fn main() -> Result<(), Box<dyn std::error::Error>> {
    // Cargo remembers this path. An absolute one could name another checkout.
    println!("cargo:rerun-if-changed={ROOT}");
    let root = PathBuf::from(std::env::var("CARGO_MANIFEST_DIR")?).join(ROOT);

    let mut files = Vec::new();
    collect(&root, &mut files)?;
    files.sort();

    let descriptors = protox::compile(&files, [&root])?;
    let out = PathBuf::from(std::env::var("OUT_DIR")?);
    std::fs::write(
        out.join("descriptors.bin"),
        prost::Message::encode_to_vec(&descriptors),
    )?;

    let serves = std::env::var_os("CARGO_FEATURE_SERVER").is_some();
    tonic_prost_build::configure()
        .build_server(serves)
        .codec_path("crate::codec::SizedCodec")
        // Payloads remain slices of the received frame instead of being copied.
        .bytes(".")
        .btree_map(".")
        .skip_debug(WITH_SECRETS)
        .compile_fds(descriptors)?;
    Ok(())
}

fn collect(dir: &Path, files: &mut Vec<PathBuf>) -> std::io::Result<()> {
    for entry in std::fs::read_dir(dir)? {
        let path = entry?.path();
        if path.is_dir() {
            collect(&path, files)?;
        } else if path.extension().is_some_and(|extension| extension == "proto") {
            files.push(path);
        }
    }
    Ok(())
}

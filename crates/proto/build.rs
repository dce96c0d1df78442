//! Compiles the project's `.proto` files with protox, so that no protoc is needed.

use std::path::{Path, PathBuf};

use protox::prost_reflect::{DescriptorPool, Kind, MessageDescriptor};

const ROOT: &str = "../../proto";
/// A link to [`ROOT`], through which `cargo vendor` copies the files. Git may make no links on
/// Windows.
const LINK: &str = "schema";
/// Messages that hold a secret. `src/secrets.rs` gives them a debug text without their fields.
const WITH_SECRETS: [&str; 2] = [
    ".tidelog.storage.v1.VerifierRecord",
    ".tidelog.storage.v1.AccessKeyRecord",
];

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let root = if Path::new(LINK).is_dir() { LINK } else { ROOT };
    // Cargo remembers this path. An absolute one could name another checkout.
    println!("cargo:rerun-if-changed={root}");
    let root = PathBuf::from(std::env::var("CARGO_MANIFEST_DIR")?).join(root);

    let mut files = Vec::new();
    collect(&root, &mut files)?;
    files.sort();

    let descriptors = protox::compile(&files, [&root])?;
    let out = PathBuf::from(std::env::var("OUT_DIR")?);
    std::fs::write(
        out.join("descriptors.bin"),
        prost::Message::encode_to_vec(&descriptors),
    )?;

    let pool = DescriptorPool::from_file_descriptor_set(descriptors.clone())?;
    std::fs::write(out.join("calls.rs"), calls(&pool))?;

    let serves = std::env::var_os("CARGO_FEATURE_SERVER").is_some();
    tonic_prost_build::configure()
        .build_server(serves)
        .codec_path("tidelog_api::codec::SizedCodec")
        .extern_path(".tidelog.v1", "::tidelog_api::v1")
        // Payloads remain slices of the received frame instead of being copied.
        .bytes(".")
        .btree_map(".")
        .skip_debug(WITH_SECRETS)
        .compile_fds(descriptors)?;
    for file in std::fs::read_dir(out)? {
        let path = file?.path();
        if path.extension().is_some_and(|extension| extension == "rs") {
            std::fs::write(&path, with_plain_async_traits(&std::fs::read_to_string(&path)?)?)?;
        }
    }
    Ok(())
}

/// Returns the table of all public calls for `src/weight.rs`.
fn calls(pool: &DescriptorPool) -> String {
    let mut rows = Vec::new();
    for service in pool
        .services()
        .filter(|service| service.package_name() == "tidelog.v1")
    {
        for method in service.methods() {
            let path = format!("/{}/{}", service.full_name(), method.name());
            let (is_stream, fields) = (method.is_client_streaming(), fields(&method.input()));
            rows.push(format!("({path:?}, {is_stream}, {fields})"));
        }
    }
    format!("&[{}]", rows.join(",\n"))
}

/// Lists the fields for which decoding allocates memory. No request contains its own type.
fn fields(message: &MessageDescriptor) -> String {
    let fields = message.fields().filter_map(|field| {
        let shape = match (field.kind(), field.is_list()) {
            (Kind::Message(inner), _) => {
                let bytes = match inner.name() {
                    "Record" | "Header" | "Acknowledgement" => 128,
                    // Its result may be an error, which waits unencoded in a stream.
                    "PartitionProduce" => 512,
                    _ => 256,
                };
                format!("Message({bytes}, {})", fields(&inner))
            }
            (Kind::String | Kind::Bytes, true) => "Texts".to_owned(),
            (Kind::String, false) => "Text".to_owned(),
            (_, true) => "Numbers".to_owned(),
            (_, false) => return None,
        };
        Some(format!("({}, Field::{shape})", field.number()))
    });
    format!("&[{}]", fields.collect::<Vec<_>>().join(", "))
}

/// Lets services implement their traits with a plain `async fn`.
///
/// tonic uses `#[async_trait]`, which gives each method lifetime bounds. The compiler then proves
/// for each method again that the whole broker is `Send` and `Sync` (rust-lang/rust#87012).
fn with_plain_async_traits(code: &str) -> Result<String, &'static str> {
    const CHANGED: &str = "tonic's generated traits have another form: adapt crates/proto/build.rs";
    let code = code.replace("#[async_trait]", "");
    // Only the methods of traits lack `pub`.
    let mut methods = code.split("  async fn ");
    let mut parts = Vec::from_iter(methods.next());
    for method in methods {
        let (head, rest) = method.split_once(" -> ").ok_or(CHANGED)?;
        let (output, rest) = rest.split_once(';').ok_or(CHANGED)?;
        parts.extend([
            "  fn ",
            head,
            " -> impl Future<Output = ",
            output,
            "> + std::marker::Send;",
            rest,
        ]);
    }
    Ok(parts.concat())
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

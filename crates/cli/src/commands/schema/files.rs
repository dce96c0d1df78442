//! Reads a schema's file, and finds the files that it imports.

use std::path::{Path, PathBuf};

use anyhow::{Result, bail};
use tidelog_client::admin::v1::NewSchema;
use tidelog_client::admin::{SchemaFormat, SchemaReference, SchemaVersion};
use tidelog_schema::{needed_names, with_local_references};
use tidelog_types::schema::{MAX_REFERENCES, MAX_SCHEMA_BYTES};

use crate::encoding::read_text;
use crate::exit::Failure;

/// The version by which a reference means the latest one.
pub(super) const LATEST: SchemaVersion = SchemaVersion(0);

/// A schema, and the file that holds it.
pub(super) struct SchemaFile {
    pub(super) path: PathBuf,
    pub(super) schema: NewSchema,
    /// The names that it uses, and for which no file was found.
    pub(super) missing: Vec<String>,
}

/// Collects a schema and its imports. An import's subject is the name by which it is imported.
pub(super) struct Finder<'a> {
    pub(super) format: SchemaFormat,
    /// Folders to search before the importing file's own.
    pub(super) folders: &'a [PathBuf],
    /// References that are not searched for.
    pub(super) given: &'a [SchemaReference],
}

/// Returns the format that a file's extension stands for.
pub(super) fn format_of(path: &Path) -> Result<SchemaFormat, Failure> {
    let extension = path.extension().unwrap_or_default().to_ascii_lowercase();
    match extension.to_str() {
        Some("avsc" | "avro") => Ok(SchemaFormat::Avro),
        Some("proto") => Ok(SchemaFormat::Protobuf),
        Some("json" | "jsonc") => Ok(SchemaFormat::Json),
        _ => Err(Failure::usage(format!(
            "{} does not end in .avsc, .proto or .json; name its format with --format",
            path.display()
        ))),
    }
}

impl Finder<'_> {
    /// Returns the schema last, and each import after its own imports.
    pub(super) fn collect(&self, subject: &str, path: &Path) -> Result<Vec<SchemaFile>> {
        let mut files = Vec::new();
        self.add(subject, path, &mut Vec::new(), &mut files)?;
        Ok(files)
    }

    fn add(
        &self,
        subject: &str,
        path: &Path,
        importers: &mut Vec<PathBuf>,
        files: &mut Vec<SchemaFile>,
    ) -> Result<()> {
        let (text, real) = (read_text(path, MAX_SCHEMA_BYTES)?, real_path(path));
        if importers.contains(&real) {
            bail!(
                "{} imports itself; a registry needs imports without a cycle",
                path.display()
            );
        } else if importers.len() + files.len() > MAX_REFERENCES {
            bail!(
                "a schema may import at most {MAX_REFERENCES} files, and {} is one too many",
                path.display()
            );
        }
        let names = needed_names(self.format, &text);
        let (mut schema, mut missing) = (NewSchema::new(subject, self.format, text), Vec::new());
        importers.push(real);
        for name in names {
            if let Some(given) = self.given.iter().find(|given| given.name == name) {
                schema.references.push(given.clone().into());
                continue;
            }
            let Some(found) = self.find(&name, path) else {
                missing.push(name);
                continue;
            };
            if self.format == SchemaFormat::Json
                && importers.last() == Some(&real_path(&found))
                && let Some(local) = with_local_references(&schema.text, &name)
            {
                schema.text = local;
                continue;
            }
            match files.iter().find(|file| file.schema.subject == name) {
                Some(earlier) if real_path(&earlier.path) != real_path(&found) => bail!(
                    "{name} means both {} and {}; rename one of them",
                    earlier.path.display(),
                    found.display()
                ),
                Some(_) => {}
                None => self.add(&name, &found, importers, files)?,
            }
            schema.references.push(
                SchemaReference {
                    subject: name.parse()?,
                    name,
                    version: LATEST,
                }
                .into(),
            );
        }
        importers.pop();
        files.push(SchemaFile {
            path: path.to_owned(),
            schema,
            missing,
        });
        Ok(())
    }

    fn find(&self, name: &str, importer: &Path) -> Option<PathBuf> {
        let relative = match self.format {
            SchemaFormat::Avro => {
                let (space, short) = name.rsplit_once('.').unwrap_or(("", name));
                let spellings = spellings(short);
                let folder = space.replace('.', "/");
                let below = spellings
                    .iter()
                    .filter(|_| name != short)
                    .map(|stem| format!("{folder}/{stem}"));
                let stems = [name.to_owned()]
                    .into_iter()
                    .chain(below)
                    .chain(spellings.clone());
                stems.map(|stem| format!("{stem}.avsc")).collect()
            }
            _ if name.contains("://") => Vec::from_iter(name.rsplit('/').next().map(str::to_owned)),
            _ => vec![name.to_owned(), name.replace("%20", " ")],
        };
        // Protobuf's imports and Avro's namespaces begin at a root, which is some folder above.
        let levels = if self.format == SchemaFormat::Json {
            1
        } else {
            usize::MAX
        };
        let importer = real_path(importer);
        let folders = self
            .folders
            .iter()
            .map(PathBuf::as_path)
            .chain(importer.ancestors().skip(1).take(levels));
        // A full name in any folder is better than a short one.
        let mut candidates = relative
            .iter()
            .flat_map(|relative| folders.clone().map(move |folder| folder.join(relative)));
        candidates
            .find(|path| path.is_file() && (self.format != SchemaFormat::Avro || real_path(path) != importer))
    }
}

/// Returns the file names that a type such as `IPAddress` may have, without their ending.
fn spellings(name: &str) -> [String; 4] {
    let (chars, mut snake) = (name.chars().collect::<Vec<_>>(), String::new());
    for (index, c) in chars.iter().enumerate() {
        let before = chars[..index].last().filter(|before| before.is_alphanumeric());
        let begins_word = chars.get(index + 1).is_some_and(|next| next.is_lowercase());
        if c.is_uppercase() && before.is_some_and(|before| !before.is_uppercase() || begins_word) {
            snake.push('_');
        }
        snake.extend(c.to_lowercase());
    }
    [
        name.to_owned(),
        name.to_lowercase(),
        snake.replace('_', "-"),
        snake,
    ]
}

fn real_path(path: &Path) -> PathBuf {
    path.canonicalize().unwrap_or_else(|_| path.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn collect(files: &[(&str, &str)]) -> Result<Vec<(String, Vec<String>)>> {
        let folder = tempfile::tempdir()?;
        for (name, text) in files {
            let path = folder.path().join(name);
            std::fs::create_dir_all(path.parent().unwrap())?;
            std::fs::write(path, text)?;
        }
        let first = folder.path().join(files[0].0);
        let finder = Finder {
            format: format_of(&first)?,
            folders: &[],
            given: &[],
        };
        let found = finder.collect("s", &first)?.into_iter();
        Ok(found.map(|file| (file.schema.subject, file.missing)).collect())
    }

    #[test]
    fn imports_come_once_and_before_their_importers() {
        let found = collect(&[
            (
                "shop/v1/order.proto",
                r#"import "shop/a.proto"; import "b.proto"; import "google/protobuf/any.proto";"#,
            ),
            ("shop/a.proto", r#"import "b.proto"; import "lost.proto";"#),
            ("b.proto", ""),
        ]);
        let expected = [
            ("b.proto", vec![]),
            ("shop/a.proto", vec!["lost.proto".to_owned()]),
            ("s", vec![]),
        ];
        assert_eq!(
            found.unwrap(),
            expected.map(|(name, missing)| (name.to_owned(), missing))
        );
    }

    #[test]
    fn avro_type_is_found_by_its_short_name() {
        let order = r#"{"type":"record","name":"shop.Order","fields":[{"name":"to","type":"Address"}]}"#;
        let found = collect(&[("order.avsc", order), ("address.avsc", r#""string""#)]).unwrap();
        assert_eq!(found[0].0, "shop.Address");
    }

    #[test]
    fn avro_type_is_found_by_its_namespace_first() {
        let order = r#"{"type":"record","name":"a.O","fields":[{"name":"to","type":"b.Address"}]}"#;
        let found = collect(&[
            ("a/O.avsc", order),
            ("a/Address.avsc", r#""Wrong""#),
            ("b/Address.avsc", r#""int""#),
        ]);
        assert_eq!(found.unwrap()[0], ("b.Address".to_owned(), Vec::new()));
    }

    #[test]
    fn avro_type_is_found_in_snake_and_kebab_case() {
        for file in [
            "home_ip_address.avsc",
            "home-ip-address.avsc",
            "shop/home_ip_address.avsc",
        ] {
            let found = collect(&[("order.avsc", r#"["shop.HomeIPAddress"]"#), (file, r#""int""#)]);
            assert_eq!(found.unwrap()[0].0, "shop.HomeIPAddress", "{file}");
        }
    }

    #[test]
    fn json_schema_may_name_its_own_file() {
        let found = collect(&[("node.json", r#"{"items":{"$ref":"./node.json"}}"#)]);
        assert_eq!(found.unwrap(), [("s".to_owned(), Vec::new())]);
    }

    #[test]
    fn cycle_is_refused() {
        let files = [
            ("a.json", r#"{"$ref":"b.json"}"#),
            ("b.json", r#"{"$ref":"a.json"}"#),
        ];
        assert!(
            collect(&files)
                .unwrap_err()
                .to_string()
                .contains("imports itself")
        );
    }
}

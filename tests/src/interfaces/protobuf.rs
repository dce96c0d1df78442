//! Lists the methods, fields and enum values of `tidelog.v1`.

use std::path::Path;

use anyhow::Result;
use protox::Compiler;

use super::Lines;
use crate::steps::bucket::objects;

pub(super) fn lines(sources: &Path) -> Result<Lines> {
    let root = sources.join("proto");
    let pool = Compiler::new([&root])?
        .open_files(objects(&root.join("tidelog/v1")))?
        .descriptor_pool();
    let mut lines = Vec::new();
    let word = |is_set, word| if is_set { word } else { "" };
    for service in pool.services() {
        lines.extend(service.methods().map(|method| {
            format!(
                "{}({}{}) returns {}{}",
                method.full_name(),
                word(method.is_client_streaming(), "stream "),
                method.input().name(),
                word(method.is_server_streaming(), "stream "),
                method.output().name()
            )
        }));
    }
    for message in pool.all_messages() {
        for field in message.fields() {
            let declared = field.field_descriptor_proto();
            let label = match field.containing_oneof() {
                _ if declared.proto3_optional() => "optional ".to_owned(),
                Some(choice) => format!("oneof {} ", choice.name()),
                None => word(field.is_list() || field.is_map(), "repeated ").to_owned(),
            };
            let scalar = declared
                .r#type()
                .as_str_name()
                .replace("TYPE_", "")
                .to_lowercase();
            let kind = declared
                .type_name
                .clone()
                .unwrap_or(scalar)
                .replace(".tidelog.v1.", "");
            lines.push(format!(
                "{} = {}: {label}{kind}",
                field.full_name(),
                field.number()
            ));
        }
    }
    for list in pool.all_enums() {
        lines.extend(
            list.values()
                .map(|value| format!("{}.{} = {}", list.full_name(), value.name(), value.number())),
        );
    }
    let ours = lines.iter().filter_map(|line| line.strip_prefix("tidelog.v1."));
    Ok(ours.map(str::to_owned).collect())
}

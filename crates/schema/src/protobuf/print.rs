//! Prints a descriptor as text. Messages keep their order. Everything else is sorted and fully
//! named, so equal schemas give equal texts.

use std::fmt::Write;

use prost_reflect::{DynamicMessage, Kind, Value};

/// The end of an open range of field numbers, as a descriptor has it.
const END_OF_FIELDS: i32 = 536_870_912;

/// A message of `descriptor.proto`. It is dynamic, so that custom options are kept.
#[derive(Clone)]
struct Part(DynamicMessage);

impl Part {
    fn value<T>(&self, field: &str, read: impl FnOnce(&Value) -> Option<T>) -> Option<T> {
        let value = self
            .0
            .get_field_by_name(field)
            .filter(|_| self.0.has_field_by_name(field))?;
        read(&value)
    }

    fn text(&self, field: &str) -> String {
        self.value(field, |value| value.as_str().map(str::to_owned))
            .unwrap_or_default()
    }

    fn number(&self, field: &str) -> Option<i32> {
        self.value(field, |value| value.as_i32().or_else(|| value.as_enum_number()))
    }

    fn flag(&self, field: &str) -> bool {
        self.value(field, Value::as_bool) == Some(true)
    }

    fn list(&self, field: &str) -> Vec<Value> {
        self.value(field, |value| value.as_list().map(<[Value]>::to_vec))
            .unwrap_or_default()
    }

    fn parts(&self, field: &str) -> Vec<Self> {
        let values = self.list(field).into_iter();
        values
            .filter_map(|value| value.as_message().cloned().map(Self))
            .collect()
    }

    fn sorted(&self, field: &str) -> Vec<Self> {
        let mut parts = self.parts(field);
        parts.sort_by_cached_key(|part| {
            (
                part.text("extendee"),
                part.number("number"),
                part.number("start"),
                part.text("name"),
            )
        });
        parts
    }

    /// Returns each option as `name = value`.
    fn options(&self) -> Vec<String> {
        let Some(options) = self.value("options", |value| value.as_message().cloned()) else {
            return Vec::new();
        };
        let own = options
            .fields()
            .map(|(field, value)| (field.name().to_owned(), field.kind(), value));
        let custom = options
            .extensions()
            .map(|(field, value)| (format!("(.{})", field.full_name()), field.kind(), value));
        let mut lines = Vec::new();
        for (name, kind, value) in own
            .chain(custom)
            .filter(|(name, ..)| name != "uninterpreted_option")
        {
            for value in value.as_list().unwrap_or(std::slice::from_ref(value)) {
                lines.push(format!("{name} = {}", literal(&kind, value)));
            }
        }
        lines
    }
}

pub(super) fn file(descriptor: &DynamicMessage) -> String {
    let file = Part(descriptor.clone());
    let mut printer = Printer {
        text: String::new(),
        depth: 0,
        is_proto3: file.text("syntax") == "proto3",
    };
    printer.line(&format!(
        "syntax = \"proto{}\";",
        if printer.is_proto3 { 3 } else { 2 }
    ));
    if !file.text("package").is_empty() {
        printer.line(&format!("package {};", file.text("package")));
    }
    let public = file.list("public_dependency");
    let names = file.list("dependency");
    let imports = names.iter().zip(0..).map(|(name, index)| {
        let word = if public.contains(&Value::I32(index)) {
            "public "
        } else {
            ""
        };
        format!("import {word}{};", literal(&Kind::String, name))
    });
    let mut imports: Vec<_> = imports.collect();
    imports.sort_unstable();
    for import in imports {
        printer.line(&import);
    }
    printer.options(&file);
    for message in file.parts("message_type") {
        printer.message(&message);
    }
    printer.enums_and_extensions(&file);
    for service in file.sorted("service") {
        printer.service(&service);
    }
    printer.text
}

struct Printer {
    text: String,
    depth: usize,
    is_proto3: bool,
}

impl Printer {
    fn line(&mut self, line: &str) {
        _ = writeln!(self.text, "{:1$}{line}", "", 2 * self.depth);
    }

    fn block(&mut self, head: &str, body: impl FnOnce(&mut Self)) {
        if self.depth == 0 {
            self.text.push('\n');
        }
        self.line(&format!("{head} {{"));
        self.depth += 1;
        body(self);
        self.depth -= 1;
        self.line("}");
    }

    fn options(&mut self, owner: &Part) {
        for option in owner.options() {
            self.line(&format!("option {option};"));
        }
    }

    fn message(&mut self, message: &Part) {
        self.block(&format!("message {}", message.text("name")), |this| {
            this.body(message);
        });
    }

    fn body(&mut self, message: &Part) {
        self.options(message);
        let (fields, oneofs, nested) = (
            message.sorted("field"),
            message.parts("oneof_decl"),
            message.parts("nested_type"),
        );
        let oneof_of = |field: &Part| {
            field
                .number("oneof_index")
                .filter(|_| !field.flag("proto3_optional"))
        };
        let mut printed = std::collections::HashSet::new();
        for field in fields.iter().filter(|field| !is_group(field)) {
            let Some(index) = oneof_of(field) else {
                self.field(field, true, None);
                continue;
            };
            if let Some(oneof) = oneofs.get(index as usize).filter(|_| printed.insert(index)) {
                self.block(&format!("oneof {}", oneof.text("name")), |this| {
                    this.options(oneof);
                    for member in fields
                        .iter()
                        .filter(|member| oneof_of(member) == Some(index) && !is_group(member))
                    {
                        this.field(member, false, None);
                    }
                });
            }
        }
        // A group declares its message where it stands.
        let groups: Vec<_> = fields.iter().filter(|field| is_group(field)).collect();
        for inner in &nested {
            let ending = format!(".{}", inner.text("name"));
            match groups
                .iter()
                .find(|group| group.text("type_name").ends_with(&ending))
            {
                Some(group) => self.field(group, true, Some(inner)),
                None => self.message(inner),
            }
        }
        self.enums_and_extensions(message);
        for range in message.sorted("extension_range") {
            self.line(&format!("extensions {};", span(&range, 1)));
        }
        self.reserved(message, 1);
    }

    fn field(&mut self, field: &Part, has_label: bool, group: Option<&Part>) {
        let label = match field.number("label") {
            Some(3) => "repeated ",
            Some(2) => "required ",
            _ if has_label && (!self.is_proto3 || field.flag("proto3_optional")) => "optional ",
            _ => "",
        };
        let (name, number) = (field.text("name"), field.number("number").unwrap_or_default());
        let own =
            prost_types::field_descriptor_proto::Type::try_from(field.number("type").unwrap_or_default());
        let word = own
            .map_or("", |own| own.as_str_name())
            .trim_start_matches("TYPE_")
            .to_lowercase();
        let mut options = field.options();
        let json_name = field.text("json_name");
        if !json_name.is_empty() && json_name != camel_case(&name) && field.text("extendee").is_empty() {
            options.insert(0, format!("json_name = {}", quoted(json_name.as_bytes())));
        }
        if let Some(default) = field.value("default_value", |value| value.as_str().map(str::to_owned)) {
            let default = match &*word {
                "string" => quoted(default.as_bytes()),
                // A descriptor has these escaped already.
                "bytes" => format!("\"{default}\""),
                _ => default,
            };
            options.insert(0, format!("default = {default}"));
        }
        let options = bracketed(&options);
        if let Some(group) = group {
            return self.block(
                &format!("{label}group {} = {number}{options}", group.text("name")),
                |this| this.body(group),
            );
        }
        let type_name = Some(field.text("type_name"))
            .filter(|name| !name.is_empty())
            .unwrap_or(word);
        self.line(&format!("{label}{type_name} {name} = {number}{options};"));
    }

    fn enums_and_extensions(&mut self, owner: &Part) {
        for own in owner.sorted("enum_type") {
            self.block(&format!("enum {}", own.text("name")), |this| {
                this.options(&own);
                // The first value is the default, so the order counts.
                for value in own.parts("value") {
                    let number = value.number("number").unwrap_or_default();
                    this.line(&format!(
                        "{} = {number}{};",
                        value.text("name"),
                        bracketed(&value.options())
                    ));
                }
                this.reserved(&own, 0);
            });
        }
        for field in owner.sorted("extension") {
            self.block(&format!("extend {}", field.text("extendee")), |this| {
                this.field(&field, true, None);
            });
        }
    }

    fn reserved(&mut self, owner: &Part, beyond: i32) {
        for range in owner.sorted("reserved_range") {
            self.line(&format!("reserved {};", span(&range, beyond)));
        }
        for name in owner.list("reserved_name") {
            self.line(&format!("reserved {};", literal(&Kind::String, &name)));
        }
    }

    fn service(&mut self, service: &Part) {
        self.block(&format!("service {}", service.text("name")), |this| {
            this.options(service);
            for method in service.sorted("method") {
                let side = |flag, field| {
                    format!(
                        "({}{})",
                        if method.flag(flag) { "stream " } else { "" },
                        method.text(field)
                    )
                };
                let (input, output) = (
                    side("client_streaming", "input_type"),
                    side("server_streaming", "output_type"),
                );
                this.block(
                    &format!("rpc {}{input} returns {output}", method.text("name")),
                    |this| this.options(&method),
                );
            }
        });
    }
}

fn is_group(field: &Part) -> bool {
    field.number("type") == Some(prost_types::field_descriptor_proto::Type::Group as i32)
}

/// Prints a range whose end lies `beyond` its last number.
fn span(range: &Part, beyond: i32) -> String {
    let (start, end) = (
        range.number("start").unwrap_or_default(),
        range.number("end").unwrap_or_default(),
    );
    match end.saturating_sub(beyond) {
        _ if beyond == 1 && end >= END_OF_FIELDS => format!("{start} to max"),
        last if last == start => start.to_string(),
        last => format!("{start} to {last}"),
    }
}

fn bracketed(options: &[String]) -> String {
    if options.is_empty() {
        String::new()
    } else {
        format!(" [{}]", options.join(", "))
    }
}

fn literal(kind: &Kind, value: &Value) -> String {
    match value {
        Value::String(text) => quoted(text.as_bytes()),
        Value::Bytes(bytes) => quoted(bytes),
        Value::EnumNumber(number) => {
            let named = kind.as_enum().and_then(|own| own.get_value(*number));
            named.map_or_else(|| number.to_string(), |value| value.name().to_owned())
        }
        Value::Message(message) => {
            let own = message
                .fields()
                .map(|(field, value)| (field.name().to_owned(), field.kind(), value));
            let custom = message
                .extensions()
                .map(|(field, value)| (format!("[{}]", field.full_name()), field.kind(), value));
            let members = own
                .chain(custom)
                .map(|(name, kind, value)| format!("{name}: {} ", literal(&kind, value)));
            format!("{{ {}}}", members.collect::<String>())
        }
        Value::List(values) => {
            let values: Vec<_> = values.iter().map(|value| literal(kind, value)).collect();
            format!("[{}]", values.join(", "))
        }
        Value::Map(entries) => {
            let inner = kind
                .as_message()
                .map_or(Kind::String, |entry| entry.map_entry_value_field().kind());
            let entries = entries.iter().map(|(key, value)| {
                format!(
                    "{{ key: {} value: {} }}",
                    literal(&Kind::String, &key.clone().into()),
                    literal(&inner, value)
                )
            });
            let mut entries: Vec<_> = entries.collect();
            entries.sort_unstable();
            format!("[{}]", entries.join(", "))
        }
        _ => value.to_string(),
    }
}

fn quoted(bytes: &[u8]) -> String {
    format!("\"{}\"", bytes.escape_ascii())
}

/// Returns the name that a field has in JSON by default.
fn camel_case(name: &str) -> String {
    let mut words = name.split('_');
    let mut camel = words.next().unwrap_or_default().to_owned();
    for word in words {
        let mut chars = word.chars();
        camel.extend(chars.next().map(|first| first.to_ascii_uppercase()));
        camel.push_str(chars.as_str());
    }
    camel
}

//! Prints a schema without the orders that Java's serializer changes when it normalizes one.

use prost_reflect::{DynamicMessage, Value};

use super::compile::reflected;
use super::model::Model;
use super::print;

/// With `moves_entries`, map entries come after the other nested messages, as in a stored text.
pub(crate) fn essence(model: &Model, moves_entries: bool) -> Option<String> {
    let mut file = reflected(&model.file).ok()?;
    sort(&mut file, moves_entries);
    Some(print::file(&file))
}

/// True if moving the map entries last gives a message the index that another one had.
pub(crate) fn entries_displace(model: &Model) -> bool {
    let mut own = model
        .messages
        .iter()
        .filter(|one| one.descriptor.parent_file() == model.file);
    own.any(|message| {
        let entries: Vec<_> = message
            .descriptor
            .child_messages()
            .map(|one| one.is_map_entry())
            .collect();
        let declared = entries.iter().filter(|is_entry| !**is_entry).count();
        !entries[..declared].is_sorted()
    })
}

/// Sorts within a file, a message or an enum.
fn sort(owner: &mut DynamicMessage, moves_entries: bool) {
    list(owner, "reserved_name").sort_by(|one, other| one.as_str().cmp(&other.as_str()));
    // The first value is the default.
    if let [_, values @ ..] = list(owner, "value") {
        values.sort_by_cached_key(|value| field(value, "number")?.as_i32());
    }
    let nested = list(owner, "nested_type");
    let last_declared = nested.iter().rposition(|one| entry_name(one).is_none());
    let fixed = last_declared.filter(|_| !moves_entries).unwrap_or(0);
    nested[fixed..].sort_by_cached_key(entry_name);
    for name in ["message_type", "nested_type", "enum_type"] {
        for inner in list(owner, name).iter_mut().filter_map(Value::as_message_mut) {
            sort(inner, moves_entries);
        }
    }
}

fn list<'a>(owner: &'a mut DynamicMessage, name: &str) -> &'a mut [Value] {
    match owner.get_field_by_name_mut(name) {
        Some(Value::List(values)) => values,
        _ => &mut [],
    }
}

fn field(owner: &Value, name: &str) -> Option<Value> {
    Some(owner.as_message()?.get_field_by_name(name)?.into_owned())
}

/// Returns a message's name if it is a map entry.
fn entry_name(message: &Value) -> Option<String> {
    let is_entry = field(&field(message, "options")?, "map_entry")?.as_bool()?;
    field(message, "name")?
        .as_str()
        .filter(|_| is_entry)
        .map(str::to_owned)
}

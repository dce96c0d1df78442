//! Decides whether a reader can use a field's default. The parser takes any default, because
//! registries hold many wrong ones that no reader needs.

use super::model::{Field, Kind, Model, TypeId};
use crate::error::MAX_DEPTH;
use crate::judge::Judge;
use crate::value::Json;

/// True if the field has a default of its type.
pub(super) fn is_usable(model: &Model, field: &Field, judge: &mut Judge, depth: usize) -> bool {
    let text = field
        .default
        .as_deref()
        .filter(|text| judge.spend(text.len() / 8));
    let json = text.and_then(|text| Json::of_schema(text).ok());
    json.is_some_and(|json| suits(model, field.id, &json, judge, depth))
}

fn suits(model: &Model, id: TypeId, json: &Json<'_>, judge: &mut Judge, depth: usize) -> bool {
    if depth > MAX_DEPTH || !judge.spend(1) {
        return false;
    }
    let mut inner = |id, json| suits(model, id, json, judge, depth + 1);
    match (&model.types[id].kind, json) {
        (Kind::Null, Json::Null)
        | (Kind::Boolean, Json::Bool(_))
        | (Kind::Float | Kind::Double, Json::Number(_))
        | (Kind::String | Kind::Bytes | Kind::Fixed(_), Json::String(_)) => true,
        (Kind::Int, _) => json.as_integer::<i32>().is_some(),
        (Kind::Long, _) => json.as_integer::<i64>().is_some(),
        // JSON has no other way to write NaN.
        (Kind::Float | Kind::Double, Json::String(text)) => text.parse::<f64>().is_ok(),
        (Kind::Enum { symbols, .. }, Json::String(text)) => {
            judge.spend(symbols.len() / 16) && symbols.iter().any(|symbol| symbol == text)
        }
        (Kind::Array(id), Json::Array(items)) => items.iter().all(|item| inner(*id, item)),
        (Kind::Map(id), Json::Object(members)) => members.iter().all(|(_, value)| inner(*id, value)),
        (Kind::Union(branches), _) => branches.iter().any(|branch| inner(branch.id, json)),
        (Kind::Record(fields), Json::Object(_)) => fields.iter().all(|field| match json.get(&field.name) {
            Some(value) => suits(model, field.id, value, judge, depth + 1),
            None => is_usable(model, field, judge, depth + 1),
        }),
        _ => false,
    }
}

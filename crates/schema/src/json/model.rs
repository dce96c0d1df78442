//! A compiled JSON Schema. Subschemas refer to each other by index, so they may be recursive.

use std::collections::BTreeMap;
use std::fmt;

use super::pattern::Pattern;
use crate::value::{Json, Number};

pub(super) type NodeId = usize;
pub(super) type PatternId = usize;

/// The subschema `true`, which every model has.
pub(super) const ANYTHING: NodeId = 0;
/// The subschema `false`, which every model has.
pub(super) const NOTHING: NodeId = 1;

#[derive(Debug, Default)]
pub(crate) struct Model {
    pub(super) nodes: Vec<Node>,
    pub(super) patterns: Vec<Pattern>,
    /// The indexes of long `anyOf`s and `oneOf`s, by their node and keyword.
    pub(super) choices: BTreeMap<(NodeId, Choice), ChoiceIndex>,
    pub(super) root: NodeId,
    /// The reason why records cannot be checked, if there is one.
    pub(crate) unchecked: Option<String>,
    pub(crate) size_bytes: usize,
}

/// One subschema. A value must meet all of its rules.
#[derive(Debug, Default)]
pub(super) struct Node {
    /// Empty if any type is allowed.
    pub(super) types: Vec<ValueType>,
    /// The values of `enum` and `const`, sorted.
    pub(super) values: Option<Vec<Json<'static>>>,
    pub(super) number: Option<Box<NumberRules>>,
    pub(super) string: Option<Box<StringRules>>,
    pub(super) array: Option<Box<ArrayRules>>,
    pub(super) object: Option<Box<ObjectRules>>,
    /// The members of `allOf`, and the target of `$ref`.
    pub(super) all_of: Vec<NodeId>,
    pub(super) any_of: Vec<NodeId>,
    pub(super) one_of: Vec<NodeId>,
    pub(super) not: Option<NodeId>,
    /// `if`, `then` and `else`.
    pub(super) condition: Option<[NodeId; 3]>,
    /// The text of a reference that cannot be followed.
    pub(super) opaque: Option<String>,
    /// True if Kafka Connect's converter keeps bytes here, whatever the type.
    pub(super) is_connect_bytes: bool,
}

impl Node {
    pub(super) fn alternatives(&self, choice: Choice) -> &[NodeId] {
        match choice {
            Choice::AnyOf => &self.any_of,
            Choice::OneOf => &self.one_of,
        }
    }

    /// Returns the types for which the node has rules. Like Confluent's registry, a comparison
    /// takes them for the node's types if it states none.
    pub(super) fn implied_types(&self) -> impl Iterator<Item = ValueType> {
        let implied = [
            (self.number.is_some(), ValueType::Number),
            (self.string.is_some(), ValueType::String),
            (self.array.is_some(), ValueType::Array),
            (self.object.is_some(), ValueType::Object),
        ];
        implied
            .into_iter()
            .filter_map(|(has_rules, own)| has_rules.then_some(own))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Choice {
    AnyOf,
    OneOf,
}

/// Alternatives by the constants that they demand.
#[derive(Debug, Default)]
pub(super) struct ChoiceIndex {
    /// The property that holds the constant. `None` means the value itself.
    pub(super) property: Option<String>,
    /// True if all alternatives with a constant take only objects.
    pub(super) are_objects: bool,
    /// Each constant with its alternative, sorted.
    pub(super) by_constant: Vec<(Json<'static>, NodeId)>,
    /// The alternatives that demand no constant.
    pub(super) others: Vec<NodeId>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ValueType {
    Null,
    Boolean,
    Integer,
    Number,
    String,
    Array,
    Object,
}

impl ValueType {
    pub(super) const ALL: [(Self, &str); 7] = [
        (Self::Null, "null"),
        (Self::Boolean, "boolean"),
        (Self::Integer, "integer"),
        (Self::Number, "number"),
        (Self::String, "string"),
        (Self::Array, "array"),
        (Self::Object, "object"),
    ];

    pub(super) fn of(json: &Json<'_>) -> Self {
        match json {
            Json::Null => Self::Null,
            Json::Bool(_) => Self::Boolean,
            Json::Number(number) if number.is_integer() => Self::Integer,
            Json::Number(_) => Self::Number,
            Json::String(_) => Self::String,
            Json::Array(_) => Self::Array,
            Json::Object(_) => Self::Object,
        }
    }

    pub(super) fn includes(self, other: Self) -> bool {
        self == other || (self, other) == (Self::Number, Self::Integer)
    }
}

impl fmt::Display for ValueType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(Self::ALL[*self as usize].1)
    }
}

/// The bounds of a length or count. Both are inclusive.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Count {
    pub(super) min: Option<u64>,
    pub(super) max: Option<u64>,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct NumberRules {
    pub(super) minimum: Option<Number>,
    pub(super) maximum: Option<Number>,
    pub(super) exclusive_minimum: Option<Number>,
    pub(super) exclusive_maximum: Option<Number>,
    pub(super) multiple_of: Option<Number>,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct StringRules {
    pub(super) length: Count,
    pub(super) pattern: Option<PatternId>,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct ArrayRules {
    /// The schemas of the first items.
    pub(super) prefix: Vec<NodeId>,
    /// The schema of the items after those.
    pub(super) rest: Option<NodeId>,
    /// `additionalItems` where it has no effect. Confluent's registry compares it all the same.
    pub(super) idle: Option<NodeId>,
    pub(super) unevaluated: Option<NodeId>,
    pub(super) length: Count,
    pub(super) is_unique: bool,
    pub(super) contains: Option<NodeId>,
    pub(super) contains_count: Count,
    /// True if the items that match `contains` count as evaluated.
    pub(super) contains_evaluates: bool,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct ObjectRules {
    pub(super) properties: BTreeMap<String, NodeId>,
    pub(super) patterns: Vec<(PatternId, NodeId)>,
    pub(super) additional: Option<NodeId>,
    pub(super) unevaluated: Option<NodeId>,
    pub(super) names: Option<NodeId>,
    /// The names of the required properties, sorted.
    pub(super) required: Vec<String>,
    pub(super) size: Count,
    /// Properties that a property requires, sorted.
    pub(super) dependent_required: BTreeMap<String, Vec<String>>,
    /// The schema that an object with a property must meet.
    pub(super) dependent_schemas: BTreeMap<String, NodeId>,
}

/// True if `number` is a multiple of the positive `factor`, by their decimal digits.
pub(super) fn is_multiple(number: Number, factor: Number) -> bool {
    let ((mut digits, exponent), (divisor, divisor_exponent)) = (decimal(number), decimal(factor));
    if digits == 0 || divisor == 0 || exponent < divisor_exponent {
        return digits == 0;
    }
    // The divisor has at most 64 factors of 2 or 5.
    for _ in 0..(exponent - divisor_exponent).min(64) {
        digits = digits % divisor * 10;
    }
    digits.is_multiple_of(divisor)
}

/// Returns a number's digits without trailing zeros, and its power of ten.
fn decimal(number: Number) -> (u128, i32) {
    let text = match number {
        Number::Integer(integer) => format!("{:e}", integer.unsigned_abs()),
        Number::Float(float) => format!("{:e}", float.abs()),
    };
    let (mantissa, exponent) = text.split_once('e').unwrap_or((&text, "0"));
    let digits = mantissa.replace('.', "");
    let exponent = exponent.parse::<i32>().unwrap_or(0) + 1 - digits.len() as i32;
    (digits.parse().unwrap_or(0), exponent)
}

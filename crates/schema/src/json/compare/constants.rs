//! Compares by trying each value, where a schema lists all that it allows.

use super::Coverage;
use crate::error::short;
use crate::json::model::{Model, NodeId};
use crate::json::validate::accepts;
use crate::steps::Steps;
use crate::value::Json;

/// Maximum nesting of the subschemas in which values are sought.
const MAX_DEPTH: usize = 4;

impl<'a> Coverage<'a> {
    /// Returns `None` unless the writer lists its values, and each can be tried.
    pub(super) fn covers_constants(&mut self, reader: NodeId, writer: NodeId) -> Option<bool> {
        for value in self.constants(self.writer(), writer, 0)? {
            if !self.accepts(self.reader(), reader, value)? && self.accepts(self.writer(), writer, value)? {
                return Some(self.lacks(value));
            }
        }
        Some(true)
    }

    /// Records that only the writer allows a value.
    pub(super) fn lacks(&mut self, value: &Json<'_>) -> bool {
        let remedy = self
            .judge
            .direction
            .pick("Keep that value", "Add a new property instead");
        self.find(remedy, |direction| {
            let verb = direction.pick("no longer allows", "newly allows");
            format!("{verb} {}", short(&value.to_string()))
        })
    }

    pub(super) fn accepts(&mut self, model: &Model, id: NodeId, value: &Json<'_>) -> Option<bool> {
        let steps = &mut Steps::for_record(value.weight());
        let verdict = accepts(model, id, value, steps);
        let is_paid = self.judge.spend(steps.used() as usize / 2);
        verdict.filter(|_| is_paid)
    }

    /// Returns a list with all values that a subschema allows, and possibly more.
    pub(super) fn constants(
        &mut self,
        model: &'a Model,
        id: NodeId,
        depth: usize,
    ) -> Option<Vec<&'a Json<'static>>> {
        let node = &model.nodes[id];
        if let Some(values) = &node.values {
            return self
                .judge
                .spend(1 + values.len() / 4)
                .then(|| values.iter().collect());
        }
        if depth == MAX_DEPTH || !self.judge.spend(depth.min(1)) {
            return None;
        }
        let mut inner = |id: &NodeId| self.constants(model, *id, depth + 1);
        node.all_of.iter().find_map(&mut inner).or_else(|| {
            let alternatives = [&node.any_of, &node.one_of]
                .into_iter()
                .find(|ids| !ids.is_empty())?;
            Some(
                alternatives
                    .iter()
                    .map(inner)
                    .collect::<Option<Vec<_>>>()?
                    .concat(),
            )
        })
    }
}

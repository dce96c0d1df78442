//! JSON that keeps the spelling of its values, and names that occur twice.

use std::fmt;

const MAX_VARIANTS: usize = 5000;

#[derive(Debug, Clone)]
pub(super) enum Tree {
    /// Text that is written as it is.
    Raw(String),
    List(Vec<Self>),
    Object(Vec<(String, Self)>),
}

impl Tree {
    pub(super) fn members(&self) -> &[(String, Self)] {
        match self {
            Self::Object(members) => members,
            _ => &[],
        }
    }

    /// Returns each value with its dotted path.
    pub(super) fn leaves(&self, path: &str) -> Vec<(String, &str)> {
        match self {
            Self::Raw(text) => vec![(path.to_owned(), text)],
            Self::List(items) => items.iter().flat_map(|item| item.leaves(path)).collect(),
            Self::Object(members) => {
                let leaves = members.iter().map(|(name, value)| match name.as_str() {
                    "$or" => value.leaves(path),
                    _ => value.leaves(&format!("{path}{name}.")),
                });
                leaves.flatten().collect()
            }
        }
    }

    /// Changes the text of each value.
    pub(super) fn map(&self, change: fn(&str) -> String) -> Self {
        match self {
            Self::Raw(text) => Self::Raw(change(text)),
            Self::List(items) => Self::List(items.iter().map(|item| item.map(change)).collect()),
            Self::Object(members) => {
                let members = members
                    .iter()
                    .map(|(name, value)| (name.clone(), value.map(change)));
                Self::Object(members.collect())
            }
        }
    }

    /// True if this tree or a part of it meets the condition.
    pub(super) fn has(&self, condition: &impl Fn(&Self) -> bool) -> bool {
        condition(self)
            || match self {
                Self::Raw(_) => false,
                Self::List(items) => items.iter().any(|item| item.has(condition)),
                Self::Object(members) => members.iter().any(|(_, value)| value.has(condition)),
            }
    }

    /// Returns all ways to keep only one array or object in each array.
    pub(super) fn slices(&self) -> Vec<Self> {
        let is_plain = |item: &Self| matches!(item, Self::Raw(_));
        match self {
            Self::List(items) if !items.iter().all(is_plain) => {
                let (plain, others): (Vec<_>, Vec<_>) = items.iter().cloned().partition(is_plain);
                let slices = others.iter().flat_map(Self::slices);
                slices
                    .map(|slice| Self::List([&plain[..], &[slice]].concat()))
                    .collect()
            }
            Self::Object(members) => product(members, Self::slices),
            _ => vec![self.clone()],
        }
    }

    /// Returns the policies with one value for each key, and without `$or`, that make up this one.
    pub(super) fn choices(&self) -> Vec<Self> {
        let choices = |item: &Self| match item {
            Self::Object(_) => item.choices(),
            _ => vec![Self::List(vec![item.clone()])],
        };
        match self {
            Self::List(items) => items.iter().flat_map(choices).collect(),
            Self::Object(members) => product(members, Self::choices),
            Self::Raw(_) => vec![self.clone()],
        }
    }
}

/// Returns the objects that have one variant of each member. One of `$or` stands in its place.
fn product(members: &[(String, Tree)], variants: fn(&Tree) -> Vec<Tree>) -> Vec<Tree> {
    let mut all = vec![Vec::new()];
    for (name, value) in members {
        let longer = variants(value).into_iter().flat_map(|variant| {
            let own = match variant {
                Tree::Object(inner) if name == "$or" => inner,
                _ => vec![(name.clone(), variant)],
            };
            all.iter().map(move |earlier| [&earlier[..], &own].concat())
        });
        all = longer.take(MAX_VARIANTS).collect();
    }
    all.into_iter().map(Tree::Object).collect()
}

impl fmt::Display for Tree {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Raw(text) => f.write_str(text),
            Self::List(items) => {
                let items: Vec<_> = items.iter().map(Self::to_string).collect();
                write!(f, "[{}]", items.join(","))
            }
            Self::Object(members) => {
                let members = members.iter().map(|(name, value)| format!("\"{name}\": {value}"));
                write!(f, "{{{}}}", members.collect::<Vec<_>>().join(","))
            }
        }
    }
}

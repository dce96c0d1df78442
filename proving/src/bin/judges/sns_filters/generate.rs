//! Generates a policy and its messages from the same few names and values, so that many match.

use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::Value;
use tidelog_filter::Scope;

use super::tree::Tree;

pub(super) const MESSAGES: usize = 10;

const NAMES: [&str; 8] = ["a", "b", "c", "ab", "a-", "B", "prefix", "größe"];
/// The values of a line are easy to confuse.
const FAMILIES: [&str; 15] = [
    r#""north" "North" "NORTH" "nor" "northern" "n\u006frth" """#,
    r#""abab" "ab" "aba" "ba" "a" "aabb" "ABAB""#,
    r#""a*b" "a\\b" "*" "a\\*b" "axb" "a\"b" "a\nb" "a/b" "a\/b""#,
    r#""Ärger" "ärger" "ÄRGER" "\u00e4rger" "arger" "日本語" "日本""#,
    r#""straße" "STRASSE" "strasse" "Straße" "οδός" "ΟΔΌΣ" "οδόσ" "İz" "iz" "ız" "IZ""#,
    r#""a😀" "A😀" "a\ud83d\ude00" "a😁" "😀b""#,
    r#"100 1e2 100.0 1.0E+2 10000e-2 "100" 99.99999 100.00001"#,
    r#"0 -0 0.0 -0.0 0e5 1e-5 -1e-5 "0""#,
    r"301.5 3.015e2 301.50 -301.5 0.1 1e-1 0.30000000000000004 0.3 0.30000000000000000001",
    r"1000000000 1e9 -1e9 999999999.99999 1e22 10000000000000000000000 1.5e300",
    r"9007199254740992 9007199254740993 1234567890123456789 1234567890123456788 5",
    r#"true false null "true" "null" 1 0"#,
    r#""10.0.0.1" "10.0.0.255" "10.0.1.0" "10.0.0.0" "11.0.0.1" "172.16.5.4" "10.0.0""#,
    r#""fd00:db8::1" "FD00:0db8:0:0:0:0:0:1" "fd00:db8::ff" "fd00:db9::" "fe80::1" "10.0.0.1""#,
    r#""north" 5 true null "10.0.0.1" "5" 5.5"#,
];
/// Operators that are wrong, or nearly so.
const ODD: &str = r#"{} [] [1] {"regex":"a"} {"prefix":1} {"prefix":["a"]} {"prefix":"a","suffix":"b"}
    {"prefix":{"suffix":"a"}} {"suffix":{"equals-ignore-case":1}} {"suffix":null} {"exactly":1}
    {"equals-ignore-case":["a"]} {"wildcard":"a**"} {"wildcard":"a\\b"} {"wildcard":"a\\"}
    {"wildcard":"*a*a*a*a*a*a*a*a*a*a*"} {"exists":1} {"exists":"true"} {"numeric":5} {"numeric":[]}
    {"numeric":[">"]} {"numeric":["!=",1]} {"numeric":[">","1"]} {"numeric":["<",5,">",1]}
    {"numeric":["=",1,"<",5]} {"numeric":[">",1,"<",5,"<",6]} {"numeric":[">",1e999]} {"cidr":5}
    {"cidr":"10.0.0.0"} {"cidr":"10.0.0.0/-1"} {"cidr":"10.0.0.0/x"} {"cidr":"10.0.0/8"}
    {"anything-but":[]} {"anything-but":{}} {"anything-but":true} {"anything-but":[null]}
    {"anything-but":[["a"]]} {"anything-but":{"exists":true}}
    {"anything-but":{"exactly":"a"}} {"anything-but":{"cidr":"10.0.0.0/8"}} 01 'a' nul
    {"anything-but":{"prefix":{"equals-ignore-case":"a"}}}"#;

pub(super) struct Case {
    pub(super) scope: Scope,
    pub(super) policy: Tree,
    /// Bodies, or objects with a member for each attribute.
    pub(super) messages: Vec<Tree>,
}

struct Generator {
    random: StdRng,
    names: Vec<&'static str>,
    values: Vec<&'static str>,
}

impl Case {
    pub(super) fn generate(seed: u64) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let family: Vec<_> = FAMILIES[random.random_range(0..FAMILIES.len())]
            .split(' ')
            .collect();
        let (scope, depth, names) = match random.random_range(0..3) {
            0 => (Scope::Attributes, 0, &NAMES[..7]),
            depth => (Scope::Body, depth, &NAMES[..]),
        };
        let count = if random.random_ratio(1, 30) { 7 } else { 3 };
        let mut generator = Generator {
            names: names.sample(&mut random, count).copied().collect(),
            values: family.sample(&mut random, 4).copied().collect(),
            random,
        };
        let is_too_deep = generator.one_in(50);
        let policy = generator.policy(depth + usize::from(is_too_deep), 2);
        let paths = policy.leaves("").into_iter().map(|(path, _)| path);
        let mut paths: Vec<_> = paths.filter(|path| !path.is_empty()).collect();
        paths.sort();
        paths.dedup();
        let paths: Vec<_> = paths.iter().map(String::as_str).collect();
        let messages = (0..MESSAGES).map(|_| match scope {
            Scope::Attributes => generator.attributes(&paths),
            Scope::Body => generator.body(&paths),
        });
        Self {
            scope,
            messages: messages.collect(),
            policy,
        }
    }
}

impl Generator {
    fn one_in(&mut self, count: u32) -> bool {
        self.random.random_ratio(1, count)
    }

    fn pick<T: Copy>(&mut self, all: &[T]) -> T {
        all[self.random.random_range(0..all.len())]
    }

    /// Returns one to `most` items, and seldom none.
    fn several<T>(&mut self, most: usize, mut item: impl FnMut(&mut Self) -> T) -> Vec<T> {
        let count = if self.one_in(150) {
            0
        } else {
            self.random.random_range(1..=most)
        };
        (0..count).map(|_| item(self)).collect()
    }

    fn name(&mut self) -> &'static str {
        self.names[self.random.random_range(0..self.names.len())]
    }

    fn value(&mut self) -> &'static str {
        self.values[self.random.random_range(0..self.values.len())]
    }

    fn policy(&mut self, depth: usize, ors: usize) -> Tree {
        let most = if self.names.len() > 3 && ors == 2 { 8 } else { 2 };
        Tree::Object(self.several(most, |this| {
            let mut name = this.name().to_owned();
            if this.one_in(8) {
                name = format!("{name}.{}", this.name());
            }
            match this.random.random_range(0..200) {
                0 => (name, Tree::Raw(this.value().to_owned())),
                1 => ("$or".to_owned(), this.conditions()),
                2..25 if ors > 0 => {
                    let count = this.pick(&[1, 2, 2, 2, 2, 2, 2, 2, 3, 3, 3, 3]);
                    let choices = (0..count).map(|_| this.policy(depth, ors - 1));
                    ("$or".to_owned(), Tree::List(choices.collect()))
                }
                100.. if depth > 0 => (name, this.policy(depth - 1, ors)),
                _ => (name, this.conditions()),
            }
        }))
    }

    fn conditions(&mut self) -> Tree {
        Tree::List(self.several(3, |this| Tree::Raw(this.condition())))
    }

    fn condition(&mut self) -> String {
        let (name, operand) = match self.random.random_range(0..60) {
            0 => return self.pick(&ODD.split_whitespace().collect::<Vec<_>>()).to_owned(),
            1 => ("exactly", Value::from(self.text()).to_string()),
            2..8 => ("exists", "false".to_owned()),
            8..12 => ("exists", "true".to_owned()),
            12..16 => ("anything-but", self.value().to_owned()),
            16..18 => (
                "anything-but",
                format!("[{}]", self.several(2, Self::value).join(",")),
            ),
            18..22 => {
                let name = self.pattern_name();
                let operand = if self.one_in(2) {
                    self.pattern(name)
                } else {
                    format!("[{},{}]", self.pattern(name), self.pattern(name))
                };
                ("anything-but", format!(r#"{{"{name}":{operand}}}"#))
            }
            22..42 => self.fitting_operator(),
            _ => return self.value().to_owned(),
        };
        format!(r#"{{"{name}":{operand}}}"#)
    }

    /// Returns an operator for the type of one of the values.
    fn fitting_operator(&mut self) -> (&'static str, String) {
        let (value, other) = (self.value(), self.value());
        let bits = self.pick(&[7, 8, 12, 23, 24, 25, 31, 32, 33, 64, 120, 127, 128]);
        let (above, below) = (self.pick(&[">", ">="]), self.pick(&["<", "<="]));
        match (value.parse::<f64>(), other.parse::<f64>()) {
            (Ok(low), Ok(high)) if low < high || self.one_in(30) => {
                ("numeric", format!(r#"["{above}",{value},"{below}",{other}]"#))
            }
            (Ok(_), _) => (
                "numeric",
                format!(r#"["{}",{value}]"#, self.pick(&["=", above, below])),
            ),
            _ if value.trim_matches('"').parse::<std::net::IpAddr>().is_ok() && !self.one_in(4) => {
                ("cidr", format!(r#""{}/{bits}""#, value.trim_matches('"')))
            }
            _ => match self.pattern_name() {
                name @ ("prefix" | "suffix") if self.one_in(3) => (
                    name,
                    format!(r#"{{"equals-ignore-case":{}}}"#, self.pattern(name)),
                ),
                name => (name, self.pattern(name)),
            },
        }
    }

    fn pattern_name(&mut self) -> &'static str {
        self.pick(&["prefix", "suffix", "equals-ignore-case", "wildcard"])
    }

    fn text(&mut self) -> String {
        let value = self.value();
        serde_json::from_str(value).unwrap_or_else(|_| value.to_owned())
    }

    fn pattern(&mut self, operator: &str) -> String {
        let text: Vec<_> = self.text().chars().collect();
        let cut = self.random.random_range(0..=text.len());
        let mut pattern = String::new();
        match operator {
            "prefix" => pattern.extend(&text[..cut]),
            "suffix" => pattern.extend(&text[cut..]),
            "wildcard" => {
                for character in text {
                    if self.one_in(3) && !pattern.ends_with('*') {
                        pattern.push('*');
                    } else if !(pattern.ends_with('*') && self.one_in(2)) {
                        pattern.extend(matches!(character, '*' | '\\').then_some('\\'));
                        pattern.push(character);
                    }
                }
            }
            _ => pattern.extend(text),
        }
        Value::from(pattern).to_string()
    }

    fn leaf(&mut self) -> Tree {
        let one = |this: &mut Self| Tree::Raw(this.value().to_owned());
        if self.one_in(5) {
            Tree::List(self.several(3, one))
        } else {
            one(self)
        }
    }

    fn attributes(&mut self, paths: &[&str]) -> Tree {
        let mut members = Vec::new();
        for path in paths {
            if !self.one_in(6) {
                members.push((path.trim_end_matches('.').to_owned(), self.leaf()));
            }
        }
        Tree::Object(members)
    }

    fn body(&mut self, paths: &[&str]) -> Tree {
        let object = self.object(paths);
        match self.random.random_range(0..200) {
            0 => Tree::List(vec![object]),
            1 => Tree::Raw(object.to_string().trim_end_matches('}').to_owned()),
            2 => self.leaf(),
            _ => object,
        }
    }

    /// Returns an object that has most of these paths. Each name in them ends with a dot.
    fn object(&mut self, paths: &[&str]) -> Tree {
        let mut members = Vec::new();
        let parts: Vec<_> = paths.iter().filter_map(|path| path.split_once('.')).collect();
        for alike in parts.chunk_by(|one, other| one.0 == other.0) {
            let (name, rests): (_, Vec<_>) = (alike[0].0, alike.iter().map(|(_, rest)| *rest).collect());
            for _ in 0..if self.one_in(7) {
                self.pick(&[0, 0, 0, 0, 0, 2])
            } else {
                1
            } {
                match self.nested(&rests) {
                    Tree::Object(inner) if self.one_in(6) => {
                        members.extend(
                            inner
                                .into_iter()
                                .map(|(own, value)| (format!("{name}.{own}"), value)),
                        );
                    }
                    value => members.push((name.to_owned(), value)),
                }
            }
        }
        if self.one_in(6) {
            let at = self.random.random_range(0..=members.len());
            let name = if self.one_in(5) { "$or" } else { self.name() };
            members.insert(at, (name.to_owned(), self.leaf()));
        }
        Tree::Object(members)
    }

    fn nested(&mut self, paths: &[&str]) -> Tree {
        let ends_here = self.pick(paths).is_empty();
        match self.random.random_range(0..40) {
            0 => self.leaf(),
            1 => self.object(paths),
            2..4 => Tree::List(self.several(2, |this| this.nested(paths))),
            _ if ends_here => self.leaf(),
            4..18 => Tree::List(self.several(3, |this| this.object(paths))),
            _ => self.object(paths),
        }
    }
}

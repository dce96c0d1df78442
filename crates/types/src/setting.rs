//! The settings of queues and topics. Each has one row, in [`queue`] or [`topic`].
//!
//! A row gives brokers the default and the allowed values, the command line its flag, the HTTP API
//! its field, and the console its explanation. Tests compare the pages and the OpenAPI file with
//! the rows.
//!
//! Every broker must decide a stored command alike. So the default and the allowed values of a
//! released row never change.

pub use self::kind::Kind;

/// Declares a table, and a constant for each name in it.
macro_rules! settings {
    ($($constant:ident = $name:literal {
        level: $level:literal, kind: $kind:expr, default: $default:literal,
        $(initial: $initial:literal,)?
        $(option: $option:expr,)?
        meaning: $meaning:literal,
    })+) => {
        $(#[doc = $meaning] pub const $constant: &str = $name;)+

        /// The names of all rows, in their order.
        pub const NAMES: &[&str] = &[$($constant),+];

        /// The table of these settings.
        pub const SETTINGS: Table = Table {
            rows: &[$(Setting {
                $(initial: $initial,)?
                $(option: Some($option),)?
                ..Setting::new($constant, $level, $kind, $default, $meaning)
            }),+],
        };
    };
}

mod kind;
pub mod queue;
pub mod topic;

/// One config of a queue or a topic.
#[derive(Debug, Clone, Copy)]
pub struct Setting {
    /// The config's name. It is Kafka's, if Kafka has the config.
    pub name: &'static str,
    /// The first feature level that has the config.
    pub level: u32,
    /// The allowed values.
    pub kind: Kind,
    /// The value in force if none is stored. An empty value means none.
    pub default: &'static str,
    /// The value of a new queue or topic. If it differs from `default`, the creation stores it.
    pub initial: &'static str,
    /// A shorter way to set a queue's config.
    pub option: Option<ShortOption>,
    /// An explanation for users, in whole sentences.
    pub meaning: &'static str,
}

/// The names of a setting in the HTTP API and on the command line.
#[derive(Debug, Clone, Copy)]
pub struct ShortOption {
    /// The field of an HTTP body.
    pub field: &'static str,
    /// The flag, without its dashes.
    pub flag: &'static str,
    /// The way in which the flag gets its value.
    pub form: FlagForm,
}

/// The way in which a flag gets its value.
#[derive(Debug, Clone, Copy)]
pub enum FlagForm {
    /// The value follows the flag. Help texts show this placeholder for it.
    Value(&'static str),
    /// The flag alone means true, and this opposite flag, with this help, means false.
    Switch(&'static str, &'static str),
}

/// All settings of queues, or all settings of topics.
#[derive(Debug, Clone, Copy)]
pub struct Table {
    /// One row for each setting.
    pub rows: &'static [Setting],
}

impl Setting {
    const fn new(
        name: &'static str,
        level: u32,
        kind: Kind,
        default: &'static str,
        meaning: &'static str,
    ) -> Self {
        Self {
            name,
            level,
            kind,
            default,
            initial: default,
            option: None,
            meaning,
        }
    }
}

impl Table {
    /// Returns the row of a config.
    pub fn get(self, name: &str) -> Option<&'static Setting> {
        self.rows.iter().find(|setting| setting.name == name)
    }

    /// Returns [`Setting::default`], or an empty value for an unknown name.
    pub fn default_of(self, name: &str) -> &'static str {
        self.get(name).map_or("", |setting| setting.default)
    }

    /// Returns [`Setting::initial`], or an empty value for an unknown name.
    pub fn initial_of(self, name: &str) -> &'static str {
        self.get(name).map_or("", |setting| setting.initial)
    }

    /// Returns the settings that have a short option, each with that option.
    pub fn options(self) -> impl Iterator<Item = (&'static Setting, ShortOption)> {
        self.rows
            .iter()
            .filter_map(|setting| Some((setting, setting.option?)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_default_is_an_allowed_value() {
        for setting in queue::SETTINGS.rows.iter().chain(topic::SETTINGS.rows) {
            for value in [setting.default, setting.initial] {
                assert_eq!(setting.kind.check(value), Ok(()), "{}", setting.name);
            }
        }
    }

    #[test]
    fn released_defaults_never_change() {
        let defaults = |table: Table| {
            let mut released: Vec<_> = table.rows.iter().filter(|setting| setting.level <= 4).collect();
            released.sort_by_key(|setting| setting.name);
            released
                .iter()
                .map(|setting| setting.default)
                .collect::<Vec<_>>()
                .join(",")
        };
        assert_eq!(
            defaults(queue::SETTINGS),
            "true,,latest,0,5,,,,read_committed,,,2000,0,30000,false,900000,0"
        );
        assert_eq!(
            defaults(topic::SETTINGS),
            "delete,producer,3600000,86400000,none,9223372036854775807,1048588,0,CreateTime,0.5,0,2,\
             -1,-1,false,none"
        );
        assert_eq!(topic::SETTINGS.initial_of(topic::RETENTION_MS), "604800000");
    }
}

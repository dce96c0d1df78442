//! The body that creates or changes a queue. Its short options come from the table of settings.

use std::collections::BTreeMap;
use std::fmt;

use serde::de::{Error as _, MapAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::{Value, from_value};
use tidelog_toolkit::queue::QueueOptions;
use tidelog_types::setting::Kind;
use tidelog_types::setting::queue::SETTINGS;

/// Only a creation has a name and topics.
#[derive(Deserialize)]
pub(in crate::api) struct QueueSettings {
    pub(super) name: Option<String>,
    pub(super) topics: Option<Vec<String>>,
    /// Null returns a config to its default.
    #[serde(default)]
    configs: BTreeMap<String, Value>,
    /// All other fields.
    #[serde(flatten, deserialize_with = "each_once")]
    short: BTreeMap<String, Value>,
}

/// Refuses a repeated field, of which a plain map would keep the last.
fn each_once<'de, D: Deserializer<'de>>(deserializer: D) -> Result<BTreeMap<String, Value>, D::Error> {
    struct Fields;
    impl<'de> Visitor<'de> for Fields {
        type Value = BTreeMap<String, Value>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("an object")
        }

        fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
            let mut fields = BTreeMap::new();
            while let Some((name, value)) = map.next_entry::<String, Value>()? {
                if fields.insert(name.clone(), value).is_some() {
                    return Err(A::Error::custom(format!("duplicate field `{name}`")));
                }
            }
            Ok(fields)
        }
    }
    deserializer.deserialize_map(Fields)
}

impl QueueSettings {
    /// Returns the options, and the configs that are to have their defaults.
    pub(super) fn into_options(self) -> Result<(QueueOptions, Vec<String>), String> {
        let (mut options, mut reset) = (QueueOptions::default(), Vec::new());
        for (field, value) in self.short {
            let known = SETTINGS.options().find(|(_, option)| option.field == field);
            let (setting, _) = known.ok_or_else(|| unknown_field(&field))?;
            let given = option_text(setting.kind, value)
                .map_err(|error| format!("invalid request body: field `{field}`: {error}"))?;
            options.short.extend(given.map(|given| (setting.name, given)));
        }
        for (name, value) in self.configs {
            if value.is_null() {
                reset.push(name);
            } else {
                options.configs.push((name, text(&value)));
            }
        }
        Ok((options, reset))
    }
}

/// Returns the text of a short option. Null and an empty list set nothing.
fn option_text(kind: Kind, value: Value) -> serde_json::Result<Option<String>> {
    Ok(match kind {
        _ if value.is_null() => None,
        Kind::List => {
            let items: Vec<String> = from_value(value)?;
            (!items.is_empty()).then(|| items.join(","))
        }
        Kind::Flag => Some(from_value::<bool>(value)?.to_string()),
        Kind::Number(..) => Some(from_value::<u64>(value)?.to_string()),
        Kind::Ratio => Some(from_value::<f64>(value)?.to_string()),
        Kind::Limit(..) => Some(text(&value)),
        Kind::Time(_)
        | Kind::TimeOrNone(_)
        | Kind::OneOf(_)
        | Kind::DeadLetterTopic
        | Kind::Start
        | Kind::Text => Some(from_value::<String>(value)?),
    })
}

fn text(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

fn unknown_field(field: &str) -> String {
    let known: Vec<_> = SETTINGS.options().map(|(_, option)| option.field).collect();
    format!(
        "invalid request body: unknown field `{field}`, expected one of `name`, `topics`, `{}`, `configs`",
        known.join("`, `")
    )
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Returns the values of the configs that a body sets, in the order of their names.
    fn values(body: Value) -> Result<String, String> {
        let (options, _) = from_value::<QueueSettings>(body).unwrap().into_options()?;
        Ok(options.to_configs()?.into_values().collect::<Vec<_>>().join(" "))
    }

    #[test]
    fn released_fields_set_their_configs() {
        let body = json!({
            "name": "q", "topics": ["t"], "dead_letters": "dead", "from": "beginning", "delay": "1s",
            "attempts": 3, "fair": "header:t", "headers": ["a=b"], "subjects": ["a.*", "b"], "ttl": "2s",
            "order": "key", "configs": {"share.partition.max.record.locks": 7}, "max_priority": 9,
            "lock": "3s", "hold": false, "max_backoff": "5s", "backoff": "4s",
        });
        assert_eq!(
            values(body).unwrap(),
            "dead earliest 1000 3 header:t a=b a.*,b 2000 key 7 9 3000 false 5000 4000"
        );
        let sparse = json!({"attempts": "unlimited", "lock": null, "subjects": []});
        assert_eq!(values(sparse).unwrap(), "-1");
    }

    #[test]
    fn unknown_or_mistyped_field_is_refused_by_name() {
        for field in ["locks", "lock", "hold", "subjects"] {
            let error = values(json!({ field: 5 })).unwrap_err();
            assert!(error.contains(&format!("field `{field}`")), "{error}");
        }
    }

    #[test]
    fn repeated_field_is_refused() {
        let body = serde_json::from_str::<QueueSettings>(r#"{"lock":"1s","lock":"2s"}"#);
        assert!(body.is_err_and(|error| error.to_string().contains("duplicate field `lock`")));
    }

    #[test]
    fn openapi_file_has_every_option_with_its_type() {
        let file: Value = serde_json::from_str(include_str!("../../../openapi.json")).unwrap();
        for (path, method, others) in [("/queues", "post", 3), ("/queues/{queue}", "patch", 1)] {
            let body = &file["paths"][path][method]["requestBody"]["content"]["application/json"];
            let fields = &body["schema"]["properties"];
            for (setting, option) in SETTINGS.options() {
                let expected = match setting.kind {
                    Kind::List => json!("array"),
                    Kind::Flag => json!("boolean"),
                    Kind::Number(..) => json!("integer"),
                    Kind::Ratio => json!("number"),
                    Kind::Limit(..) => json!(["integer", "string"]),
                    _ => json!("string"),
                };
                assert_eq!(
                    fields[option.field]["type"], expected,
                    "{method}: {}",
                    option.field
                );
            }
            assert_eq!(
                fields.as_object().unwrap().len(),
                SETTINGS.options().count() + others
            );
        }
    }
}

//! The handlers of `/config` and `/mode`.

use std::collections::BTreeMap;

use axum::body::Body;
use serde_json::value::RawValue;
use serde_json::{Value, json};
use tidelog_cluster::schemas::{SettingsEdit, Switches};
use tidelog_types::{SchemaMode, SchemaSettings, Subject};

use crate::errors::Error;
use crate::route::{Action, Setting};
use crate::schemas::Call;
use crate::{input, output};

const OVERRIDE: &str = "READONLY_OVERRIDE";

pub(crate) async fn serve(
    call: &Call<'_>,
    setting: Setting,
    action: Action,
    subject: Option<Subject>,
) -> Result<Body, Error> {
    let shown = match action {
        Action::Get => {
            get(
                call,
                setting,
                subject.as_ref(),
                call.query.flag("defaultToGlobal"),
            )
            .await?
        }
        Action::Set => set(call, setting, subject).await?,
        Action::Reset => {
            let old = get(call, setting, subject.as_ref(), true).await?;
            let edit = SettingsEdit {
                subject,
                resets_compatibility: setting == Setting::Config,
                resets_mode: setting == Setting::Mode,
                ..SettingsEdit::default()
            };
            call.calls.configure(edit, false).await?;
            old
        }
    };
    Ok(output::json(&shown))
}

async fn set(call: &Call<'_>, setting: Setting, subject: Option<Subject>) -> Result<Value, Error> {
    let (set, given) = parse(setting, call.body)?;
    // Some clients send false with every change, which must also work below feature level 5.
    let (_, old) = call.calls.switches(subject.as_ref());
    let normalize = given
        .normalize
        .filter(|is_on| *is_on || old.normalize == Some(true));
    let edit = SettingsEdit {
        subject,
        set,
        switches: Switches { normalize, ..given },
        ..SettingsEdit::default()
    };
    call.calls.configure(edit, call.query.flag("force")).await?;
    let words = ["compatibility", "compatibilityPolicy", "mode"]
        .into_iter()
        .zip(set.words());
    Ok(with_switches(
        words.filter(|(_, word)| !word.is_empty()).collect(),
        setting,
        given,
    ))
}

fn with_switches(mut shown: Value, setting: Setting, switches: Switches) -> Value {
    match (setting, switches.normalize) {
        (Setting::Config, Some(normalize)) => shown["normalize"] = normalize.into(),
        (Setting::Mode, _) if switches.overrides => shown["mode"] = OVERRIDE.into(),
        _ => {}
    }
    shown
}

async fn get(
    call: &Call<'_>,
    setting: Setting,
    subject: Option<&Subject>,
    inherits: bool,
) -> Result<Value, Error> {
    let (own, effective) = call.calls.settings(subject).await?;
    let (own_switches, switches) = call.calls.switches(subject);
    let (is_set, code, noun) = match setting {
        Setting::Config => (
            own.compatibility.is_some() || own.policy.is_some() || own_switches.normalize.is_some(),
            40408,
            "compatibility level",
        ),
        Setting::Mode => (own.mode.is_some(), 40409, "mode"),
    };
    if let Some(subject) = subject.filter(|_| !is_set && !inherits) {
        let text = format!(
            "subject {subject} has no {noun} of its own; add defaultToGlobal=true to get the one that holds"
        );
        return Err(Error::new(code, text));
    }
    let level = effective.compatibility.unwrap_or_default();
    let shown = match (setting, effective.policy) {
        (Setting::Mode, _) => json!({"mode": effective.mode.unwrap_or_default()}),
        (Setting::Config, None) => json!({"compatibilityLevel": level}),
        (Setting::Config, Some(policy)) => {
            json!({"compatibilityLevel": level, "compatibilityPolicy": policy})
        }
    };
    Ok(with_switches(shown, setting, switches))
}

fn parse(setting: Setting, body: &[u8]) -> Result<(SchemaSettings, Switches), Error> {
    let (code, opening, keys): (_, _, &[&str]) = match setting {
        Setting::Config => (
            42203,
            "Invalid compatibility level",
            &["compatibility", "compatibilityPolicy", "normalize"],
        ),
        Setting::Mode => (42204, "Invalid mode", &["mode"]),
    };
    let invalid = |cause: String| Error::new(code, format!("{opening}: {cause}"));
    let mut members: BTreeMap<String, Box<RawValue>> = input::json(body)?;
    let normalize = members.get("normalize").filter(|_| setting == Setting::Config);
    let normalize = normalize.and_then(|value| value.get().trim_matches('"').parse().ok());
    // Clients send the settings that they leave alone as null or false.
    members.retain(|_, value| !["null", "false", "\"\"", "{}"].contains(&value.get()));
    if let Some(other) = members.keys().find(|key| !keys.contains(&key.as_str())) {
        let other: String = other.chars().take(40).collect();
        return Err(invalid(format!(
            "the setting {other} is not supported; send only {}",
            keys.join(", ")
        )));
    }
    if normalize.is_none() && members.contains_key("normalize") {
        return Err(invalid("normalize must be true or false".to_owned()));
    } else if normalize.is_none() && members.is_empty() {
        return Err(invalid(format!(
            "the request sets nothing; send {}",
            keys.join(" or ")
        )));
    }
    let word = |key: &str| members.get(key).map_or("", |value| value.get().trim_matches('"'));
    let overrides = word("mode").eq_ignore_ascii_case(OVERRIDE);
    let mode = if overrides {
        SchemaMode::ReadOnly.name()
    } else {
        word("mode")
    };
    let set = SchemaSettings::from_words(word("compatibility"), word("compatibilityPolicy"), mode);
    Ok((
        set.map_err(|error| invalid(error.to_string()))?,
        Switches { normalize, overrides },
    ))
}

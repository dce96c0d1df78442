//! Lists the config keys and the error codes, from the sources that define them.

use std::path::Path;

use anyhow::Result;

use super::items::{self, Item, fields, items, text};
use super::{Lines, read};

pub(super) fn configs(sources: &Path) -> Result<Lines> {
    let mut sections = items::below(&sources.join("crates/broker-server/src/config"))?;
    sections.extend(items::parse(&read(
        &sources.join("crates/oidc/src/settings.rs"),
    )?)?);
    sections.retain(|item| item.word(0) == "struct");
    let mut lines = Lines::new();
    add_section("server ", "RawConfig", &sections, &mut lines);
    for owner in ["topic", "queue"] {
        let rows = rows(
            &sources.join(format!("crates/types/src/setting/{owner}.rs")),
            "settings",
        )?;
        lines.extend(
            rows.iter()
                .map(|row| format!("{owner} {}", row.word(2).trim_matches('"'))),
        );
    }
    let others = items::below(&sources.join("crates/cluster/src/configs"))?;
    for list in others.iter().filter(|item| item.word(1) == "FILE_CONFIGS") {
        let list = text(&list.head);
        let names = list.split('"').skip(1).step_by(2);
        lines.extend(names.map(|name| format!("topic {name}")));
    }
    Ok(lines)
}

/// Adds the keys of the struct `name`, if there is such a struct.
fn add_section(prefix: &str, name: &str, sections: &[Item], lines: &mut Lines) {
    let section = sections.iter().find(|item| item.word(1) == name);
    for field in fields(section.map_or_default(Item::contents)) {
        let option = |start: &str| {
            let mut options = field.attributes.iter().filter(|one| one.starts_with("serde("));
            options.find_map(|one| Some(one.split_once(start)?.1.split('"').next()?.to_owned()))
        };
        let key = option("rename=\"").unwrap_or_else(|| field.word(0));
        for key in option("alias=\"").into_iter().chain([key]) {
            lines.insert(format!("{prefix}{key}"));
            for word in &field.head[2..] {
                add_section(&format!("{prefix}{key}."), &word.to_string(), sections, lines);
            }
        }
    }
}

/// Returns the name and number of each error code.
pub(super) fn errors(sources: &Path) -> Result<Lines> {
    let line = |row: &Item| {
        let row = text(&row.head[2..]).replace('"', "");
        let mut cells = row.split(", ");
        let (number, name) = (cells.next()?, cells.next()?);
        Some(format!("{name} {number}"))
    };
    let rows = rows(&sources.join("crates/types/src/error_code.rs"), "error_codes")?;
    Ok(rows.iter().filter_map(line).collect())
}

/// Returns the rows that a file passes to the macro `table`.
fn rows(file: &Path, table: &str) -> Result<Vec<Item>> {
    let all = items::parse(&read(file)?)?;
    let calls = all.iter().filter(|item| item.word(0) == table);
    Ok(calls.flat_map(|call| items(call.contents())).collect())
}

//! Writes the XML of a Query response.

use crate::action::Service;
use crate::message::is_xml;
use crate::output::Part;

pub(crate) fn document(service: Service, root: &str, members: &[(&str, Part<'_>)]) -> Vec<u8> {
    let namespace = service.xml_namespace();
    let mut out = format!("<?xml version=\"1.0\" encoding=\"UTF-8\"?><{root} xmlns=\"{namespace}\">");
    for (name, part) in members {
        write(&mut out, name, part);
    }
    out.extend(["</", root, ">"]);
    out.into_bytes()
}

fn write(out: &mut String, name: &str, part: &Part<'_>) {
    match part {
        Part::Absent => {}
        Part::Text(text) => element(out, name, &|out| escape(out, text)),
        Part::Number(number) => element(out, name, &|out| out.push_str(&number.to_string())),
        Part::Flag(flag) => element(out, name, &|out| out.push_str(&flag.to_string())),
        Part::Struct(members) => element(out, name, &|out| {
            for (name, part) in members {
                write(out, name, part);
            }
        }),
        Part::List(name, items) => items.iter().for_each(|item| write(out, name, item)),
        Part::Map([name, key_name], entries) => {
            for (key, value) in entries {
                element(out, name, &|out| {
                    write(out, key_name, &Part::text(*key));
                    write(out, "Value", value);
                });
            }
        }
    }
}

fn element(out: &mut String, name: &str, content: &dyn Fn(&mut String)) {
    out.extend(["<", name, ">"]);
    content(out);
    out.extend(["</", name, ">"]);
}

fn escape(out: &mut String, text: &str) {
    for character in text.chars() {
        match character {
            '&' => out.push_str("&amp;"),
            '<' => out.push_str("&lt;"),
            '>' => out.push_str("&gt;"),
            // A parser turns a literal carriage return into a line feed.
            '\r' => out.push_str("&#xD;"),
            _ if is_xml(character) => out.push(character),
            // No escape can express it. An error may quote such a character.
            _ => out.push(char::REPLACEMENT_CHARACTER),
        }
    }
}

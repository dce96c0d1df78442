//! Serves the page. Its files are part of the program, and their addresses hold a checksum, so that
//! a browser may keep them for good.

use std::borrow::Cow;
use std::hash::{DefaultHasher, Hash, Hasher};

use axum::Router;
use axum::http::{StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;

/// The page may run only its own scripts, and they cannot turn text into markup.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
                      base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
                      require-trusted-types-for 'script'; trusted-types 'none'";

macro_rules! files {
    ($($name:literal)*) => { &[$(($name, include_str!(concat!("../page/", $name)))),*] };
}

const FILES: &[(&str, &str)] = files! {
    "index.html" "icon.svg" "style.css"
    "api.js" "app.js" "chart.js" "dom.js" "json.js" "table.js" "text.js"
    "overview.js" "topics.js" "topic.js" "records.js" "record.js"
    "publish.js" "groups.js" "group.js" "brokers.js" "login.js"
};

pub(crate) fn routes() -> Router {
    Router::new()
        .route("/ui/", get(async || index()))
        .route("/ui/{version}/{file}", get(async |uri: Uri| file(&uri)))
}

/// A debug build reads the file anew, so that a change needs only a reload.
fn text(name: &str) -> Option<Cow<'static, str>> {
    let (_, embedded) = FILES.iter().find(|(known, _)| *known == name)?;
    #[cfg(debug_assertions)]
    if let Ok(text) = std::fs::read_to_string(format!("{}/page/{name}", env!("CARGO_MANIFEST_DIR"))) {
        return Some(text.into());
    }
    Some((*embedded).into())
}

fn index() -> Response {
    let mut hasher = DefaultHasher::new();
    for (name, _) in FILES {
        text(name).hash(&mut hasher);
    }
    let page = text("index.html")
        .unwrap_or_default()
        .replace("VERSION", &format!("{:016x}", hasher.finish()));
    let headers = [
        (header::CONTENT_TYPE, "text/html; charset=utf-8"),
        (header::CONTENT_SECURITY_POLICY, POLICY),
    ];
    (headers, page).into_response()
}

fn file(uri: &Uri) -> Response {
    let name = uri.path().rsplit('/').next().unwrap_or_default();
    let kind = match name.rsplit('.').next() {
        Some("js") => Some("text/javascript; charset=utf-8"),
        Some("css") => Some("text/css; charset=utf-8"),
        Some("svg") => Some("image/svg+xml"),
        _ => None,
    };
    match kind.zip(text(name)) {
        Some((kind, text)) => (
            [
                (header::CONTENT_TYPE, kind),
                (header::CACHE_CONTROL, "max-age=31536000, immutable"),
            ],
            text,
        )
            .into_response(),
        None => (StatusCode::NOT_FOUND, "the console has no such file\n").into_response(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Ways to turn text into markup or code, and addresses of other hosts.
    const FORBIDDEN: [&str; 9] = [
        "innerHTML",
        "outerHTML",
        "insertAdjacentHTML",
        "document.write",
        "DOMParser",
        "eval(",
        "new Function",
        "https://",
        "http://",
    ];

    #[test]
    fn page_is_small_and_makes_no_markup_from_text() {
        let bytes = |ending| {
            FILES
                .iter()
                .filter(|(name, _)| name.ends_with(ending))
                .map(|(_, text)| text.len())
                .sum::<usize>()
        };
        assert!(
            bytes(".js") <= 64_000 && bytes("") <= 90_000,
            "{} bytes of JavaScript",
            bytes(".js")
        );
        for (name, text) in FILES {
            let text = text.replace("http://www.w3.org/2000/svg", "");
            assert_eq!(FORBIDDEN.iter().find(|word| text.contains(*word)), None, "{name}");
        }
    }

    #[test]
    fn every_file_of_the_page_is_served() {
        for entry in std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/page")).unwrap() {
            let name = entry.unwrap().file_name();
            assert!(text(name.to_str().unwrap()).is_some(), "{name:?}");
        }
    }
}

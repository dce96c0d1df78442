//! Feeds arbitrary requests to the parser of signatures.

use super::{Claim, Head};

/// Reads `METHOD PATH`, lines of `name:value`, an empty line and the body, and passes them on.
pub(crate) fn with_request<T>(text: &str, act: impl FnOnce(&Head<'_>, &[u8]) -> T) -> T {
    let (head, body) = text.split_once("\n\n").unwrap_or((text, ""));
    let mut lines = head.lines();
    let (method, path) = lines
        .next()
        .and_then(|line| line.split_once(' '))
        .unwrap_or_default();
    let headers = lines.filter_map(|line| line.split_once(':'));
    let headers: Vec<_> = headers.map(|(name, value)| (name, value.as_bytes())).collect();
    let head = Head {
        method,
        path,
        has_query: path.contains('?'),
        headers: &headers,
    };
    act(&head, body.as_bytes())
}

/// No input may panic, or pass as signed by a secret that no fixture has used.
pub(crate) fn target(data: &[u8]) {
    with_request(&String::from_utf8_lossy(data), |head, body| {
        let Ok(claim) = Claim::of(head) else {
            return;
        };
        for now_ms in [i64::MIN, 0, i64::MAX] {
            let _ = claim.check_time(now_ms).map_err(|error| error.to_string());
        }
        assert!(claim.verify(b"another secret", body).is_err());
    });
}

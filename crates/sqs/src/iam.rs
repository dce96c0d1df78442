//! The access policies of queues and topics. They are stored for the tools that set them, and only
//! ACL rules give rights.

use serde_json::Value as Json;

/// Maximum length of a policy without its spaces, in bytes. Matches AWS's limit for a queue.
const MAX_BYTES: usize = 8 * 1024;

/// Returns a policy without spaces, and with its members in order. The error is advice.
pub(crate) fn canonical(text: &str) -> Result<String, String> {
    let too_long = || format!("shorten it to {MAX_BYTES} bytes");
    if text.len() > 4 * MAX_BYTES {
        return Err(too_long());
    }
    let mut policy: Json = serde_json::from_str(text).unwrap_or_default();
    policy.sort_all_objects();
    let statements = match policy.get("Statement") {
        Some(Json::Array(all)) => all,
        Some(one) => std::slice::from_ref(one),
        None => return Err("use a JSON object with a Statement".to_owned()),
    };
    if !statements.iter().all(|statement| statement["Effect"] == "Allow") {
        return Err(
            "use only the Effect Allow, because this server does not evaluate IAM policies, so a Deny \
                    would protect nothing; deny with `tidelog acl add`"
                .to_owned(),
        );
    }
    Some(policy.to_string())
        .filter(|text| text.len() <= MAX_BYTES)
        .ok_or_else(too_long)
}

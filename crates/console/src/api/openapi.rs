//! Serves the API's description, which is written by hand. Tests compare it with the routes here,
//! and with real responses in `tests/tests/cluster/console/`.

use axum::http::header;
use axum::response::IntoResponse;

const FILE: &str = include_str!("../../openapi.json");

pub(super) async fn file() -> impl IntoResponse {
    ([(header::CONTENT_TYPE, "application/json")], FILE)
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};
    use std::sync::Arc;

    use axum::body::Body;
    use axum::extract::Request;
    use serde_json::Value;
    use tidelog_client::Client;
    use tower_service::Service;

    use super::*;
    use crate::api::{calls, records};
    use crate::state::Console;
    use crate::{Audience, Logins, Settings};

    #[tokio::test]
    async fn file_has_exactly_the_routes_and_their_methods() {
        let console = Arc::new(Console::new(Settings {
            client: Client::builder([""]),
            logins: Logins::Fixed,
            broker: None,
            audience: Audience::ThisHost,
            is_read_only: false,
            allowed_hosts: Vec::new(),
        }));
        let mut routed = BTreeMap::new();
        for (path, methods) in calls() {
            // No route takes this method, so the refusal lists the others.
            let request = Request::trace("/").body(Body::empty()).unwrap();
            let refusal = methods
                .with_state(Arc::clone(&console))
                .call(request)
                .await
                .unwrap();
            let allowed = refusal.headers()[header::ALLOW].to_str().unwrap().to_lowercase();
            let allowed = allowed.split(',').filter(|method| *method != "head");
            routed.insert(path, allowed.map(str::to_owned).collect::<BTreeSet<_>>());
        }
        let file: Value = serde_json::from_str(FILE).unwrap();
        let described = file["paths"].as_object().unwrap().iter().map(|(path, item)| {
            let methods = item
                .as_object()
                .unwrap()
                .keys()
                .filter(|key| *key != "parameters");
            (path.as_str(), methods.cloned().collect())
        });
        assert_eq!(routed, described.collect());

        let parameters = file["paths"]["/topics/{topic}/records"]["get"]["parameters"].as_array();
        let names = parameters
            .unwrap()
            .iter()
            .map(|one| one["name"].as_str().unwrap());
        assert_eq!(names.collect::<BTreeSet<_>>(), records::PARAMETERS.into());
    }
}

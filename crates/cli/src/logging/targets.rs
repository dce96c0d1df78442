//! Keeps log filters working that name a module of the broker by its path in earlier releases.

/// The earlier path of each module, and its path today.
const MOVED: [(&str, &str); 10] = [
    ("tidelog_broker::grpc", "tidelog_broker_grpc"),
    ("tidelog_broker::kafka", "tidelog_broker_kafka"),
    ("tidelog_broker::net", "tidelog_broker_net"),
    ("tidelog_broker::header_login", "tidelog_broker_net::header_login"),
    ("tidelog_broker::config", "tidelog_broker_server::config"),
    ("tidelog_broker::http", "tidelog_broker_server::http"),
    ("tidelog_broker::open_files", "tidelog_broker_server::open_files"),
    (
        "tidelog_broker::service::authorizer",
        "tidelog_broker::service::access::authorizer",
    ),
    (
        "tidelog_broker::service::init_producer",
        "tidelog_broker::service::log::init_producer",
    ),
    ("tidelog_broker::server", "tidelog_broker_server::server"),
];

/// Rewrites one directive of a filter, such as `tidelog_broker::kafka=debug`, to today's target.
pub(super) fn current(directive: &str) -> String {
    let moved = MOVED.iter().find_map(|(earlier, today)| {
        let rest = directive.strip_prefix(earlier)?;
        Some(format!("{today}{rest}"))
    });
    moved.unwrap_or_else(|| directive.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_moved_modules_are_rewritten() {
        assert_eq!(
            current("tidelog_broker::kafka::fetch=debug"),
            "tidelog_broker_kafka::fetch=debug"
        );
        for kept in ["info", "tidelog_broker=debug", "tidelog_broker::audit=info"] {
            assert_eq!(current(kept), kept);
        }
    }
}

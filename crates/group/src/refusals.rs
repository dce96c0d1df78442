//! Errors for a group coordinator that cannot serve requests.

use tidelog_coordinator::NotServed;
use tidelog_types::advice::Explanation;
use tidelog_types::{ErrorCode, Refusal};

/// Converts the reason why a request was not served into a client error. If the coordinator has
/// moved, the error code makes the client look it up again. If the condition is transient, the code
/// is retriable.
pub(crate) fn refusal(why: NotServed) -> Refusal {
    let (code, message) = match why {
        NotServed::NotHere => (
            ErrorCode::NotCoordinator,
            Explanation::new(
                "this broker is not the group's coordinator",
                "look up the coordinator and retry there",
            ),
        ),
        NotServed::Loading => (
            ErrorCode::CoordinatorLoadInProgress,
            Explanation::new("the group coordinator is loading its state", "retry shortly"),
        ),
        NotServed::TooLarge(why) => (
            ErrorCode::InvalidRequest,
            why.context("cannot write the group's update to __consumer_offsets"),
        ),
        NotServed::Log(error) => return log_refused(error),
    };
    Refusal::explained(code, message)
}

fn log_refused(error: Refusal) -> Refusal {
    let code = match error.code {
        ErrorCode::NotLeaderOrFollower
        | ErrorCode::FencedLeaderEpoch
        | ErrorCode::UnknownLeaderEpoch
        | ErrorCode::UnknownTopicOrPartition => ErrorCode::NotCoordinator,
        ErrorCode::DiskFull => ErrorCode::DiskFull,
        ErrorCode::InvalidRequest => ErrorCode::InvalidRequest,
        _ => ErrorCode::CoordinatorNotAvailable,
    };
    let refusal = match code {
        ErrorCode::NotCoordinator => {
            let text = "this broker is no longer the group's coordinator, so the change may or may not have \
                        been saved";
            Refusal::new(code, text)
                .with_advice("look up the coordinator and retry there")
                .with_unknown_outcome()
        }
        ErrorCode::InvalidRequest => {
            let why = error
                .explanation()
                .context("the group coordinator cannot write to __consumer_offsets");
            // The log's advice is for the writer, which is the coordinator.
            Refusal::explained(code, why).with_advice("report this to the cluster's operator")
        }
        _ => error.as_cause_of(code, "the group coordinator cannot access __consumer_offsets"),
    };
    refusal.with_leader(error.leader)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn log_error(code: ErrorCode) -> Refusal {
        Refusal::new(code, "the log says so")
    }

    #[test]
    fn log_errors_map_to_coordinator_errors() {
        let mapped = |code| refusal(NotServed::Log(log_error(code)));
        for code in [
            ErrorCode::NotLeaderOrFollower,
            ErrorCode::FencedLeaderEpoch,
            ErrorCode::UnknownLeaderEpoch,
            ErrorCode::UnknownTopicOrPartition,
        ] {
            assert_eq!(mapped(code).code, ErrorCode::NotCoordinator, "{code}");
        }
        assert_eq!(
            mapped(ErrorCode::NotEnoughReplicas).code,
            ErrorCode::CoordinatorNotAvailable
        );
        assert_eq!(mapped(ErrorCode::DiskFull).code, ErrorCode::DiskFull);
        assert_eq!(mapped(ErrorCode::InvalidRequest).code, ErrorCode::InvalidRequest);
        for error in [
            mapped(ErrorCode::DiskFull),
            refusal(NotServed::NotHere),
            refusal(NotServed::Loading),
        ] {
            assert!(error.code.is_retriable(), "{error}");
        }
        assert!(mapped(ErrorCode::DiskFull).message.contains("the log says so"));
    }

    #[test]
    fn log_error_keeps_name_with_semicolon() {
        let bare = |code| Refusal::new(code, "group a; b is large");
        for (error, advice) in [
            (
                bare(ErrorCode::InvalidRequest).with_advice("wait"),
                "report this to the cluster's operator",
            ),
            (bare(ErrorCode::DiskFull).with_advice("wait"), "wait"),
            (bare(ErrorCode::DiskFull), "retry"),
        ] {
            let message = log_refused(error).message;
            assert!(
                message.ends_with(&format!(": group a; b is large; {advice}")),
                "{message}"
            );
        }
    }
}

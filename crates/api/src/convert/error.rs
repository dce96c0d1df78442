//! Conversions for `v1::Error`, which carries partition-level errors.

use tidelog_types::advice::Explanation;
use tidelog_types::{BrokerId, ErrorCode, LeaderEpoch, Offset, Refusal};

use crate::{older_brokers, v1};

impl From<Refusal> for v1::Error {
    fn from(error: Refusal) -> Self {
        Self {
            code: error.code.number(),
            message: error.message,
            // The address depends on the listener that received the request, so the responding
            // service fills it in.
            leader: error.leader.map(|(broker, epoch)| v1::Leader {
                broker_id: broker.get(),
                leader_epoch: epoch.0,
                address: String::new(),
            }),
            records: error.records,
            end_offset: error.end_offset.map(|end| end.0),
            advice: Some(error.advice.into()),
            outcome_unknown: error.is_outcome_unknown,
            retriable: Some(error.code.is_retriable()),
        }
    }
}

impl From<v1::Error> for Refusal {
    fn from(error: v1::Error) -> Self {
        let leader = error
            .leader
            .and_then(|leader| Some((BrokerId::new(leader.broker_id)?, LeaderEpoch(leader.leader_epoch))));
        // A newer broker may send codes that this build does not know. The message still reaches
        // the user.
        let code = ErrorCode::from_number(error.code).unwrap_or(ErrorCode::UnknownServerError);
        let (message, is_outcome_unknown) = match error.advice {
            Some(advice) => (
                Explanation::from_whole(error.message, &advice),
                error.outcome_unknown,
            ),
            None => (
                older_brokers::explanation(&error.message),
                older_brokers::warns_of_unknown_outcome(&error.message),
            ),
        };
        Self {
            is_outcome_unknown,
            leader,
            records: error.records,
            end_offset: error.end_offset.map(Offset),
            ..Self::explained(code, message)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refusal(text: &str) -> Refusal {
        Refusal::new(ErrorCode::UnknownMemberId, text)
    }

    #[test]
    fn enum_of_the_api_has_exactly_the_error_codes() {
        let theirs = (-1..2000).filter(|number| *number != 0).filter_map(|number| {
            let name = v1::ErrorCode::try_from(number).ok()?.as_str_name();
            Some((number, name.to_owned()))
        });
        let ours = ErrorCode::ALL.iter();
        let ours = ours.map(|code| (code.number(), format!("ERROR_CODE_{code}")));
        assert_eq!(Vec::from_iter(theirs), Vec::from_iter(ours));
    }

    #[test]
    fn error_says_whether_it_is_retriable() {
        let sent = |code| v1::Error::from(Refusal::new(code, "no")).retriable;
        assert_eq!(sent(ErrorCode::NotCoordinator), Some(true));
        assert_eq!(sent(ErrorCode::UnknownMemberId), Some(false));
    }

    #[test]
    fn advice_and_unknown_outcome_travel_as_values() {
        for sent in [
            refusal("group a; b has no member m"),
            refusal("group a; b has no member m").with_advice("wait; rejoin"),
            refusal("group may or may not has no member m"),
            refusal("the outcome is open").with_unknown_outcome(),
        ] {
            assert_eq!(Refusal::from(v1::Error::from(sent.clone())), sent);
        }
    }

    #[test]
    fn older_brokers_errors_are_read_from_their_words() {
        for sent in [
            refusal("group a; b has no member m").with_advice("rejoin the group"),
            refusal("queue \"a; b\" does not exist"),
            refusal("the records may or may not have been written").with_unknown_outcome(),
        ] {
            let older = v1::Error {
                advice: None,
                outcome_unknown: false,
                ..v1::Error::from(sent.clone())
            };
            assert_eq!(Refusal::from(older), sent);
        }
    }
}

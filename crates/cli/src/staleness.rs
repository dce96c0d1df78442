//! Detects responses from a broker whose metadata may be out of date.

use tidelog_client::admin::v1::BrokerStanding;
pub(crate) use tidelog_toolkit::verdict::stale;

use crate::exit::{Exit, Failure};

/// Returns an error if the responding broker's metadata may be out of date. Commands call this
/// after printing the response.
pub(crate) fn refuse_stale(answered_by: Option<&BrokerStanding>) -> Result<(), Failure> {
    let Some(why) = stale(answered_by) else {
        return Ok(());
    };
    let text = format!(
        "the output may be out of date: {why}; check that a majority of the brokers in cluster.voters are \
         running and can reach each other"
    );
    Err(Failure::new(Exit::Unhealthy, text))
}

#[cfg(test)]
pub(crate) mod tests {
    use std::time::Duration;

    use super::*;

    pub(crate) fn standing(stale: bool, since: Option<Duration>) -> BrokerStanding {
        BrokerStanding {
            broker_id: 3,
            contact_ms_ago: since.map(|since| since.as_millis() as u64),
            stale,
            unready_reasons: Vec::new(),
        }
    }

    #[test]
    fn stale_broker_is_named_with_its_reasons() {
        assert_eq!(stale(None), None, "an older broker does not tell");
        assert_eq!(stale(Some(&standing(false, Some(Duration::ZERO)))), None);
        let cut_off = stale(Some(&standing(true, Some(Duration::from_secs(12))))).unwrap();
        assert_eq!(
            cut_off,
            "the responding broker 3 has had no contact with a metadata leader for 12 s"
        );
        let starting = BrokerStanding {
            unready_reasons: vec!["the cluster has not formed: waiting for broker 2".to_owned()],
            ..standing(true, None)
        };
        let told = refuse_stale(Some(&starting)).unwrap_err();
        assert_eq!(told.exit, Exit::Unhealthy);
        assert!(told.message.contains("waiting for broker 2"), "{told}");
    }
}

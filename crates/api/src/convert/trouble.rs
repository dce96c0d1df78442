//! Conversions for a broker's troubles.

use tidelog_types::advice::{Explanation, HasAdvice};
use tidelog_types::{Trouble, TroubleKind};

use crate::{older_brokers, v1};

impl From<Trouble> for v1::Trouble {
    fn from(trouble: Trouble) -> Self {
        let kind = match trouble.kind {
            TroubleKind::DiskFull => v1::TroubleKind::DiskFull,
            TroubleKind::DamagedData => v1::TroubleKind::DamagedData,
            TroubleKind::MessageIdsFull => v1::TroubleKind::MessageIdsFull,
            TroubleKind::SignOnFails => v1::TroubleKind::SignOnFails,
            TroubleKind::SignOnUnsafe => v1::TroubleKind::SignOnUnsafe,
            TroubleKind::RecordsLost => v1::TroubleKind::RecordsLost,
            TroubleKind::QuotaReached => v1::TroubleKind::QuotaReached,
            TroubleKind::NoClusterTime => v1::TroubleKind::NoClusterTime,
            TroubleKind::MirrorBehind => v1::TroubleKind::MirrorBehind,
            TroubleKind::ClockWrong => v1::TroubleKind::ClockWrong,
            TroubleKind::LoginOptional => v1::TroubleKind::LoginOptional,
            TroubleKind::DeletedTopicAtRisk => v1::TroubleKind::DeletedTopicAtRisk,
            TroubleKind::ProducersFull => v1::TroubleKind::ProducersFull,
            TroubleKind::RetentionRests => v1::TroubleKind::RetentionRests,
            TroubleKind::Unknown => v1::TroubleKind::Unspecified,
        };
        Self {
            kind: kind.into(),
            advice: trouble.message.advice().to_owned(),
            message: trouble.message.into(),
        }
    }
}

impl From<&v1::Trouble> for Trouble {
    fn from(trouble: &v1::Trouble) -> Self {
        let kind = match trouble.kind() {
            v1::TroubleKind::DiskFull => TroubleKind::DiskFull,
            v1::TroubleKind::DamagedData => TroubleKind::DamagedData,
            v1::TroubleKind::MessageIdsFull => TroubleKind::MessageIdsFull,
            v1::TroubleKind::SignOnFails => TroubleKind::SignOnFails,
            v1::TroubleKind::LoginOptional => TroubleKind::LoginOptional,
            v1::TroubleKind::DeletedTopicAtRisk => TroubleKind::DeletedTopicAtRisk,
            v1::TroubleKind::ProducersFull => TroubleKind::ProducersFull,
            v1::TroubleKind::RetentionRests => TroubleKind::RetentionRests,
            v1::TroubleKind::SignOnUnsafe => TroubleKind::SignOnUnsafe,
            v1::TroubleKind::RecordsLost => TroubleKind::RecordsLost,
            v1::TroubleKind::QuotaReached => TroubleKind::QuotaReached,
            v1::TroubleKind::NoClusterTime => TroubleKind::NoClusterTime,
            v1::TroubleKind::MirrorBehind => TroubleKind::MirrorBehind,
            v1::TroubleKind::ClockWrong => TroubleKind::ClockWrong,
            v1::TroubleKind::Unspecified => TroubleKind::Unknown,
        };
        let message = Explanation::from_whole(trouble.message.clone(), &trouble.advice);
        Self { kind, message }
    }
}

impl v1::DescribeBrokerResponse {
    /// Returns the troubles with their kinds, whichever version the broker runs.
    pub fn to_troubles(&self) -> Vec<Trouble> {
        if self.trouble_details.is_empty() {
            self.troubles
                .iter()
                .map(|text| older_brokers::trouble(text))
                .collect()
        } else {
            self.trouble_details.iter().map(Trouble::from).collect()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KINDS: [TroubleKind; 15] = [
        TroubleKind::DiskFull,
        TroubleKind::DamagedData,
        TroubleKind::MessageIdsFull,
        TroubleKind::SignOnFails,
        TroubleKind::SignOnUnsafe,
        TroubleKind::RecordsLost,
        TroubleKind::QuotaReached,
        TroubleKind::NoClusterTime,
        TroubleKind::ClockWrong,
        TroubleKind::MirrorBehind,
        TroubleKind::LoginOptional,
        TroubleKind::ProducersFull,
        TroubleKind::RetentionRests,
        TroubleKind::DeletedTopicAtRisk,
        TroubleKind::Unknown,
    ];

    #[test]
    fn trouble_keeps_its_kind_whatever_its_words() {
        let sent = KINDS.map(|kind| Trouble {
            kind,
            message: Explanation::new("damaged data in a; b", "wait"),
        });
        let mut response = v1::DescribeBrokerResponse {
            trouble_details: sent.iter().cloned().map(v1::Trouble::from).collect(),
            ..Default::default()
        };
        assert_eq!(response.to_troubles(), sent);
        response.trouble_details[0].kind = 99;
        assert_eq!(response.to_troubles()[0].kind, TroubleKind::Unknown);
    }

    #[test]
    fn older_brokers_troubles_are_known_by_their_words() {
        let texts = [
            "free disk space is below broker.reserve: produce requests are rejected",
            "damaged data in orders-0 at offset 7",
            "no room for message ids (9 of 9 are taken)",
            "the fan has stopped",
        ];
        let response = v1::DescribeBrokerResponse {
            troubles: texts.map(str::to_owned).into(),
            ..Default::default()
        };
        let kinds: Vec<_> = response.to_troubles().iter().map(|one| one.kind).collect();
        let older = [
            TroubleKind::DiskFull,
            TroubleKind::DamagedData,
            TroubleKind::MessageIdsFull,
            TroubleKind::Unknown,
        ];
        assert_eq!(kinds, older);
    }
}

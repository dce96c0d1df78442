//! The running moves, as one login may see them.

use tidelog_client::{Admin, Result};
use tidelog_toolkit::moves::{Survey, Transfer};

/// A survey of the moving partitions.
pub(crate) struct Moves {
    pub(crate) survey: Survey,
    /// Sorted by topic and partition.
    pub(crate) transfers: Vec<Transfer>,
}

impl Moves {
    /// The `previous` survey shows which copies do not keep up.
    pub(crate) async fn fetch(admin: &Admin, previous: Option<&Self>) -> Result<Self> {
        let survey = Survey::take(admin, true).await?;
        let transfers = survey.transfers(previous.map(|previous| &previous.survey));
        Ok(Self { survey, transfers })
    }
}

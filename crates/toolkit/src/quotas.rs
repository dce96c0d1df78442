//! Changes all parts of a quota at once.

use crate::admin::{AdminExt as _, QuotaRate};
use tidelog_client::admin::v1::AlterSecurityResponse;
use tidelog_client::{Admin, Result};

/// Sets or removes these rates, and the limit of stored bytes if `stored` is given. Removing a
/// limit that is not set also works below its feature level.
pub async fn alter(
    admin: &Admin,
    user: &str,
    rates: &[(QuotaRate, Option<u64>)],
    stored: Option<&Option<u64>>,
) -> Result<AlterSecurityResponse> {
    if let Some(&bytes) = stored
        && (bytes.is_some() || rates.is_empty() || limits_storage(admin, user).await?)
    {
        let receipt = admin.tools().set_storage_quota(user, bytes).await?;
        if rates.is_empty() {
            return Ok(receipt);
        }
    }
    admin.tools().set_quota(user, rates).await
}

async fn limits_storage(admin: &Admin, user: &str) -> Result<bool> {
    let all = admin.tools().list_quotas().await?;
    Ok(all
        .iter()
        .any(|quota| quota.user == user && quota.stored_bytes.is_some()))
}

//! Follows the schema registry of a mirror's source.

use std::cell::Cell;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use reqwest::{Client, Url};
use serde::de::IgnoredAny;
use sha2::{Digest as _, Sha256};
use tidelog_client::Admin;
use tidelog_client::admin::v1::NewSchema;
use tidelog_client::admin::{SchemaFormat, v1};
use tidelog_toolkit::admin::AdminExt as _;
use tidelog_types::schema::RECOVERY_ID_JUMP;

use super::entries::{Entries, PAGE_SIZE};
use super::transfer::{all_versions, store};

const TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum size of all pages of one list, in bytes.
const MAX_LIST_BYTES: usize = 256 * 1024 * 1024;

pub(crate) struct Registry {
    url: Url,
    client: Client,
    /// The digest of the lists that were last imported.
    imported: Cell<Option<[u8; 32]>>,
}

impl Registry {
    pub(crate) fn new(mut url: Url) -> Result<Self> {
        #[expect(
            deprecated,
            reason = "ring has no post-quantum key exchange; see docs/internals/decisions.md"
        )]
        let _ = rustls::crypto::ring::default_provider().install_default();
        url.set_path(&format!("{}/schemas", url.path().trim_end_matches('/')));
        Ok(Self {
            url,
            client: Client::builder().timeout(TIMEOUT).build()?,
            imported: Cell::new(None),
        })
    }

    /// Imports the versions that are new or have been deleted.
    pub(crate) async fn copy_to(&self, admin: &Admin) -> Result<()> {
        // A version that is registered between the two lists fails this attempt, and no later one.
        let (all, live) = (self.pages(true).await?, self.pages(false).await?);
        let digest = Some(
            Sha256::new()
                .chain_update(&all)
                .chain_update(&live)
                .finalize()
                .into(),
        );
        if self.imported.get() != digest {
            let (mut entries, mut alive) = (Entries::default(), Entries::default());
            entries.add(&all)?;
            alive.add(&live)?;
            entries.keep_live(&alive)?;
            store(admin, entries).await?;
            self.imported.set(digest);
        }
        Ok(())
    }

    async fn pages(&self, with_deleted: bool) -> Result<String> {
        let (mut all, mut offset) = (Vec::new(), 0);
        loop {
            let (mut url, start) = (self.url.clone(), all.len());
            url.set_query(Some(&format!(
                "deleted={with_deleted}&offset={offset}&limit={PAGE_SIZE}"
            )));
            let response = self
                .client
                .get(url)
                .send()
                .await
                .and_then(reqwest::Response::error_for_status);
            let mut response = response
                .map_err(reqwest::Error::without_url)
                .context("the registry does not list them")?;
            while let Some(chunk) = response.chunk().await? {
                ensure!(
                    all.len() + chunk.len() <= MAX_LIST_BYTES,
                    "the registry lists more than 256 MiB"
                );
                all.extend_from_slice(&chunk);
            }
            let page: Vec<IgnoredAny> =
                serde_json::from_slice(&all[start..]).context("the registry's list is not valid")?;
            offset += page.len();
            if page.len() != PAGE_SIZE {
                return Ok(String::from_utf8(all)?);
            }
        }
    }
}

/// Leaves a million ids unused, which a lost source may have given out. A deleted version holds
/// the last of them.
pub(crate) async fn skip_ids(admin: &Admin) -> Result<()> {
    let Some(highest) = all_versions(admin).await?.iter().map(|one| one.schema().id).max() else {
        return Ok(());
    };
    let id = highest.saturating_add(RECOVERY_ID_JUMP);
    let text = format!(r#"{{"type":"fixed","name":"Gap{id}","size":1}}"#);
    let schema = NewSchema::new(format!("tidelog-unused-ids-{id}"), SchemaFormat::Avro, text);
    let request = v1::ImportSchemaRequest {
        schema: Some(schema),
        id,
        version: 1,
        deleted: true,
        ..Default::default()
    };
    Ok(admin.tools().import_schema(request).await.map(drop)?)
}

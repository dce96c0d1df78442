//! A cache of schemas that are ready for use. It checks no rights, so a caller names only a schema
//! that a broker has shown to it.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tidelog_client::admin::{SchemaGuid, SchemaId, v1};
use tidelog_schema::{Schema, Source};

/// Memory above which the cache is emptied, in bytes.
const MAX_BYTES: usize = 48 * 1024 * 1024;

/// An id alone could mean another schema in a cluster that was founded again.
pub(super) type ModelKey = (SchemaId, SchemaGuid);

/// The loaded schemas of a process.
#[derive(Debug, Default)]
pub struct Models {
    loaded: Mutex<HashMap<ModelKey, Arc<Schema>>>,
    /// Schemas are loaded one at a time, which bounds the memory for that.
    turn: Arc<tokio::sync::Mutex<()>>,
}

impl Models {
    pub(super) fn get(&self, key: ModelKey) -> Option<Arc<Schema>> {
        self.loaded.lock().get(&key).cloned()
    }

    /// Returns a schema's model, or the reason why it has none.
    pub(super) async fn load(&self, resolved: v1::GetSchemaResponse) -> Result<Arc<Schema>, String> {
        let Some((key, format)) = key_of(resolved.schema()).zip(resolved.schema().known_format()) else {
            return Err("this version does not know its format".to_owned());
        };
        if let Some(flaw) = &resolved.schema().flaw {
            return Err(flaw.clone());
        }
        if let Some(model) = self.get(key) {
            return Ok(model);
        }
        let turn = Arc::clone(&self.turn).lock_owned().await;
        let loading = tokio::task::spawn_blocking(move || {
            let _turn = turn;
            let references = resolved.references.iter();
            let references: Vec<_> = references
                .filter_map(|one| Some(source(&one.name, one.schema.as_ref()?)))
                .collect();
            Schema::load(format, source("", resolved.schema()), &references)
        });
        let model = loading.await.map_err(|error| error.to_string())?;
        let model = Arc::new(model.map_err(|error| error.to_string())?);
        let mut loaded = self.loaded.lock();
        if loaded
            .values()
            .chain([&model])
            .map(|one| one.size_bytes())
            .sum::<usize>()
            > MAX_BYTES
        {
            loaded.clear();
        }
        loaded.insert(key, Arc::clone(&model));
        Ok(model)
    }
}

pub(super) fn key_of(schema: &v1::Schema) -> Option<ModelKey> {
    Some((SchemaId(schema.id), schema.to_guid()?))
}

fn source<'a>(name: &'a str, schema: &'a v1::Schema) -> Source<'a> {
    Source {
        name,
        text: &schema.text,
        descriptor: &schema.descriptor,
    }
}

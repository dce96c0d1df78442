//! The models of stored schemas, loaded on demand.

use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tidelog_cluster::schemas::{SchemaContent, SchemaImage};
use tidelog_schema::{Schema, Source};
use tidelog_types::SchemaId;

use crate::cache::Cache;

/// Maximum memory of the cached models, in bytes.
const MAX_BYTES: usize = 64 * 1024 * 1024;

/// A model, or the reason why its schema has none.
pub(crate) type Model = Result<Arc<Schema>, Arc<str>>;

/// Each model is kept with its source, because an import can give a deleted id to another schema.
pub(crate) struct Models(Mutex<Cache<SchemaId, (Weak<SchemaContent>, Model)>>);

impl Models {
    pub(crate) fn new() -> Self {
        Self(Mutex::new(Cache::new(MAX_BYTES)))
    }

    pub(crate) fn cached(&self, id: SchemaId, content: &Arc<SchemaContent>) -> Option<Model> {
        let (source, model) = self.0.lock().get(id)?;
        (source.as_ptr() == Arc::as_ptr(content)).then_some(model)
    }

    /// Returns a stored schema's model. Blocking.
    pub(crate) fn load(&self, image: &SchemaImage, id: SchemaId, content: &Arc<SchemaContent>) -> Model {
        self.cached(id, content).unwrap_or_else(|| {
            let model = build(image, content);
            let size_bytes = model
                .as_ref()
                .map_or_else(|reason| reason.len(), |model| model.size_bytes());
            self.0
                .lock()
                .insert(id, (Arc::downgrade(content), model.clone()), size_bytes);
            model
        })
    }
}

/// Builds the model of a schema that has been prepared. Blocking.
pub(crate) fn build(image: &SchemaImage, content: &SchemaContent) -> Model {
    if let Some(flaw) = &content.flaw {
        return Err(flaw.as_str().into());
    }
    let references = image
        .resolve(content.format, &content.references)
        .map_err(|refusal| refusal.message)?;
    let sources: Vec<_> = references
        .iter()
        .map(|(reference, _, content)| source(&reference.name, content))
        .collect();
    let model = Schema::load(content.format, source("", content), &sources);
    model.map(Arc::new).map_err(|error| error.to_string().into())
}

pub(crate) fn source<'a>(name: &'a str, content: &'a SchemaContent) -> Source<'a> {
    Source {
        name,
        text: &content.text,
        descriptor: &content.descriptor,
    }
}

//! The models of stored schemas, loaded on demand.

use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tidelog_cluster::schemas::{SchemaContent, SchemaImage};
use tidelog_schema::{Schema, Source};
use tidelog_types::SchemaId;

use crate::cache::Cache;

/// Maximum memory of the cached models, in bytes.
const MAX_BYTES: usize = 64 * 1024 * 1024;
/// Maximum memory of the cached essences, in bytes. Those of a full registry fit.
const MAX_ESSENCE_BYTES: usize = 16 * 1024 * 1024;

/// A model, or the reason why its schema has none.
pub(crate) type Model = Result<Arc<Schema>, Arc<str>>;

/// Each entry is kept with its source, because an import can give a deleted id to another schema.
type BySchema<T> = Mutex<Cache<SchemaId, (Weak<SchemaContent>, T)>>;

pub(crate) struct Models {
    loaded: BySchema<Model>,
    essences: BySchema<Option<[u8; 32]>>,
}

impl Models {
    pub(crate) fn new() -> Self {
        Self {
            loaded: Mutex::new(Cache::new(MAX_BYTES)),
            essences: Mutex::new(Cache::new(MAX_ESSENCE_BYTES)),
        }
    }

    pub(crate) fn cached(&self, id: SchemaId, content: &Arc<SchemaContent>) -> Option<Model> {
        cached(&self.loaded, id, content)
    }

    /// Returns a stored schema's [`Schema::essence`]. Blocking.
    pub(crate) fn essence(
        &self,
        image: &SchemaImage,
        id: SchemaId,
        content: &Arc<SchemaContent>,
    ) -> Option<[u8; 32]> {
        cached(&self.essences, id, content).unwrap_or_else(|| {
            // Old versions must not push out the models by which records are checked.
            let model = self.cached(id, content).unwrap_or_else(|| build(image, content));
            let essence = model.ok().and_then(|model| model.essence(false));
            self.essences
                .lock()
                .insert(id, (Arc::downgrade(content), essence), size_of::<SchemaContent>());
            essence
        })
    }

    /// Returns a stored schema's model. Blocking.
    pub(crate) fn load(&self, image: &SchemaImage, id: SchemaId, content: &Arc<SchemaContent>) -> Model {
        self.cached(id, content).unwrap_or_else(|| {
            let model = build(image, content);
            let size_bytes = model
                .as_ref()
                .map_or_else(|reason| reason.len(), |model| model.size_bytes());
            self.loaded
                .lock()
                .insert(id, (Arc::downgrade(content), model.clone()), size_bytes);
            model
        })
    }
}

fn cached<T: Clone>(cache: &BySchema<T>, id: SchemaId, content: &Arc<SchemaContent>) -> Option<T> {
    let (source, value) = cache.lock().get(id)?;
    (source.as_ptr() == Arc::as_ptr(content)).then_some(value)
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

//! S3, GCS and Azure. Only this file knows object_store.

use std::collections::BTreeMap;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{FutureExt as _, StreamExt as _, TryFutureExt as _, stream};
use object_store::aws::AmazonS3Builder;
use object_store::azure::MicrosoftAzureBuilder;
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::path::Path;
use object_store::{
    BackoffConfig, Certificate, ClientOptions, GetOptions, ObjectMeta, ObjectStore, ObjectStoreExt as _,
    RetryConfig,
};
use tidelog_archive::objects::{BucketError, FailureKind};

use crate::credentials::{Credentials, read_file};
use crate::settings::{CloudLocation, Provider, Settings, SettingsError, check_options, is_plain_http};
use crate::transfer::{Comparison, Item, PAGE, Pages, check_whole, missing, too_short};

const RETRIES: usize = 2;
const PATIENT_RETRIES: usize = 16;
const MAX_BACKOFF: Duration = Duration::from_secs(4);
const MAX_CAUSE_CHARS: usize = 300;

/// Fetches a token from the service that issues credentials, unless one is cached.
type LogIn = Box<dyn Fn() -> BoxFuture<'static, object_store::Result<()>> + Send + Sync>;

pub(crate) struct Cloud {
    store: Box<dyn ObjectStore>,
    log_in: LogIn,
    pub(crate) location: CloudLocation,
    pub(crate) credentials: Credentials,
}

impl Cloud {
    /// Builds a client, without any request. It blocks.
    pub(crate) fn open(
        settings: &Settings,
        location: CloudLocation,
        credentials: Credentials,
    ) -> Result<Self, SettingsError> {
        // This fails only if the process has a provider already.
        #[expect(
            deprecated,
            reason = "ring has no post-quantum key exchange; see docs/internals/decisions.md"
        )]
        let _ = rustls::crypto::ring::default_provider().install_default();
        let mut config = credentials.options.clone();
        config.extend(settings.options.clone());
        let client = check_options(location.provider, &config)
            .and_then(|()| name_bucket_in_endpoint(&mut config, &location.bucket))
            .and_then(|()| client_options(&mut config, settings))
            .map_err(SettingsError::of("bucket.options"))?;
        config.extend(credentials.config.clone());
        let (store, log_in) = build(&location, config, client, settings).map_err(|error| {
            // A parser may quote the key.
            let cause = root_cause(&error);
            let cause = credentials.redact(cause.split('"').next().unwrap_or_default().to_owned());
            SettingsError::of("bucket.credentials")(format!("the store's client cannot start: {cause}"))
        })?;
        Ok(Self {
            store,
            log_in,
            location,
            credentials,
        })
    }

    fn path(&self, path: &str) -> Path {
        Path::from(format!("{}{path}", self.location.prefix))
    }

    fn checked<T>(&self, result: object_store::Result<T>) -> Result<T, BucketError> {
        result.map_err(|error| classify(&self.credentials.redact(root_cause(&error))))
    }

    /// A request would do this too, but its error would not tell the two services apart.
    async fn log_in(&self) -> Result<(), BucketError> {
        (self.log_in)().await.map_err(|error| {
            let cause = self.credentials.redact(root_cause(&error));
            let status = cause.split_once("status code: ").and_then(|(_, rest)| rest.get(..3));
            let kind = match status {
                Some("400" | "401" | "403") => FailureKind::Forbidden,
                _ => FailureKind::Unavailable,
            };
            let cause = status.map_or_else(|| shortened(&cause), |status| format!("it responded {status}"));
            let text = format!(
                "the service that issues credentials failed ({cause}); check bucket.credentials, and the role \
                 that they name"
            );
            BucketError::new(kind, text)
        })
    }

    pub(crate) async fn copy(&self, from: String, to: String) -> Result<(), BucketError> {
        self.log_in().await?;
        self.checked(self.store.copy(&self.path(&from), &self.path(&to)).await)
    }

    pub(crate) async fn put(&self, path: String, parts: Vec<Bytes>) -> Result<(), BucketError> {
        self.log_in().await?;
        self.checked(
            self.store
                .put(&self.path(&path), parts.into_iter().collect())
                .await,
        )
        .map(drop)
    }

    pub(crate) async fn get(&self, path: String) -> Result<Bytes, BucketError> {
        self.log_in().await?;
        let found = self.checked(self.store.get(&self.path(&path)).await)?;
        check_whole(found.meta.size)?;
        self.checked(found.bytes().await)
    }

    pub(crate) async fn read(
        &self,
        path: String,
        at: u64,
        sizes: Vec<u64>,
    ) -> Result<Vec<Bytes>, BucketError> {
        self.log_in().await?;
        let range = at..at.saturating_add(sizes.iter().sum());
        let options = GetOptions {
            range: Some(range.clone().into()),
            ..GetOptions::default()
        };
        let found = self.checked(self.store.get_opts(&self.path(&path), options).await)?;
        if found.range != range {
            return Err(too_short());
        }
        let (mut body, mut chunk, mut pieces) = (found.into_stream(), Bytes::new(), Vec::new());
        let cut = || BucketError::new(FailureKind::Unavailable, "the store's response ended early");
        for size in sizes {
            let mut piece = Vec::with_capacity(size as usize);
            while piece.len() < size as usize {
                if chunk.is_empty() {
                    chunk = self.checked(body.next().await.ok_or_else(cut)?)?;
                }
                piece.extend_from_slice(&chunk.split_to(chunk.len().min(size as usize - piece.len())));
            }
            pieces.push(piece.into());
        }
        // Only a response that is read to its end leaves its connection usable.
        body.next().await;
        Ok(pieces)
    }

    pub(crate) async fn compare(&self, path: String, mut expected: Comparison) -> Result<(), BucketError> {
        self.log_in().await?;
        let mut body = self
            .checked(self.store.get(&self.path(&path)).await)?
            .into_stream();
        while let Some(chunk) = body.next().await {
            expected.feed(&self.checked(chunk)?)?;
        }
        expected.finish()
    }

    pub(crate) fn list(self: Arc<Self>, folder: &str) -> Pages {
        let (found, this) = (self.store.list(Some(&self.path(folder))), Arc::clone(&self));
        let item = move |found| {
            let found: ObjectMeta = self.checked(found)?;
            Ok(Item {
                path: found
                    .location
                    .as_ref()
                    .strip_prefix(&self.location.prefix)
                    .unwrap_or_default()
                    .to_owned(),
                size_bytes: found.size,
                written_ms: found.last_modified.timestamp_millis(),
            })
        };
        let pages = found.map(item).chunks(PAGE).map(Result::from_iter);
        async move { this.log_in().await.map(|()| pages) }
            .try_flatten_stream()
            .boxed()
    }

    pub(crate) async fn folders(&self, parent: String) -> Result<Vec<String>, BucketError> {
        self.log_in().await?;
        let found = self.checked(self.store.list_with_delimiter(Some(&self.path(&parent))).await)?;
        Ok(found
            .common_prefixes
            .iter()
            .filter_map(Path::filename)
            .map(str::to_owned)
            .collect())
    }

    pub(crate) async fn delete(&self, paths: Vec<String>) -> Result<(), BucketError> {
        self.log_in().await?;
        let paths: Vec<_> = paths.iter().map(|path| self.path(path)).collect();
        let mut results = self.store.delete_stream(stream::iter(paths).map(Ok).boxed());
        while let Some(result) = results.next().await {
            let is_absent = matches!(result, Err(object_store::Error::NotFound { .. }));
            // Some stores report an absent key as an error within a successful response.
            if let Err(mut error) = self.checked(result)
                && error.kind != FailureKind::Missing
                && !error.text.contains("NoSuchKey")
                && (!is_absent || error.text.contains(NO_BUCKET))
            {
                if self.location.provider == Provider::S3 && error.text.ends_with(OTHER_FAULT) {
                    error.text +=
                        ". If it cannot delete many objects at once, set disable_bulk_delete=true there";
                }
                return Err(error);
            }
        }
        Ok(())
    }
}

/// The library takes the endpoint of a virtual host as it is. Without the bucket's name there, the
/// store would take the first folder of each path for the bucket.
pub(crate) fn name_bucket_in_endpoint(
    config: &mut BTreeMap<String, String>,
    bucket: &str,
) -> Result<(), String> {
    let is_virtual = config
        .get("virtual_hosted_style_request")
        .is_some_and(|flag| flag == "true");
    let Some(endpoint) = config.get_mut("endpoint").filter(|_| is_virtual) else {
        return Ok(());
    };
    let url = reqwest::Url::parse(endpoint).map_err(|error| error.to_string())?;
    if url
        .path_segments()
        .into_iter()
        .flatten()
        .any(|part| part == bucket)
    {
        return Ok(());
    }
    let host = url
        .domain()
        .ok_or("virtual_hosted_style_request needs an endpoint with a host's name; remove it")?;
    if !host.starts_with(&format!("{bucket}.")) {
        *endpoint = endpoint.replacen("://", &format!("://{bucket}."), 1);
    }
    Ok(())
}

fn client_options(
    config: &mut BTreeMap<String, String>,
    settings: &Settings,
) -> Result<ClientOptions, String> {
    // The deadline is the caller's.
    let mut client = ClientOptions::new().with_timeout_disabled();
    if let Some(path) = config.remove("ca_file") {
        let all = Certificate::from_pem_bundle(read_file(path.as_ref())?.as_bytes()).unwrap_or_default();
        if all.is_empty() {
            return Err(format!(
                "{path} has no certificate; name a PEM file in the option ca_file"
            ));
        }
        client = all.into_iter().fold(client, ClientOptions::with_root_certificate);
    }
    // A machine without any certificates can still use a store without TLS.
    let needs_no_tls = is_plain_http(config) && settings.credentials.as_deref() != Some("instance");
    Ok(client.with_no_system_certificates(needs_no_tls))
}

fn build(
    location: &CloudLocation,
    config: BTreeMap<String, String>,
    client: ClientOptions,
    settings: &Settings,
) -> object_store::Result<(Box<dyn ObjectStore>, LogIn)> {
    let retry = RetryConfig {
        max_retries: if settings.is_patient {
            PATIENT_RETRIES
        } else {
            RETRIES
        },
        retry_timeout: settings.request_timeout / if settings.is_patient { 2 } else { 1 },
        backoff: BackoffConfig {
            init_backoff: Duration::from_millis(if settings.is_patient { 500 } else { 100 }),
            max_backoff: MAX_BACKOFF,
            ..BackoffConfig::default()
        },
    };
    macro_rules! finish {
        ($builder:expr, $endpoint:literal) => {{
            let mut builder = $builder.with_client_options(client).with_retry(retry);
            for (name, value) in &config {
                let name = if name == "endpoint" {
                    $endpoint
                } else {
                    name.as_str()
                };
                builder = builder.with_config(name.parse()?, value);
            }
            let store = builder.build()?;
            let source = Arc::clone(store.credentials());
            let log_in = move || {
                let source = Arc::clone(&source);
                async move { source.get_credential().await.map(drop) }.boxed()
            };
            Ok((Box::new(store), Box::new(log_in)))
        }};
    }
    let bucket = &location.bucket;
    match location.provider {
        // TLS protects the body already, and SHA-256 would be another pass over it.
        Provider::S3 => finish!(
            AmazonS3Builder::new()
                .with_bucket_name(bucket)
                .with_unsigned_payload(!is_plain_http(&config)),
            "aws_endpoint"
        ),
        Provider::Google => finish!(
            GoogleCloudStorageBuilder::new().with_bucket_name(bucket),
            "google_base_url"
        ),
        Provider::Azure => finish!(
            MicrosoftAzureBuilder::new().with_container_name(bucket),
            "azure_endpoint"
        ),
    }
}

/// The outer errors only add the URL, whose query may be a secret.
fn root_cause(mut error: &dyn Error) -> String {
    while let Some(source) = error.source() {
        error = source;
    }
    error.to_string()
}

const OTHER_FAULT: &str = "check the store and bucket.options";
const NO_BUCKET: &str = "create the bucket, or correct bucket.url and the endpoint";

/// Goes by the text, because the library keeps the type of a failed response private. Only a body's
/// code and message are kept: its other parts may repeat the signed request.
fn classify(cause: &str) -> BucketError {
    let Some((_, response)) = cause.split_once("status code: ") else {
        let kind = match cause {
            _ if cause.contains("AccessDenied") => FailureKind::Forbidden,
            _ if cause.contains("timed out") || cause.contains("deadline") => FailureKind::Timeout,
            _ => FailureKind::Unavailable,
        };
        return BucketError::new(kind, shortened(cause));
    };
    let (status, body) = response.split_once(':').unwrap_or((response, ""));
    let element = |tag| body.split_once(tag).map_or_default(|(_, rest)| shortened(rest));
    let (code, message) = (element("<Code>"), element("<Message>"));
    let is_full = code.contains("StorageFull") || format!("{code}{message}").to_lowercase().contains("quota");
    let (kind, advice) = match (status.get(..3).unwrap_or_default(), code.as_str()) {
        // Any other 404 may be a proxy's, and proves no loss.
        ("404", "NoSuchKey" | "BlobNotFound") => return missing(),
        ("404", _) => (FailureKind::Unavailable, NO_BUCKET),
        ("416", _) => return too_short(),
        ("429" | "503", _) => (FailureKind::Unavailable, "check the store's health and load"),
        (status, _) if status == "507" || is_full => (FailureKind::Full, "give the bucket more room"),
        (_, "InvalidObjectState" | "BlobArchived") => (
            FailureKind::Sealed,
            "restore the archived object, and remove the lifecycle rule",
        ),
        (_, "KMS.DisabledException" | "KMS.KMSInvalidStateException" | "KMS.NotFoundException") => {
            (FailureKind::Sealed, "enable the store's encryption key")
        }
        (_, "RequestTimeTooSkewed") => (FailureKind::Forbidden, "correct this machine's clock"),
        (_, "AuthorizationHeaderMalformed") => (FailureKind::Forbidden, "check the option region"),
        ("401" | "403", _) | (_, "ExpiredToken" | "InvalidToken") => (
            FailureKind::Forbidden,
            "check bucket.credentials, and their rights to read, write, list and delete",
        ),
        ("400", _) if message.contains("Object Lock") => (
            FailureKind::Unavailable,
            "set the option checksum_algorithm=sha256",
        ),
        _ => (FailureKind::Unavailable, OTHER_FAULT),
    };
    let detail = if code.is_empty() {
        code
    } else {
        format!(" ({code}: {message})")
    };
    BucketError::new(kind, format!("the store responded {status}{detail}; {advice}"))
}

/// Ends a text before any markup, query or second line.
fn shortened(text: &str) -> String {
    text.chars()
        .take_while(|c| !c.is_control() && !matches!(c, '<' | '?'))
        .take(MAX_CAUSE_CHARS)
        .collect()
}

//! The tokens of a client that gets them from a function or a file.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use http::HeaderValue;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use crate::error::{Error, ErrorKind, Result};

const FETCH_TIMEOUT: Duration = Duration::from_secs(30);
/// Shortest time between two calls of the function.
const MIN_PAUSE: Duration = Duration::from_millis(500);
/// Longest time between two reads of a file, and after a failure.
const SHORT_PAUSE: Duration = Duration::from_secs(5);
/// Time between two calls of the function, if the token does not show its end.
const LONG_PAUSE: Duration = Duration::from_mins(5);

/// A function or file that gives tokens.
#[derive(Clone)]
pub(crate) struct TokenSource {
    fetch: Arc<dyn Fn() -> BoxFuture<'static, Result<String, String>> + Send + Sync>,
    is_file: bool,
}

/// One token of a source.
#[derive(Debug)]
pub(crate) struct Token {
    /// It is marked as sensitive, which hides it from debug text.
    pub(crate) header: HeaderValue,
    expires: Option<SystemTime>,
    was_accepted: AtomicBool,
    was_refused: AtomicBool,
}

/// The newest token of a source.
#[derive(Debug)]
pub(crate) struct Tokens {
    source: TokenSource,
    newest: Mutex<Arc<Token>>,
    started: SystemTime,
    demand: Notify,
    /// The value of the header by which a new token prolongs this client's streams.
    pub(crate) renewal: HeaderValue,
}

impl TokenSource {
    pub(crate) fn function<F, E>(function: impl Fn() -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<String, E>> + Send + 'static,
        E: fmt::Display,
    {
        let describe = |error: E| format!("the function for tokens failed: {error:#}");
        Self {
            fetch: Arc::new(move || function().map(move |result| result.map_err(describe)).boxed()),
            is_file: false,
        }
    }

    pub(crate) fn file(path: PathBuf) -> Self {
        let read = move || {
            let text = std::fs::read_to_string(&path).map_err(|error| error.to_string());
            // Another program may be writing the file.
            text.and_then(|text| {
                if text.trim().is_empty() {
                    Err("it is empty".to_owned())
                } else {
                    Ok(text)
                }
            })
            .map_err(|cause| format!("cannot read the token in {}: {cause}", path.display()))
        };
        let fetch = move || {
            let reading = tokio::task::spawn_blocking(read.clone());
            reading
                .map(|result| result.map_err(|error| error.to_string())?)
                .boxed()
        };
        Self {
            fetch: Arc::new(fetch),
            is_file: true,
        }
    }

    async fn token(&self) -> Result<Token, String> {
        let late = |_| format!("no token came within {} s", FETCH_TIMEOUT.as_secs());
        let text = timeout(FETCH_TIMEOUT, (self.fetch)()).await.map_err(late)??;
        let text = text.trim_start_matches('\u{feff}').trim();
        let mut header = HeaderValue::try_from(format!("Bearer {text}"))
            .map_err(|_| "the token contains invalid characters".to_owned())?;
        header.set_sensitive(true);
        Ok(Token {
            header,
            expires: end_of(text),
            was_accepted: AtomicBool::new(false),
            was_refused: AtomicBool::new(false),
        })
    }
}

impl fmt::Debug for TokenSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TokenSource").finish_non_exhaustive()
    }
}

impl Token {
    /// Records that a broker has let a call with this token in.
    pub(crate) fn accepted(&self) {
        self.was_accepted.store(true, Ordering::Relaxed);
    }
}

impl Tokens {
    /// Gets the first token.
    pub(crate) async fn start(source: TokenSource) -> Result<Self> {
        let first = source
            .token()
            .await
            .map_err(|cause| Error::new(ErrorKind::Denied, cause))?;
        Ok(Self {
            source,
            newest: Mutex::new(Arc::new(first)),
            started: SystemTime::now(),
            demand: Notify::new(),
            renewal: HeaderValue::try_from(uuid::Uuid::new_v4().to_string()).expect("a UUID is ASCII"),
        })
    }

    pub(crate) fn newest(&self) -> Arc<Token> {
        Arc::clone(&self.newest.lock())
    }

    /// Returns true if a call is worth repeating after a broker has refused its token. That is so
    /// if the token once worked: its successor may only be late, and a worker that gave up would
    /// leave its finished jobs to be done again. During an outage, a token may also be replaced or
    /// expire before any broker has seen it.
    pub(crate) fn may_replace(&self, refused: &Arc<Token>) -> bool {
        if !Arc::ptr_eq(&self.newest(), refused) {
            return true;
        }
        let since_start = self.started..=SystemTime::now();
        let has_ended = refused.was_accepted.load(Ordering::Relaxed)
            || refused.expires.is_some_and(|end| since_start.contains(&end));
        if has_ended {
            self.demand.notify_one();
            if !refused.was_refused.swap(true, Ordering::Relaxed) {
                tracing::warn!("the token is no longer valid; waiting for a new one");
            }
        }
        has_ended
    }

    /// Asks the source until it gives another token. It does so after half of the time that the
    /// newest token has left, and when a broker refuses that token.
    pub(crate) async fn renew(&self) {
        let (old, mut has_failed) = (self.newest(), false);
        loop {
            let left = old.expires.map(|end| end.duration_since(SystemTime::now()));
            let mut pause = left.map_or(LONG_PAUSE, |left| left.map_or(SHORT_PAUSE, |left| left / 2));
            if has_failed || self.source.is_file {
                pause = pause.min(SHORT_PAUSE);
            }
            // Refused calls do not hurry a source that is failing.
            let least = if has_failed {
                pause.max(MIN_PAUSE)
            } else {
                MIN_PAUSE
            };
            sleep(least).await;
            let _ = timeout(pause.saturating_sub(least), self.demand.notified()).await;
            let result = self.source.token().await;
            if let (Err(cause), false) = (&result, has_failed) {
                tracing::warn!("cannot renew the token, and will try again: {cause}");
            }
            has_failed = result.is_err();
            if let Some(new) = result.ok().filter(|new| new.header != old.header) {
                *self.newest.lock() = Arc::new(new);
                return;
            }
        }
    }
}

/// Returns the claim `exp` of a JWT. It only decides when to renew, so a search is exact enough.
fn end_of(token: &str) -> Option<SystemTime> {
    let claims = URL_SAFE_NO_PAD.decode(token.split('.').nth(1)?).ok()?;
    let (_, rest) = str::from_utf8(&claims).ok()?.split_once(r#""exp""#)?;
    let number = rest.trim_start().strip_prefix(':')?.trim_start();
    let seconds = number.split(|c: char| !c.is_ascii_digit()).next()?.parse().ok()?;
    UNIX_EPOCH.checked_add(Duration::from_secs(seconds))
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;

    /// Returns tokens whose function gives the shared value.
    async fn tokens(first: &str) -> (Arc<Tokens>, Arc<Mutex<Result<String, &'static str>>>) {
        let given = Arc::new(Mutex::new(Ok(first.to_owned())));
        let shared = Arc::clone(&given);
        let source = TokenSource::function(move || std::future::ready(shared.lock().clone()));
        (Arc::new(Tokens::start(source).await.unwrap()), given)
    }

    #[tokio::test(start_paused = true)]
    async fn token_is_renewed_after_half_of_its_time() {
        let end = UNIX_EPOCH.elapsed().unwrap().as_secs() + 1000;
        let claims = URL_SAFE_NO_PAD.encode(format!(r#"{{"sub":"a", "exp" : {end}.5}}"#));
        let (tokens, given) = tokens(&format!("\u{feff}h.{claims}.s\r\n")).await;
        *given.lock() = Ok("second".to_owned());
        let began = Instant::now();
        tokens.renew().await;
        assert!((400..=500).contains(&began.elapsed().as_secs()));
        assert_eq!(tokens.newest().header, "Bearer second");
        assert!(!format!("{tokens:?}").contains("second"));
    }

    #[tokio::test(start_paused = true)]
    async fn late_refusal_of_a_replaced_token_is_not_final() {
        let (tokens, given) = tokens("first").await;
        let unseen = tokens.newest();
        *given.lock() = Ok("second".to_owned());
        tokens.renew().await;
        assert!(tokens.may_replace(&unseen) && !tokens.may_replace(&tokens.newest()));
    }

    #[tokio::test]
    async fn expiry_of_an_unseen_token_is_final_only_before_the_start() {
        let claims = URL_SAFE_NO_PAD.encode(r#"{"exp":1000}"#);
        let (mut tokens, _) = tokens(&format!("h.{claims}.s")).await;
        assert!(!tokens.may_replace(&tokens.newest()));
        Arc::get_mut(&mut tokens).unwrap().started = UNIX_EPOCH;
        assert!(tokens.may_replace(&tokens.newest()));
    }

    #[tokio::test(start_paused = true)]
    async fn refusal_is_not_final_for_a_token_that_once_worked() {
        let (tokens, given) = tokens("first").await;
        let first = tokens.newest();
        assert!(!tokens.may_replace(&first));
        first.accepted();
        assert!(tokens.may_replace(&first));
        *given.lock() = Err("the provider is down");
        let recovering = async {
            sleep(2 * SHORT_PAUSE).await;
            *given.lock() = Ok("second".to_owned());
        };
        let began = Instant::now();
        tokio::join!(tokens.renew(), recovering);
        assert!(began.elapsed() <= 3 * SHORT_PAUSE && tokens.may_replace(&first));
        assert_eq!(tokens.newest().header, "Bearer second");
    }
}

//! Single sign-on: checks the tokens of OpenID Connect providers.
//!
//! A token is checked against keys that the broker holds, so a login sends no request. Each
//! provider has a task that keeps its keys current.
//!
//! - `settings`: the keys of `[[security.oidc]]`
//! - `token`: a token's header and claims; `keys`: a provider's keys; `signature`: the check by
//!   ring
//! - `provider`: the fetching of one provider's keys; `providers`: all of a broker's providers
//! - `documents`: a provider's two documents, and their copy on disk; `http`: the requests
//! - `faults`, `risks`: settings that let in too much; `texts`: a setting with several values
//! - `code_flow`: the console's login; `device_flow`: the command line's; `application`: their
//!   requests

mod application;
mod code_flow;
mod device_flow;
mod documents;
mod error;
mod faults;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzz;
mod http;
mod keys;
mod provider;
mod providers;
mod risks;
mod settings;
mod signature;
#[cfg(test)]
mod tests;
mod texts;
mod token;

pub use code_flow::{CodeFlow, FlowError, Grant, Tokens};
pub use device_flow::{
    DeviceCode, DeviceError, DeviceFlow, DeviceSettings, DeviceTokens, holder_of, lifetime_s,
};
pub use error::TokenError;
pub use keys::Key;
pub use provider::Status;
pub use providers::{Providers, VerifiedToken};
pub use settings::{Settings, SettingsError};
pub use texts::Texts;
pub use token::{Identity, is_jwt};

//! Accessors of the exchanges' messages.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use crate::v1;
use crate::v1::argument::Value;

impl v1::ExchangeDescription {
    /// Returns the name and the settings, which brokers always set.
    pub fn exchange(&self) -> &v1::Exchange {
        static EMPTY: LazyLock<v1::Exchange> = LazyLock::new(Default::default);
        self.exchange.as_ref().unwrap_or(&EMPTY)
    }
}

impl v1::Exchange {
    /// Returns the arguments that are texts. Exchanges use no others.
    pub fn texts(&self) -> BTreeMap<String, String> {
        let texts = self
            .arguments
            .iter()
            .filter_map(|(name, argument)| match &argument.value {
                Some(Value::Text(text)) => Some((name.clone(), text.clone())),
                _ => None,
            });
        texts.collect()
    }
}

//! The members of the server's replies. An absent one reads as empty.

use data_encoding::BASE64;
use serde_json::Value;

pub(crate) trait Members {
    fn number(&self, name: &str) -> u64;
    fn text(&self, name: &str) -> &str;
    fn list(&self, name: &str) -> &[Value];

    fn bytes(&self, name: &str) -> Vec<u8> {
        BASE64.decode(self.text(name).as_bytes()).unwrap_or_default()
    }
}

impl Members for Value {
    fn number(&self, name: &str) -> u64 {
        self[name].as_u64().or_else(|| self.text(name).parse().ok()).unwrap_or(0)
    }

    fn text(&self, name: &str) -> &str {
        self[name].as_str().unwrap_or_default()
    }

    fn list(&self, name: &str) -> &[Value] {
        self[name].as_array().map_or(&[], Vec::as_slice)
    }
}

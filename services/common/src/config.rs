//! Configuration files in TOML. An error names its line but does not quote it, because it may hold a misplaced secret.

use std::path::Path;

use serde::de::value::StrDeserializer;
use serde::de::{self, DeserializeOwned};

use crate::{Code, Result, text};

pub const DEFAULT_TENANT: &str = "default";

pub fn load<T: DeserializeOwned>(path: &Path) -> Result<T> {
    parse(&text::read(path, Code::ConfigUnreadable)?).map_err(|error| error.at(path.display()))
}

pub fn parse<T: DeserializeOwned>(text: &str) -> Result<T> {
    let locate = |code: Code, error: toml::de::Error| {
        let before = text.bytes().take(error.span().map_or(0, |span| span.start));
        let line = before.filter(|byte| *byte == b'\n').count() + 1;
        code.error(format_args!("line {line}: {}", reworded(error.message())))
    };
    let document = toml::Deserializer::parse(text).map_err(|error| locate(Code::ConfigUnreadable, error))?;
    T::deserialize(document).map_err(|error| match error.message() {
        cause if cause.starts_with("unknown field") => locate(Code::ConfigKeyUnknown, error),
        cause if cause.starts_with("missing field") => locate(Code::ConfigKeyMissing, error),
        _ => locate(Code::ConfigValueInvalid, error),
    })
}

/// Serde's message in the manual's terms, and without the value.
fn reworded(message: &str) -> String {
    match message.rsplit_once(", expected ") {
        Some((found, expected))
            if ["invalid type", "invalid value", "unknown variant"]
                .iter()
                .any(|it| found.starts_with(it)) =>
        {
            format!("expected {}", expected.replace("a sequence", "a list, in square brackets"))
        }
        _ => message.replacen(" field ", " setting ", 1),
    }
}

/// The value of a variable of the environment, which overrides the file.
pub fn variable<T: DeserializeOwned>(name: &str) -> Result<Option<T>> {
    let text = std::env::var(name).ok().filter(|text| !text.is_empty());
    let value = text.map(|text| T::deserialize(StrDeserializer::<de::value::Error>::new(&text)));
    value.transpose().map_err(|error| Code::ConfigValueInvalid.error(reworded(&error.to_string())).at(name))
}

/// The setting `tenant`, or its default.
pub fn tenant(name: Option<String>) -> Result<String> {
    let name = name.unwrap_or_else(|| DEFAULT_TENANT.into());
    if name.is_empty() || !name.bytes().all(|it| it.is_ascii_alphanumeric() || b"-_.".contains(&it)) {
        return Err(Code::ConfigValueInvalid.error("tenant: expected the name of a tenant"));
    }
    Ok(name)
}

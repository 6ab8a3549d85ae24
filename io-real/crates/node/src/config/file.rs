//! The configuration file as TOML with line numbers.

use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};

use tigerchat_core::errors::ErrorCode;
use tigerchat_core::order;
use tigerchat_runtime::input::text;
use toml::Spanned;
use toml::de::{DeTable, DeValue};

use super::error::{ConfigError, Origin};

const BYTES_MAX: u64 = 1 << 20;

#[derive(Debug)]
pub struct ConfigFile {
    pub path: PathBuf,
    text: String,
}

/// A key of a table, with its value and line.
#[derive(Debug)]
pub(crate) struct Entry<'a> {
    pub name: &'a str,
    pub value: &'a DeValue<'a>,
    pub origin: Origin,
}

impl ConfigFile {
    pub fn read(path: &Path) -> Result<Self, ConfigError> {
        let unreadable =
            |line, cause: String| Origin::File(path.into(), line).error(ErrorCode::ConfigUnreadable, cause);
        let mut bytes = Vec::new();
        let read = File::open(path).and_then(|file| file.take(BYTES_MAX + 1).read_to_end(&mut bytes));
        read.map_err(|error| {
            unreadable(None, format!("expected a configuration file, as `tigerchat init` writes it: {error}"))
        })?;
        if bytes.len() as u64 > BYTES_MAX {
            return Err(unreadable(None, format!("expected at most {BYTES_MAX} bytes, found more")));
        }
        let text = text::decode(&bytes).map_err(|error| unreadable(Some(error.line), error.to_string()))?;
        Ok(Self { path: path.into(), text })
    }

    /// Tables that the directory holds.
    pub(super) fn of_directory(text: String) -> Self {
        Self { path: PathBuf::new(), text }
    }

    pub fn text(&self) -> &str {
        &self.text
    }

    /// An error does not quote the line, which might hold a secret that was pasted by mistake.
    pub fn parse(&self) -> Result<DeTable<'_>, ConfigError> {
        DeTable::parse(&self.text).map(Spanned::into_inner).map_err(|error| {
            let origin = error.span().map_or(Origin::file(&self.path), |span| self.origin(span.start));
            origin.error(ErrorCode::ConfigUnreadable, format!("invalid TOML: {}", error.message()))
        })
    }

    /// The entries of a table, in the order of the file.
    pub(crate) fn entries<'a>(&self, table: &'a DeTable<'a>) -> Vec<Entry<'a>> {
        let mut entries: Vec<_> = table.iter().collect();
        order::sort_by_key(&mut entries, |(key, _)| key.span().start);
        let entries = entries.into_iter().map(|(key, value)| Entry {
            name: key.get_ref(),
            value: value.get_ref(),
            origin: self.origin(key.span().start),
        });
        entries.collect()
    }

    fn origin(&self, offset: usize) -> Origin {
        if self.path.as_os_str().is_empty() {
            return Origin::Directory;
        }
        let line = 1 + self.text.bytes().take(offset).filter(|byte| *byte == b'\n').count();
        Origin::File(self.path.clone(), Some(line))
    }
}

/// A string, number or boolean as the text that an environment variable would hold.
pub(crate) fn scalar(value: &DeValue<'_>) -> Option<String> {
    match value {
        DeValue::String(text) => Some(text.to_string()),
        DeValue::Integer(number) => {
            let parsed = i128::from_str_radix(number.as_str(), number.radix());
            Some(parsed.map_or_else(|_| number.to_string(), |number| number.to_string()))
        }
        DeValue::Float(number) => Some(number.to_string()),
        DeValue::Boolean(flag) => Some(flag.to_string()),
        DeValue::Datetime(_) | DeValue::Array(_) | DeValue::Table(_) => None,
    }
}

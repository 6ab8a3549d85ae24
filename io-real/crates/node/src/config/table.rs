//! Named tables of settings, such as `[tenants.NAME]`.

use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::Duration;

use litemap::LiteMap;
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::order::Collect as _;
use toml::de::DeValue;

use super::agreement::Agreement;
use super::error::{ConfigError, Origin, unknown};
use super::file::{ConfigFile, Entry, scalar};
use super::settings::{Kind, is_node_name};

/// A setting's name, agreement, values and help.
pub(crate) type Field = (&'static str, Agreement, &'static str, &'static str);

/// The table of a tenant, a key or a webhook. Its errors do not quote values, which may be secrets that were pasted by mistake.
pub(super) struct Table<'a> {
    pub(super) file: &'a ConfigFile,
    /// Such as `tenants.acme`.
    pub(super) path: String,
    pub(super) origin: Origin,
    pub(super) fields: LiteMap<&'a str, Entry<'a>>,
    known: &'static [&'static [Field]],
}

impl<'a> Table<'a> {
    /// The named tables in `parent`, which may have the fields `known`.
    pub(super) fn all(
        file: &'a ConfigFile,
        path: &str,
        parent: Option<&Entry<'a>>,
        known: &'static [&'static [Field]],
    ) -> Result<Vec<(&'a str, Self)>, ConfigError> {
        let invalid = |origin: &Origin| {
            let cause = format!("expected a table [{path}.NAME] with a name of {}", Kind::NodeName);
            origin.error(ErrorCode::ConfigValueInvalid, cause)
        };
        let Some(parent) = parent else { return Ok(Vec::new()) };
        let DeValue::Table(tables) = parent.value else { return Err(invalid(&parent.origin)) };
        let names = || known.iter().copied().flatten().map(|(name, ..)| *name);
        let read = |Entry { name, value, origin }: Entry<'a>| {
            let (DeValue::Table(table), true) = (value, is_node_name(name)) else {
                return Err(invalid(&origin));
            };
            let entries = file.entries(table);
            if let Some(entry) = entries.iter().find(|entry| names().all(|known| known != entry.name)) {
                return Err(unknown(&entry.origin, entry.name, names()));
            }
            let fields = entries.into_iter().map(|entry| (entry.name, entry)).collect_lite_map();
            Ok((name, Self { file, path: format!("{path}.{name}"), origin, fields, known }))
        };
        file.entries(tables).into_iter().map(read).collect()
    }

    pub(super) fn get<T>(
        &self,
        field: &str,
        parse: impl FnOnce(&str) -> Option<T>,
    ) -> Result<Option<T>, ConfigError> {
        let Some(entry) = self.fields.get(field) else { return Ok(None) };
        let parsed = scalar(entry.value).filter(|text| !text.is_empty()).and_then(|text| parse(&text));
        parsed.map(Some).ok_or_else(|| self.invalid(entry, ""))
    }

    pub(super) fn parsed<T: FromStr>(&self, field: &str) -> Result<Option<T>, ConfigError> {
        self.get(field, |text| text.parse().ok())
    }

    pub(super) fn duration(
        &self,
        field: &str,
        least_s: u64,
        most: Duration,
    ) -> Result<Option<Duration>, ConfigError> {
        let range = Duration::from_secs(least_s)..=most;
        self.get(field, |text| {
            humantime::parse_duration(text).ok().filter(|duration| range.contains(duration))
        })
    }

    pub(super) fn file_path(&self, field: &str) -> Result<Option<PathBuf>, ConfigError> {
        let is_key = |word: &str| word.len() >= 32 && word.bytes().all(|byte| byte.is_ascii_hexdigit());
        let is_path =
            |text: &str| Kind::Path.accepts(text) && !text.contains("-----") && !text.split(' ').any(is_key);
        let folder = self.file.path.parent().unwrap_or(Path::new(""));
        self.get(field, |text| is_path(text).then(|| folder.join(text)))
    }

    pub(super) fn invalid(&self, entry: &Entry<'_>, detail: &str) -> ConfigError {
        let field = self.known.concat().into_iter().find(|field| field.0 == entry.name);
        let (name, _, expected, _) = field.expect("unknown fields were refused");
        entry.origin.error(
            ErrorCode::ConfigValueInvalid,
            format!("{}.{name}: expected {expected}{detail}", self.path),
        )
    }

    pub(super) fn missing(&self, field: &str) -> ConfigError {
        self.origin.error(ErrorCode::ConfigKeyMissing, format!("{}.{field} is required", self.path))
    }

    pub(super) fn conflict(&self, cause: &str) -> ConfigError {
        self.origin.error(ErrorCode::ConfigConflict, format!("{} {cause}", self.path))
    }
}

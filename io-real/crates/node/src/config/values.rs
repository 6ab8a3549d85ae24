//! The checked values of all settings: the file, overridden by the environment, overridden by flags.

use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use litemap::LiteMap;
use tigerchat_core::errors::ErrorCode;
use toml::de::{DeTable, DeValue};
use zeroize::Zeroizing;

use super::error::{ConfigError, Origin, unknown};
use super::file::{ConfigFile, Entry, scalar};
use super::settings::{self, Kind, SETTINGS, Setting, Unset};

/// Holds the text of the node's key file, and replaces `node.key_file`.
pub(crate) const NODE_KEY: &str = "TIGERCHAT_NODE_KEY";

/// Earlier releases have ignored the variables of these sections, so an environment may use such names for other purposes.
/// Only one that is a single typing mistake away from a setting is refused.
const ADDED_SECTIONS: [&str; 3] = ["TIGERCHAT_ATTACHMENTS", "TIGERCHAT_GLOBAL_ROOMS", "TIGERCHAT_SEARCH"];

/// The sections that hold named tables in place of settings.
const TABLES: [&str; 3] = ["nodes", "tenants", super::roles::SECTION];

/// What overrides the file.
#[derive(Clone, Default)]
pub struct Overrides {
    /// Names and values of `TIGERCHAT_*` variables. Some are secrets.
    pub variables: Vec<(String, Zeroizing<String>)>,
    /// Keys and values from the command line.
    pub flags: Vec<(String, String)>,
}

impl Overrides {
    pub fn from_process(flags: Vec<(String, String)>) -> Self {
        let variables = std::env::vars_os().filter_map(|(name, value)| {
            let name = name.into_string().ok().filter(|name| name.starts_with("TIGERCHAT_"))?;
            Some((name, Zeroizing::new(value.to_string_lossy().into_owned())))
        });
        Self { variables: variables.filter(|(_, value)| !value.is_empty()).collect(), flags }
    }

    pub(crate) fn variable(&self, name: &str) -> Option<&str> {
        self.variables.iter().find(|(known, _)| known == name).map(|(_, value)| value.as_str())
    }
}

#[derive(Clone, Debug)]
pub struct Values {
    file: PathBuf,
    given: LiteMap<&'static str, (String, Origin)>,
}

impl Values {
    pub fn new(file: &ConfigFile, root: &DeTable<'_>, overrides: &Overrides) -> Result<Self, ConfigError> {
        let mut values = Self { file: file.path.clone(), given: LiteMap::new() };
        for section in file.entries(root).iter().filter(|section| !TABLES.contains(&section.name)) {
            values.read_section(file, section)?;
        }
        for (name, value) in &overrides.variables {
            let origin = Origin::Variable(name.clone());
            match SETTINGS.iter().find(|setting| setting.variable() == *name) {
                Some(setting) => values.set(setting, value, origin)?,
                None if is_misspelt_variable(name) => {
                    let known: Vec<String> = SETTINGS.iter().map(Setting::variable).collect();
                    return Err(unknown(&origin, name, known.iter().map(String::as_str)));
                }
                None => {}
            }
        }
        for (key, value) in &overrides.flags {
            values.set(find(key, &Origin::Flag)?, value, Origin::Flag)?;
        }
        let is_missing =
            |setting: &&Setting| matches!(setting.default, Unset::Required) && !values.is_given(setting.key);
        if let Some(Setting { key, kind, .. }) = SETTINGS.iter().find(is_missing) {
            return Err(values
                .origin(key)
                .error(ErrorCode::ConfigKeyMissing, format!("{key} is required: {kind}")));
        }
        Ok(values)
    }

    fn read_section(&mut self, file: &ConfigFile, section: &Entry<'_>) -> Result<(), ConfigError> {
        let DeValue::Table(table) = section.value else {
            return Err(unknown(&section.origin, section.name, SETTINGS.iter().map(|setting| setting.key)));
        };
        if !sections().any(|known| known == section.name) {
            return Err(unknown(&section.origin, section.name, sections().chain(TABLES)));
        }
        for Entry { name, value, origin } in file.entries(table) {
            let setting = find(&format!("{}.{name}", section.name), &origin)?;
            let text = match value {
                DeValue::Array(items) if setting.kind.is_list() => {
                    let items: Option<Vec<String>> =
                        items.iter().map(|item| scalar(item.get_ref())).collect();
                    items.map(|items| items.join(", "))
                }
                _ => scalar(value),
            };
            let Some(text) = text else {
                let cause =
                    format!("{}: expected {}, found a TOML {}", setting.key, setting.kind, value.type_str());
                return Err(origin.error(ErrorCode::ConfigValueInvalid, cause));
            };
            self.set(setting, &text, origin)?;
        }
        Ok(())
    }

    fn set(&mut self, setting: &Setting, text: &str, origin: Origin) -> Result<(), ConfigError> {
        let Setting { key, kind, .. } = *setting;
        let is_key = |word: &str| word.len() == 64 && word.bytes().all(|byte| byte.is_ascii_hexdigit());
        let has_password = text.contains("://") && text.contains('@');
        if text.split_whitespace().any(is_key) || has_password {
            let cause = format!(
                "{key}: expected {kind}, found what looks like a key or password: keep secrets in files of their own"
            );
            return Err(origin.error(ErrorCode::ConfigValueInvalid, cause));
        }
        if !kind.accepts(text) {
            let unit = if matches!(kind, Kind::Duration(..)) { " with a unit (ms, s, m, h, d)" } else { "" };
            let cause = format!("{key}: expected {kind}{unit}, found {text:?}");
            return Err(origin.error(ErrorCode::ConfigValueInvalid, cause));
        }
        self.given.insert(key, (text.into(), origin));
        Ok(())
    }

    pub fn is_given(&self, key: &str) -> bool {
        self.given.contains_key(key)
    }

    /// The settings that were given, by key.
    pub fn given(&self) -> impl Iterator<Item = (&'static str, &str)> {
        self.given.iter().map(|(key, (text, _))| (*key, text.as_str()))
    }

    /// Where a setting was given, or else the file.
    pub(crate) fn origin(&self, key: &str) -> Origin {
        self.given.get(key).map_or_else(|| Origin::file(&self.file), |(_, origin)| origin.clone())
    }

    /// An error about several settings, located at the first of them that was given.
    pub fn conflict(&self, keys: &[&str], cause: impl Display) -> ConfigError {
        let key = keys.iter().find(|key| self.is_given(key));
        self.origin(key.unwrap_or(&"")).error(ErrorCode::ConfigConflict, cause)
    }

    /// The value that was given or the fixed default. `None` if the default is derived.
    pub fn get(&self, key: &str) -> Option<&str> {
        let setting = settings::find(key).unwrap_or_else(|| panic!("{key} is not in the table of settings"));
        let default = if let Unset::Value(text) = setting.default { Some(text) } else { None };
        self.given.get(key).map(|(text, _)| text.as_str()).or(default)
    }

    pub fn text(&self, key: &str) -> &str {
        self.get(key).unwrap_or_else(|| panic!("{key} is required or has a default"))
    }

    pub fn optional<T: FromStr>(&self, key: &str) -> Option<T> {
        self.get(key)
            .map(|text| text.parse().unwrap_or_else(|_| panic!("{key} was checked against its kind")))
    }

    pub fn parsed<T: FromStr>(&self, key: &str) -> T {
        self.optional(key).unwrap_or_else(|| panic!("{key} is required or has a default"))
    }

    pub fn choice<T: clap::ValueEnum>(&self, key: &str) -> T {
        T::from_str(self.text(key), false).unwrap_or_else(|_| panic!("{key} was checked against its choices"))
    }

    /// A path in the file is relative to the file's folder; one from elsewhere, to the working directory.
    pub fn path(&self, key: &str) -> Option<PathBuf> {
        let path = self.get(key)?;
        Some(if matches!(self.origin(key), Origin::File(..)) {
            self.folder().join(path)
        } else {
            path.into()
        })
    }

    pub fn folder(&self) -> &Path {
        self.file.parent().unwrap_or(Path::new(""))
    }
}

fn find(key: &str, origin: &Origin) -> Result<&'static Setting, ConfigError> {
    settings::find(key).ok_or_else(|| unknown(origin, key, SETTINGS.iter().map(|setting| setting.key)))
}

fn sections<'a>() -> impl Iterator<Item = &'a str> {
    SETTINGS.iter().filter_map(|setting| Some(setting.key.split_once('.')?.0))
}

/// Whether a variable that is no setting names a section. Kubernetes defines variables such as `TIGERCHAT_EDGE_PORT` and
/// `TIGERCHAT_EDGE_SERVICE_HOST` for its services, and those are not ours to judge.
fn is_misspelt_variable(name: &str) -> bool {
    if ADDED_SECTIONS.iter().any(|prefix| name.starts_with(prefix)) {
        return SETTINGS.iter().any(|it| strsim::damerau_levenshtein(name, &it.variable()) == 1);
    }
    let mut words = name.split('_').skip(1);
    let names_section =
        words.next().is_some_and(|word| sections().any(|section| section.eq_ignore_ascii_case(word)));
    names_section && name != NODE_KEY && !words.any(|word| matches!(word, "SERVICE" | "PORT"))
}

//! The tenants of a new node: a first signing key for a new cluster, or a copy of the operator's tables and files.

use std::fs;
use std::path::{Path, PathBuf};

use super::{InitError, OPERATOR, template};
use crate::config::tenants::KeySource;
use crate::config::{Config, ConfigFile, FILE_NAME};
use crate::crypto::keys;
use crate::crypto::signing::Signer;

const KEY_FILE: &str = "token.key";
const COMMENT: &str =
    "# Tenants, and the keys that sign their tokens (docs/operating/tenants.md). The same on all edges.\n";

#[derive(Debug)]
pub struct Tenants {
    /// The tables for each configuration.
    pub toml: String,
    /// Key and certificate files, relative to the operator's folder.
    copied: Vec<PathBuf>,
    tokens_files: Vec<PathBuf>,
    is_new: bool,
}

impl Tenants {
    pub fn new() -> Self {
        let table = "[tenants.default.keys.main]\nalgorithm = \"EdDSA\"";
        let toml = format!("\n{COMMENT}{table}\nkey_file = \"{KEY_FILE}\"\nserver_tokens = true\n");
        Self { toml, copied: vec![KEY_FILE.into()], tokens_files: Vec::new(), is_new: true }
    }

    /// Files outside the operator's folder are not copied.
    pub fn of(operator: &Config) -> Result<Self, InitError> {
        let folder = operator.values.folder();
        let mut root: toml::Table =
            ConfigFile::read(&folder.join(FILE_NAME))?.text().parse().unwrap_or_default();
        root.retain(|name, _| name == "tenants");
        let relative = |path: &PathBuf| {
            path.strip_prefix(folder).ok().filter(|path| !path.starts_with("..")).map(PathBuf::from)
        };
        let files =
            operator.tenants.iter().flat_map(|tenant| &tenant.keys).filter_map(|key| match &key.source {
                KeySource::File { path, .. } => Some(path),
                KeySource::Jwks { ca_file, .. } => ca_file.as_ref(),
            });
        let tokens_files = operator.tenants.iter().filter_map(|tenant| tenant.tokens_file.as_ref());
        Ok(Self {
            toml: if root.is_empty() { String::new() } else { format!("\n{COMMENT}{root}") },
            copied: files.filter(|path| path.exists()).filter_map(relative).collect(),
            tokens_files: tokens_files.filter_map(relative).collect(),
            is_new: false,
        })
    }

    /// Writes the files of the edges in these folders.
    pub fn write(&self, dir: &Path, edges: &[PathBuf]) -> Result<(), InitError> {
        let operator = dir.join(OPERATOR);
        if self.is_new {
            Signer::make_file(&operator.join(KEY_FILE)).map_err(InitError::Secret)?;
        }
        let write = |file: &Path, text: &str| {
            let mut paths = edges.iter().map(|folder| folder.join(file)).filter(|path| !path.exists());
            paths.try_for_each(|path| keys::write_secret(&path, text)).map_err(InitError::Secret)
        };
        for file in &self.copied {
            let path = operator.join(file);
            let text = fs::read(&path)
                .and_then(|bytes| crate::cli::text::decode(&bytes).map_err(std::io::Error::other));
            write(file, &text.map_err(|error| InitError::Write(path, error))?)?;
        }
        self.tokens_files.iter().try_for_each(|file| write(file, template::TOKENS))
    }
}

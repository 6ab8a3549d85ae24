//! Configuration errors, and where a value came from.

use std::fmt;
use std::path::{Path, PathBuf};

use tigerchat_core::errors::ErrorCode;
use tigerchat_runtime::error::numbered;

/// Where a setting was given.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin {
    /// The configuration file, and the line if there is one to point at.
    File(PathBuf, Option<usize>),
    Variable(String),
    Flag,
    /// A node, tenant or key that only the directory lists.
    Directory,
}

impl Origin {
    pub(crate) fn file(path: &Path) -> Self {
        Self::File(path.into(), None)
    }

    pub fn error(&self, code: ErrorCode, cause: impl fmt::Display) -> ConfigError {
        ConfigError { code, origin: self.clone(), cause: cause.to_string() }
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(path, Some(line)) => write!(f, "{}:{line}", path.display()),
            Self::File(path, None) => path.display().fmt(f),
            Self::Variable(name) => write!(f, "environment variable {}", name.escape_debug()),
            Self::Flag => f.write_str("command line"),
            Self::Directory => f.write_str("the directory"),
        }
    }
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", numbered(*code, format_args!("{origin}: {cause}")))]
pub struct ConfigError {
    pub code: ErrorCode,
    pub origin: Origin,
    pub cause: String,
}

/// The error for a name that is not among `known`, with the closest one as a suggestion.
pub(crate) fn unknown<'a>(origin: &Origin, name: &str, known: impl Iterator<Item = &'a str>) -> ConfigError {
    let last = |name: &str| name.rsplit('.').next().unwrap_or_default().to_lowercase();
    // A setting in the wrong section is as likely as a typing mistake.
    let distance = |known: &str| match strsim::damerau_levenshtein(name, known) {
        distance if last(name) == last(known) => distance.min(2),
        distance => distance,
    };
    let closest = known.map(|known| (distance(known), known)).min().filter(|(distance, _)| *distance <= 4);
    let hint = closest
        .map_or("see docs/reference/configuration.md".into(), |(_, known)| format!("did you mean {known}?"));
    origin.error(ErrorCode::ConfigKeyUnknown, format!("unknown setting {name:?}: {hint}"))
}

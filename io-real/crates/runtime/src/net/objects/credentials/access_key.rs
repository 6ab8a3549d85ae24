//! An access key, as variables and credentials files give it.

use std::fmt;
use std::path::Path;

use zeroize::Zeroizing;

use super::variable;
use crate::crypto::jwt::key_file::{self, KeyFileError};
use crate::crypto::keys;

/// The parts of credentials, as variables and, in lower case, in a file.
const NAMES: [&str; 3] = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"];

#[derive(Default)]
pub(in crate::net::objects) struct AccessKey {
    pub(in crate::net::objects) key: Zeroizing<String>,
    pub(in crate::net::objects) secret: Zeroizing<String>,
    pub(in crate::net::objects) token: Option<Zeroizing<String>>,
    /// When it expires, in Unix seconds, if that is known.
    pub(in crate::net::objects) end_s: Option<u64>,
}

impl AccessKey {
    pub(super) fn from_environment() -> Option<Self> {
        Self::of(NAMES.map(variable))
    }

    pub(super) fn read(path: &Path) -> Result<Self, String> {
        let invalid = |cause: &dyn fmt::Display| format!("{}: {cause}", path.display());
        let (text, exposed_mode) = key_file::read_text(path).map_err(|error| match error {
            KeyFileError::Invalid(_, cause) => invalid(&cause),
            KeyFileError::Exposed(error) => invalid(&error),
        })?;
        if exposed_mode.is_some() {
            return Err(invalid(&format_args!(
                "expected a file that only its owner can read: {}",
                keys::MODE_ADVICE
            )));
        }

        let profile = variable("AWS_PROFILE").unwrap_or_else(|| "default".into());
        Self::of_profile(&text, &profile).map_err(|cause| invalid(&cause))
    }

    /// A file's only key is used under any name.
    fn of_profile(text: &str, profile: &str) -> Result<Self, String> {
        let mut names = Vec::new();
        let mut section = Zeroizing::new(String::with_capacity(text.len() + 1));
        for line in text.lines() {
            if let Some((name, _)) = line.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
                names.push(name.trim());
            } else if names.last() == Some(&profile) {
                section.push_str(line);
                section.push('\n');
            }
        }

        Self::parse(&section).or_else(|| Self::parse(text)).ok_or_else(|| {
            if names.len() > 1 && !names.contains(&profile) {
                format!(
                    "expected the profile `{profile}`, found {}: set AWS_PROFILE to one",
                    names.join(", ")
                )
            } else {
                "expected one line `aws_access_key_id = ...` and one line `aws_secret_access_key = ...`"
                    .into()
            }
        })
    }

    /// Reads a credentials file of the AWS tools with one profile, or the variables as a shell would set them.
    fn parse(text: &str) -> Option<Self> {
        let mut values = [None, None, None];
        for (name, value) in
            text.lines().filter_map(|line| line.trim_start_matches("export ").split_once('='))
        {
            let Some(at) = NAMES.iter().position(|known| known.eq_ignore_ascii_case(name.trim())) else {
                continue;
            };
            let value = value.split_whitespace().next()?.trim_matches(['"', '\'']);
            if !value.bytes().all(|byte| byte.is_ascii_graphic())
                || values[at].replace(value.to_owned()).is_some()
            {
                return None;
            }
        }
        Self::of(values)
    }

    pub(super) fn of(values: [Option<String>; 3]) -> Option<Self> {
        let [key, secret, token] = values.map(|it| it.filter(|it| !it.is_empty()).map(Zeroizing::new));
        Some(Self { key: key?, secret: secret?, token, end_s: None })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_are_read_as_tools_write_them() {
        for text in [
            "[default]\n# chat\naws_access_key_id = id\naws_secret_access_key\t=\tse=cret # new",
            "export AWS_ACCESS_KEY_ID=\"id\"\nAWS_SECRET_ACCESS_KEY='se=cret'",
        ] {
            let read = AccessKey::parse(text).unwrap();
            assert_eq!((read.key.as_str(), read.secret.as_str(), read.token), ("id", "se=cret", None));
        }
        assert!(AccessKey::parse("aws_access_key_id = id").is_none());
        assert!(
            AccessKey::parse("aws_access_key_id=a\naws_secret_access_key=b\n[other]\naws_access_key_id=c")
                .is_none()
        );
    }
}

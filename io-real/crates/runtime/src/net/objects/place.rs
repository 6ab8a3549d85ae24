//! Where objects are.

use std::fmt;
use std::path::Path;
use std::str::FromStr;

use super::credentials::{Credentials, variable};
use super::{Bucket, StoreError};
use crate::crypto::jwt::jwks;
use crate::error::Failure;
use crate::net::outbound::Url;

const SCHEME: &str = "s3://";
/// Stands for the bucket's name in the host of an endpoint.
const PLACEHOLDER: &str = "{bucket}";

/// `s3://BUCKET` or `s3://BUCKET/PREFIX`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Location {
    pub(super) bucket: String,
    /// Empty, or with a final slash.
    pub(super) prefix: String,
}

impl Location {
    pub const FORM: &str = "`s3://BUCKET` or `s3://BUCKET/PREFIX`, with letters, digits and `._-/`";

    /// The location in an argument that may also be a folder.
    pub fn of_argument(path: &Path) -> Result<Option<Self>, StoreError> {
        let text = path.to_str().filter(|text| text.starts_with(SCHEME));
        text.map(str::parse)
            .transpose()
            .map_err(|()| StoreError::Settings(format!("expected {}", Self::FORM)))
    }
}

impl FromStr for Location {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let path = text.strip_prefix(SCHEME).filter(|path| path.len() <= 512).ok_or(())?;
        let path = [path.trim_end_matches('/'), "/"].concat();
        let is_name = |part: &str| {
            part.bytes().any(|byte| byte != b'.')
                && part.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
        };
        let (bucket, prefix) =
            path.split_once('/').filter(|_| path.split_terminator('/').all(is_name)).ok_or(())?;
        Ok(Self { bucket: bucket.into(), prefix: prefix.into() })
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{SCHEME}{}/{}", self.bucket, self.prefix)
    }
}

/// The URL of a store. A bucket's name follows it in the path, unless the host has `{bucket}`.
#[derive(Clone, Debug)]
pub struct Endpoint(String);

impl Endpoint {
    pub const FORM: &str = "an http or https URL without a password or a query";

    pub fn url(&self) -> Url {
        self.0.replace(PLACEHOLDER, "bucket").parse().expect("it was checked")
    }

    /// With a final slash.
    pub(super) fn of_bucket(&self, bucket: &str) -> url::Url {
        let mut url: url::Url = self.0.replace(PLACEHOLDER, "bucket").parse().expect("it was checked");
        match self.0.replace(PLACEHOLDER, bucket).parse() {
            Ok(own) if self.0.contains(PLACEHOLDER) => url = own,
            _ => url.set_path(&[url.path(), bucket, "/"].concat()),
        }
        url
    }
}

impl FromStr for Endpoint {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let text = [text.trim_end_matches('/'), "/"].concat();
        let example = text.replace(PLACEHOLDER, "bucket");
        let is_url = example.parse::<Url>().is_ok() && example.parse::<url::Url>().is_ok();
        (is_url && !text.contains(['?', '#'])).then_some(Self(text)).ok_or(())
    }
}

impl Bucket {
    /// The region that most stores other than Amazon's expect.
    pub const REGION: &str = "us-east-1";

    /// The store that the variables of the AWS tools describe.
    pub fn from_environment(location: Location) -> Result<Self, Failure> {
        let endpoint = variable("AWS_ENDPOINT_URL_S3").or_else(|| variable("AWS_ENDPOINT_URL"));
        let endpoint: Endpoint = endpoint.and_then(|text| text.parse().ok()).ok_or_else(|| {
            let example = "https://s3.eu-west-1.amazonaws.com";
            StoreError::Settings(format!("set AWS_ENDPOINT_URL to {}, such as {example}", Endpoint::FORM))
        })?;
        let region = variable("AWS_REGION").or_else(|| variable("AWS_DEFAULT_REGION"));
        let region = region.as_deref().unwrap_or(Self::REGION);
        let credentials = Credentials::find(None, region)?;
        let authorities =
            variable("AWS_CA_BUNDLE").map(|path| jwks::read_authorities(Path::new(&path))).transpose()?;
        let bucket = Self::new(location, [&endpoint; 2], region, credentials, authorities);
        Ok(Self { retries: true, ..bucket })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_location_has_a_bucket_and_plain_names() {
        for (text, shown) in [("s3://chat", "s3://chat/"), ("s3://chat/a/b.c/", "s3://chat/a/b.c/")] {
            assert_eq!(text.parse::<Location>().unwrap().to_string(), shown);
        }
        for text in
            ["s3://", "chat", "s3:///a", "s3://chat//a", "s3://chat/../a", "s3://chat/a b", "s3://a:b@chat"]
        {
            assert_eq!(text.parse::<Location>(), Err(()), "{text}");
        }
    }

    #[test]
    fn a_bucket_is_in_the_path_or_in_the_host() {
        let url = |text: &str| text.parse::<Endpoint>().map(|it| it.of_bucket("chat").to_string());
        assert_eq!(url("http://localhost:8333").unwrap(), "http://localhost:8333/chat/");
        assert_eq!(url("https://{bucket}.s3.example.com/").unwrap(), "https://chat.s3.example.com/");
        for text in
            ["s3.example.com", "ftp://example.com", "https://a:b@example.com", "https://example.com/?a"]
        {
            assert!(url(text).is_err(), "{text}");
        }
    }
}

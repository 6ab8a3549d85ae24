//! The sections `[attachments]` and `[search]`, and each tenant's limits on attachments.

use std::sync::Arc;

use tigerchat_core::edge::{AttachmentLimits, Attachments};
use tigerchat_runtime::crypto::jwt::jwks;
use tigerchat_runtime::error::Failure;
use tigerchat_runtime::net::objects::{Bucket, Credentials, EdgeStore, Endpoint, Location};
use tigerchat_runtime::net::outbound::{Route, Url};
use tigerchat_runtime::net::search::Search;
use toml::de::DeValue;

use super::file::scalar;
use super::table::Table;
use super::{Config, ConfigError};
use crate::edge_options::EdgeOptions;

/// The most that a store takes in one request.
const SIZE_MAX: u64 = 5 << 30;
const TYPES_MAX: usize = 64;
/// By default, the unused uploads of a user may be one message with the most files of the greatest size.
const UNUSED_FILES: u64 = 10;
/// By default, it takes at least this many users to fill a tenant's space.
const USER_SHARES: u64 = 4;

/// What a tenant's table gives of [`AttachmentLimits`].
#[derive(Clone, Debug, Default)]
pub(super) struct Given {
    size: Option<u64>,
    types: Option<Vec<String>>,
    tenant_bytes: Option<u64>,
    user_bytes: Option<u64>,
    user_total: Option<u64>,
    user_unused: Option<u64>,
}

impl Given {
    pub(super) fn read(table: &Table<'_>) -> Result<Self, ConfigError> {
        let types = table.fields.get("attachment_types").map(|entry| {
            let DeValue::Array(items) = entry.value else { return Err(table.invalid(entry, "")) };
            let types: Option<Vec<_>> =
                items.iter().map(|item| parse_type(&scalar(item.get_ref())?)).collect();
            types.filter(|all| (1..=TYPES_MAX).contains(&all.len())).ok_or_else(|| table.invalid(entry, ""))
        });
        Ok(Self {
            size: table.get("attachment_size", |text| parse_bytes(text).filter(|size| *size <= SIZE_MAX))?,
            types: types.transpose()?,
            tenant_bytes: table.get("attachment_bytes", parse_bytes)?,
            user_bytes: table.get("attachment_user_bytes", parse_bytes)?,
            user_total: table.get("attachment_user_total", parse_bytes)?,
            user_unused: table.get("attachment_user_unused", parse_bytes)?,
        })
    }

    /// Those of `self`, and where it has none, those of `other`.
    pub(super) fn or(self, other: Self) -> Self {
        Self {
            size: self.size.or(other.size),
            types: self.types.or(other.types),
            tenant_bytes: self.tenant_bytes.or(other.tenant_bytes),
            user_bytes: self.user_bytes.or(other.user_bytes),
            user_total: self.user_total.or(other.user_total),
            user_unused: self.user_unused.or(other.user_unused),
        }
    }

    fn limits(&self, has_shares: bool) -> AttachmentLimits {
        let mut limits = AttachmentLimits::default();
        limits.size = self.size.unwrap_or(limits.size);
        limits.types = self.types.clone().unwrap_or_default();
        limits.tenant_bytes = self.tenant_bytes.unwrap_or(limits.tenant_bytes);
        if has_shares {
            limits.user_bytes = limits.user_bytes.min(limits.size.max(limits.tenant_bytes / USER_SHARES));
        }

        limits.user_bytes = self.user_bytes.or(self.user_total).unwrap_or(limits.user_bytes);
        limits.user_total_bytes = self.user_total.or(has_shares.then_some(limits.user_bytes));
        limits.user_unused_bytes = self.user_unused.or(has_shares.then_some(UNUSED_FILES * limits.size));
        limits
    }
}

fn parse_bytes(text: &str) -> Option<u64> {
    let (number, unit) =
        text.split_at(text.find(|it: char| !it.is_ascii_digit() && it != '.').unwrap_or(text.len()));
    let unit = unit.trim_start().to_ascii_lowercase();
    let power = |units: [&str; 5]| units.iter().position(|it| *it == unit).map(|at| at as u32);
    let binary = power(["", "kib", "mib", "gib", "tib"]).map(|power| 1024_u64.pow(power));
    let factor = binary.or_else(|| Some(1000_u64.pow(power(["b", "kb", "mb", "gb", "tb"])?)))?;

    // Three digits after the point could be meant as thousands, and a byte has no parts.
    let (whole, hundredths) = match number.split_once('.') {
        None => (number, 0),
        Some((whole, digits)) if factor > 1 && (1..=2).contains(&digits.len()) => {
            (whole, format!("{digits:0<2}").parse::<u64>().ok()?)
        }
        Some(_) => return None,
    };
    whole.parse::<u64>().ok()?.checked_mul(factor)?.checked_add(hundredths * factor / 100)
}

fn parse_type(text: &str) -> Option<String> {
    let is_token = |part: &str| {
        !part.is_empty() && part.bytes().all(|it| it.is_ascii_alphanumeric() || b"!#$&-^_.+".contains(&it))
    };
    let (kind, subtype) = text.split_once('/').filter(|_| text.len() <= 255)?;
    let is_subtype = subtype == "*" || is_token(subtype.strip_suffix('*').unwrap_or(subtype));
    (is_token(kind) && is_subtype).then(|| text.to_ascii_lowercase())
}

impl Config {
    pub(super) fn check_attachments(&self) -> Result<(), ConfigError> {
        let values = &self.values;
        for (section, needed) in [
            ("attachments.", "attachments.location"),
            ("attachments.", "attachments.endpoint"),
            ("search.", "search.url"),
        ] {
            if let Some((key, _)) =
                values.given().find(|(key, _)| key.starts_with(section) && !values.is_given(needed))
            {
                return Err(values.conflict(&[key], format!("{key} needs {needed}")));
            }
        }
        for (key, waiver) in [
            ("attachments.endpoint", "attachments.allow_http"),
            ("attachments.public_endpoint", "attachments.allow_http"),
            ("search.url", "search.allow_http"),
        ] {
            if values.optional::<Endpoint>(key).is_some_and(|it| !it.url().is_private())
                && !values.parsed::<bool>(waiver)
            {
                let cause = format!("{key} would be reached unencrypted: use https, or set {waiver} = true");
                return Err(values.conflict(&[key], cause));
            }
        }
        let keys = ["attachments.keep_unused", "attachments.url_lifetime"];
        if self.duration(keys[0]) < 2 * self.duration(keys[1]) {
            return Err(values.conflict(&keys, format!("{} must be at least twice {}", keys[0], keys[1])));
        }
        Ok(())
    }

    /// Until a shard has recorded its store, a removal in another place would seem to succeed.
    pub fn check_same_store(&self, new: &Self) -> Result<(), ConfigError> {
        let key = "attachments.location";
        match [self, new].map(|it| it.values.optional::<Location>(key)) {
            [Some(old), Some(other)] if old != other => {
                let cause = format!("{key} was {old}: to change it, restart the node");
                Err(new.values.conflict(&[key], cause))
            }
            _ => Ok(()),
        }
    }

    /// The store of attachments, with the files that its settings name.
    pub(crate) fn edge_store(&self) -> Result<Option<EdgeStore>, Failure> {
        let values = &self.values;
        let Some(location) = values.optional("attachments.location") else { return Ok(None) };
        let own: Endpoint = values.parsed("attachments.endpoint");
        let public = values.optional("attachments.public_endpoint").unwrap_or_else(|| own.clone());
        let region = values.text("attachments.region");
        let credentials = Credentials::find(values.path("attachments.credentials_file").as_deref(), region)?;
        let authorities =
            values.path("attachments.ca_file").as_deref().map(jwks::read_authorities).transpose()?;

        Ok(Some(EdgeStore {
            bucket: Arc::new(Bucket::new(location, [&own, &public], region, credentials, authorities)),
            cluster: self.cluster,
            node: self.node.name.clone(),
            keeps_versions: values.parsed("attachments.keep_versions"),
            found_witnesses: std::sync::Mutex::default(),
        }))
    }

    /// Adds the store of attachments and the search service, with the files that they name.
    pub fn add_store_and_search(&self, options: &mut EdgeOptions) -> Result<(), Failure> {
        let values = &self.values;
        let authorities = |key| values.path(key).as_deref().map(jwks::read_authorities).transpose();
        if let Some(endpoint) = values.optional::<Endpoint>("search.url") {
            let url: Url = endpoint.url();
            options.gateway.search = Some(Search::new(&Route::new(url, authorities("search.ca_file")?)));
        }

        let Some(store) = self.edge_store()? else { return Ok(()) };
        let mut settings = Attachments::new(Arc::clone(&store.bucket) as _);
        settings.identity = Some(store.identity());
        settings.keep_deleted = self.duration("attachments.keep_deleted");
        settings.url_lifetime = self.duration("attachments.url_lifetime");
        settings.stream_lifetime = self.duration("attachments.stream_lifetime");
        settings.unused = self.duration("attachments.keep_unused");
        settings.sweep = self.duration("attachments.sweep_every");
        let has_shares = values.parsed("edge.upload_shares");
        settings.tenants = self.tenants.iter().map(|it| (it.id, it.attachments.limits(has_shares))).collect();
        options.attachments = Some((settings, Arc::new(store)));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_user_gets_only_a_share_of_a_small_tenant() {
        let small = Given { tenant_bytes: Some(200 << 20), ..Given::default() };
        assert_eq!(small.limits(true).user_total_bytes, Some(50 << 20));
        assert_eq!(small.limits(false).user_bytes, 5 << 30);

        let chosen = Given { user_bytes: Some(150 << 20), ..small };
        assert_eq!(chosen.limits(true).user_total_bytes, Some(150 << 20));
    }

    #[test]
    fn sizes_have_binary_or_decimal_units() {
        for (text, bytes) in [
            ("0", 0),
            ("512", 512),
            ("1.5GiB", 3 << 29),
            ("0.25kB", 250),
            ("25MiB", 25 << 20),
            ("25 mb", 25_000_000),
            ("1 TiB", 1 << 40),
        ] {
            assert_eq!(parse_bytes(text), Some(bytes), "{text}");
        }
        for text in ["MiB", "-1", "1.5", "1.GiB", "1.000MB", "1,000", "25M", "99999999999TiB"] {
            assert_eq!(parse_bytes(text), None, "{text}");
        }
    }

    #[test]
    fn a_type_may_end_with_a_star() {
        assert_eq!(parse_type("Image/*").as_deref(), Some("image/*"));
        assert!(parse_type("application/vnd.*").is_some());
        assert!(
            ["png", ".png", "*/*", "image/", "image/*g", "image/png; q=1"]
                .iter()
                .all(|it| parse_type(it).is_none())
        );
    }
}

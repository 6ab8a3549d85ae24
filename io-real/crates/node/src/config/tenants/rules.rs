//! The settings that say what a key's tokens must state, and what they grant.

use std::sync::Arc;
use std::time::Duration;

use tigerchat_core::chat::is_new_user_name;
use tigerchat_core::edge::{Cap, ClaimCondition, TOKEN_LIFETIME_MAX, TokenRules};
use toml::de::DeValue;

use crate::config::agreement::Agreement::Edges;
use crate::config::error::ConfigError;
use crate::config::file::{Entry, scalar};
use crate::config::table::{Field, Table};

/// Maximum bytes of `user_prefix`.
const PREFIX_MAX: usize = 64;
const IAT_OFFSET_MAX: Duration = Duration::from_secs(900);

/// The settings that a tenant gives to all its keys, and that a key may override.
#[rustfmt::skip]
pub(crate) const RULE_FIELDS: &[Field] = &[
    ("issuer", Edges, "a string", "The `iss` that tokens must have. By default any."),
    ("audience", Edges, "a string, or a list of strings", "Tokens must have one of them in `aud` or, without that, in `client_id`. By default they may have no `aud`, or `tigerchat`."),
    ("required_claims", Edges, "a table such as `{ azp = [\"web\", \"ios\"], is_anonymous = false }`", "Each of these [claims](../operating/identity-providers.md#further-claims) must have one of its values."),
    ("refused_claims", Edges, "a table such as `{ sts = \"pending\" }`", "None of these claims may have one of its values."),
    ("iat_offset", Edges, "0s to 15m", "How far the issuer sets `iat` back. Revocations and `max_lifetime` add it. The default is `0s`."),
    ("max_lifetime", Edges, "1s to 30d", "The longest time from `iat` to `exp`. The default is `1d`."),
    ("default_cap", Edges, "a table such as `{ \"team.*\" = [\"read\", \"write\"] }`", "The rights of a user's token without `cap`. By default all."),
    ("server_tokens", Edges, "true or false", "Whether the key may sign server tokens. The default is `false`."),
    ("user_claim", Edges, "the name of a claim", "The claim that has the [user's name](../clients/tokens.md#user-names). The default is `sub`."),
    ("tenant_claim", Edges, "the name of a claim", "The claim that is read in place of `tenant`, which is then ignored."),
    ("cap_claim", Edges, "the name of a claim", "The same for `cap`."),
    ("server_claim", Edges, "the name of a claim", "The same for `server`."),
    ("user_prefix", Edges, "up to 64 bytes without spaces", "Precedes the name in each token, to keep the users of different issuers apart. By default none."),
];

impl Table<'_> {
    pub(super) fn rules(&self, mut rules: TokenRules) -> Result<TokenRules, ConfigError> {
        rules.issuer = self.parsed("issuer")?.or(rules.issuer);
        if let Some(entry) = self.fields.get("audience") {
            rules.other_audiences = one_or_more(entry.value).ok_or_else(|| self.invalid(entry, ""))?;
            rules.audience = Some(rules.other_audiences.remove(0));
        }
        for (field, conditions) in
            [("required_claims", &mut rules.required_claims), ("refused_claims", &mut rules.refused_claims)]
        {
            if let Some(entry) = self.fields.get(field) {
                *conditions = self.conditions("", entry.value).ok_or_else(|| self.invalid(entry, ""))?;
            }
        }
        for (field, name) in ["tenant_claim", "cap_claim", "server_claim"].iter().zip(&mut rules.claim_names)
        {
            if let Some(given) = self.parsed(field)? {
                *name = given;
            }
        }
        rules.iat_offset = self.duration("iat_offset", 0, IAT_OFFSET_MAX)?.unwrap_or(rules.iat_offset);
        rules.max_lifetime =
            self.duration("max_lifetime", 1, TOKEN_LIFETIME_MAX)?.unwrap_or(rules.max_lifetime);
        rules.server_tokens = self.parsed("server_tokens")?.unwrap_or(rules.server_tokens);
        let claim = self.get("user_claim", |text| (!text.is_empty()).then(|| text.to_owned()))?;
        rules.user_claim = claim.or(rules.user_claim);
        let is_prefix = |text: &str| text.is_empty() || (text.len() <= PREFIX_MAX && is_new_user_name(text));
        let prefix = self.get("user_prefix", |text| is_prefix(text).then(|| text.to_owned()))?;
        rules.user_prefix = prefix.unwrap_or(rules.user_prefix);
        if let Some(entry) = self.fields.get("default_cap") {
            rules.default_cap = Some(Arc::new(self.cap(entry)?));
        }
        Ok(rules)
    }

    fn cap(&self, entry: &Entry<'_>) -> Result<Cap, ConfigError> {
        let DeValue::Table(patterns) = entry.value else { return Err(self.invalid(entry, "")) };
        let mut cap = Cap::default();
        for pattern in self.file.entries(patterns) {
            let DeValue::Array(rights) = pattern.value else { return Err(self.invalid(entry, "")) };
            let rights = rights.iter().map(|right| scalar(right.get_ref()).unwrap_or_default());
            cap.grant(pattern.name, rights).map_err(|cause| self.invalid(entry, &format!(": {cause}")))?;
        }
        Ok(cap)
    }

    /// TOML reads a dotted key as nested tables, which become a path again. `path` is empty, or ends with a dot.
    fn conditions(&self, path: &str, table: &DeValue<'_>) -> Option<Vec<ClaimCondition>> {
        let mut all = Vec::new();
        for Entry { name, value, .. } in self.file.entries(table.as_table()?) {
            if value.is_table() {
                all.extend(self.conditions(&format!("{path}{name}."), value).filter(|it| !it.is_empty())?);
            } else {
                all.push(ClaimCondition::new(format!("{path}{name}"), one_or_more(value)?));
            }
        }
        Some(all)
    }
}

fn one_or_more(value: &DeValue<'_>) -> Option<Vec<String>> {
    let text = |value| scalar(value).filter(|text| !text.is_empty());
    match value {
        DeValue::Array(items) if !items.is_empty() => items.iter().map(|item| text(item.get_ref())).collect(),
        _ => Some(vec![text(value)?]),
    }
}

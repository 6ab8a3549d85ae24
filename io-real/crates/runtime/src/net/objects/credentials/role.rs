//! The temporary keys of a role: from STS for a web identity, or from the agent of a container.
//!
//! Invariant: a token travels only over TLS or to the local agent, and no error has a token or a key.

use std::io::Read as _;
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use percent_encoding::utf8_percent_encode;
use serde_json::Value;
use ureq::http::Request;
use zeroize::Zeroizing;

use super::{AccessKey, variable};
use crate::crypto::jwt::jwks;
use crate::net::objects::{RESERVED, element, error_code};
use crate::net::outbound::{self, Route, Url};

const TIMEOUT: Duration = Duration::from_secs(5);
const RESPONSE_MAX: u64 = 64 << 10;
const ECS_HOST: &str = "169.254.170.2";
/// The link-local hosts of the agents of ECS and of EKS Pod Identity, which have no TLS.
const AGENT_HOSTS: [&str; 3] = [ECS_HOST, "169.254.170.23", "[fd00:ec2::23]"];

pub(super) struct Role {
    url: Url,
    /// It is read for each request, because the platform replaces it.
    token_file: Option<String>,
    service: RoleService,
}

enum RoleService {
    Sts { arn: String, session: String },
    Container { token: Zeroizing<String> },
}

impl Role {
    /// The role that the variables name. It sends no request.
    pub(super) fn named_by(variable: &dyn Fn(&str) -> Option<String>, region: &str) -> Result<Self, String> {
        if let token_file @ Some(_) = variable("AWS_WEB_IDENTITY_TOKEN_FILE") {
            let arn = variable("AWS_ROLE_ARN").ok_or("AWS_WEB_IDENTITY_TOKEN_FILE needs AWS_ROLE_ARN")?;
            let session = variable("AWS_ROLE_SESSION_NAME").unwrap_or_else(|| "tigerchat".into());
            let region = variable("AWS_REGION").unwrap_or_else(|| region.into());
            let domain = if region.starts_with("cn-") { "amazonaws.com.cn" } else { "amazonaws.com" };

            let url =
                variable("AWS_ENDPOINT_URL_STS").unwrap_or_else(|| format!("https://sts.{region}.{domain}/"));
            let url = url.parse().ok().filter(Url::is_private);
            let url = url.ok_or("set AWS_ENDPOINT_URL_STS to an https URL, or to one on loopback")?;
            return Ok(Self { url, token_file, service: RoleService::Sts { arn, session } });
        }

        let url = match variable("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI") {
            Some(path) => format!("http://{ECS_HOST}/{}", path.trim_start_matches('/')),
            None => variable("AWS_CONTAINER_CREDENTIALS_FULL_URI").ok_or(
                "the store needs credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, name a file with them, \
                 or give the process a role of EKS or ECS",
            )?,
        };
        let is_safe =
            |url: &Url| url.is_private() || AGENT_HOSTS.contains(&url.uri().host().unwrap_or_default());
        let url = url.parse().ok().filter(is_safe).ok_or(
            "AWS_CONTAINER_CREDENTIALS_FULL_URI must be an https URL, or lead to loopback or the agent of ECS or EKS",
        )?;

        let token = Zeroizing::new(variable("AWS_CONTAINER_AUTHORIZATION_TOKEN").unwrap_or_default());
        let token_file = variable("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE");
        Ok(Self { url, token_file, service: RoleService::Container { token } })
    }

    pub(super) fn fetch(&self) -> Result<AccessKey, String> {
        // The path of a container's URL is a secret.
        let host = self.url.uri().host().unwrap_or_default();
        let text = self.exchange().map_err(|cause| format!("the role's service at {host}: {cause}"))?;
        self.parse(&text)
            .ok_or_else(|| format!("the role's service at {host} has sent no key with an expiry"))
    }

    fn token(&self) -> Result<Zeroizing<String>, String> {
        match (&self.token_file, &self.service) {
            (Some(path), _) => std::fs::read_to_string(path)
                .map(Zeroizing::new)
                .map_err(|error| format!("cannot read the token {path}: {error}")),
            (None, RoleService::Container { token }) => Ok(token.clone()),
            (None, RoleService::Sts { .. }) => unreachable!("a web identity has a token file"),
        }
    }

    /// A proxy could neither reach a local agent nor be trusted with its plain requests.
    fn agent(&self) -> Result<ureq::Agent, String> {
        if self.url.uri().scheme_str() == Some("http") {
            return Ok(outbound::local_agent(TIMEOUT));
        }

        let authorities = variable("AWS_CA_BUNDLE").map(|path| jwks::read_authorities(Path::new(&path)));
        let authorities = authorities.transpose().map_err(|error| error.to_string())?;
        Ok(Route::new(self.url.clone(), authorities).agent(TIMEOUT, 0))
    }

    fn exchange(&self) -> Result<Zeroizing<String>, String> {
        let token = self.token()?;
        let token = token.trim();
        let mut request = Request::builder().uri(self.url.uri().to_string());
        let mut body = Zeroizing::new(String::new());
        if let RoleService::Sts { arn, session } = &self.service {
            request = request.method("POST").header("content-type", "application/x-www-form-urlencoded");
            *body = format!(
                "Action=AssumeRoleWithWebIdentity&Version=2011-06-15&RoleArn={}&RoleSessionName={}&WebIdentityToken={}",
                utf8_percent_encode(arn, RESERVED),
                utf8_percent_encode(session, RESERVED),
                utf8_percent_encode(token, RESERVED),
            );
        } else if !token.is_empty() {
            request = request.header("authorization", token);
        }

        let request = request.body(body.as_bytes()).map_err(|error| error.to_string())?;
        let mut response = self.agent()?.run(request).map_err(|error| outbound::explained(&error))?;
        let mut text = Zeroizing::new(String::new());
        let read = response.body_mut().as_reader().take(RESPONSE_MAX).read_to_string(&mut text);

        if !response.status().is_success() {
            return Err(format!("it answered {} {}", response.status().as_u16(), error_code(&text)));
        }
        read.map(|_| text).map_err(|error| error.to_string())
    }

    fn parse(&self, text: &str) -> Option<AccessKey> {
        let is_xml = matches!(self.service, RoleService::Sts { .. });
        let json: Value = serde_json::from_str(text).unwrap_or_default();
        let field = |name: &str| {
            let value = if is_xml { element(text, name) } else { json[name].as_str()? };
            Some(value.trim().to_owned())
        };

        let end = humantime::parse_rfc3339_weak(field("Expiration")?.trim_end_matches("+00:00")).ok()?;
        let token = if is_xml { "SessionToken" } else { "Token" };
        let key = AccessKey::of(["AccessKeyId", "SecretAccessKey", token].map(field))?;
        Some(AccessKey { end_s: Some(end.duration_since(UNIX_EPOCH).ok()?.as_secs()), ..key })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// It only parses, and opens no connection.
    fn url_of(variables: &[(&str, &str)]) -> Option<String> {
        let variable = |name: &str| variables.iter().find(|it| it.0 == name).map(|it| it.1.to_owned());
        Role::named_by(&variable, "eu-west-1").ok().map(|role| role.url.uri().to_string())
    }

    #[test]
    fn without_a_variable_there_is_no_role() {
        assert_eq!(url_of(&[]), None);
    }

    #[test]
    fn a_token_is_not_sent_over_the_network_unencrypted() {
        for (url, is_allowed) in [("http://roles.invalid/", false), ("https://roles.invalid/", true)] {
            let web =
                [("AWS_ROLE_ARN", "a"), ("AWS_WEB_IDENTITY_TOKEN_FILE", "t"), ("AWS_ENDPOINT_URL_STS", url)];
            assert_eq!(url_of(&web).is_some(), is_allowed);
            assert_eq!(url_of(&[("AWS_CONTAINER_CREDENTIALS_FULL_URI", url)]).is_some(), is_allowed);
        }
    }
}

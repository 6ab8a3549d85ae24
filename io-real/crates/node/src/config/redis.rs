//! The section `[redis]`, with the files that it names.

use std::fmt::Display;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use redis::{Client, ConnectionAddr, IntoConnectionInfo as _, RedisConnectionInfo, TlsCertificates};
use tigerchat_core::errors::ErrorCode;
use tigerchat_runtime::crypto::keys;
use tigerchat_runtime::input::text;
use tigerchat_runtime::net::endpoint::Endpoint;
use tigerchat_runtime::net::redis::RedisOptions;

use super::{Config, ConfigError, Origin};

impl Config {
    /// `None` unless the node is an edge with a Redis address. Nothing is connected yet.
    pub fn redis(&self) -> Result<Option<RedisOptions>, ConfigError> {
        let values = &self.values;
        let Some(address) = values.optional::<Endpoint>("redis.address").filter(|_| self.node.edge) else {
            return Ok(None);
        };
        let mut settings = RedisConnectionInfo::default();
        if let Some(path) = values.path("redis.password_file") {
            settings = settings.set_username(values.text("redis.user")).set_password(password(&path)?);
        }
        let (host, port) = match &address {
            Endpoint::Socket(socket) => (socket.ip().to_string(), socket.port()),
            Endpoint::Name { host, port } => (host.clone(), *port),
        };
        let target = if values.parsed("redis.tls") {
            ConnectionAddr::TcpTls { host, port, insecure: false, tls_params: None }
        } else {
            ConnectionAddr::Tcp(host, port)
        };
        let unusable = |error| values.conflict(&["redis.address"], format!("[redis]: {error}"));
        let info = target.into_connection_info().map_err(unusable)?.set_redis_settings(settings);
        let client = match values.path("redis.ca_file") {
            Some(path) => {
                let pem = Some(read(&path)?).filter(|text| text.contains("-----BEGIN CERTIFICATE"));
                let root_cert =
                    Some(pem.ok_or_else(|| invalid(&path, "expected PEM certificates"))?.into_bytes());
                let certificates = TlsCertificates { client_tls: None, root_cert };
                Client::build_with_tls(info, certificates).map_err(|error| invalid(&path, error))?
            }
            None => Client::open(info).map_err(unusable)?,
        };
        let (prefix, events) = (values.text("redis.prefix").into(), values.parsed("redis.events"));
        Ok(Some(RedisOptions { client, address, prefix, cluster: self.cluster, events }))
    }

    pub(super) fn check_redis(&self) -> Result<(), ConfigError> {
        let values = &self.values;
        let needs = |key: &str, other: &str| Err(values.conflict(&[key], format!("{key} needs {other}")));
        if values.parsed("redis.events") && !values.is_given("redis.address") {
            needs("redis.events", "redis.address")
        } else if values.is_given("redis.ca_file") && !values.parsed::<bool>("redis.tls") {
            needs("redis.ca_file", "redis.tls = true")
        } else if values.is_given("redis.user") && !values.is_given("redis.password_file") {
            needs("redis.user", "redis.password_file")
        } else {
            Ok(())
        }
    }
}

fn invalid(path: &Path, cause: impl Display) -> ConfigError {
    Origin::file(path).error(ErrorCode::RedisSettingsInvalid, cause)
}

fn read(path: &Path) -> Result<String, ConfigError> {
    if !path.metadata().map_err(|error| invalid(path, error))?.is_file() {
        return Err(invalid(path, "expected a regular file"));
    }
    let bytes = std::fs::read(path).map_err(|error| invalid(path, error))?;
    text::decode(&bytes).map_err(|error| invalid(path, error))
}

fn password(path: &Path) -> Result<String, ConfigError> {
    let text = read(path)?;
    if path.metadata().is_ok_and(|file| keys::is_exposed(file.permissions().mode() & 0o777)) {
        return Err(invalid(path, "expected a password file that only its owner can read: chmod 600 it"));
    }
    let line = Some(text.trim()).filter(|line| !line.is_empty() && !line.contains(['\n', '\r']));
    line.map(Into::into).ok_or_else(|| invalid(path, "expected one line with the password"))
}

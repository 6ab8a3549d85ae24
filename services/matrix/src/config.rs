//! The bridge's configuration file.

use std::fmt;
use std::path::{Path, PathBuf};

use serde::Deserialize;
use serde_json::json;
use tigerchat_matrix_core::Names;
use tigerchat_service::admin::Listen;
use tigerchat_service::cluster::{Cluster, Settings, Url};
use tigerchat_service::config::variable;
use tigerchat_service::logging::Log;
use tigerchat_service::{Code, Result, config, http, text, tls};

use crate::homeserver::Homeserver;

pub(crate) const FILE_NAME: &str = "config.toml";
pub(crate) const ADMIN: &str = "127.0.0.1:7892";
pub(crate) const LISTEN: &str = "127.0.0.1:7893";
pub(crate) const PREFIX: &str = "tc";
pub(crate) const DATA: &str = "data";
const TOKEN_MIN: usize = 16;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct File {
    tenant: Option<String>,
    data: Option<PathBuf>,
    #[serde(default)]
    listen: Listen,
    #[serde(default)]
    log: Log,
    cluster: Settings,
    matrix: Matrix,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table")]
struct Matrix {
    homeserver: String,
    server_name: String,
    prefix: Option<String>,
    listen: Option<String>,
    as_token_file: PathBuf,
    hs_token_file: PathBuf,
    admin_token_file: Option<PathBuf>,
    ca_file: Option<PathBuf>,
    #[serde(default)]
    allow_http: bool,
}

/// A token, which is never printed.
#[derive(Clone)]
pub(crate) struct Secret(pub(crate) String);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret")
    }
}

#[derive(Debug)]
pub(crate) struct Config {
    pub(crate) tenant: String,
    pub(crate) names: Names,
    pub(crate) cluster: Cluster,
    pub(crate) homeserver: Homeserver,
    pub(crate) hs_token: Secret,
    pub(crate) admin_token: Option<Secret>,
    pub(crate) fixed: Fixed,
}

/// What a reload does not change.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Fixed {
    pub(crate) data: PathBuf,
    pub(crate) listen: String,
    pub(crate) admin: String,
    pub(crate) log: Log,
}

pub(crate) fn locate(flag: Option<PathBuf>) -> Result<PathBuf> {
    let usual = [PathBuf::from(FILE_NAME), Path::new("bridge").join(FILE_NAME)];
    let path =
        flag.or(variable("TIGERCHAT_MATRIX_CONFIG")?).or_else(|| usual.into_iter().find(|it| it.exists()));
    let path =
        path.ok_or_else(|| Code::ConfigUnreadable.error("found no config.toml: name it with --config"))?;
    // The control socket is reached from within the data folder.
    std::path::absolute(&path).map_err(|error| Code::ConfigUnreadable.error(error).at(path.display()))
}

/// The data folder, which can be found without reading any secret.
pub(crate) fn data_folder(path: &Path) -> Result<PathBuf> {
    data(config::load::<File>(path)?.data, path.parent().unwrap_or(path))
}

fn data(setting: Option<PathBuf>, folder: &Path) -> Result<PathBuf> {
    Ok(folder.join(variable("TIGERCHAT_MATRIX_DATA")?.or(setting).unwrap_or_else(|| DATA.into())))
}

impl Config {
    pub(crate) fn load(path: &Path) -> Result<Self> {
        Self::new(config::load(path)?, path.parent().unwrap_or(path))
            .map_err(|error| error.at(path.display()))
    }

    pub(crate) fn new(file: File, folder: &Path) -> Result<Self> {
        let File { tenant, data: data_setting, listen, log, cluster, matrix } = file;
        let tenant = config::tenant(tenant)?;
        let claims = json!({"sub": "matrix-bridge", "tenant": tenant, "server": true});
        let cluster = Cluster::new(&cluster, folder, claims).map_err(|error| error.at("[cluster]"))?;
        let names = names(matrix.server_name, matrix.prefix.unwrap_or_else(|| PREFIX.into()))?;
        let (url, is_secure) = Url::parse_http(&matrix.homeserver, matrix.allow_http)
            .map_err(|it| it.at("matrix.homeserver"))?;
        let tls = tls::client_config(matrix.ca_file.map(|it| folder.join(it)).as_deref(), is_secure)?;
        let as_token = token(folder, &matrix.as_token_file).map_err(|it| it.at("matrix.as_token_file"))?;
        let hs_token = token(folder, &matrix.hs_token_file).map_err(|it| it.at("matrix.hs_token_file"))?;
        let admin_token = matrix.admin_token_file.map(|it| token(folder, &it)).transpose();
        let admin_token = admin_token.map_err(|it| it.at("matrix.admin_token_file"))?;
        let address = http::address(variable("TIGERCHAT_MATRIX_LISTEN")?.or(matrix.listen), LISTEN);
        let fixed = Fixed {
            data: data(data_setting, folder)?,
            listen: address.map_err(|it| it.at("matrix.listen"))?,
            admin: listen.admin(ADMIN)?,
            log,
        };
        let homeserver =
            Homeserver::new(url, [tls, tls::client_config(None, true)?], as_token, names.clone());
        Ok(Self { tenant, names, cluster, homeserver, hs_token, admin_token, fixed })
    }
}

pub(crate) fn names(server: String, prefix: String) -> Result<Names> {
    if ruma::ServerName::parse(&server).is_err() {
        let expected = "expected what follows the colon in the homeserver's user ids, such as example.org";
        return Err(Code::ConfigValueInvalid.error(expected).at("matrix.server_name"));
    }
    if !(1..=20).contains(&prefix.len()) || !prefix.bytes().all(|it| matches!(it, b'a'..=b'z' | b'0'..=b'9'))
    {
        return Err(Code::ConfigValueInvalid.error("matrix.prefix: expected 1 to 20 of a-z and 0-9"));
    }
    Ok(Names { server, prefix })
}

fn token(folder: &Path, name: &Path) -> Result<Secret> {
    // The setting may be the token itself, which an error must not quote.
    if !folder.join(name).exists() {
        return Err(Code::TokensInvalid.error("there is no such file"));
    }
    let token = text::read_secret(&folder.join(name), Code::TokensInvalid)?;
    if token.len() < TOKEN_MIN || !token.bytes().all(|it| it.is_ascii_graphic()) {
        return Err(Code::TokensInvalid
            .error(format_args!("expected one token of at least {TOKEN_MIN} ASCII characters")));
    }
    Ok(Secret(token))
}

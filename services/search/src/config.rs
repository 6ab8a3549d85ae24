//! The service's configuration file.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::Deserialize;
use serde_json::{Map, Value, json};
use tigerchat_service::admin::Listen;
use tigerchat_service::cluster::{Cluster, Edges, Login, Url};
use tigerchat_service::logging::Log;
use tigerchat_service::tls::ClientConfig;
use tigerchat_service::{Code, Result, config, http, text};

use crate::text::{Language, Rules};

pub(crate) const FILE_NAME: &str = "search.toml";
pub(crate) const ADMIN: &str = "127.0.0.1:7894";
pub(crate) const LISTEN: &str = "127.0.0.1:7895";
pub(crate) const DATA: &str = "data";
pub(crate) const PURGE: &str = "1h";

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    #[serde(default)]
    search: Search,
    #[serde(default)]
    listen: Listen,
    #[serde(default)]
    log: Log,
    cluster: Edges,
    tenants: BTreeMap<String, TenantTable>,
}

/// It repeats the fields of [`Login`], because the errors of a flattened table have no line.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table")]
struct TenantTable {
    key_file: Option<PathBuf>,
    token_file: Option<PathBuf>,
    token_lifetime: Option<String>,
    #[serde(default)]
    claims: Map<String, Value>,
    fields: Option<Vec<String>>,
    languages: Option<BTreeSet<Language>>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table")]
struct Search {
    listen: Option<String>,
    data: Option<PathBuf>,
    purge: Option<String>,
}

/// The settings that a reload does not change.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Fixed {
    pub(crate) listen: String,
    pub(crate) admin: String,
    pub(crate) data: PathBuf,
    /// The time within which a removed message's terms leave the files.
    pub(crate) purge: Duration,
    pub(crate) log: Log,
}

#[derive(Debug)]
pub(crate) struct Config {
    /// The file's content.
    pub(crate) text: String,
    pub(crate) fixed: Fixed,
    pub(crate) urls: Vec<Url>,
    pub(crate) tls: ClientConfig,
    pub(crate) tenants: BTreeMap<String, Cluster>,
    /// For each of `tenants`.
    pub(crate) rules: BTreeMap<String, Rules>,
}

impl Config {
    pub(crate) fn load(path: &Path) -> Result<Self> {
        Self::new(text::read(path, Code::ConfigUnreadable)?, path.parent().unwrap_or(path))
            .map_err(|error| error.at(path.display()))
    }

    pub(crate) fn new(text: String, folder: &Path) -> Result<Self> {
        let File { search, listen, log, cluster, tenants } = config::parse(&text)?;
        let (urls, tls) = cluster.resolve(folder).map_err(|error| error.at("cluster"))?;
        if tenants.is_empty() {
            return Err(Code::ConfigKeyMissing.error("expected at least one table [tenants.NAME]"));
        }
        let mut rules = BTreeMap::new();
        let open = |(name, table)| {
            let name = config::tenant(Some(name)).map_err(|error| error.at("[tenants.NAME]"))?;
            let TenantTable { key_file, token_file, token_lifetime, claims, fields, languages } = table;
            let chosen =
                Rules::new(fields, languages).map_err(|error| error.at(format_args!("tenants.{name}")))?;
            rules.insert(name.clone(), chosen);

            let login = Login { key_file, token_file, token_lifetime, claims };
            let claims = json!({"sub": "search", "tenant": name, "server": true, "cap": {"*": ["read"]}});
            let opened = Cluster::new(&cluster.clone().with(login), folder, claims);
            Ok((name.clone(), opened.map_err(|error| error.at(format_args!("tenants.{name}")))?))
        };
        let tenants = tenants.into_iter().map(open).collect::<Result<_>>()?;
        // The variables that begin with TIGERCHAT_SEARCH are settings of the server, which refuses unknown ones.
        let data = config::variable("TIGERCHAT_INDEX_DATA")?.or(search.data);
        let fixed = Fixed {
            listen: http::address(config::variable("TIGERCHAT_INDEX_LISTEN")?.or(search.listen), LISTEN)
                .map_err(|error| error.at("search.listen"))?,
            admin: listen.admin(ADMIN)?,
            data: folder.join(data.unwrap_or_else(|| DATA.into())),
            purge: purge(search.purge.as_deref().unwrap_or(PURGE))?,
            log,
        };
        Ok(Self { text, fixed, urls, tls, tenants, rules })
    }
}

fn purge(text: &str) -> Result<Duration> {
    let allowed = Duration::from_secs(1)..=Duration::from_secs(30 * 86_400);
    let time = humantime::parse_duration(text).ok().filter(|it| allowed.contains(it));
    time.ok_or_else(|| Code::ConfigValueInvalid.error("search.purge: expected a time from 1s to 30d"))
}

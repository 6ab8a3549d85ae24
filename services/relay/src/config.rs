//! The relay's configuration file.

use std::collections::BTreeMap;
use std::path::Path;
use std::rc::Rc;

use serde::Deserialize;
use serde_json::json;
use tigerchat_service::admin::Listen;
use tigerchat_service::cluster::{Cluster, Settings};
use tigerchat_service::logging::Log;
use tigerchat_service::{Code, Result, config};

pub(crate) const FILE_NAME: &str = "relay.toml";
pub(crate) const ADMIN: &str = "127.0.0.1:7890";

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct File {
    region: String,
    tenant: Option<String>,
    #[serde(default)]
    both_directions: bool,
    #[serde(default)]
    listen: Listen,
    #[serde(default)]
    log: Log,
    regions: BTreeMap<String, Settings>,
}

#[derive(Debug)]
pub(crate) struct Region {
    pub(crate) name: String,
    pub(crate) cluster: Cluster,
}

#[derive(Debug)]
pub(crate) struct Config {
    pub(crate) own: Rc<Region>,
    pub(crate) peers: Vec<Rc<Region>>,
    pub(crate) tenant: String,
    pub(crate) admin: String,
    pub(crate) log: Log,
    both_directions: bool,
}

impl Config {
    pub(crate) fn load(path: &Path) -> Result<Self> {
        Self::new(config::load(path)?, path.parent().unwrap_or(path))
            .map_err(|error| error.at(path.display()))
    }

    pub(crate) fn new(file: File, folder: &Path) -> Result<Self> {
        let File { region, tenant, both_directions, listen, log, mut regions } = file;
        check_name(&region).map_err(|error| error.at("region"))?;
        regions.keys().try_for_each(|name| check_name(name)).map_err(|error| error.at("[regions.NAME]"))?;
        let tenant = config::tenant(tenant)?;
        let own = regions.remove_entry(&region).filter(|_| !regions.is_empty()).ok_or_else(|| {
            Code::ConfigKeyMissing
                .error(format_args!("expected the addresses of {region} and of at least one peer"))
        })?;
        let claims =
            json!({"sub": format!("relay-{region}"), "tenant": tenant, "server": true, "relay": true});
        let open = |(name, settings)| match Cluster::new(&settings, folder, claims.clone()) {
            Ok(cluster) => Ok(Rc::new(Region { name, cluster })),
            Err(error) => Err(error.at(format_args!("regions.{name}"))),
        };
        let (own, peers) = (open(own)?, regions.into_iter().map(open).collect::<Result<_>>()?);
        Ok(Self { own, peers, tenant, admin: listen.admin(ADMIN)?, log, both_directions })
    }

    /// The source and the destination of each.
    pub(crate) fn directions(&self) -> impl Iterator<Item = [Rc<Region>; 2]> {
        let back = self.peers.iter().filter(|_| self.both_directions).map(|peer| [peer, &self.own]);
        self.peers.iter().map(|peer| [&self.own, peer]).chain(back).map(|ends| ends.map(Rc::clone))
    }
}

pub(crate) fn check_name(name: &str) -> Result<()> {
    if !(1..=30).contains(&name.len())
        || !name.bytes().all(|it| matches!(it, b'a'..=b'z' | b'0'..=b'9' | b'-'))
    {
        return Err(
            Code::ConfigValueInvalid.error("expected a region's name to have 1 to 30 of a-z, 0-9 and -")
        );
    }
    Ok(())
}

//! `tigerchat-search add`, and the watch with which a running service notices the new tenant.

use std::fs::{self, File, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::path::{Path, PathBuf};
use std::time::Duration;

use tigerchat_service::cluster::Cluster;
use tigerchat_service::{Code, Result, config, setup, text};
use tokio::time::sleep;

use crate::cluster::login;
use crate::config::{Config, FILE_NAME};
use crate::init::tenant_table;

const WATCH_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// The tenant's name
    tenant: String,
    /// A private Ed25519 key that signs the tenant's server tokens, such as the file from `tigerctl tenant create`
    #[arg(long, value_name = "FILE")]
    key: PathBuf,
    /// The configuration file
    #[arg(long, value_name = "FILE", default_value = FILE_NAME)]
    config: PathBuf,
}

/// It changes nothing unless the cluster accepts the key for this tenant.
pub(crate) async fn run(arguments: &Arguments) -> Result<()> {
    let path = &arguments.config;
    let folder = path.parent().unwrap_or(path);
    let tenant = config::tenant(Some(arguments.tenant.clone()))?;
    let current = Config::load(path)?;
    if current.tenants.contains_key(&tenant) {
        return Err(Code::ConfigConflict
            .error(format_args!("it has the tenant {tenant} already"))
            .at(path.display()));
    }

    let key = text::read_secret(&arguments.key, Code::TokenKeyInvalid)?;
    let original = std::path::absolute(&arguments.key).map_err(|error| Code::TokenKeyInvalid.error(error))?;
    let trial = current.text + &tenant_table(&tenant, "key", &original.to_string_lossy());
    log_in_anywhere(&Config::new(trial, folder)?.tenants[&tenant]).await?;

    let name = format!("{tenant}.key");
    setup::create(folder, &[(name.clone(), format!("{key}\n").into_bytes())], || {
        share_like(&folder.join(&name), path)
            .and_then(|()| append(path, &tenant_table(&tenant, "key", &name)))
            .map_err(|error| Code::CannotCreate.error(error).at(path.display()))
    })?;
    println!("added {tenant} to {}: a service that runs with this file now builds its index", path.display());
    Ok(())
}

async fn log_in_anywhere(cluster: &Cluster) -> Result<()> {
    let mut failure = None;
    for url in &cluster.urls {
        match login(cluster, url).await {
            Ok(_) => return Ok(()),
            Err(error) => failure = Some(error.at(url)),
        }
    }
    Err(failure.expect("a cluster has an address"))
}

/// Lets the service read the key as it reads the configuration: as its owner, or as the group of a file of root.
fn share_like(key: &Path, configuration: &Path) -> io::Result<()> {
    let model = fs::metadata(configuration)?;
    chown(key, Some(model.uid()), Some(model.gid()))?;
    if model.uid() == 0 && model.mode() & 0o040 != 0 {
        fs::set_permissions(key, Permissions::from_mode(0o440))?;
    }
    Ok(())
}

fn append(path: &Path, table: &str) -> io::Result<()> {
    // The service also reads UTF-16, which a table in UTF-8 would spoil.
    fs::read_to_string(path)?;

    let mut file = File::options().append(true).open(path)?;
    file.write_all(table.as_bytes())?;
    file.sync_all()
}

/// Waits until the file has only grown by the tables of new tenants. Any other edit may be unfinished, and could delete
/// an index, so it needs SIGHUP.
pub(crate) async fn extended_config(path: &Path, current: &Config) -> Config {
    let mut previous = String::new();
    loop {
        sleep(WATCH_INTERVAL).await;
        let text = text::read(path, Code::ConfigUnreadable).unwrap_or_default();

        // A table that is still being written could lack the claims that restrict it.
        if text == previous
            && text
                .strip_prefix(&current.text)
                .is_some_and(|added| added.trim_start().starts_with("[tenants."))
            && let Ok(next) = Config::load(path)
            && next.text == text
            && next.tenants.len() > current.tenants.len()
        {
            return next;
        }
        previous = text;
    }
}

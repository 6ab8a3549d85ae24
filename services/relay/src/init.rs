//! `tigerchat-relay init`.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use serde_json::json;
use tigerchat_service::credentials::generate_key;
use tigerchat_service::{Code, Result, config, setup};

use crate::config::{ADMIN, Config, FILE_NAME, check_name};

const KEY_FILE: &str = "relay.key";

#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// The folder for the files, created if needed
    dir: PathBuf,
    /// The region in which this relay runs
    #[arg(long, value_name = "NAME")]
    region: String,
    /// An edge of that region or of a peer, as in us=wss://us.example.com:7878. Repeatable
    #[arg(long, value_name = "REGION=URL", required = true)]
    url: Vec<String>,
    /// A region's certificate authority, such as its operator's ca.pem. Repeatable [default: the system's]
    #[arg(long, value_name = "REGION=FILE")]
    ca: Vec<String>,
    /// The tenant whose rooms it carries
    #[arg(long, default_value = config::DEFAULT_TENANT)]
    tenant: String,
    /// Also fetch the peers' entries, for peers without a relay of their own
    #[arg(long)]
    both_directions: bool,
}

type ByRegion<'a> = BTreeMap<&'a str, Vec<&'a str>>;

pub(crate) fn run(arguments: &Arguments) -> Result<()> {
    let (urls, authorities) = (by_region("--url", &arguments.url)?, by_region("--ca", &arguments.ca)?);
    let (text, (key, public_key)) = (config_text(arguments, &urls, &authorities), generate_key());
    let mut files = vec![(FILE_NAME.into(), text.clone().into_bytes()), (KEY_FILE.into(), key.into_bytes())];
    for (name, paths) in &authorities {
        let ([path], true) = (&paths[..], urls.contains_key(name)) else {
            return Err(
                Code::ConfigConflict.error("--ca: expected at most one for each region that has a --url")
            );
        };
        let bytes = fs::read(path).map_err(|error| Code::CertificateInvalid.error(error).at(path))?;
        files.push((format!("{name}-ca.pem"), bytes));
    }
    setup::create(&arguments.dir, &files, || Config::new(config::parse(&text)?, &arguments.dir).map(drop))?;

    let (path, Arguments { region, tenant, .. }) = (arguments.dir.join(FILE_NAME), arguments);
    let purpose = format!("The key of the relay in {region}. Every region's cluster needs this table.");
    println!("{}", setup::key_table(&purpose, tenant, &format!("relay-{region}"), &public_key));
    eprintln!(
        "\nCreated {0}. When the clusters have its key, run: tigerchat-relay check --config {0}",
        path.display()
    );
    Ok(())
}

/// Clap's own error would quote a URL with its password.
fn by_region<'a>(flag: &str, values: &'a [String]) -> Result<ByRegion<'a>> {
    let mut all = ByRegion::new();
    for value in values {
        let (name, value) = value
            .split_once('=')
            .ok_or_else(|| Code::ConfigValueInvalid.error("expected REGION= before the value").at(flag))?;
        check_name(name).map_err(|error| error.at(flag))?;
        all.entry(name).or_default().push(value);
    }
    Ok(all)
}

fn config_text(arguments: &Arguments, urls: &ByRegion<'_>, authorities: &ByRegion<'_>) -> String {
    let mut text = format!(
        "# See docs/operating/relay.md. Paths are relative to this file.\n\
         region = {}\ntenant = {}\nboth_directions = {}\n\n\
         [listen]\nadmin = \"{ADMIN}\"\n\n[log]\nlevel = \"info\"\nformat = \"text\"\n",
        json!(arguments.region),
        json!(arguments.tenant),
        arguments.both_directions
    );
    for (name, urls) in urls {
        text += &format!("\n[regions.{name}]\nurls = {}\nkey_file = \"{KEY_FILE}\"\n", json!(urls));
        if authorities.contains_key(name) {
            text += &format!("ca_file = \"{name}-ca.pem\"\n");
        }
    }
    text
}

//! `tigerchat-search init`.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;

use serde_json::json;
use tigerchat_service::credentials::generate_key;
use tigerchat_service::{Code, Result, config, setup};

use crate::config::{ADMIN, Config, DATA, FILE_NAME, LISTEN, PURGE};

const DEV_EDGE: &str = "ws://127.0.0.1:7878";
const DEV_TOKEN: &str = "demo-server:search\n";

#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// The folder for the files, created if needed
    dir: PathBuf,
    /// An edge of the cluster, as in wss://chat.example.com:7878. Repeatable
    #[arg(long, value_name = "URL", required_unless_present = "dev")]
    edge: Vec<String>,
    /// The cluster's certificate authority, such as its operator's ca.pem [default: the system's]
    #[arg(long, value_name = "FILE")]
    ca: Option<PathBuf>,
    /// A tenant whose messages it indexes. Repeatable
    #[arg(long, value_name = "NAME", default_value = config::DEFAULT_TENANT)]
    tenant: Vec<String>,
    /// Use `tigerchat dev`, which needs no key. Its address is the default of --edge
    #[arg(long, conflicts_with = "tenant")]
    dev: bool,
    /// Where it listens for searches
    #[arg(long, value_name = "ADDRESS", default_value = LISTEN)]
    listen: String,
    /// The folder of the indexes, relative to the configuration file
    #[arg(long, value_name = "FOLDER", default_value = DATA)]
    data: String,
}

pub(crate) fn run(arguments: &Arguments) -> Result<()> {
    let path = arguments.dir.join(FILE_NAME);
    if path.exists() {
        return Err(Code::CannotCreate
            .error("it exists: `tigerchat-search add` adds a tenant")
            .at(path.display()));
    }

    let (mut text, mut files, mut tables) = (settings(arguments), Vec::new(), Vec::new());
    if let Some(path) = &arguments.ca {
        let bytes =
            fs::read(path).map_err(|error| Code::CertificateInvalid.error(error).at(path.display()))?;
        files.push(("ca.pem".into(), bytes));
        text += "ca_file = \"ca.pem\"\n";
    }
    for tenant in BTreeSet::from_iter(&arguments.tenant) {
        let tenant = config::tenant(Some(tenant.clone()))?;
        let (kind, secret) = if arguments.dev {
            ("token", DEV_TOKEN.into())
        } else {
            let (key, public_key) = generate_key();
            tables.push(setup::key_table("The key of the search service.", &tenant, "search", &public_key));
            ("key", key)
        };
        text += &tenant_table(&tenant, kind, &format!("{tenant}.{kind}"));
        files.push((format!("{tenant}.{kind}"), secret.into_bytes()));
    }
    files.push((FILE_NAME.into(), text.clone().into_bytes()));
    setup::create(&arguments.dir, &files, || Config::new(text, &arguments.dir).map(drop))?;

    tables.iter().for_each(|table| println!("{table}"));
    if !arguments.dev && arguments.tenant.iter().any(|it| it != "default") {
        eprintln!(
            "\nA file without a tenant's own table also needs [tenants.NAME] with the `id` from `tigerctl tenant list`."
        );
    }
    let condition = if arguments.dev { "`tigerchat dev` runs" } else { "the cluster has these tables" };
    eprintln!("\nCreated {0}. When {condition}, run: tigerchat-search check --config {0}", path.display());
    Ok(())
}

/// `kind` is `key` or `token`.
pub(crate) fn tenant_table(tenant: &str, kind: &str, file: &str) -> String {
    let name = if tenant.contains('.') { json!(tenant).to_string() } else { tenant.into() };
    format!("\n[tenants.{name}]\n{kind}_file = {}\n", json!(file))
}

/// The file up to the end of the table `[cluster]`.
fn settings(arguments: &Arguments) -> String {
    format!(
        "# See docs/operating/search.md. Paths are relative to this file.\n\
         [search]\nlisten = {}\ndata = {}\npurge = \"{PURGE}\"\n\n\
         [listen]\nadmin = \"{ADMIN}\"\n\n[log]\nlevel = \"info\"\nformat = \"text\"\n\n\
         [cluster]\nurls = {}\n",
        json!(arguments.listen),
        json!(arguments.data),
        if arguments.edge.is_empty() { json!([DEV_EDGE]) } else { json!(arguments.edge) },
    )
}

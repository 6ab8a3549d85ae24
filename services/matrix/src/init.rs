//! `tigerchat-matrix init`.

use std::fs;
use std::path::{Path, PathBuf};

use data_encoding::HEXLOWER;
use ruma::api::appservice::{Namespace, Namespaces, Registration, RegistrationInit};
use serde_json::json;
use tigerchat_matrix_core::Names;
use tigerchat_service::cluster::Url;
use tigerchat_service::credentials::{generate_key, random};
use tigerchat_service::{Code, Result, config, setup};

use crate::config::{ADMIN, Config, DATA, FILE_NAME, LISTEN, PREFIX, names};
use crate::homeserver::service_id;

const REGISTRATION_FILE: &str = "registration.yaml";
const DEV_TOKEN: &str = "demo-server:matrix-bridge";

#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// The folder for the files, created if needed
    dir: PathBuf,
    /// The homeserver's address for clients, such as https://matrix.example.org
    #[arg(long, value_name = "URL")]
    homeserver: String,
    /// What follows the colon in the homeserver's user ids, such as example.org
    #[arg(long, value_name = "NAME")]
    server_name: String,
    /// An edge of the cluster, such as wss://chat.example.com:7878. Repeatable
    #[arg(long, value_name = "URL", required = true)]
    edge: Vec<String>,
    /// The cluster's certificate authority, such as its operator's ca.pem [default: the system's]
    #[arg(long, value_name = "FILE")]
    ca: Option<PathBuf>,
    /// The homeserver's certificate authority [default: the system's]
    #[arg(long, value_name = "FILE")]
    homeserver_ca: Option<PathBuf>,
    /// The tenant whose rooms it bridges
    #[arg(long, default_value = config::DEFAULT_TENANT)]
    tenant: String,
    /// Begins the Matrix names of its users and rooms. Each bridge of a homeserver needs its own
    #[arg(long, default_value = PREFIX)]
    prefix: String,
    /// Where the bridge listens for the homeserver
    #[arg(long, value_name = "ADDRESS", default_value = LISTEN)]
    listen: String,
    /// How the homeserver reaches that address [default: http://ADDRESS]
    #[arg(long, value_name = "URL")]
    url: Option<String>,
    /// The folder for the database, relative to DIR
    #[arg(long, value_name = "FOLDER", default_value = DATA)]
    data: String,
    /// Allow addresses without TLS beyond loopback
    #[arg(long)]
    allow_http: bool,
    /// The cluster is `tigerchat dev`, which needs no key
    #[arg(long)]
    dev: bool,
}

pub(crate) fn run(arguments: &Arguments) -> Result<()> {
    let names = names(arguments.server_name.clone(), arguments.prefix.clone())?;
    let [as_token, hs_token] = [(); 2].map(|()| HEXLOWER.encode(&random::<32>()));
    let registration = registration(&names, own_url(arguments)?, &as_token, &hs_token);
    let (text, (key, public_key)) = (config_text(arguments), generate_key());
    let credentials = if arguments.dev { ("cluster.token", DEV_TOKEN.into()) } else { ("cluster.key", key) };
    let texts = [
        (FILE_NAME, text.clone()),
        (REGISTRATION_FILE, registration),
        ("as.token", as_token),
        ("hs.token", hs_token),
        credentials,
    ];
    let mut files =
        Vec::from(texts.map(|(name, text)| (name.into(), format!("{}\n", text.trim_end()).into_bytes())));
    for (name, path) in [("cluster-ca.pem", &arguments.ca), ("homeserver-ca.pem", &arguments.homeserver_ca)] {
        files.extend(path.as_deref().map(read_authority).transpose()?.map(|bytes| (name.into(), bytes)));
    }
    setup::create(&arguments.dir, &files, || Config::new(config::parse(&text)?, &arguments.dir).map(drop))?;

    let [path, registration] = [FILE_NAME, REGISTRATION_FILE].map(|name| arguments.dir.join(name));
    let mut steps = vec![format!(
        "Give {} to the homeserver, and restart that. Synapse lists it in app_service_config_files.",
        registration.display()
    )];
    if !arguments.dev {
        let (purpose, name) = ("The key of the Matrix bridge.", format!("matrix-{}", arguments.prefix));
        println!("{}", setup::key_table(purpose, &arguments.tenant, &name, &public_key));
        steps.push("Add the table that was printed to the cluster's configuration.".into());
    }
    steps.push(format!("Run: tigerchat-matrix check --config {}", path.display()));
    eprintln!("\nCreated {}. Next:", path.display());
    (1..).zip(steps).for_each(|(number, step)| eprintln!("{number}. {step}"));
    Ok(())
}

fn read_authority(path: &Path) -> Result<Vec<u8>> {
    fs::read(path).map_err(|error| Code::CertificateInvalid.error(error).at(path.display()))
}

fn own_url(arguments: &Arguments) -> Result<String> {
    if arguments.url.is_none() && ["0.0.0.0:", "[::]:"].iter().any(|it| arguments.listen.starts_with(it)) {
        return Err(Code::ConfigKeyMissing.error("--url: expected it, because --listen names no host"));
    }
    let url = arguments.url.clone().unwrap_or_else(|| format!("http://{}", arguments.listen));
    Ok(Url::parse_http(&url, true).map_err(|error| error.at("--url or --listen"))?.0)
}

/// It is JSON, which every YAML parser reads.
fn registration(names: &Names, url: String, as_token: &str, hs_token: &str) -> String {
    let server: String = names
        .server
        .chars()
        .map(|it| if ".[]".contains(it) { format!("\\{it}") } else { it.into() })
        .collect();
    let exclusive = |sigil| vec![Namespace::new(true, format!("^{sigil}{}_[^:]+:{server}$", names.prefix))];
    let mut namespaces = Namespaces::new();
    (namespaces.users, namespaces.aliases) = (exclusive("@_"), exclusive("#"));
    let registration = Registration::from(RegistrationInit {
        id: service_id(names),
        url: Some(url),
        as_token: as_token.into(),
        hs_token: hs_token.into(),
        sender_localpart: names.bot_localpart(),
        namespaces,
        rate_limited: Some(false),
        protocols: None,
    });
    serde_json::to_string_pretty(&registration).expect("it is plain data")
}

fn config_text(arguments: &Arguments) -> String {
    let line = |is_set: bool, line: &'static str| if is_set { line } else { "" };
    let Arguments { homeserver, server_name, edge, tenant, prefix, listen, data, .. } = arguments;
    let [homeserver, server_name, tenant, prefix, listen, data] =
        [homeserver, server_name, tenant, prefix, listen, data].map(|it| json!(it));
    let credentials =
        if arguments.dev { "token_file = \"cluster.token\"" } else { "key_file = \"cluster.key\"" };
    format!(
        "# See docs/reference/matrix.md. Paths are relative to this file.\n\
         tenant = {tenant}\ndata = {data}\n\n\
         [listen]\nadmin = \"{ADMIN}\"\n\n[log]\nlevel = \"info\"\nformat = \"text\"\n\n\
         [cluster]\nurls = {urls}\n{credentials}\n{ca}{http}\n\
         [matrix]\nhomeserver = {homeserver}\nserver_name = {server_name}\nprefix = {prefix}\nlisten = {listen}\n\
         as_token_file = \"as.token\"\nhs_token_file = \"hs.token\"\n{homeserver_ca}{http}",
        urls = json!(edge),
        ca = line(arguments.ca.is_some(), "ca_file = \"cluster-ca.pem\"\n"),
        homeserver_ca = line(arguments.homeserver_ca.is_some(), "ca_file = \"homeserver-ca.pem\"\n"),
        http = line(arguments.allow_http, "allow_http = true\n"),
    )
}

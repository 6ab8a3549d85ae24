//! `tigerchat-matrix check`.

use std::cell::Cell;
use std::fmt::Display;
use std::path::Path;

use tigerchat_matrix_core::{Code, Failure, Request};
use tigerchat_protocol::errors::ErrorCode;
use tigerchat_service::{Result, http, report};

use crate::commands::printable;
use crate::config::Config;
use crate::control::{self, Order};
use crate::homeserver::service_id;
use crate::login::login;
use crate::transactions::{self, Receiver};

/// No TigerChat user can have this name, so its ghost is nobody's.
const PROBE_USER: &str = " check";

#[derive(Default)]
struct Findings {
    problems: usize,
}

impl Findings {
    /// Prints the result of one check, with advice if it has failed. Returns whether it has passed.
    fn add<E: Display>(
        &mut self,
        what: impl Display,
        result: std::result::Result<(), E>,
        advice: impl FnOnce(&E) -> String,
    ) -> bool {
        match &result {
            Ok(()) => report!("{what}: ok"),
            Err(error) => report!("{what}: {}\n  {}", printable(&error.to_string()), advice(error)),
        }
        self.problems += usize::from(result.is_err());
        result.is_ok()
    }
}

pub(crate) async fn run(path: &Path, is_offline: bool) -> Result<()> {
    let config = Config::load(path)?;
    report!("the configuration is valid: it bridges the tenant {} as {}", config.tenant, config.names.bot());
    if is_offline {
        return Ok(());
    }
    let mut findings = Findings::default();
    for url in &config.cluster.urls {
        let result = login(&config.cluster, url).await.map(drop);
        findings
            .add(format_args!("the cluster at {url}"), result, |error| cluster_advice(error.kind()).into());
    }
    let status = control::ask(&config.fixed.data, &Order::Status).await.ok();
    check_homeserver(&config, &mut findings).await;
    let is_lost = |it: &&String| it.contains(&(Code::DatabaseForeign as u32).to_string());
    if let Some(problem) = status.iter().flat_map(|it| &it.problems).find(is_lost) {
        findings.add("the database", Err(problem), |_| {
            format!("Check that {} is mounted.", config.fixed.data.display())
        });
    }
    for link in status.map(|it| it.links).unwrap_or_default() {
        let advice = |_: &Failure| "The link resumes by itself when the cause is gone.".into();
        findings.add(format_args!("the link of {}", link.room), link.error.map_or(Ok(()), Err), advice);
    }
    match findings.problems {
        0 => Ok(()),
        count => {
            Err(tigerchat_service::Code::ControlFailed.error(format_args!("{count} of the checks failed")))
        }
    }
}

fn cluster_advice(kind: Option<ErrorCode>) -> &'static str {
    match kind {
        Some(ErrorCode::Unauthenticated | ErrorCode::TokenExpired | ErrorCode::TokenRevoked) => {
            "Add the table that `init` has printed to the cluster's configuration, and check `tenant` and this host's clock. \
             For `tigerchat dev`, use `init --dev`."
        }
        Some(ErrorCode::Forbidden) => {
            "Set server_tokens = true for the bridge's key, or give it a server token."
        }
        Some(ErrorCode::Unsupported) => "Finish the cluster's upgrade.",
        Some(ErrorCode::CertificateInvalid) => {
            "Set cluster.ca_file to the cluster's certificate authority, and use a name that its certificate has."
        }
        _ => "Check cluster.urls: each must be the client port of a running edge.",
    }
}

async fn check_homeserver(config: &Config, findings: &mut Findings) {
    let (homeserver, bot) = (&config.homeserver, config.names.bot());
    let identity = homeserver.whoami().await.and_then(|user| match user == bot {
        true => Ok(()),
        false => Err(Code::RegistrationInvalid
            .failure(format_args!("expected to be {bot}, but the homeserver says {user}"))),
    });
    let advice = |failure: &Failure| match &*failure.errcode {
        _ if !failure.is(Code::RegistrationInvalid) => {
            "Check matrix.homeserver, the address that clients use, and for a private certificate authority matrix.ca_file."
        }
        "" => {
            "Correct matrix.server_name and matrix.prefix. The registration's sender_localpart must be PREFIX-bridge."
        }
        _ => {
            "Give registration.yaml to the homeserver, and restart that. Its as_token must be that of matrix.as_token_file."
        }
    };
    if !findings.add(format_args!("the homeserver at {}", homeserver.url()), identity, |it| advice(it).into())
    {
        return;
    }
    let user = config.names.ghost(PROBE_USER).unwrap_or_default();
    let registered = homeserver.send(Request::Register { user }).await.map(drop);
    let registered = registered.or_else(|it| if it.errcode == "M_USER_IN_USE" { Ok(()) } else { Err(it) });
    findings.add("the namespace of its users", registered, |_| {
        format!(
            "The registration's namespaces must have the users that begin with @_{}_.",
            config.names.prefix
        )
    });
    findings.add("the way from the homeserver to the bridge", check_way_back(config).await, |it| {
        ping_advice(config, it)
    });
}

async fn check_way_back(config: &Config) -> std::result::Result<(), Failure> {
    let (listen, ping) = (&config.fixed.listen, config.homeserver.send(Request::Ping));
    match http::listen(listen).await {
        Ok(listener) => {
            let was_pinged = Cell::new(false);
            tokio::select! {
                result = ping => result?,
                never = transactions::serve(&listener, &config.hs_token, Receiver::Check(&was_pinged)) => match never {},
            };
            let cause =
                || Code::BridgeUnreachable.failure("the homeserver has reached a bridge at another address");
            was_pinged.get().then_some(()).ok_or_else(cause)
        }
        // A running bridge has the port, and answers the ping itself.
        Err(error) => {
            let own = config.homeserver.ping_bridge(listen, &config.hs_token).await;
            let cause = |_| {
                Code::BridgeUnreachable
                    .failure(format_args!("no bridge with this hs_token has the address ({error})"))
            };
            own.map_err(cause).and(ping.await.map(drop))
        }
    }
}

fn ping_advice(config: &Config, failure: &Failure) -> String {
    let listen = &config.fixed.listen;
    match &*failure.errcode {
        "M_BAD_STATUS" => format!(
            "The registration's hs_token must be that of matrix.hs_token_file, and its url must lead to {listen}. \
             Restart the homeserver after a change."
        ),
        "M_UNRECOGNIZED" => "The homeserver must support Matrix 1.7, as Synapse does from 1.85.".into(),
        "M_FORBIDDEN" => format!("The registration's id must be {}.", service_id(&config.names)),
        _ => format!(
            "The registration's url must lead from the homeserver's host or container to {listen}, which is matrix.listen."
        ),
    }
}

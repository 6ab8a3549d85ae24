//! The configuration of a running node, as SIGHUP and the directory change it.

use std::io;
use std::path::PathBuf;
use std::sync::mpsc::{Receiver, sync_channel};
use std::sync::{Arc, Mutex, MutexGuard};

use tigerchat_core::directory::Directory;
use tigerchat_core::edge::TokenEntry;
use tracing::{error, info, warn};

use crate::commands::Failure;
use crate::config::nodes::Node;
use crate::config::{Config, Overrides};
use crate::crypto::jwt::Keyring;
use crate::gateway::certificate;
use crate::net::tls::Credentials;
use crate::server::admin::SharedReport;
use crate::server::control::Control;
use crate::server::edge_options::EdgeOptions;
use crate::server::hosting::OnChange;
use crate::server::logging;
use crate::server::reactor::{Handle, Nodes, Reload};

/// A configuration with the files that SIGHUP reads again.
#[derive(Debug)]
pub(super) struct Loaded {
    pub(super) config: Config,
    pub(super) credentials: Option<Arc<Credentials>>,
    pub(super) tokens: Vec<TokenEntry>,
    pub(super) edge: Option<EdgeOptions>,
}

impl Loaded {
    /// `keyring` is the one in use, whose fetched keys are kept.
    pub(super) fn new(config: Config, overrides: &Overrides, keyring: &Keyring) -> Result<Self, Failure> {
        let credentials = config.credentials(overrides)?;
        let tokens = config.node.edge.then(|| config.static_tokens()).transpose()?.unwrap_or_default();
        let mut edge = config.node.edge.then(|| config.edge_options()).transpose()?;
        if let Some((edge, (chain, key))) = edge.as_mut().zip(config.certificate_files()) {
            edge.gateway.tls = Some(certificate::load(&chain, &key)?);
        }
        if let Some(edge) = &mut edge {
            edge.keyring = Arc::new(config.keyring(keyring)?);
            edge.webhooks = config.webhooks()?;
        }
        Ok(Self { config, credentials, tokens, edge })
    }

    pub(super) fn keyring(&self) -> Arc<Keyring> {
        self.edge.as_ref().map(|edge| Arc::clone(&edge.keyring)).unwrap_or_default()
    }
}

/// What is in force.
pub(super) struct Live {
    pub(super) path: PathBuf,
    pub(super) overrides: Overrides,
    /// As the node was started, which a reload is checked against.
    pub(super) started: Config,
    pub(super) config: Config,
    pub(super) credentials: Option<Arc<Credentials>>,
    pub(super) keyring: Arc<Keyring>,
    pub(super) versions: Versions,
    pub(super) handle: Handle,
    pub(super) report: SharedReport,
    pub(super) control: Option<Arc<Control>>,
}

/// The newest version of the directory that the event loop has.
pub(super) type Versions = Arc<Mutex<Arc<Directory>>>;

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("nothing panics with the lock")
}

/// The callback for the event loop, and what it signals after each new version.
pub(super) fn watch(versions: &Versions) -> (OnChange, Receiver<()>) {
    let (versions, (signal, signals)) = (Arc::clone(versions), sync_channel(1));
    let on_change = move |directory: &Arc<Directory>| {
        *locked(&versions) = Arc::clone(directory);
        let _ = signal.try_send(());
    };
    (Box::new(on_change), signals)
}

impl Live {
    /// Follows the directory on a thread of its own, because the audit log is flushed for each change of the nodes.
    /// Returns the handler of SIGHUP.
    pub(super) fn start(self, changes: Receiver<()>) -> io::Result<Box<dyn FnMut() + Send>> {
        let live = Arc::new(Mutex::new(self));
        let follower = Arc::clone(&live);
        let follow = move || changes.iter().for_each(|()| locked(&follower).adopt());
        std::thread::Builder::new().name("nodes".into()).spawn(follow)?;
        Ok(Box::new(move || {
            if let Err(error) = locked(&live).reload() {
                error!("reload failed, the previous configuration stays in use: {error}");
            }
        }))
    }

    fn directory(&self) -> Arc<Directory> {
        Arc::clone(&locked(&self.versions))
    }

    /// Applies all of the new configuration that can change, or none of it.
    fn reload(&mut self) -> Result<(), Failure> {
        let control = self.control.clone();
        let (_changing, ids) = control.as_deref().map(Control::begin_reload).unzip();
        let mut config = Config::load(&self.path, &self.overrides)?;
        config.assign(&ids.unwrap_or_default())?;
        config.adopt(&self.directory());
        let loaded = Loaded::new(config, &self.overrides, &self.keyring)?;
        let pending = self.started.check_reload(&loaded.config)?;
        loaded.keyring().start()?;
        self.keyring = loaded.keyring();
        let Loaded { config, credentials, tokens, edge } = loaded;
        self.started.tenants.clone_from(&config.tenants);
        logging::set_level(config.values.choice("log.level"));
        if !pending.is_empty() {
            warn!("these changes take effect at the next start: {}", pending.join(", "));
        }
        let nodes = Some(self.apply(config, credentials));
        self.handle.reload(Reload { nodes, tokens, edge });
        Ok(())
    }

    /// Trusts and dials the nodes that the directory has added, and drops those that it has removed.
    fn adopt(&mut self) {
        let control = self.control.clone();
        let (_changing, ids) = control.as_deref().map(Control::begin_reload).unzip();
        let mut config = self.config.clone();
        if let Err(error) = config.assign(&ids.unwrap_or_default()) {
            warn!("{error}");
        }
        config.adopt(&self.directory());
        if config.nodes.iter().map(Node::to_toml).eq(self.config.nodes.iter().map(Node::to_toml)) {
            return;
        }
        let names: Vec<&str> = config.nodes.iter().map(|node| node.name.as_str()).collect();
        info!(nodes = ?names, "the directory has changed the trusted nodes");
        let trusted = || config.nodes.iter().map(Node::trusted).collect();
        let credentials = self.credentials.as_ref().map(|old| Arc::new(old.with_nodes(trusted())));
        let nodes = self.apply(config, credentials);
        self.handle.set_nodes(nodes);
    }

    /// Applies a configuration outside the event loop. Returns the nodes for that.
    fn apply(&mut self, config: Config, credentials: Option<Arc<Credentials>>) -> Nodes {
        locked(&self.report).host.set_nodes(&config.nodes);
        if let Some((control, credentials)) = self.control.as_ref().zip(credentials.clone()) {
            control.reconfigure(config.clone(), credentials);
        }
        let nodes = Nodes {
            credentials: credentials.clone(),
            targets: config.targets(),
            founding: config.founding(),
        };
        (self.config, self.credentials) = (config, credentials);
        nodes
    }
}

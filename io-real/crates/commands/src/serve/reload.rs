//! The configuration of a running node, as SIGHUP and the directory change it.

use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use tigerchat_core::directory::Directory;
use tigerchat_core::edge::TokenEntry;
use tigerchat_core::order::{self, Collect as _};
use tigerchat_gateway::certificate::{self, Certificate, Served};
use tigerchat_node::admin::SharedReport;
use tigerchat_node::config::agreement::Compared;
use tigerchat_node::config::nodes::Node;
use tigerchat_node::config::tenant_names::TenantNames;
use tigerchat_node::config::tenants::Tenant;
use tigerchat_node::config::{Config, Overrides};
use tigerchat_node::control::Control;
use tigerchat_node::control::configuration::{InForce, check_tenants, tenant_records};
use tigerchat_node::control::on_loop::Filter;
use tigerchat_node::control::restored::learn_restore;
use tigerchat_node::edge_options::EdgeOptions;
use tigerchat_node::logging;
use tigerchat_runtime::channel::{self, Receiver, RecvTimeoutError};
use tigerchat_runtime::crypto::jwt::Keyring;
use tigerchat_runtime::error::Failure;
use tigerchat_runtime::net::tls::Credentials;
use tigerchat_runtime::thread;
use tigerchat_server::hosting::OnChange;
use tigerchat_server::reactor::{Handle, Nodes, Reload};
use tracing::{error, info, warn};

use super::hazards;

/// The pause before nodes that have not answered are asked for their tenants again. It doubles between these.
const ASK_AGAIN: (Duration, Duration) = (Duration::from_millis(250), Duration::from_secs(8));
/// The longest pause before they are asked again whether the cluster was restored.
const ASK_IF_RESTORED: Duration = Duration::from_secs(1);
/// How long a start or a reload waits for that answer.
pub(super) const BRIEF_WAIT: Duration = Duration::from_secs(1);
/// How long a later attempt waits. Only nodes in another region may know.
const FULL_WAIT: Duration = Duration::from_secs(3);

/// A configuration with the files that SIGHUP reads again.
#[derive(Debug)]
pub(super) struct Loaded {
    pub(super) config: Config,
    pub(super) credentials: Option<Arc<Credentials>>,
    pub(super) tokens: Vec<TokenEntry>,
    pub(super) edge: Option<EdgeOptions>,
    pub(super) certificate: Option<Certificate>,
    pub(super) compared: Compared,
}

impl Loaded {
    /// `keyring` is the one in use, whose fetched keys are kept.
    pub(super) fn new(config: Config, overrides: &Overrides, keyring: &Keyring) -> Result<Self, Failure> {
        hazards::check(&config)?;
        let credentials = config.credentials(overrides)?;
        let files = config.certificate_files().filter(|_| config.node.edge);
        let certificate = files.map(|(chain, key)| certificate::load(&chain, &key)).transpose()?;
        Ok(Self { certificate, ..Self::with_credentials(config, credentials, keyring)? })
    }

    /// Without the certificate, so that half a renewal cannot hold up a change of the tenants.
    fn with_credentials(
        config: Config,
        credentials: Option<Arc<Credentials>>,
        keyring: &Keyring,
    ) -> Result<Self, Failure> {
        let tokens = config.node.edge.then(|| config.static_tokens()).transpose()?.unwrap_or_default();
        let mut edge = config.node.edge.then(|| config.edge_options()).transpose()?;
        if let Some(edge) = &mut edge {
            edge.keyring = Arc::new(config.keyring(keyring)?);
            edge.gateway.keyring = Arc::downgrade(&edge.keyring);
            edge.webhooks = config.webhooks()?;
            config.add_store_and_search(edge)?;
            edge.gateway.quic_key = credentials.as_ref().map(|it| it.signer.derive("QUIC"));
        }
        if let Some(hold) = hazards::held_webhooks(&config) {
            warn!("{}: {}", hold.text, hold.remedy);
        }

        let compared = Compared::of_tenants(&config, &tokens)?;
        Ok(Self { config, credentials, tokens, edge, certificate: None, compared })
    }

    /// Gives the edge the certificate in use.
    pub(super) fn serving(mut self, certificate: &Arc<Served>) -> Self {
        self.edge.iter_mut().for_each(|edge| edge.gateway.tls = certificate.server_config());
        self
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
    pub(super) tokens: Vec<TokenEntry>,
    /// The tenants, as they were when the edge last read their files.
    pub(super) compared: Compared,
    pub(super) certificate: Arc<Served>,
    pub(super) versions: Versions,
    pub(super) handle: Handle,
    pub(super) report: SharedReport,
    pub(super) control: Option<Arc<Control>>,
    /// The tenants that the other nodes have served. Those that start together cannot ask each other beforehand.
    pub(super) records: Vec<TenantNames>,
    pub(super) has_all_records: bool,
    /// The other nodes' answer on a restore, which the next configuration takes over.
    pub(super) learned_restore: Option<bool>,
}

/// The newest version of the directory that the event loop has.
pub(super) type Versions = Arc<Mutex<Arc<Directory>>>;

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("nothing panics with the lock")
}

/// The callback for the event loop, and what it signals after each new version.
pub(super) fn watch(versions: &Versions) -> (OnChange, Receiver<()>) {
    let versions = Arc::clone(versions);
    let (signal, signals) = channel::bounded(1);
    let first = locked(&versions).version;
    let on_change = move |directory: &Arc<Directory>| {
        // A node that started from its spare copy gets the log from the beginning, with nodes that have left since.
        if directory.version < first {
            return;
        }
        *locked(&versions) = Arc::clone(directory);
        let _ = signal.try_send(());
    };
    (Box::new(on_change), signals)
}

/// Asks until a node knows, without holding the lock. A node with replicas asks even if it has no webhooks, because it may
/// outlive all nodes that have the marker.
fn ask_if_restored(live: &Mutex<Live>) {
    let mut pause = ASK_AGAIN.0;
    loop {
        let current = locked(live);
        let is_needed = current.config.node.replica.is_some() || current.config.must_ask_if_restored();
        let mut config = is_needed.then(|| current.config.clone());
        let credentials = current.credentials.clone();
        drop(current);

        if let Some(config) = &mut config {
            learn_restore(config, credentials.as_ref(), FULL_WAIT);
        }
        if let Some(is_restored) = config.and_then(|it| it.is_restored) {
            let mut current = locked(live);
            current.learned_restore = Some(is_restored);
            if current.config.is_restored.is_none() {
                current.adopt();
            }
            return;
        }

        std::thread::sleep(pause);
        pause = ASK_IF_RESTORED.min(pause * 2);
    }
}

impl Live {
    /// Follows the directory on a thread of its own, because the audit log is flushed for each change of the nodes.
    /// Returns the handler of SIGHUP.
    pub(super) fn start(self, changes: Receiver<()>) -> io::Result<Box<dyn FnMut() + Send>> {
        self.publish(&self.directory(), None);
        Arc::clone(&self.certificate).watch()?;
        let live = Arc::new(Mutex::new(self));
        let follower = Arc::clone(&live);
        let follow = move || {
            let mut pause = ASK_AGAIN.0;
            loop {
                match changes.recv_timeout(pause) {
                    Ok(()) => locked(&follower).adopt(),
                    Err(RecvTimeoutError::Timeout) => {
                        locked(&follower).ask_other_nodes();
                        pause = ASK_AGAIN.1.min(pause * 2);
                    }
                    Err(RecvTimeoutError::Disconnected) => return,
                }
            }
        };
        thread::spawn_named("nodes", follow)?;

        let asker = Arc::clone(&live);
        thread::spawn_named("restored", move || ask_if_restored(&asker))?;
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
        let directory = self.directory();
        config.adopt(&directory);
        config.is_restored = config.is_restored.or(self.config.is_restored).or(self.learned_restore);
        config.would_have_marker = self.config.would_have_marker;
        if config.must_ask_if_restored() {
            learn_restore(&mut config, self.credentials.as_ref(), BRIEF_WAIT);
        }

        let loaded = Loaded::new(config, &self.overrides, &self.keyring)?;
        let pending = self.started.check_reload(&loaded.config)?;
        self.config.check_same_store(&loaded.config)?;
        check_tenants(&loaded.config, loaded.credentials.as_ref(), &directory)?;
        loaded.keyring().start()?;
        self.warn_of_kept(&loaded.config, &directory);
        (self.records, self.has_all_records) = (Vec::new(), false);
        self.keyring = loaded.keyring();
        self.certificate.configure(loaded.certificate.clone());
        let Loaded { config, credentials, tokens, edge, compared, .. } = loaded.serving(&self.certificate);
        self.compared = compared;
        self.started.tenants.clone_from(&config.tenants);
        logging::set_level(config.values.choice("log.level"));
        if !pending.is_empty() {
            warn!("these changes take effect at the next start: {}", pending.join(", "));
        }

        // An unchanged list may be older than the members that the edge has learned.
        if config.replicas() != self.config.replicas() {
            self.handle.set_replicas(config.replicas());
        }
        let nodes = Some(self.apply(config, credentials));
        self.handle.reload(Reload { nodes, tokens: tokens.clone(), edge });
        self.publish(&directory, None);
        self.replace_tokens(tokens);
        Ok(())
    }

    /// Disconnects the users who have lost a static token. Call it once the event loop has been given the new tokens.
    fn replace_tokens(&mut self, tokens: Vec<TokenEntry>) {
        let old = std::mem::replace(&mut self.tokens, tokens);
        let is_wanted: bool = self.config.values.parsed("edge.close_removed_tokens");
        let Some(control) = self.control.as_ref().filter(|_| is_wanted) else { return };

        order::sort_by_key(&mut self.tokens, |token| token.digest);
        for token in old {
            let found = self.tokens.binary_search_by_key(&token.digest, |new| new.digest);
            if found
                .is_ok_and(|at| self.tokens[at].tenant == token.tenant && self.tokens[at].user == token.user)
            {
                continue;
            }
            if let Err(error) =
                control.disconnect(&Filter { tenant: Some(token.tenant.0), user: Some(token.user) })
            {
                return error!(
                    "users of removed tokens may still be connected, see `tigerctl connections`: {error}"
                );
            }
        }
    }

    /// Deleting a table does not revoke what an operator has put into the directory.
    fn warn_of_kept(&self, new: &Config, directory: &Directory) {
        let (roster, listed) = (&directory.roster, new.listed_nodes());
        for Node { name, .. } in self.config.listed_nodes() {
            if roster.peers.contains_key(&name) && listed.iter().all(|node| node.name != name) {
                warn!(
                    "{name} stays trusted, because the directory lists it: `tigerctl node remove` revokes it"
                );
            }
        }
        for old in self.config.listed_tenants() {
            let is_held = roster.tenants.get(&old.id).is_some_and(|keys| !keys.is_copy);
            if is_held && new.listed_tenants().iter().all(|tenant| tenant.gist() != old.gist()) {
                warn!(
                    "the directory's keys of tenant {} still apply: `tigerctl tenant update` changes them",
                    old.name
                );
            }
        }
    }

    fn ask_other_nodes(&mut self) {
        if !self.has_all_records {
            (self.records, self.has_all_records) =
                tenant_records(&self.config, self.credentials.as_ref(), &self.directory());
            self.adopt();
        }
    }

    /// Applies the nodes and tenants of the directory, and stops serving the tables that the cluster contradicts.
    fn adopt(&mut self) {
        let control = self.control.clone();
        let (_changing, ids) = control.as_deref().map(Control::begin_reload).unzip();
        let (mut config, directory) = (self.config.clone(), self.directory());
        if let Err(error) = config.assign(&ids.unwrap_or_default()) {
            warn!("{error}");
        }
        let mut disputes = config.disputes(&directory, &self.records);
        disputes.retain(|(id, _)| !config.disputed.contains(id));
        config.disputed.extend(disputes.iter().map(|(id, _)| *id));
        config.adopt(&directory);
        config.is_restored = config.is_restored.or(self.learned_restore);

        let problem = self.apply_adopted(config).err().map(|error| {
            format!("it cannot apply the cluster's tenants ({error}): correct that, and send SIGHUP")
        });
        problem.iter().for_each(|problem| error!("{problem}"));
        for (id, error) in disputes {
            error!("a table under [tenants] no longer applies: {error}");
            match &control {
                Some(control)
                    if problem.is_none()
                        && control.disconnect(&Filter { tenant: Some(id.0), user: None }).is_ok() => {}
                // Its users could go on reading the rooms of another tenant.
                _ => self.handle.stop(),
            }
        }
        self.publish(&directory, problem);
    }

    /// The nodes apply even if the tenants cannot, because the change may revoke a key.
    fn apply_adopted(&mut self, mut config: Config) -> Result<(), Failure> {
        let gist = |node: &Node| (node.to_toml(), node.role.clone());
        let has_other_nodes = config.nodes.iter().map(gist).ne(self.config.nodes.iter().map(gist));
        let [old, new] =
            [&self.config, &config].map(|it| it.tenants.iter().filter(|it| it.is_served()).map(Tenant::gist));
        let has_other_webhooks = config.may_send_webhooks() != self.config.may_send_webhooks()
            || config.holds_webhooks() != self.config.holds_webhooks();
        let has_other_tenants = old.ne(new) || has_other_webhooks;
        let has_other_refusals =
            config.withdrawn != self.config.withdrawn || config.generation() != self.config.generation();
        if has_other_nodes {
            let names: Vec<&str> = config.nodes.iter().map(|node| node.name.as_str()).collect();
            info!(nodes = ?names, "the directory has changed the trusted nodes");
        } else if !has_other_tenants && !has_other_refusals {
            self.config.is_restored = config.is_restored;
            return Ok(());
        }
        let load = || -> Result<Loaded, Failure> {
            let loaded = Loaded::with_credentials(config.clone(), None, &self.keyring)?;
            loaded.keyring().start()?;
            Ok(loaded.serving(&self.certificate))
        };
        let loaded = has_other_tenants.then(load).transpose();
        if loaded.is_err() {
            config.tenants.clone_from(&self.config.tenants);
            config.is_restored = self.config.is_restored;
        }
        self.started.tenants.clone_from(&config.tenants);
        let credentials = self.credentials.as_ref().map(|old| config.renew(old));
        let nodes = self.apply(config, credentials);
        if let Ok(Some(loaded)) = loaded {
            self.keyring = loaded.keyring();
            self.compared = loaded.compared;
            self.handle.set_tenants(Reload {
                nodes: Some(nodes),
                tokens: loaded.tokens.clone(),
                edge: loaded.edge,
            });
            self.replace_tokens(loaded.tokens);
            return Ok(());
        }
        self.handle.set_nodes(nodes);
        loaded.map(drop)
    }

    /// Records the tenants, and lets the control service show what is in force. `failure` is why `directory` is not.
    fn publish(&self, directory: &Directory, failure: Option<String>) {
        let (config, recorded) = (&self.config, self.config.record_tenants(directory));
        locked(&self.report).facts.insert("hazards", hazards::advice(config));
        locked(&self.report).held_webhooks = config.held_webhooks();
        let Some((control, credentials)) = self.control.as_ref().zip(self.credentials.as_ref()) else {
            return;
        };
        control.set_known_restore(config.is_restored);
        control.set_compared(Compared::in_force(&self.started, config, &self.compared));
        let (version, mut problems) =
            (if failure.is_none() { directory.version } else { 0 }, Vec::from_iter(failure));
        for tenant in config.listed_tenants().iter().filter(|tenant| config.disputed.contains(&tenant.id)) {
            problems.push(format!(
                "its table [tenants.{}] contradicts the cluster: correct it, and send SIGHUP",
                tenant.name
            ));
        }
        if !config.lists_current_peer() && !config.can_write_spare_directory() {
            problems.push(
                "its read-only configuration lists no current node, so it could not return without its data: copy \
                 [nodes] from `tigerctl config show`".into(),
            );
        }
        let problems = problems.iter().map(|it| format!("node {}: {it}", config.node.name)).collect();
        let listed =
            config.listed_tenants().iter().map(|tenant| (tenant.id.0, tenant.name.clone())).collect_map();
        control.set_in_force(InForce {
            version,
            key: credentials.signer.public().to_string(),
            listed,
            recorded,
            problems,
        });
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
            profile: config.agent_profile(),
        };
        (self.config, self.credentials) = (config, credentials);
        nodes
    }
}

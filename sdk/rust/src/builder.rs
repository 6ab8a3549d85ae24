//! The options of a client.

use std::convert::Infallible;
use std::fmt::{self, Display};
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use tigerchat_protocol::client::{Config, Session};
use tigerchat_protocol::types::Instant;

use crate::driver::{Driver, TokenSource};
use crate::edge::{self, Edge};
use crate::ledger::bare::BareKeeper;
use crate::ledger::{Ledger, RECENT_VIEWS};
use crate::shared::{Keeper, Shared};
use crate::store::Stores;
use crate::{
    Backoff, Cause, Client, Error, Failure, FileStore, OutboxStore, QueuedWrite, Result, State, TenantId,
};

/// Loads a client's [`Ledger`], and leaves only the user's own saved writes.
type OpenLedger = fn(&mut Builder, &mut Vec<QueuedWrite>) -> Result<Box<dyn Keeper>, Failure>;

/// The options of a [`Client`]. It needs a [token](Builder::token) or a [token source](Builder::token_source).
#[must_use]
pub struct Builder {
    edges: Vec<String>,
    config: Config,
    tokens: Option<TokenSource>,
    store: Option<Stores>,
    open_ledger: Option<OpenLedger>,
    /// A pointer, so that a program that stores no views does not link their code.
    start_refreshing: Option<fn(&Client)>,
    recent_views: usize,
    authorities: Option<Vec<u8>>,
    backlog: usize,
    connect_timeout: Duration,
}

impl Client {
    /// Connects to one edge with a fixed token. [`Client::builder`] has all other options.
    pub async fn connect(edge: &str, token: &str) -> Result<Self> {
        Self::builder([edge]).token(token).connect().await
    }

    /// Begins a client for any of these edges, such as `wss://chat.example.com`.
    pub fn builder(edges: impl IntoIterator<Item = impl Into<String>>) -> Builder {
        let mut builder = Builder::new(edges.into_iter().map(Into::into).collect());
        builder.config.checks_tenant = true;
        builder.open_ledger = Some(Builder::load_ledger);
        builder
    }

    /// For `tigerchat chat`, which prints each failure at once: a client that keeps nothing but its outbox, so that the
    /// server's binary lacks the code for the rest.
    #[doc(hidden)]
    pub fn bare_builder(edges: Vec<String>, outbox: Option<FileStore>) -> Builder {
        let mut builder = Builder::new(edges);
        if let Some(outbox) = outbox {
            builder.store = Some(Stores { outbox: Box::new(outbox), records: None });
            builder.config.checks_tenant = true;
            builder.open_ledger = Some(|_, saved| Ok(Box::new(BareKeeper::open(saved))));
        }
        builder
    }
}

impl Builder {
    fn new(edges: Vec<String>) -> Self {
        let mut config = Config::default();
        (config.edges, config.takes_notices) = (edges.len(), true);
        let connect_timeout = Duration::from_secs(15);
        Self {
            edges,
            config,
            tokens: None,
            store: None,
            open_ledger: None,
            start_refreshing: None,
            recent_views: RECENT_VIEWS,
            authorities: None,
            backlog: 1024,
            connect_timeout,
        }
    }

    /// Uses one token. The client closes if it expires before [`Client::set_token`] replaces it.
    pub fn token(self, token: impl Into<String>) -> Self {
        let token = token.into();
        let mut builder = self.token_source(move || ready(Ok::<_, Infallible>(token.clone())));
        builder.config.has_token_source = false;
        builder
    }

    /// Gets tokens from a callback: at first, before each one expires, and after one is refused. If the callback
    /// fails or takes more than 30 s, it is called again after a pause. So it is after an invalid or expired token,
    /// except that three of those before the first connection close the client. A revoked token closes it too.
    pub fn token_source<F, E>(self, mut source: impl FnMut() -> F + Send + 'static) -> Self
    where
        F: Future<Output = Result<String, E>> + Send + 'static,
        E: Display,
    {
        self.optional_token_source(move || {
            let token = source();
            async { token.await.map(Some).map_err(|error| error.to_string()) }
        })
    }

    /// Like [`Builder::token_source`], but `None` closes the client with [`Failure::LoggedOut`].
    pub fn optional_token_source<F, E>(mut self, mut source: impl FnMut() -> F + Send + 'static) -> Self
    where
        F: Future<Output = Result<Option<String>, E>> + Send + 'static,
        E: Display,
    {
        self.config.has_token_source = true;
        self.tokens = Some(Box::new(move || {
            let token = source();
            Box::pin(async { token.await.map_err(|error| error.to_string()) })
        }));
        self
    }

    /// Keeps unresolved writes, failed writes and recent views in a store, such as a [`FileStore`], and first sends the
    /// user's writes that it holds. Without one, they are kept only in memory. Also set [`Builder::user`].
    pub fn outbox(mut self, store: impl OutboxStore) -> Self {
        self.store = Some(Stores { records: store.records(), outbox: Box::new(store) });
        self
    }

    /// Names the user before the first connection. Only then does the store keep recent views, and show them and the
    /// failed writes offline. No other user's client sends what is written meanwhile.
    ///
    /// A token of another user closes the client.
    pub fn user(mut self, user: impl Into<String>) -> Self {
        self.config.user = Some(user.into());
        self.start_refreshing = Some(Client::start_refreshing);
        self
    }

    /// Like [`Builder::user`], for the user's tenant.
    pub fn tenant(mut self, tenant: TenantId) -> Self {
        self.config.tenant = Some(tenant);
        self
    }

    /// The number of recent timelines whose last page is kept, 20 by default. With 0, the inbox is not kept either.
    pub fn recent_views(mut self, timelines: usize) -> Self {
        self.recent_views = timelines;
        self
    }

    /// The most unresolved writes, beyond which a write fails with [`Failure::QueueFull`]. The default is 10,000.
    pub fn outbox_max(mut self, writes: usize) -> Self {
        self.config.outbox_max = writes;
        self
    }

    /// The most messages in flight to one room. The default of 1 keeps their order in every case. With more, a room
    /// is much faster, but a message that gets a temporary error can be overtaken by those already sent behind it.
    pub fn pipeline(mut self, messages: usize) -> Self {
        self.config.pipeline = messages;
        self
    }

    /// Verifies the hash chain of every subscription. The chain covers the tenant's id, which is 1 for `default`.
    pub fn verify_chain(mut self, tenant: TenantId) -> Self {
        self.config.verify_chain = Some(tenant);
        self
    }

    /// Names the cluster that stored positions belong to, so that a restore since then is detected.
    pub fn cluster(mut self, id: impl Into<String>) -> Self {
        self.config.cluster = Some(id.into());
        self
    }

    /// With a server token, connects as this user.
    pub fn acting_as(mut self, user: impl Into<String>) -> Self {
        self.config.acting_as = Some(user.into());
        self
    }

    /// Trusts the authorities in this PEM text in place of the public ones, also for the store of attachments.
    pub fn root_certificates(mut self, pem: impl Into<Vec<u8>>) -> Self {
        self.authorities = Some(pem.into());
        self
    }

    /// The number of untaken updates at which a subscription pauses. The default is 1,024.
    pub fn backlog(mut self, updates: usize) -> Self {
        self.backlog = updates;
        self
    }

    /// The waits between connection attempts. By default their limit doubles from 250 ms to 10 s.
    pub fn reconnect(mut self, backoff: Backoff) -> Self {
        self.config.reconnect = backoff;
        self
    }

    /// How long an edge may take to answer before the next one is tried. The default is 10 s.
    pub fn reply_timeout(mut self, timeout: Duration) -> Self {
        self.config.reply_timeout = timeout;
        self
    }

    /// How long a read is retried. The default is a minute. Writes are retried without limit.
    pub fn call_timeout(mut self, timeout: Duration) -> Self {
        self.config.call_timeout = timeout;
        self
    }

    /// How long [`Builder::connect`] waits. The default is 15 s.
    pub fn connect_timeout(mut self, timeout: Duration) -> Self {
        self.connect_timeout = timeout;
        self
    }

    /// Starts the client and waits for its first connection.
    pub async fn connect(self) -> Result<Client> {
        let (limit, client) = (self.connect_timeout, self.start()?);
        if let Ok(connected) = tokio::time::timeout(limit, client.connected()).await {
            return connected.map(|_| client);
        }
        let state = client.state().borrow().clone();
        client.close().await;
        Err(Error::Unreachable(if let State::Reconnecting(cause) = state { cause } else { Cause::TimedOut }))
    }

    /// Starts the client without waiting, as an application that works offline does. Commands wait for a connection.
    ///
    /// # Panics
    /// Outside a tokio runtime.
    pub fn start(mut self) -> Result<Client> {
        let edges = self.edges.iter().map(|edge| Edge::parse(edge)).collect::<Result<Vec<_>>>()?;
        if edges.is_empty() {
            return Err(Error::Address("none was given"));
        }
        let tokens =
            self.tokens.take().ok_or(Failure::Invalid("the client needs a token or a token source"))?;
        let tls = edge::tls_config(self.authorities.as_deref())?;

        let saved = self.store.as_mut().map(|store| store.outbox.load()).transpose();
        let mut saved = saved.map_err(|error| Failure::Store(error.to_string()))?.unwrap_or_default();
        let keeper = self.open_ledger.map(|open| open(&mut self, &mut saved)).transpose()?;
        let store = self.store;
        let has_token_source = self.config.has_token_source;

        let mut seed = [0; 32];
        getrandom::fill(&mut seed).map_err(Error::Entropy)?;
        #[cfg(feature = "http")]
        let access =
            crate::http::Access::new(&edges, self.authorities.as_deref(), self.config.acting_as.clone())?;
        let session = Session::new(self.config, seed, Instant(0), saved.clone())?;
        let shared = Arc::new(Shared::new(
            session,
            saved,
            keeper,
            self.backlog,
            #[cfg(feature = "http")]
            access,
        ));
        shared.address.get_or_init(|| self.edges.iter().min().cloned().unwrap_or_default());
        tokio::spawn(
            Driver {
                shared: shared.clone(),
                edges,
                tls,
                tokens,
                has_token_source,
                store,
                socket: None,
                token: None,
            }
            .run(),
        );

        let client = Client::new(shared);
        if let Some(start_refreshing) = self.start_refreshing {
            start_refreshing(&client);
        }
        Ok(client)
    }

    fn load_ledger(&mut self, saved: &mut Vec<QueuedWrite>) -> Result<Box<dyn Keeper>, Failure> {
        let records = self.store.as_mut().and_then(|store| Some(store.records.as_mut()?.load())).transpose();
        let records = records.map_err(|error| Failure::Store(error.to_string()))?.unwrap_or_default();
        Ok(Box::new(Ledger::open(&self.config, self.recent_views, saved, &records)?))
    }
}

impl fmt::Debug for Builder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Builder").field("config", &self.config).finish_non_exhaustive()
    }
}

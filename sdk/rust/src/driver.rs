//! The task that runs a session: it feeds in frames, tokens and time, and carries out the outputs.
//!
//! Invariant: the outputs of a turn take effect only after its changes to the outbox are stored.

use std::future::{pending, ready};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use rustls::ClientConfig;
use tigerchat_protocol::client::Output;
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::{sleep, timeout};

use crate::batch::StoreBatch;
use crate::edge::Edge;
use crate::shared::{Inner, NewToken, Shared, Turn};
use crate::socket::{Event, FRAMES_MAX, Socket};
use crate::store::Stores;
use crate::{Cause, Failure, State};

/// How long the application may take to provide a token before it is asked again.
const TOKEN_TIMEOUT: Duration = Duration::from_secs(30);

/// `None` if the user has logged out.
type Token = Result<Option<String>, String>;
pub(crate) type TokenFuture = Pin<Box<dyn Future<Output = Token> + Send>>;
pub(crate) type TokenSource = Box<dyn FnMut() -> TokenFuture + Send>;

pub(crate) struct Driver {
    pub(crate) shared: Arc<Shared>,
    pub(crate) edges: Vec<Edge>,
    pub(crate) tls: Arc<ClientConfig>,
    pub(crate) tokens: TokenSource,
    /// Otherwise `tokens` repeats the latest fixed token.
    pub(crate) has_token_source: bool,
    pub(crate) store: Option<Stores>,
    pub(crate) socket: Option<Socket>,
    pub(crate) token: Option<JoinHandle<Token>>,
}

impl Drop for Driver {
    /// Also runs after a panic or when the runtime stops, so that nothing waits forever.
    fn drop(&mut self) {
        self.token.iter().for_each(JoinHandle::abort);
        self.store = None;
        self.shared.abort(&Failure::Closed);
    }
}

impl Driver {
    pub(crate) async fn run(mut self) {
        let (shared, mut events) = (self.shared.clone(), Vec::new());
        let mut timer = pin!(sleep(Duration::ZERO));
        loop {
            let Turn { outputs, notices, batch, deadline } = {
                let inner = &mut *shared.lock();
                self.pass_inputs(inner, &mut events);
                inner.check_owner();
                inner.session.advance(shared.now());
                inner.end_turn()
            };
            let stored = self.save(batch).await;
            if stored.is_err()
                || outputs.iter().any(|output| matches!(output, Output::State(State::Closed(_))))
            {
                // A new client may open the store as soon as this one is seen to be closed.
                self.store = None;
                return match stored {
                    Ok(()) => outputs.into_iter().for_each(|output| shared.report(output)),
                    Err(what) => shared.abort(&Failure::Store(what)),
                };
            }
            // A delay precedes the outcome of its write.
            notices.into_iter().for_each(|notice| shared.notify(notice));
            outputs.into_iter().for_each(|output| self.carry_out(output));
            if let Some(at) = deadline.map(|at| shared.tokio_time(at)) {
                timer.as_mut().reset(at);
            }
            tokio::select! {
                // Frames come first: a reply that has arrived must not be taken for a timeout.
                biased;
                token = next_token(&mut self.token) => match token.transpose() {
                    Some(token) => on_token(&shared, token),
                    None => shared.lock().session.log_out(),
                },
                () = next_events(&mut self.socket, &mut events) => {}
                () = shared.wake.notified() => {}
                () = &mut timer, if deadline.is_some() => {}
            }
        }
    }

    fn pass_inputs(&mut self, inner: &mut Inner, events: &mut Vec<Event>) {
        let session = &mut inner.session;
        let now = self.shared.now();
        for event in events.drain(..) {
            match event {
                Event::Opened => session.on_open(now),
                Event::Frame(text) => {
                    #[cfg(feature = "http")]
                    self.shared.access.on_frame(&text);
                    session.on_frame(now, text.as_bytes());
                }
                Event::Closed(cause) => session.on_close(now, cause),
            }
        }

        let Some(NewToken(token)) = inner.new_token.take() else { return };
        self.token.take().iter().for_each(JoinHandle::abort);
        #[cfg(feature = "http")]
        self.shared.access.on_token(&token, false);
        session.set_token(now, token.clone());
        if !self.has_token_source {
            self.tokens = Box::new(move || Box::pin(ready(Ok(Some(token.clone())))));
        }
    }

    async fn save(&mut self, mut batch: StoreBatch) -> Result<(), String> {
        let waiters = std::mem::take(&mut batch.waiters);
        if let Some(mut store) = self.store.take_if(|_| !batch.is_empty()) {
            let applied = spawn_blocking(move || store.apply(&batch).map(|()| store)).await;
            self.store =
                Some(applied.map_err(|panic| panic.to_string())?.map_err(|error| error.to_string())?);
        }

        waiters.into_iter().for_each(|waiter| _ = waiter.send(()));
        Ok(())
    }

    fn carry_out(&mut self, output: Output) {
        match output {
            Output::NeedToken => {
                let token = timeout(TOKEN_TIMEOUT, (self.tokens)());
                let late = |_| Err(format!("the callback took more than {TOKEN_TIMEOUT:?}"));
                self.token = Some(tokio::spawn(async move { token.await.unwrap_or_else(late) }));
            }
            Output::Dial(edge) => {
                self.socket = Some(Socket::open(self.edges[edge].clone(), self.tls.clone()));
            }
            Output::HangUp => self.socket = None,
            // If the connection has ended, its last event says so.
            Output::Send(text) => drop(self.socket.as_ref().map(|socket| socket.frames.send(text))),
            output => self.shared.report(output),
        }
    }
}

fn on_token(shared: &Shared, token: Result<String, String>) {
    #[cfg(feature = "http")]
    if let Ok(token) = &token {
        shared.access.on_token(token, matches!(*shared.state.borrow(), State::Connected(_)));
    }
    shared.lock().session.on_token(shared.now(), token);
}

async fn next_token(task: &mut Option<JoinHandle<Token>>) -> Token {
    let Some(running) = task else { return pending().await };
    let token = running.await.unwrap_or_else(|_| Err("the callback panicked".into()));
    *task = None;
    token
}

async fn next_events(socket: &mut Option<Socket>, events: &mut Vec<Event>) {
    let Some(socket) = socket else { return pending().await };
    if socket.events.recv_many(events, FRAMES_MAX).await == 0 {
        events.push(Event::Closed(Cause::Transport("the connection's task has ended".into())));
    }
}

//! Plain WebSocket connections, for workloads that bring their own client code.
//!
//! Such a workload is one user of the run, with any number of sockets and one timer. Invariant: it runs only in an event
//! of that timer, which fires at once when something has arrived on one of its sockets.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use serde_json::Value;
use tigerchat_core::edge::{TOKEN_LIFETIME_MAX, TokenRules};
use tigerchat_core::io::Transport;
use tigerchat_core::types::{ConnectionId, Instant, TenantId};

use crate::workload::client_codec::first_frame;
use crate::workload::users::{Input, Kind, User, Users};
use crate::world::clock::wall;
use crate::world::network::Place;
use crate::world::{Event, World};

/// Longer than a run, and than any offset of a clock that a node follows.
const TOKEN_LIFETIME_S: u64 = 14 * 86_400;

/// Runs a workload. It gets the index of its user.
pub(crate) type Wake = fn(&mut World<'_>, usize);

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum SocketInput {
    Opened,
    Frame(String),
    Closed,
}

#[derive(Debug, Default)]
pub(crate) struct Sockets {
    /// By the index of their user.
    owners: BTreeMap<usize, Owner>,
    open: BTreeMap<ConnectionId, Socket>,
}

#[derive(Debug)]
struct Owner {
    wake: Wake,
    /// The earliest time for which its timer is set.
    due: Option<Instant>,
}

#[derive(Debug)]
struct Socket {
    /// The bytes of an incomplete frame.
    partial: Vec<u8>,
    inbox: VecDeque<SocketInput>,
    /// It breaks at its first use after this time, unless the run has healed.
    breaks_at: Option<Instant>,
}

impl Sockets {
    pub(crate) fn has_input(&self, id: ConnectionId) -> bool {
        self.open.get(&id).is_some_and(|socket| !socket.inbox.is_empty())
    }

    pub(crate) fn are_used(&self) -> bool {
        !self.owners.is_empty()
    }
}

/// A signed token of any tenant with these claims, such as `sub` and `server`. It is valid for the whole run.
pub(crate) fn signed_token(tenant: TenantId, mut claims: Value) -> String {
    claims["exp"] = (wall(Instant(0)).0 / 1_000_000_000 + TOKEN_LIFETIME_S).into();
    format!("t{}.{claims}", tenant.0)
}

/// The rules of the key that has signed a [`signed_token`], and the token's claims.
pub(crate) fn split_token(token: &str) -> Option<(Arc<TokenRules>, &str)> {
    let (name, claims) = token.split_once('.')?;
    let tenant = TenantId(name.strip_prefix('t')?.parse().ok()?);

    let mut rules = TokenRules::new(tenant, name);
    rules.max_lifetime = TOKEN_LIFETIME_MAX;
    rules.server_tokens = true;
    Some((Arc::new(rules), claims))
}

impl Users {
    /// Adds a workload's user, and returns its index. Its timer first fires when the users begin.
    pub(crate) fn add_socket_user(&mut self, tenant: TenantId, name: &str, wake: Wake) -> usize {
        let index = self.users.len();
        let mut user = User::new(index as u32, name.into(), Kind::Sockets);
        user.tenant = tenant;

        self.users.push(user);
        self.sockets.owners.insert(index, Owner { wake, due: Some(Instant(0)) });
        index
    }
}

impl World<'_> {
    /// Dials an edge. Frames may be written at once.
    pub(crate) fn open_socket(&mut self, user: usize, edge: Place) -> ConnectionId {
        let id = self.dial(user, edge, Transport::WebSocket);
        let breaks_at = self.drawn.breaks.map(|mean| self.now.after(self.users.random.waiting(mean)));
        let socket = Socket { partial: Vec::new(), inbox: VecDeque::new(), breaks_at };
        self.users.sockets.open.insert(id, socket);
        id
    }

    pub(crate) fn write_socket(&mut self, id: ConnectionId, frame: String) {
        self.send_input(id, frame.into_bytes());
        self.break_socket_if_due(id);
    }

    /// The next input. A socket that has ended returns [`SocketInput::Closed`] once, and then nothing.
    pub(crate) fn read_socket(&mut self, id: ConnectionId) -> Option<SocketInput> {
        let open = &mut self.users.sockets.open;
        let input = open.get_mut(&id)?.inbox.pop_front()?;
        if input == SocketInput::Closed {
            open.remove(&id);
        }
        Some(input)
    }

    pub(crate) fn close_socket(&mut self, id: ConnectionId) {
        if self.users.sockets.open.remove(&id).is_some() {
            self.hang_up(id);
        }
    }

    /// Sets a workload's timer, unless it is set for an earlier time. The timer is unset whenever the workload runs.
    pub(crate) fn set_socket_timer(&mut self, user: usize, at: Instant) {
        let at = at.max(self.now);
        let owner = self.users.sockets.owners.get_mut(&user).expect("the user has sockets");
        if owner.due.is_none_or(|due| at < due) {
            owner.due = Some(at);
            self.schedule(at, Event::User(user));
        }
    }

    pub(crate) fn clear_socket_timer(&mut self, user: usize) {
        self.users.sockets.owners.get_mut(&user).expect("the user has sockets").due = None;
    }

    pub(crate) fn wake_socket_user(&mut self, user: usize) {
        let now = self.now;
        let owner = self.users.sockets.owners.get_mut(&user).expect("the user has sockets");
        if owner.due.take_if(|due| *due <= now).is_some() {
            let wake = owner.wake;
            wake(self, user);
        }
    }

    pub(crate) fn on_socket_input(&mut self, user: usize, id: ConnectionId, input: &Input<'_>) {
        let Some(socket) = self.users.sockets.open.get_mut(&id) else { return };
        match *input {
            Input::Opened => socket.inbox.push_back(SocketInput::Opened),
            Input::Closed => socket.inbox.push_back(SocketInput::Closed),
            Input::Bytes(bytes) => {
                socket.partial.extend_from_slice(bytes);
                while let Some((payload, end)) = first_frame(&socket.partial) {
                    let text = payload.map(|it| str::from_utf8(it).expect("it is JSON").to_owned());
                    socket.inbox.extend(text.map(SocketInput::Frame));
                    socket.partial.drain(..end);
                }
            }
        }

        self.break_socket_if_due(id);
        self.set_socket_timer(user, self.now);
    }

    fn break_socket_if_due(&mut self, id: ConnectionId) {
        let now = self.now;
        let Some(socket) = self.users.sockets.open.get_mut(&id) else { return };
        if socket.breaks_at.take_if(|at| *at <= now).is_some() && !self.healed {
            self.break_connection(id);
        }
    }
}

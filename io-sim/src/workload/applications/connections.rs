//! An application's connections to the cluster, and its access to the store of attachments.
//!
//! Invariant: its clients have all logged in under one cluster id. The first login under a newer id ends all connections, so
//! that the application's checkers know the history of each reply.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use tigerchat_core::types::{ClusterId, ConnectionId, TenantId};

use crate::application::Network;
use crate::observe::history::clients::{ApplicationEvent, ClientEvent};
use crate::observe::tally::Tally;
use crate::world::sockets::{SocketInput, signed_token};
use crate::world::{CLUSTER, World};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Dialed,
    LoggedIn,
    /// The application has yet to learn of it.
    Ended,
}

#[derive(Debug)]
pub(super) struct Connections {
    pub(super) user: usize,
    pub(super) tenant: TenantId,
    states: BTreeMap<ConnectionId, State>,
    /// The cluster id of its logins, and those that it has left behind.
    cluster: Option<String>,
    former: BTreeSet<String>,
    /// The cluster's ids in the order of its forks.
    announced: Vec<String>,
    has_forked: bool,
    /// Clients may return to a history that a fork has ended.
    may_go_back: bool,
}

impl Connections {
    pub(super) fn new(user: usize, tenant: TenantId, may_go_back: bool) -> Self {
        Self {
            user,
            tenant,
            states: BTreeMap::new(),
            cluster: None,
            former: BTreeSet::new(),
            announced: vec![CLUSTER.to_string()],
            has_forked: false,
            may_go_back,
        }
    }

    pub(super) fn on_fork(&mut self, cluster: ClusterId) {
        self.former.remove(&cluster.to_string());
        self.announced.push(cluster.to_string());
    }

    /// Whether the cluster id has changed since the last call.
    pub(super) fn take_fork(&mut self) -> bool {
        std::mem::take(&mut self.has_forked)
    }

    pub(super) fn have_input(&self, world: &World<'_>) -> bool {
        self.states.iter().any(|(id, state)| *state == State::Ended || world.users.sockets.has_input(*id))
    }

    pub(super) fn end_all(&mut self, world: &mut World<'_>) {
        for (id, state) in &mut self.states {
            world.close_socket(*id);
            *state = State::Ended;
        }
    }

    /// Takes the cluster id of a login. Returns false if clients must stay away from its history.
    fn follow(&mut self, cluster: &str) -> bool {
        if self.cluster.as_deref() == Some(cluster) {
            return true;
        }
        if self.former.contains(cluster) && !self.may_go_back {
            return false;
        }

        let earlier = self.announced.iter().rposition(|it| it == cluster).unwrap_or(0);
        self.former.extend(self.announced[..earlier].iter().cloned());
        self.has_forked = self.cluster.is_some();
        self.former.extend(self.cluster.replace(cluster.into()));
        true
    }
}

/// The cluster as an application sees it during a tick.
pub(super) struct Access<'a, 'b> {
    pub(super) world: &'a mut World<'b>,
    pub(super) connections: &'a mut Connections,
}

impl Access<'_, '_> {
    /// Takes a frame of a connection that has not logged in. Returns whether the connection continues.
    fn admit(&mut self, id: ConnectionId, frame: &str) -> bool {
        let frame: Value = serde_json::from_str(frame).expect("it is JSON");
        let Some(cluster) = frame["connect"]["cluster"].as_str() else { return true };

        // The edge has yet to learn of the release. Both applications refuse such a server.
        let features = frame["connect"]["features"].as_array();
        if !features.is_some_and(|all| all.iter().any(|it| it == "encryption")) {
            return false;
        }
        if !self.connections.follow(cluster) {
            self.world.tally(Tally::Excused("application-avoids-old-history"));
            return false;
        }
        if self.connections.has_forked {
            self.connections.end_all(self.world);
            return false;
        }

        self.connections.states.insert(id, State::LoggedIn);
        true
    }
}

impl Network for Access<'_, '_> {
    fn open(&mut self) -> u64 {
        let edge = self.world.some_edge();
        let id = self.world.open_socket(self.connections.user, edge);
        self.connections.states.insert(id, State::Dialed);
        id.0
    }

    fn send(&mut self, connection: u64, frame: String) {
        let id = ConnectionId(connection);
        if self.connections.states.get(&id).is_some_and(|it| *it != State::Ended) {
            self.world.write_socket(id, frame.clone());
            self.world.observe_client(ClientEvent::Application(ApplicationEvent::Sent(connection, frame)));
        }
    }

    fn receive(&mut self, connection: u64) -> Option<Option<String>> {
        let id = ConnectionId(connection);
        let state = self.connections.states.get(&id).copied().unwrap_or(State::Ended);
        let input = if state == State::Ended { SocketInput::Closed } else { self.world.read_socket(id)? };

        match input {
            SocketInput::Opened => return self.receive(connection),
            SocketInput::Frame(frame) => {
                let event = ApplicationEvent::Received(connection, frame.clone());
                self.world.observe_client(ClientEvent::Application(event));
                if state == State::LoggedIn || self.admit(id, &frame) {
                    return Some(Some(frame));
                }
            }
            SocketInput::Closed => {}
        }

        self.close(connection);
        Some(None)
    }

    fn close(&mut self, connection: u64) {
        self.connections.states.remove(&ConnectionId(connection));
        self.world.close_socket(ConnectionId(connection));
    }

    fn token(&self, demo: &str) -> String {
        let (kind, user) = demo.split_once(':').expect("it is a demo token");
        signed_token(self.connections.tenant, json!({"sub": user, "server": kind == "demo-server"}))
    }

    fn put_object(&mut self, upload: &Value) -> bool {
        self.world.put_object(upload)
    }

    fn has_object(&mut self, url: &str) -> bool {
        self.world.has_object(url)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_return_to_an_old_history_only_on_request() {
        for may_go_back in [false, true] {
            let mut connections = Connections::new(0, TenantId(1), may_go_back);
            assert!(connections.follow("first") && !connections.take_fork());
            assert!(connections.follow("second") && connections.take_fork());
            assert_eq!(connections.follow("first"), may_go_back);
            assert_eq!(connections.take_fork(), may_go_back);
        }
    }
}

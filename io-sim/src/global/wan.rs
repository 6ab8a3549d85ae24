//! The connections of clients and relays to the regions' edges.
//!
//! Invariant: as with TCP, frames arrive in order. A cut link holds them until it is mended, also after their sender has
//! crashed.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use serde_json::{Value, json};
use tigerchat_core::io::Transport;
use tigerchat_core::types::{ConnectionId, Instant};

use super::Run;

/// The id of a connection's `connect` command.
pub(super) const CONNECT: u64 = 1;
const PING: &str = "{}";

/// A region, the number of its restores, and a connection there.
pub(super) type Socket = (usize, u64, ConnectionId);

/// One direction between two regions.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Route {
    pub(super) delay: Duration,
    pub(super) cut_until: Instant,
}

/// Frames with the time of their sending. `None` ends the connection.
#[derive(Debug, Default)]
struct InFlight(VecDeque<(Instant, Option<String>)>);

impl InFlight {
    fn take(&mut self, now: Instant, route: Route) -> Option<Option<String>> {
        self.0.front().filter(|(sent, _)| sent.after(route.delay).max(route.cut_until) <= now)?;
        self.0.pop_front().map(|(_, frame)| frame)
    }
}

#[derive(Debug, Default)]
struct Pipe {
    /// The client's region.
    from: usize,
    to_edge: InFlight,
    to_client: InFlight,
}

#[derive(Debug, Default)]
pub(super) struct Wan {
    pub(super) routes: [[Route; 3]; 3],
    pipes: BTreeMap<Socket, Pipe>,
}

impl Run<'_> {
    pub(super) fn connect(&mut self, from: usize, to: usize, token: &str) -> Socket {
        let site = &mut self.sites[to];
        let edge = site.world.some_edge();
        let socket = (to, site.restores, site.world.dial(0, edge, Transport::WebSocket));
        self.wan.pipes.insert(socket, Pipe { from, ..Pipe::default() });
        self.send(socket, Some(json!({"id": CONNECT, "connect": {"token": token}}).to_string()));
        socket
    }

    /// With `None`, the client closes the connection.
    pub(super) fn send(&mut self, socket: Socket, frame: Option<String>) {
        self.wan.pipes.get_mut(&socket).expect("it is open").to_edge.0.push_back((self.now, frame));
    }

    /// The next frame other than a ping, as text and parsed, or `Some(None)` if the connection has ended.
    pub(super) fn receive(&mut self, socket: Socket) -> Option<Option<(Value, String)>> {
        loop {
            let pipe = self.wan.pipes.get_mut(&socket).expect("it is open");
            match pipe.to_client.take(self.now, self.wan.routes[socket.0][pipe.from])? {
                Some(frame) if frame == PING => self.send(socket, Some(frame)),
                frame => return Some(frame.map(|it| (serde_json::from_str(&it).expect("it is JSON"), it))),
            }
        }
    }

    pub(super) fn close_connections_to(&mut self, region: usize) {
        for (_, pipe) in self.wan.pipes.iter_mut().filter(|(socket, _)| socket.0 == region) {
            pipe.to_client.0.push_back((self.now, None));
        }
    }

    /// Exchanges frames with the regions.
    pub(super) fn carry_frames(&mut self) {
        for (region, site) in self.sites.iter_mut().enumerate() {
            for (connection, frame) in site.world.region().output.drain(..) {
                if let Some(pipe) = self.wan.pipes.get_mut(&(region, site.restores, connection)) {
                    pipe.to_client.0.push_back((self.now, frame));
                }
            }
        }
        self.wan.pipes.retain(|&(region, restores, connection), pipe| {
            let (site, mut is_open) = (&mut self.sites[region], true);
            while let Some(frame) = pipe.to_edge.take(self.now, self.wan.routes[pipe.from][region]) {
                is_open = frame.is_some();
                match frame {
                    _ if restores != site.restores => {}
                    Some(frame) => site.world.send_input(connection, frame.into_bytes()),
                    None => site.world.hang_up(connection),
                }
            }
            is_open
        });
    }
}

//! What an operator can do to a running edge: list and close connections, name new replicas, and end a drain.

use core::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use core::time::Duration;

use super::Edge;
use super::rate::Source;
use crate::errors::ErrorCode;
use crate::io::{CloseCode, EdgeEffects, Transport};
use crate::types::{ConnectionId, Now, ReplicaId, TenantId};

/// An open client connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ConnectionInfo<'a> {
    pub id: ConnectionId,
    pub transport: Transport,
    /// Absent until the client has authenticated.
    pub user: Option<(TenantId, &'a str)>,
    /// An IPv4 address, or the first 64 bits of an IPv6 address.
    pub address: Option<IpAddr>,
    pub age: Duration,
    pub subscriptions: usize,
    /// Bytes that wait for the socket.
    pub queued: usize,
}

fn address_of(Source(bits): Source) -> IpAddr {
    if bits >> 32 == u64::from(u32::MAX) {
        Ipv4Addr::from_bits(bits as u32).into()
    } else {
        Ipv6Addr::from_bits(u128::from(bits) << 64).into()
    }
}

impl Edge {
    /// The open connections whose id is `first` or higher, in the order of their ids.
    pub fn connections_from(&self, first: ConnectionId) -> impl Iterator<Item = ConnectionInfo<'_>> {
        self.connections.iter_from(first).map(|(id, client)| ConnectionInfo {
            id: *id,
            transport: client.transport,
            user: client.user.as_ref().map(|user| (user.tenant, &*user.name)),
            address: client.source.map(address_of),
            age: self.now.mono.since(client.opened),
            subscriptions: client.subscriptions.len(),
            queued: client.queued,
        })
    }

    /// Closes a connection with an error that lets its client reconnect. Returns whether it did. An HTTP request is
    /// left to finish, because its client would not learn the outcome.
    pub fn disconnect(&mut self, now: Now, connection: ConnectionId, effects: &mut EdgeEffects) -> bool {
        self.now = now;
        let stays_open = self.connections.get(&connection).is_some_and(|it| it.transport != Transport::Http);
        if stays_open {
            self.send_error(connection, 0, ErrorCode::Disconnected, effects);
            self.close(connection, CloseCode::GOING_AWAY, effects);
        }
        stays_open
    }

    /// Replaces the configured replicas of an edge without a directory. It learns the members only from a replica that it
    /// knows, and all of those may have been replaced while it was cut off.
    pub fn set_replicas(&mut self, now: Now, replicas: &[ReplicaId]) {
        self.now = now;
        if self.shards.map.is_none() {
            self.shard.session.on_configured(replicas, now.mono);
        }
    }

    /// Reverses [`Self::begin_drain`]: the remaining connections stay, and new ones are accepted.
    pub fn end_drain(&mut self) {
        self.drain = None;
    }
}

//! The clients' commands that wait for a place in a request.
//!
//! Invariant: tenants take turns, and so do the connections of a tenant, with one command in each turn (I115). A
//! connection's commands leave in the order of their arrival, also after it has closed, unless a revocation removes them.
//!
//! Commands are stored in linked cells that all connections share, so the memory is bounded and is reused.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use hashbrown::HashTable;

use crate::edge::connections::hash_connection;
use crate::edge::upstream::{Waiter, Waiting};
use crate::types::{ConnectionId, Instant, TenantId};

const CELL_BYTES: usize = 256;
/// With this, a tenant alone can take seven eighths of the cells.
const TENANT_MULTIPLE: usize = 7;

/// A command's recipient, and the time of its arrival.
#[derive(Clone, Copy, Debug)]
pub(super) struct Ticket {
    pub(super) waiter: Waiter,
    pub(super) since: Instant,
}

#[derive(Debug)]
struct Cell {
    bytes: [u8; CELL_BYTES],
    len: usize,
    /// Only the last cell of a command has a ticket.
    ticket: Option<Ticket>,
    /// The connection's next cell, unless this is its last.
    next: usize,
}

#[derive(Debug)]
struct ConnectionQueue {
    id: ConnectionId,
    /// The tenant of its first command. A login may change the tenant, but must not reorder the commands.
    tenant: TenantId,
    first: usize,
    last: usize,
    cells: usize,
    /// It has not had a turn yet.
    is_new: bool,
}

#[derive(Debug, Default)]
struct TenantQueue {
    id: TenantId,
    /// In the order of their turns.
    connections: VecDeque<ConnectionId>,
    cells: usize,
}

#[derive(Debug, Default)]
pub(super) struct Backlog {
    cells: Vec<Cell>,
    free_cells: Vec<usize>,
    cells_max: usize,
    connections: HashTable<ConnectionQueue>,
    new_connections: usize,
    /// In the order of their turns.
    tenants: VecDeque<TenantQueue>,
    spare_tenants: VecDeque<TenantQueue>,
}

impl Backlog {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self { cells_max: bytes_max / CELL_BYTES, ..Self::default() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.tenants.is_empty()
    }

    /// Whether a connection waits for its first turn.
    pub(super) fn has_new_connection(&self) -> bool {
        self.new_connections > 0
    }

    pub(super) fn has_command_of(&self, connection: ConnectionId) -> bool {
        self.queue_of(connection).is_some()
    }

    pub(super) fn oldest_arrival(&self) -> Option<Instant> {
        self.cells.iter().filter_map(|cell| cell.ticket).map(|ticket| ticket.since).min()
    }

    fn queue_of(&self, id: ConnectionId) -> Option<&ConnectionQueue> {
        self.connections.find(hash_connection(id), |it| it.id == id)
    }

    /// Adds an encoded command, or returns false. A connection may hold as many cells as are still free, and a tenant a
    /// multiple of that. So each leaves space to the others.
    pub(super) fn push(&mut self, tenant: TenantId, command: &[u8], ticket: Ticket) -> bool {
        let id = ticket.waiter.connection;
        let queue = self.queue_of(id);
        let tenant = queue.map_or(tenant, |it| it.tenant);
        let place = self.tenants.iter().position(|it| it.id == tenant);

        let cells = command.len().div_ceil(CELL_BYTES);
        let free = self.cells_max - self.cells.len() + self.free_cells.len();
        let exceeds_share = queue.is_some_and(|it| it.cells >= free)
            || place.is_some_and(|at| self.tenants[at].cells >= TENANT_MULTIPLE * free);
        if cells > free || exceeds_share {
            return false;
        }

        let mut parts = command.chunks(CELL_BYTES);
        let first = self.store(parts.next().expect("no command is empty"));
        let mut last = first;
        for part in parts {
            let next = self.store(part);
            self.cells[last].next = next;
            last = next;
        }
        self.cells[last].ticket = Some(ticket);

        let place = place.unwrap_or_else(|| self.add_tenant(tenant));
        self.tenants[place].cells += cells;
        if let Some(queue) = self.connections.find_mut(hash_connection(id), |it| it.id == id) {
            self.cells[queue.last].next = first;
            queue.last = last;
            queue.cells += cells;
        } else {
            let queue = ConnectionQueue { id, tenant, first, last, cells, is_new: true };
            self.connections.insert_unique(hash_connection(id), queue, |it| hash_connection(it.id));
            self.tenants[place].connections.push_back(id);
            self.new_connections += 1;
        }
        true
    }

    fn store(&mut self, part: &[u8]) -> usize {
        let at = self.free_cells.pop().unwrap_or(self.cells.len());
        if at == self.cells.len() {
            self.cells.push(Cell { bytes: [0; CELL_BYTES], len: 0, ticket: None, next: 0 });
        }

        let cell = &mut self.cells[at];
        cell.bytes[..part.len()].copy_from_slice(part);
        cell.len = part.len();
        at
    }

    /// Gives a tenant the last turn, and returns its place.
    fn add_tenant(&mut self, id: TenantId) -> usize {
        let spare = self.spare_tenants.pop_front().unwrap_or_default();
        self.tenants.push_back(TenantQueue { id, ..spare });
        self.tenants.len() - 1
    }

    /// Copies the command whose turn it is.
    pub(super) fn peek(&self, command: &mut Vec<u8>) -> Option<Ticket> {
        let queue = self.queue_of(self.tenants.front()?.connections[0]).expect("it has a turn");
        let mut cell = &self.cells[queue.first];

        command.clear();
        loop {
            command.extend_from_slice(&cell.bytes[..cell.len]);
            if cell.ticket.is_some() {
                return cell.ticket;
            }
            cell = &self.cells[cell.next];
        }
    }

    /// Removes the command whose turn it is.
    pub(super) fn pop(&mut self) -> Option<Ticket> {
        let mut tenant = self.tenants.pop_front()?;
        let id = tenant.connections.pop_front().expect("a tenant without commands has no turn");
        let entry = self.connections.find_entry(hash_connection(id), |it| it.id == id);
        let Ok(mut entry) = entry else { unreachable!("a connection without commands has no turn") };
        let queue = entry.get_mut();
        self.new_connections -= usize::from(core::mem::take(&mut queue.is_new));

        let mut ticket = None;
        while ticket.is_none() {
            let cell = &mut self.cells[queue.first];
            ticket = cell.ticket.take();
            self.free_cells.push(queue.first);
            queue.first = cell.next;
            queue.cells -= 1;
            tenant.cells -= 1;
        }

        if queue.cells == 0 {
            entry.remove();
        } else {
            tenant.connections.push_back(id);
        }
        if tenant.cells == 0 {
            self.spare_tenants.push_back(tenant);
        } else {
            self.tenants.push_back(tenant);
        }
        ticket
    }

    /// Removes all commands of a connection. Returns whether it had any.
    pub(super) fn remove(&mut self, id: ConnectionId) -> bool {
        let Ok(entry) = self.connections.find_entry(hash_connection(id), |it| it.id == id) else {
            return false;
        };
        let (queue, _) = entry.remove();
        self.new_connections -= usize::from(queue.is_new);

        let mut at = queue.first;
        for _ in 0..queue.cells {
            self.cells[at].ticket = None;
            self.free_cells.push(at);
            at = self.cells[at].next;
        }

        let place = self.tenants.iter().position(|it| it.id == queue.tenant).expect("it has commands");
        let tenant = &mut self.tenants[place];
        tenant.connections.retain(|it| *it != id);
        tenant.cells -= queue.cells;
        if tenant.cells == 0 {
            self.tenants.remove(place);
        }
        true
    }

    /// Moves the waiters of late commands to `overdue`. The commands keep their places.
    pub(super) fn take_overdue(&mut self, is_late: impl Fn(Instant) -> bool, overdue: &mut Vec<Waiter>) {
        if self.is_empty() {
            return;
        }

        for Ticket { waiter, since } in self.cells.iter_mut().filter_map(|cell| cell.ticket.as_mut()) {
            if waiter.what != Waiting::Nobody && is_late(*since) {
                overdue.push(*waiter);
                waiter.what = Waiting::Nobody;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use super::*;

    fn push(backlog: &mut Backlog, tenant: u32, connection: u64, command: &[u8]) -> bool {
        let waiter = Waiter { connection: ConnectionId(connection), id: 1, what: Waiting::Join };
        backlog.push(TenantId(tenant), command, Ticket { waiter, since: Instant(0) })
    }

    fn drain(backlog: &mut Backlog) -> Vec<Vec<u8>> {
        let mut commands = Vec::new();
        let mut command = Vec::new();
        while backlog.peek(&mut command).is_some() {
            commands.push(command.clone());
            backlog.pop();
        }
        commands
    }

    #[test]
    fn tenants_take_turns_and_then_their_connections() {
        let mut backlog = Backlog::new(1 << 20);
        for (tenant, connection, commands) in [(1, 1, b"abc"), (1, 2, b"ABC"), (2, 3, b"123")] {
            assert!(commands.iter().all(|command| push(&mut backlog, tenant, connection, &[*command])));
        }
        assert_eq!(drain(&mut backlog).concat(), b"a1A2b3BcC");
    }

    #[test]
    fn h50_commands_of_any_size_keep_their_order_across_a_change_of_tenant() {
        let mut backlog = Backlog::new(1 << 20);
        let commands = [vec![1; 1_000], vec![2; CELL_BYTES], vec![3; CELL_BYTES + 1], vec![4]];
        for _ in 0..2 {
            for (tenant, command) in [1, 1, 2, 2].into_iter().zip(&commands) {
                assert!(push(&mut backlog, tenant, 1, command));
            }
            assert_eq!(drain(&mut backlog), commands);
            assert_eq!(backlog.cells.len(), 8, "cells are reused");
        }
    }

    #[test]
    fn a_removed_connection_frees_its_cells_and_its_turn() {
        let mut backlog = Backlog::new(1 << 20);
        for (tenant, connection) in [(1, 1), (1, 2), (2, 3), (1, 1)] {
            assert!(push(&mut backlog, tenant, connection, b"a"));
        }
        assert_eq!([1, 3, 1].map(|id| backlog.remove(ConnectionId(id))), [true, true, false]);

        let long = vec![7; 3 * CELL_BYTES];
        assert!(push(&mut backlog, 2, 4, &long));
        assert_eq!(backlog.cells.len(), 4);
        assert_eq!(drain(&mut backlog), [b"a".to_vec(), long]);
        assert!(backlog.is_empty() && !backlog.has_new_connection());
    }

    #[test]
    fn a_connection_and_a_tenant_leave_space_to_others() {
        let mut backlog = Backlog::new(64 * CELL_BYTES);
        assert_eq!((0..64).filter(|_| push(&mut backlog, 1, 1, b"x")).count(), 32);
        assert_eq!((2..64).filter(|connection| push(&mut backlog, 1, *connection, b"x")).count(), 24);
        assert!(push(&mut backlog, 2, 100, b"x"));
    }
}

//! A map from connection ids, for the lookups that every command and delivery makes.
//!
//! Invariant: iteration is in the order of the ids, so the hash table's layout is never visible.

use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use core::ops::Index;

use hashbrown::HashTable;

use crate::types::ConnectionId;

/// A map with lookups in constant time. Values are boxed, so that growing it moves little.
#[derive(Debug)]
pub struct ConnectionMap<T> {
    table: HashTable<(ConnectionId, Box<T>)>,
    order: BTreeSet<ConnectionId>,
}

/// It needs no seed, because the server assigns the ids.
pub(crate) fn hash_connection(id: ConnectionId) -> u64 {
    let product = id.0.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    product ^ product >> 32
}

impl<T> Default for ConnectionMap<T> {
    fn default() -> Self {
        Self { table: HashTable::new(), order: BTreeSet::new() }
    }
}

impl<T> ConnectionMap<T> {
    #[must_use]
    pub fn len(&self) -> usize {
        self.table.len()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.table.is_empty()
    }

    #[must_use]
    pub fn get(&self, id: &ConnectionId) -> Option<&T> {
        self.table.find(hash_connection(*id), |(key, _)| key == id).map(|(_, value)| &**value)
    }

    #[must_use]
    pub fn contains_key(&self, id: &ConnectionId) -> bool {
        self.get(id).is_some()
    }

    pub fn get_mut(&mut self, id: &ConnectionId) -> Option<&mut T> {
        self.table.find_mut(hash_connection(*id), |(key, _)| key == id).map(|(_, value)| &mut **value)
    }

    /// Adds a value, or replaces that of `id`.
    pub fn insert(&mut self, id: ConnectionId, value: T) {
        self.order.insert(id);
        self.table
            .entry(hash_connection(id), |(key, _)| *key == id, |(key, _)| hash_connection(*key))
            .insert((id, Box::new(value)));
    }

    pub fn remove(&mut self, id: &ConnectionId) -> Option<T> {
        self.order.remove(id);
        let ((_, value), _) =
            self.table.find_entry(hash_connection(*id), |(key, _)| key == id).ok()?.remove();
        Some(*value)
    }

    /// The lowest id.
    #[must_use]
    pub fn first(&self) -> Option<ConnectionId> {
        self.order.first().copied()
    }

    pub fn iter(&self) -> impl Iterator<Item = (&ConnectionId, &T)> {
        self.iter_from(ConnectionId(0))
    }

    /// The entries whose id is `first` or higher.
    pub fn iter_from(&self, first: ConnectionId) -> impl Iterator<Item = (&ConnectionId, &T)> {
        self.order.range(first..).map(|id| (id, &self[id]))
    }

    pub fn for_each_mut(&mut self, mut visit: impl FnMut(ConnectionId, &mut T)) {
        for id in &self.order {
            visit(
                *id,
                &mut self.table.find_mut(hash_connection(*id), |(key, _)| key == id).expect("listed").1,
            );
        }
    }
}

impl<T> Index<&ConnectionId> for ConnectionMap<T> {
    type Output = T;

    fn index(&self, id: &ConnectionId) -> &T {
        self.get(id).expect("the connection is open")
    }
}

#[cfg(test)]
mod tests {
    use alloc::collections::BTreeMap;
    use alloc::vec::Vec;

    use super::*;

    #[test]
    fn it_behaves_like_an_ordered_map() {
        let (mut map, mut model) = (ConnectionMap::default(), BTreeMap::new());
        for step in 0..2_000_u64 {
            let id = ConnectionId(step * step % 211);
            if step % 3 == 0 {
                assert_eq!(map.remove(&id), model.remove(&id));
            } else {
                map.insert(id, step);
                model.insert(id, step);
            }
            assert_eq!((map.len(), map.get_mut(&id)), (model.len(), model.get_mut(&id)));
            assert!(map.iter_from(id).eq(model.range(id..)));
        }
        let mut visited = Vec::new();
        map.for_each_mut(|id, value| visited.push((id, *value)));
        assert_eq!(visited, Vec::from_iter(model));
    }
}

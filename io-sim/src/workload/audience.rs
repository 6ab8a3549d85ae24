//! The users of a large run: each keeps to an edge of its own, and stays subscribed to the one room.

use crate::workload::users::{Kind, Mode, Request};
use crate::world::World;
use crate::world::network::Place;

impl World<'_> {
    /// The edge to which a user of a large run connects, unless its machine has left the cluster or is about to.
    pub(super) fn own_edge(&self, user: usize) -> Option<Place> {
        let has_own = self.drawn.is_large() && self.users.users[user].kind == Kind::App;
        let leavers = [self.cluster.setup.retires, self.cluster.setup.dies];
        self.edge_places.get(user).copied().filter(|edge| has_own && !leavers.contains(&Some(*edge)))
    }

    pub(super) fn stay_in_room(&mut self, user: usize) {
        let room = &self.users.rooms[0];
        let is_in = self.users.users[user].subscriptions.contains_key(room);
        if !is_in && !self.users.is_changing_subscription(user, room) {
            self.make_call(user, Request::Subscribe { room: room.clone(), mode: Mode::Now });
        }
    }
}

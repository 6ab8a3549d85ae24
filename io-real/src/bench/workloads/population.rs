//! The rooms and users of a workload.
//!
//! Rooms are numbered: first the private rooms, then the bystander's room, then the open rooms.

use tigerchat_commands::cli::{Bench, Workload};
use tigerchat_runtime::crypto::entropy;

use super::WorkloadError;

/// The members of each private room.
pub(super) const SEATS: u64 = 5;
/// The open rooms that take the filler. They are enough to reach each of a tenant's shards.
pub(super) const FILLER_ROOMS: u64 = 256;
const APP_USERS: u64 = 3_000;

pub(super) struct Population {
    /// The start of the name of each room and user.
    pub prefix: String,
    pub private_rooms: u64,
    pub open_rooms: u64,
    pub users: u64,
}

impl Population {
    pub(super) fn new(args: &Bench, workload: Workload) -> Result<Self, WorkloadError> {
        let private_rooms = u64::from(args.rooms);
        let is_app = workload == Workload::App;
        let open_rooms = if is_app { private_rooms.min(FILLER_ROOMS) } else { private_rooms };

        let default_users = if is_app { private_rooms.min(APP_USERS) } else { private_rooms };
        let users = args.users.map_or(default_users.next_multiple_of(SEATS), u64::from);
        if !users.is_multiple_of(SEATS) || !(1..=private_rooms).contains(&(users / SEATS)) {
            return Err(WorkloadError::Users(users));
        }

        let prefix = match &args.clean {
            Some(prefix) if is_generated(prefix) => prefix.clone(),
            Some(prefix) => return Err(WorkloadError::Prefix(prefix.clone())),
            None => format!("bench-{:016x}", u64::from_le_bytes(entropy())),
        };
        Ok(Self { prefix, private_rooms, open_rooms, users })
    }

    pub(super) fn all_rooms(&self) -> u64 {
        self.private_rooms + 1 + self.open_rooms
    }

    pub(super) fn bystander_room(&self) -> u64 {
        self.private_rooms
    }

    pub(super) fn open_room(&self, number: u64) -> u64 {
        self.private_rooms + 1 + number % self.open_rooms
    }

    /// A member of a private room. `xtask/src/compare/postgres` seats its users in the same way.
    pub(super) fn member(&self, room: u64, seat: u64) -> u64 {
        let groups = self.users / SEATS;
        (room + seat * (room / groups)) % groups * SEATS + seat
    }
}

/// The room that a connected user subscribes to, as do its other members.
pub(super) fn watched_room(user: u64) -> u64 {
    user / SEATS
}

fn is_generated(prefix: &str) -> bool {
    let digits = prefix.strip_prefix("bench-").unwrap_or_default();
    digits.len() == 16 && digits.bytes().all(|digit| digit.is_ascii_hexdigit())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_users_have_equally_many_rooms_and_watch_one_of_them() {
        let population = Population { prefix: String::new(), private_rooms: 70, open_rooms: 1, users: 35 };
        for user in 0..35 {
            let is_member = |room: &u64| (0..SEATS).any(|seat| population.member(*room, seat) == user);
            assert_eq!((0..70).filter(is_member).count(), 10);
            assert!(is_member(&watched_room(user)));
        }
    }
}

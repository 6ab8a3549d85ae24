//! The random actions of users, operators and faults.

mod chat;
mod matrix;

use serde_json::json;

use crate::homeserver::rooms::Event;
use crate::ledger::{BOARD, Draft, LOBBY, ROOMS, TEAM};
use crate::scenario::{LinkState, Scenario};

/// The first owns all rooms.
pub(crate) const CHAT_USERS: [&str; 3] = ["ada", "Cy", "dee"];
pub(crate) const MATRIX_USERS: [&str; 3] = ["@bob:example.net", "@mia:example.org", "@zed:example.net"];
/// The creator of the existing Matrix rooms, who has no role in TigerChat.
pub(crate) const ADMIN: &str = "@admin:example.org";
/// A TigerChat user who never writes.
pub(crate) const LURKER: &str = "eve";
/// A Matrix user whose server never answers.
pub(crate) const UNREACHABLE: &str = "@sam:silent.example";
const EMOJI: [&str; 2] = ["secret-a", "secret-b"];

impl Scenario {
    pub(crate) fn act(&mut self) {
        let room =
            [TEAM, TEAM, TEAM, TEAM, TEAM, LOBBY, LOBBY, LOBBY, LOBBY, BOARD][self.ledger.below(10) as usize];
        let is_up = self.homeserver.is_up(self.ledger.now);
        match self.ledger.below(100) {
            0..4 => self.host.is_doomed = true,
            4..6 if is_up => {
                self.act_in_matrix(room);
                self.homeserver.crash(&mut self.ledger);
            }
            6..8 if self.is_eventful => self.change_link(),
            8..52 if is_up => self.act_in_matrix(room),
            _ => self.act_in_chat(room),
        }
    }

    pub(crate) fn draft(&mut self, room: usize, author: &str, is_edit: bool) -> String {
        self.ledger.draft(Draft {
            room,
            author: author.into(),
            is_from_matrix: author.starts_with('@'),
            is_edit,
            is_linked: self.links[room] != LinkState::None,
            is_link_pending: matches!(self.links[room], LinkState::Wanted(_)),
            link_changes: self.ledger.link_changes[room],
            forks: self.ledger.writes.forks(),
        })
    }

    pub(crate) fn upgrade_open_room(&mut self) {
        self.ledger.count("upgraded rooms");
        let old = self.matrix_room(LOBBY);
        let new = self.create_matrix_room();

        let tombstone = json!({"replacement_room": new});
        self.homeserver.rooms.store(Event::state(&old, ADMIN, "m.room.tombstone", "", tombstone));
        self.matrix_rooms[LOBBY].push(new);
    }

    fn change_link(&mut self) {
        match (self.links[LOBBY], self.ledger.below(4)) {
            (LinkState::None, _) => {
                self.ledger.relinked_at.push(self.ledger.now);
                self.links[LOBBY] = LinkState::Wanted(0);
            }
            (LinkState::Linked, 0) => self.delete_open_room(),
            (LinkState::Linked, 1 | 2) if self.adopts && self.homeserver.is_up(self.ledger.now) => {
                self.upgrade_open_room();
            }
            (LinkState::Linked, _) => {
                self.unlink_open_room();
                return;
            }
            _ => return,
        }
        self.note_link_change();
    }

    fn note_link_change(&mut self) {
        self.ledger.link_changes[LOBBY] += 1;
        self.homeserver.forget_limits();
    }

    /// Returns whether the bridge has taken the order.
    pub(crate) fn unlink_open_room(&mut self) -> bool {
        let Some(bridge) = &mut self.host.bridge else { return false };
        if let Err(failure) = bridge.unlink(ROOMS[LOBBY]) {
            assert!(failure.temporary, "{failure}");
            return false;
        }

        self.ledger.count("unlinked or deleted rooms");
        self.ledger.notes.push("the operator unlinks the open room".into());
        self.host.commit();
        self.links[LOBBY] = LinkState::None;
        self.note_link_change();
        true
    }

    pub(crate) fn delete_open_room(&mut self) {
        self.ledger.count("unlinked or deleted rooms");
        self.backend.write(self.ledger.now, None, "room_delete", json!({"room": ROOMS[LOBBY]}));
        self.links[LOBBY] = LinkState::Deleted;
    }

    pub(crate) fn greet(&mut self) {
        for room in [TEAM, LOBBY, BOARD] {
            self.publish(room, CHAT_USERS[0], 0);
            for user in MATRIX_USERS {
                self.post(room, user, None, false);
            }
        }
    }
}

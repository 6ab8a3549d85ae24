//! What a run has done, for the checkers and the report, and its random numbers.

use std::cell::RefCell;
use std::collections::BTreeMap;

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng as _, SeedableRng as _};
use serde_json::Value;
use tigerchat_matrix_core::Report;

use crate::obstacles::Obstacles;
use crate::writes::Writes;

/// Every text and every emoji has it.
pub(crate) const SECRET: &str = "secret-";
/// A private room, an open one, and one that is never linked.
pub(crate) const ROOMS: [&str; 3] = ["team", "lobby", "board"];
pub(crate) const TEAM: usize = 0;
pub(crate) const LOBBY: usize = 1;
pub(crate) const BOARD: usize = 2;

/// The text of a message or an edit.
#[derive(Debug)]
pub(crate) struct Draft {
    pub(crate) room: usize,
    pub(crate) author: String,
    pub(crate) is_from_matrix: bool,
    pub(crate) is_edit: bool,
    /// Whether its room had a link when it was written.
    pub(crate) is_linked: bool,
    /// The operator had only asked for that link, which may have begun later.
    pub(crate) is_link_pending: bool,
    /// The numbers of changes to its room's link, and of the cluster's forks, before it was written.
    pub(crate) link_changes: u32,
    pub(crate) forks: usize,
}

/// An answered write, after which a Matrix user is a member of the private room, or is not.
#[derive(Debug)]
pub(crate) struct Membership {
    pub(crate) user: String,
    pub(crate) is_member: bool,
    pub(crate) seq: u64,
    pub(crate) asked_at: u64,
    pub(crate) result: Value,
    /// The number of forks before its result.
    pub(crate) forks: usize,
}

#[derive(Debug)]
pub(crate) struct Ledger {
    pub(crate) now: u64,
    pub(crate) drafts: Vec<Draft>,
    pub(crate) memberships: Vec<Membership>,
    /// When the backend has first given each user a role in the open room.
    pub(crate) added_to_lobby: BTreeMap<&'static str, u64>,
    pub(crate) reports: Vec<Report>,
    /// The number of drafts when the bridge's database was put back, or zero.
    pub(crate) drafts_before_rebuild: usize,
    pub(crate) copy_put_back_at: u64,
    /// By room, the last entry that the backend had read by then.
    pub(crate) heads_at_put_back: [u64; 3],
    pub(crate) revision_of_copy: Option<u64>,
    /// The homeserver's list has not shown that database as older.
    pub(crate) has_copy_of_last_revision: bool,
    pub(crate) writes: Writes,
    /// By room, how often its link has begun, ended or moved to another Matrix room.
    pub(crate) link_changes: [u32; 3],
    /// The exceptions that have been used and not yet reported.
    pub(crate) exceptions: RefCell<Vec<&'static str>>,
    /// When the operator has asked for the open room to be linked again.
    pub(crate) relinked_at: Vec<u64>,
    pub(crate) obstacles: Obstacles,
    pub(crate) has_retention: bool,
    /// A row of the bridge's store that had a text.
    pub(crate) stored_text: Option<String>,
    pub(crate) counts: BTreeMap<&'static str, u64>,
    pub(crate) notes: Vec<String>,
    random: ChaCha8Rng,
}

impl Ledger {
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            now: 0,
            drafts: Vec::new(),
            memberships: Vec::new(),
            added_to_lobby: BTreeMap::new(),
            reports: Vec::new(),
            drafts_before_rebuild: 0,
            copy_put_back_at: 0,
            heads_at_put_back: [0; 3],
            revision_of_copy: None,
            has_copy_of_last_revision: false,
            writes: Writes::default(),
            link_changes: [0; 3],
            exceptions: RefCell::default(),
            relinked_at: Vec::new(),
            obstacles: Obstacles::default(),
            has_retention: false,
            stored_text: None,
            counts: BTreeMap::new(),
            notes: Vec::new(),
            random: ChaCha8Rng::seed_from_u64(seed),
        }
    }

    pub(crate) fn below(&mut self, limit: u64) -> u64 {
        self.random.next_u64() % limit
    }

    pub(crate) fn chance(&mut self, percent: u64) -> bool {
        self.below(100) < percent
    }

    pub(crate) fn pick<T: Clone>(&mut self, items: &[T]) -> Option<T> {
        items.get(self.below(items.len().max(1) as u64) as usize).cloned()
    }

    /// One of the last few, so that actions meet.
    pub(crate) fn recent<T: Clone>(&mut self, items: &[T]) -> Option<T> {
        self.pick(&items[items.len().saturating_sub(5)..])
    }

    pub(crate) fn count(&mut self, name: &'static str) {
        self.add(name, 1);
    }

    pub(crate) fn add(&mut self, name: &'static str, count: u64) {
        *self.counts.entry(name).or_default() += count;
    }

    /// Returns its text, which begins with a mark for the search of disks.
    pub(crate) fn draft(&mut self, draft: Draft) -> String {
        self.count("drafts");
        self.drafts.push(draft);
        format!("mtext-10-{0:06}. {SECRET}{0}", self.drafts.len() - 1)
    }
}

pub(crate) fn draft_in_body(body: &Value) -> Option<usize> {
    draft_in(body).or_else(|| draft_in(&body["text"]))
}

/// The number of the draft that a text ends with.
pub(crate) fn draft_in(text: &Value) -> Option<usize> {
    text.as_str()?.rsplit_once(SECRET)?.1.parse().ok()
}

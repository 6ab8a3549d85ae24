//! A device's state in one room.
//!
//! Invariant: entries are processed in order from one cursor, which is stored together with the group and the texts.

mod announcements;
mod commits;
mod destination;
mod entries;
mod groups;
mod hiding;
mod import;
mod leaving;
mod outbox;
mod planning;
mod readers;
mod reading;
mod resending;
mod selection;
mod sent_keys;
mod slow_mode;
mod writing;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use self::commits::Part;
use self::groups::Slot;
use self::hiding::Hiding;
use self::import::Import;
use self::outbox::Item;
pub(crate) use self::planning::COMPARISON_VALID_FOR;
use self::planning::Planning;
use self::reading::Reading;
use self::resending::Resending;
use self::sent_keys::SentKey;
use self::writing::{Handshake, Writing};
use crate::api::Write;
use crate::context::Context;
use crate::crypto::Crypto;
use crate::envelope::hex;
use crate::storage::{Records, Stored, Table};

const PREFIX: &str = "room/";
/// The highest sequence that every store can compare.
const SEQ_MAX: u64 = (1 << 53) - 1;

#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
enum Standing {
    /// No commit has been seen, and none was missed.
    #[default]
    NoGroup,
    /// There may be a group, and this device has never been in it.
    Outside,
    Current,
    /// Others may have an epoch that it lacks. It reads what it can, but sends nothing until it is welcomed again.
    Stale,
}

#[derive(Default, Serialize, Deserialize)]
struct State {
    /// Zero until the room is known to be encrypted.
    epoch: u64,
    /// The user has lost access, and the room is not read until something says otherwise.
    is_out: bool,
    /// It is out only because the token lacks a right.
    #[serde(default)]
    is_denied: bool,
    /// The last entry that was read, and the cluster in which that was. Without a cluster, reading is to begin at the time.
    seq: u64,
    time: u64,
    cluster: String,
    /// After a restore, the entries up to this one are read only to compare them with the stored texts.
    #[serde(default)]
    doubted: u64,
    /// The lowest sequence at which the cluster's id has changed. A later restore may replace any entry after it.
    #[serde(default)]
    forked_at: Option<u64>,
    /// The texts before this have been dropped.
    first: u64,
    basis: u64,
    /// Entries after the basis have expired unread. They may have been parts of the next commit.
    #[serde(default)]
    has_gap: bool,
    standing: Standing,
    /// The slot of the group, and what its last commit has said.
    slot: bool,
    check: String,
    group_cluster: Vec<u8>,
    /// The sequence of that commit. No message of the group has an earlier basis.
    #[serde(default)]
    group_since: u64,
    /// How many more messages it may encrypt before it updates its leaf.
    allowance: u32,
    /// It also updates after this time, if the room has had a message since the last update.
    update_at: u64,
    has_traffic: bool,
    /// The devices that have asked to join since the last commit, each followed by its user.
    joins: BTreeSet<String>,
    /// The handshakes that this device owes.
    must_ask: bool,
    revocations: Vec<Vec<u8>>,
    /// By author, how many devices they have revoked that were not in the group.
    #[serde(default)]
    unknown_revoked: BTreeMap<String, u32>,
    /// The user's other devices in the group.
    #[serde(default)]
    siblings: Vec<String>,
}

pub(crate) struct Room<C: Crypto> {
    name: String,
    prefix: String,
    state: Stored<State>,
    /// The group, and the one that follows if this device's commit wins.
    slots: [Slot<C::Group>; 2],
    /// Those since the last fence.
    parts: Table<Part>,
    outbox: Table<Item>,
    sent_keys: Table<SentKey>,
    handshake: Stored<Option<Handshake>>,
    /// Whether each is approved, by its identity key followed by its user.
    readers: Stored<BTreeMap<String, bool>>,
    awaits_approval: bool,
    hiding: Hiding,
    resending: Resending,
    /// The commands that wait to learn whether the room may be forgotten.
    forgetting: Vec<String>,
    reading: Reading,
    planning: Planning,
    writing: Writing,
    import: Import,
}

impl<C: Crypto> Room<C> {
    /// The name may be any text, because only the server checks it.
    pub(crate) fn load(name: &str, records: &mut Records) -> Self {
        let prefix = format!("{PREFIX}{}/", hex(name.as_bytes()));
        let key = |rest: &str| format!("{prefix}{rest}");
        Self {
            name: name.into(),
            state: Stored::load(records, key("state")),
            slots: ["group0/", "group1/"].map(|it| Slot::load(records, key(it))),
            parts: Table::load(records, key("part/")),
            outbox: Table::load(records, key("outbox/")),
            sent_keys: Table::load(records, key("sent/")),
            handshake: Stored::load(records, key("handshake")),
            readers: Stored::load(records, key("readers")),
            awaits_approval: false,
            hiding: Hiding::load(records, &prefix),
            resending: Resending::load(records, &prefix),
            forgetting: Vec::new(),
            reading: Reading::default(),
            planning: Planning::default(),
            writing: Writing::default(),
            import: Import::default(),
            prefix,
        }
    }

    pub(crate) fn load_all(records: &mut Records) -> BTreeMap<String, Self> {
        let name = |key: &String| {
            let digits = key.strip_prefix(PREFIX)?.split('/').next()?;
            String::from_utf8(data_encoding::HEXLOWER.decode(digits.as_bytes()).ok()?).ok()
        };
        let mut rooms = BTreeMap::new();
        for name in Vec::from_iter(records.keys().filter_map(name)) {
            rooms.entry(name).or_insert_with_key(|name: &String| Self::load(name, records));
        }
        rooms
    }

    pub(crate) fn save(&mut self, writes: &mut Vec<Write>) {
        if self.is_unused() {
            return writes.push(Write::Delete { prefix: self.prefix.clone() });
        }
        self.state.save(writes);
        self.slots.iter_mut().for_each(|it| it.save(writes));
        self.parts.save(writes);
        self.hiding.save(writes);
        self.resending.save(writes);
        self.outbox.save(writes);
        self.sent_keys.save(writes);
        self.handshake.save(writes);
        self.readers.save(writes);
    }

    pub(crate) fn poll(&mut self, cx: &mut Context<C>) {
        if self.is_hiding() {
            return;
        }

        self.age_hidden(cx.now);
        self.limit_update_time(cx.now);
        self.heed_revocations(cx);
        self.poll_writing(cx);
        self.poll_reading(cx);
        self.poll_resending(cx);
    }

    pub(crate) fn on_connected(&mut self) {
        self.reading.restart();
        self.reading.awaits_listing = true;
        (self.planning, self.writing) = Default::default();
    }

    pub(crate) fn position(&self) -> (u64, Option<&str>) {
        (self.state.time, self.is_current().then_some(&self.state.check))
    }

    pub(crate) fn cursor(&self) -> u64 {
        self.state.seq
    }

    fn is_current(&self) -> bool {
        self.state.standing == Standing::Current
    }

    pub(crate) fn is_pinned(&self) -> bool {
        self.state.epoch > 0
    }

    /// Whether it has turned out not to be an encrypted room of this user.
    pub(crate) fn is_unused(&self) -> bool {
        self.state.is_out && !self.is_pinned()
    }

    pub(crate) fn drop_texts(&self, cx: &mut Context<C>, from: u64) {
        cx.out.writes.push(Write::Drop { room: self.name.clone(), from, to: SEQ_MAX });
    }
}

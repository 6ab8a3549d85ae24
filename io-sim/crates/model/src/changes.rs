//! Consumers of the change stream. Each cursor stands for the copy that its consumer has built from all pages so far.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use serde_json::Value;

use crate::call::Call;
use crate::forks::Fork;
use crate::json::{self, Members as _};
use crate::refusals::Refusals;
use crate::shards::{Floors, Shards};
use crate::state::Room;
use crate::{Verdict, Violation, reads, require};

#[derive(Clone, Debug, Default)]
pub(crate) struct Consumer {
    pub(crate) cursor: String,
    pub(crate) prefix: String,
    /// It gets only the heads of global rooms.
    pub(crate) is_global: bool,
    rooms: BTreeMap<String, Copied>,
    deleted: BTreeSet<(String, u64)>,
    /// The rooms of which it may have missed something: its filters hid them, or they changed while it asked for `now`.
    incomplete: BTreeSet<String>,
    /// Each shard's last write by the end of the cursor's round. The cursor is before the next one.
    read_through: Floors,
    validity: Validity,
    /// A fork has followed while a global room still waited for its peers.
    may_have_expired: bool,
}

/// Whether a fork has lost ops that a cursor includes. Those may be ops of other tenants.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Validity {
    #[default]
    Valid,
    Unknown,
    Void,
}

#[derive(Clone, Copy, Debug)]
struct Copied {
    epoch: u64,
    first: u64,
    head: u64,
}

/// What a round's page is compared with.
#[derive(Clone, Copy)]
pub(crate) struct Truth<'a> {
    pub(crate) shards: &'a Shards,
    pub(crate) start: &'a Floors,
    /// A `first` that a read has shown, and its op, by room and epoch.
    pub(crate) firsts: &'a BTreeMap<(String, u64), (u64, u64)>,
}

impl<'a> Truth<'a> {
    /// The room of this name when the round began.
    fn before(self, name: &str) -> Option<&'a Rc<Room>> {
        let shard = self.shards.home(name);
        self.shards.get(shard).since(self.start.of(shard)).next()?.rooms.get(name)
    }

    fn names(self) -> impl Iterator<Item = &'a String> {
        let state = self.shards.latest();
        state.rooms.keys().chain(state.deleted.iter().map(|(name, _)| name))
    }
}

/// The latest consumer with a call's cursor. Streams with different filters can end at the same cursor.
fn continued_by<'a>(consumers: &'a [Consumer], call: &Call) -> Option<&'a Consumer> {
    let at_cursor = consumers.iter().filter(|it| it.cursor == call.text("after"));
    at_cursor.max_by_key(|it| (it.is_global == call.is_set("global"), it.prefix == call.text("prefix")))
}

/// Judges a page, and returns the consumer after it.
pub(crate) fn judge(
    consumers: &[Consumer],
    truth: Truth<'_>,
    call: &Call,
    page: &Value,
) -> Verdict<Consumer> {
    let mut consumer = match call.text("after") {
        "" | "start" => Consumer::default(),
        "now" => Consumer::from_now(truth),
        _ => continued_by(consumers, call).expect("it was chosen there").clone(),
    };
    (consumer.cursor, consumer.prefix) = (page.text("cursor").into(), call.text("prefix").into());
    consumer.is_global = call.is_set("global");
    consumer.read_through = truth.shards.ops();
    consumer.validity = Validity::Valid;
    consumer.may_have_expired &= page["more"] == true || page["partial"] == true;
    let is_shown = |name: &str| name.starts_with(call.text("prefix")) && call.login.may("read", name);
    consumer.incomplete.extend(truth.names().filter(|name| !is_shown(name)).cloned());
    let items = json::items(&page["items"]);
    require!(call.number("limit").is_none_or(|limit| items.len() as u64 <= limit), "it exceeds the limit");
    for item in items {
        let name = item.text("room");
        require!(is_shown(name), "the token or the prefix excludes {name}");
        require!(
            item["deleted"] == true || item.get("head").is_some() == consumer.is_global,
            "{item} is of the other stream"
        );
        let withholds = |room: Option<&Rc<Room>>| room.is_some_and(|it| it.withholds_text());
        let is_withheld = withholds(truth.before(name)) && withholds(truth.shards.latest().rooms.get(name));
        require!(!is_withheld || item.get("event").is_none(), "{name} waits for its peers");
        truth.shards.latest().people.report_in(item).map_or(Ok(()), |report| report.check(&item["event"]))?;
        // The others are rooms of earlier scenes.
        if truth.names().any(|known| known == name) {
            let verdict = check_item(truth, item).and_then(|()| consumer.apply(item));
            verdict.map_err(|violation| violation.within(format_args!("in {name}")))?;
        }
    }
    if page["more"] != true && page["partial"] != true {
        let mut complete = truth.names().filter(|name| !consumer.incomplete.contains(*name));
        complete.try_for_each(|name| consumer.check_current(truth, name))?;
    }
    Ok(consumer)
}

/// Checks that an item is true.
fn check_item(truth: Truth<'_>, item: &Value) -> Verdict {
    let (name, epoch) = (item.text("room"), item.number("epoch"));
    if item["deleted"] == true {
        require!(
            truth.shards.latest().deleted.contains(&(name.into(), epoch)),
            "epoch {epoch} is not deleted"
        );
        return Ok(());
    }
    let (shard, before) = (truth.shards.home(name), truth.before(name).filter(|room| room.epoch == epoch));
    let room = truth
        .shards
        .get(shard)
        .last_of(name, epoch)
        .filter(|_| before.is_some() || epoch > truth.start.of(shard));
    let room = room.ok_or_else(|| Violation(format!("epoch {epoch} does not exist")))?;
    if item.get("head").is_some() {
        require!(room.regions.is_some(), "it is not global");
        return item.has_between("head", before.map_or(1, |room| room.head()), room.head()).map(drop);
    }
    let Some(event) = item.get("event") else {
        return item
            .get("gap")
            .unwrap_or(&item["trimmed"])
            .has_between("first", 2, room.removed.1 + 1)
            .map(drop);
    };
    let seq = event.has_between("seq", before.map_or(0, |room| room.removed.0) + 1, room.head())?;
    let is_erased = before.is_some_and(|room| room.erased.contains(&seq))
        || (event["erased"] == true && room.erased.contains(&seq));
    truth.shards.check_shard(name, event)?;
    reads::check_entry(room, room.entry(seq).expect("it was checked"), event, is_erased)
}

impl Consumer {
    /// Decides what becomes of the cursor, while the shards still have the states that the fork loses.
    pub(crate) fn meet_fork(&mut self, shards: &Shards, fork: &Fork) {
        let versions = shards.get(fork.shard);
        let kept = versions.since(fork.op).next().expect("every op has a state");
        let is_exact = |name: &String| shards.home(name) == fork.shard && !self.incomplete.contains(name);
        let has_lost_entry = self.rooms.iter().filter(|(name, _)| is_exact(name)).any(|(name, copy)| {
            let room = kept.rooms.get(name).filter(|room| room.epoch == copy.epoch);
            copy.epoch > fork.op || room.is_some_and(|room| copy.head > room.head())
        });

        let mut later = versions.since(shards.floor(&self.read_through, fork.shard).min(fork.op));
        self.may_have_expired |= later.any(|state| state.rooms.values().any(|room| room.withholds_text()));

        let next_write = versions.since(shards.floor(&self.read_through, fork.shard)).nth(1);
        let is_before_fork = next_write.is_some_and(|state| state.op <= fork.certain_op);
        if has_lost_entry || fork.is_restore {
            self.validity = Validity::Void;
        } else if !is_before_fork {
            self.validity = self.validity.max(Validity::Unknown);
        }

        // The splits are forgotten with the fork.
        let inherited = |shard| (shard, shards.floor(&self.read_through, shard));
        self.read_through = Floors(shards.ops().0.into_keys().map(inherited).collect());
    }

    /// The newest cursor that must continue, the newest that may, and the oldest that must not. They are nearest to a fork.
    pub(crate) fn around_fork(consumers: &[Self]) -> impl Iterator<Item = &Self> {
        let valid = consumers.iter().rfind(|it| it.validity == Validity::Valid);
        let unknown = consumers.iter().rfind(|it| it.validity == Validity::Unknown);
        let void = consumers.iter().find(|it| it.validity == Validity::Void);
        [valid, unknown, void].into_iter().flatten()
    }

    pub(crate) fn check_cursor(&self, refusals: &mut Refusals) {
        refusals.when(self.validity == Validity::Void, "cluster_replaced");
        refusals.perhaps(self.validity == Validity::Unknown, "cluster_replaced");
        refusals.perhaps(self.may_have_expired, "cursor_expired");
    }

    fn from_now(truth: Truth<'_>) -> Self {
        let (mut consumer, state) = (Self::default(), truth.shards.latest());
        for name in truth.names() {
            let shard = truth.shards.home(name);
            let extent = |room: &Rc<Room>| (room.epoch, room.head());
            let mut states = truth.shards.get(shard).since(truth.start.of(shard));
            // A room that waits for its peers is later given from its start.
            let waits = truth.before(name).is_some_and(|room| room.withholds_text());
            if waits || states.any(|it| it.rooms.get(name).map(extent) != truth.before(name).map(extent)) {
                consumer.incomplete.insert(name.clone());
            }
        }
        let copy = |room: &Room| Copied { epoch: room.epoch, first: room.removed.1 + 1, head: room.head() };
        let rooms = state.rooms.iter().map(|(name, room)| (name.clone(), copy(room))).collect();
        Self { rooms, deleted: state.deleted.clone(), ..consumer }
    }

    /// Checks that an item continues the copy, and adds it.
    fn apply(&mut self, item: &Value) -> Verdict {
        let (name, epoch) = (item.text("room").to_owned(), item.number("epoch"));
        if self.incomplete.contains(&name) {
            return Ok(());
        }
        require!(
            !self.deleted.contains(&(name.clone(), epoch)),
            "the deletion of epoch {epoch} has come already"
        );
        let copy = self.rooms.entry(name.clone()).or_insert(Copied { epoch, first: 1, head: 0 });
        require!(copy.epoch == epoch, "epoch {epoch} comes before the deletion of epoch {}", copy.epoch);
        if let Some(event) = item.get("event") {
            copy.head += 1;
            event.has("seq", copy.head)?;
        } else if item.get("head").is_some() {
            copy.head = item.has_between("head", copy.head, u64::MAX)?;
        } else if let Some(gap) = item.get("gap") {
            // A gap may be repeated.
            let least = copy.head + 1 + u64::from(copy.first <= copy.head);
            copy.first = gap.has_between("first", least, u64::MAX)?;
            copy.head = copy.first - 1;
        } else if let Some(trimmed) = item.get("trimmed") {
            copy.first = copy.first.max(trimmed.has_between("first", 2, copy.head + 1)?);
        } else {
            self.rooms.remove(&name);
            self.deleted.insert((name, epoch));
        }
        Ok(())
    }

    /// Checks that the copy of a room has all changes from before the round.
    fn check_current(&self, truth: Truth<'_>, name: &str) -> Verdict {
        let (copy, before, start) =
            (self.rooms.get(name), truth.before(name), truth.start.of(truth.shards.home(name)));
        let is_alive =
            |copy: &Copied| copy.epoch > start || before.is_some_and(|room| room.epoch == copy.epoch);
        require!(copy.is_none_or(is_alive), "the deletion of {name} is missing");
        let after = truth.shards.latest().rooms.get(name);
        let Some(room) = before.filter(|room| after.is_some_and(|it| it.epoch == room.epoch)) else {
            return Ok(());
        };
        if room.withholds_text() && !self.is_global {
            return Ok(());
        }
        let (first, head) = copy.map_or((1, 0), |copy| (copy.first, copy.head));
        let is_listed = !self.is_global || room.regions.is_some();
        require!(head >= room.head() || !is_listed, "entry {} of {name} is missing", head + 1);
        if self.is_global {
            return Ok(());
        }
        let shown = truth.firsts.get(&(name.into(), room.epoch)).filter(|(_, op)| *op <= start);
        require!(
            first > room.removed.0 && shown.is_none_or(|it| first >= it.0),
            "the removal of entry {first} of {name} is missing"
        );
        Ok(())
    }
}

//! The list of links in the bot's account data, from which a database regains the links that it lacks.
//!
//! Invariant: a link takes no step until the homeserver lists it as it is. Links are numbered in order and only move
//! forward, so either copy of the list may be the older one.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::Recovery;
use crate::failure::{Code, Failure, Result, unless_refused};
use crate::links::create::links_made;
use crate::links::{self, Context, Ending, Link, Record, ReplacedRoom};
use crate::matrix::Request;
use crate::output::Direction;
use crate::owed::gaps::Gap;
use crate::owed::pages::{self, PageProgress, PageSummary};
use crate::scheduler::{NEVER, Task};
use crate::shared::{Port, Shared};
use crate::store::{Table, ordered};

/// What neither side's log tells about a link.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Listing {
    room: String,
    epoch: u64,
    is_private: bool,
    is_created: bool,
    address: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    admin: Option<String>,
    #[serde(default)]
    redacts_expired: bool,
    #[serde(default, skip_serializing_if = "Gap::is_empty")]
    gap: Gap,
    matrix_rooms: Vec<String>,
    tag: String,
    after_entry: u64,
    since_event: u64,
    first_token: Option<String>,
    cluster: String,
    ending: Option<Ending>,
}

impl Listing {
    fn of(record: &Record) -> Self {
        Self {
            room: record.room.clone(),
            epoch: record.epoch,
            is_private: record.is_private,
            is_created: record.is_created,
            address: record.address.clone(),
            admin: record.admin.clone(),
            redacts_expired: record.redacts_expired,
            gap: record.gap,
            matrix_rooms: record.matrix_rooms.clone(),
            tag: record.tag.clone(),
            after_entry: record.after_entry,
            since_event: record.since_event,
            first_token: record.recovery.first_token.clone(),
            cluster: record.cluster.clone(),
            ending: record.ending,
        }
    }

    /// The replaced rooms are read for leftovers until `until`, in Unix milliseconds.
    fn into_record(self, until: u64) -> Record {
        let replaced = self.matrix_rooms.split_last().map_or(&[][..], |it| it.1).iter();
        let replaced = replaced.map(|id| ReplacedRoom::new(id, None, until)).collect();

        Record {
            replaced,
            room: self.room,
            epoch: self.epoch,
            is_private: self.is_private,
            is_created: self.is_created,
            address: self.address,
            admin: self.admin,
            redacts_expired: self.redacts_expired,
            gap: self.gap,
            matrix_rooms: self.matrix_rooms,
            tag: self.tag,
            after_entry: self.after_entry,
            since_event: self.since_event,
            next: 1,
            cluster: self.cluster,
            ending: self.ending,
            recovery: Recovery {
                first_token: self.first_token,
                is_database_behind: true,
                ..Recovery::default()
            },
            ..Record::default()
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct List {
    /// The tenant and the names, as the host has stored them.
    owner: Value,
    /// The tag in keys.
    tag: u32,
    /// It rises with each write, and the database has it first.
    revision: u64,
    /// A random number of the process that has written it.
    writer: u64,
    /// The events that this process has carried. Their entries may expire, and then only the revision shows that a
    /// database lacks them.
    carried: u64,
    links_made: u64,
    links: BTreeMap<u64, Listing>,
    /// The pages of refused redactions, which are written before the list.
    #[serde(default)]
    pages: PageSummary,
}

#[derive(Debug, Default)]
pub(crate) struct Registry {
    /// The database has all links of the homeserver's list.
    pub(crate) is_merged: bool,
    /// The list that this process has last written.
    written: Option<List>,
    failure: Option<Failure>,
    /// The attempts to write the list that this process has begun and ended.
    begun: u64,
    ended: u64,
    /// The tasks to wake after the next attempt to write the list.
    waiting: BTreeSet<Task>,
    /// An earlier release has made links, which it has not listed.
    has_unlisted_links: bool,
    pub(crate) pages: PageProgress,
}

fn revision(shared: &Shared) -> u64 {
    shared.tables.table("bridge").get("revision").unwrap_or(0)
}

fn endings(shared: &Shared) -> Table<'_, Ending> {
    shared.tables.table("endings")
}

/// Keeps why a link ends, because a restored homeserver may have the link again.
pub(crate) fn note_ending(shared: &Shared, link: &Link) {
    endings(shared).put(&ordered(link.id), &link.record().ending.expect("it is ending"));
    shared.wake(Task::Registry);
}

/// Until the list has been read, `unlink` may meet a room's earlier link in place of its present one.
pub(crate) fn note_unlink(shared: &Shared, room: &str) {
    if !shared.registry.borrow().is_merged && shared.links.borrow().values().any(|it| it.room == room) {
        shared.tables.table("unlinks").put(room, &true);
    }
}

fn apply_early_unlinks(shared: &Shared) {
    let unlinks = shared.tables.table::<bool>("unlinks");
    while let Some((room, _)) = unlinks.first() {
        if let Some(link) = shared.link_of(&room) {
            links::remove::begin(shared, &link, false);
        }
        unlinks.delete(&room);
    }
}

/// Why the bridge is not ready although the homeserver answers.
pub(crate) fn check(shared: &Shared) -> Result {
    let registry = shared.registry.borrow();
    if registry.has_unlisted_links && links_made(shared) == 0 {
        let cause = "this bridge has made links, but its database is new: bring the data folder back, or link a room to start over";
        return Err(Code::DatabaseForeign.failure(cause));
    }
    registry.failure.clone().filter(|_| registry.written.is_none()).map_or(Ok(()), Err)
}

/// Whether the homeserver lists the link as it is. If not, its tasks are woken after the next attempt.
pub(super) fn lists(cx: &Context) -> Result<bool> {
    is_written(cx, Some(&cx.link))
}

fn is_written(port: &Port, link: Option<&Link>) -> Result<bool> {
    let mut registry = port.registry.borrow_mut();
    let link = link.filter(|it| port.links.borrow().contains_key(&it.id));
    let has_link =
        |list: &List| link.is_none_or(|it| list.links.get(&it.id) == Some(&Listing::of(&it.record())));
    if registry.written.as_ref().is_some_and(has_link) {
        return Ok(true);
    }
    registry.waiting.insert(port.task);
    port.wake(Task::Registry);
    registry.failure.clone().map_or(Ok(false), Err)
}

/// For `link`: waits until the database has the listed links, and the list has `link`.
pub(crate) async fn wait(port: &Port, link: Option<&Link>) -> Result {
    while !is_written(port, link)? {
        port.wait(NEVER).await;
    }
    Ok(())
}

/// Waits until the homeserver's pages are no older than the database is now.
pub(crate) async fn flush(port: &Port) -> Result {
    pages::mark_all_changed(port);
    let next_attempt = port.registry.borrow().begun + 1;
    while port.registry.borrow().ended < next_attempt {
        port.registry.borrow_mut().waiting.insert(port.task);
        port.wake(Task::Registry);
        port.wait(NEVER).await;
    }
    port.registry.borrow().failure.clone().map_or(Ok(()), Err)
}

pub(crate) async fn maintain(port: Port) {
    let writer = port.random();
    let mut failures = 0_u32;
    loop {
        port.registry.borrow_mut().begun += 1;
        let result = synchronize(&port, writer).await;
        port.registry.borrow_mut().ended += 1;
        port.registry.borrow_mut().failure = result.clone().err();
        let waiting = core::mem::take(&mut port.registry.borrow_mut().waiting);
        waiting.into_iter().for_each(|task| port.wake(task));

        let Err(failure) = result else {
            failures = 0;
            port.wait(port.now() + port.timing.probe).await;
            continue;
        };
        if failure.is(Code::DatabaseInUse) {
            port.registry.borrow_mut().written = None;
            port.restarts.borrow_mut().extend(port.links.borrow().keys());
            return core::future::pending().await;
        }
        failures = failures.saturating_add(1);
        port.back_off(failures, &failure).await;
    }
}

async fn synchronize(port: &Port, writer: u64) -> Result {
    let note: Value = match port.request(Request::GetNote).await {
        Err(failure) if failure.errcode == "M_NOT_FOUND" => Value::Null,
        note => note?,
    };
    let found: Option<List> = note["list"].as_str().and_then(|it| serde_json::from_str(it).ok());
    port.registry.borrow_mut().has_unlisted_links = found.is_none() && !note.is_null();

    let written = port.registry.borrow().written.clone();
    if let Some(found) = found.as_ref().filter(|it| Some(*it) != written.as_ref()) {
        if written.as_ref().is_some_and(|it| found.writer != writer && found.revision >= it.revision) {
            let cause = "another bridge has started with this registration: stop one, and restart the other";
            return Err(Code::DatabaseInUse.failure(cause));
        }
        merge(port, found)?;
    }

    pages::read_unread(port).await?;
    port.registry.borrow_mut().is_merged = true;
    apply_early_unlinks(port);

    if found != written {
        pages::mark_all_changed(port);
    }
    let pages = pages::write_changed(port).await?;

    let mut list = List {
        owner: owner(port),
        tag: port.tag.get(),
        revision: revision(port),
        writer,
        carried: port.totals.borrow().carried[Direction::FromMatrix as usize],
        links_made: links_made(port),
        links: port.links.borrow().iter().map(|(id, link)| (*id, Listing::of(&link.record()))).collect(),
        pages,
    };
    let is_kept = found == written || note["is_too_long"] == true || list.links_made == 0;
    if is_kept && written.as_ref() == Some(&list) {
        return Ok(());
    }

    if list.links_made > 0 {
        list.revision += 1;
        port.tables.table("bridge").put("revision", &list.revision);
        write(port, &list).await?;
    }
    if written.is_none() && port.links.borrow().values().any(|it| it.record().recovery.is_database_behind) {
        // A bridge with the newer database may still be running. It stops when it next reads the list.
        port.sleep(port.timing.probe + port.timing.probe / 5).await;
    }
    port.registry.borrow_mut().written = Some(list);
    Ok(())
}

async fn write(port: &Port, list: &List) -> Result {
    // As text, because Matrix's JSON has no 64-bit numbers.
    let text = serde_json::to_string(list).expect("it is plain data");
    let content = json!({"has_linked": true, "list": text});
    match port.execute(Request::SetNote { content }).await {
        Err(failure) if failure.errcode == "M_TOO_LARGE" => {
            // An outdated list could bring back a link that has ended.
            let content = json!({"has_linked": true, "is_too_long": true});
            unless_refused(port.execute(Request::SetNote { content }).await).map(drop)
        }
        result => result,
    }
}

fn owner(shared: &Shared) -> Value {
    shared.tables.table("bridge").get("owner").unwrap_or_default()
}

/// Takes from the homeserver's list all that the database lacks.
fn merge(port: &Port, list: &List) -> Result {
    let made = links_made(port);
    let is_foreign = list.owner != owner(port) || (made > 0 && list.tag != port.tag.get());
    if is_foreign && list.links.is_empty() {
        return Ok(());
    }
    if is_foreign {
        return Err(Code::DatabaseForeign.failure(format_args!(
            "the homeserver lists the links of another database, made with {}: use these settings and an empty data folder, or another prefix",
            list.owner
        )));
    }

    let is_behind = list.revision > revision(port);
    port.tag.set(list.tag);
    port.tables.table("bridge").put("tag", &list.tag);
    port.tables.table("bridge").put("links", &made.max(list.links_made));
    port.tables.table("bridge").put("revision", &revision(port).max(list.revision));

    let mut known = port.links.borrow().clone();
    for link in known.values().filter(|it| is_behind && it.id <= list.links_made) {
        let record = catch_up(port, link.record().clone(), list.links.get(&link.id));
        replace(port, link.id, record);
    }

    // A link that is only dropping its rows has ended too.
    known.retain(|id, it| is_behind || !has_listed_its_end(&it.record(), list.links.get(id)));
    for (id, listing) in list.links.iter().filter(|it| !known.contains_key(it.0)) {
        let mut record = listing.clone().into_record(port.unix() + port.timing.hold);
        if *id <= made {
            // The link has ended, and a restored homeserver may have undone that.
            let is_reused = known.values().any(|it| record.matrix_rooms.contains(&it.matrix_room()));
            record.ending = record.ending.or(endings(port).get(&ordered(*id)));
            if is_reused || matches!(record.ending, None | Some(Ending::Left)) {
                continue;
            }
            // Rows that are left over would count the restored events as handled.
            while links::remove::drop_batch(port, *id) {}
        }
        replace(port, *id, record);
    }

    if is_behind {
        pages::mark_unread(port, list.pages);
    }
    Ok(())
}

/// Whether the homeserver once had a later listing than `listing`, from which the link has gone on to its end.
fn has_listed_its_end(record: &Record, listing: Option<&Listing>) -> bool {
    // A link leaves only while it is listed as `Unlinked` or `Redacting`.
    let is_from_before = listing.is_some_and(|it| matches!(it.ending, None | Some(Ending::Deleted)));
    record.recovery.is_end_listed || (record.ending == Some(Ending::Left) && is_from_before)
}

/// A link without a listing has ended.
fn catch_up(shared: &Shared, mut record: Record, listing: Option<&Listing>) -> Record {
    record.recovery.is_end_listed = listing.is_none_or(|it| it.ending == Some(Ending::Left));
    let Some(listing) = listing else { return Record { ending: Some(Ending::Left), ..record } };
    record.recovery.is_database_behind = true;
    record.ending = listing.ending.or(record.ending);
    record.redacts_expired = listing.redacts_expired;
    record.gap = listing.gap;
    record.admin.clone_from(&listing.admin);

    for rooms in listing.matrix_rooms.windows(2).skip(record.matrix_rooms.len() - 1) {
        let until = shared.unix() + shared.timing.hold;
        record.replaced.push(ReplacedRoom::new(&rooms[0], record.token.take(), until));
        record.matrix_rooms.push(rooms[1].clone());
        record.is_created = false;
    }
    record
}

fn replace(shared: &Shared, id: u64, record: Record) {
    shared.index.borrow_mut().retain(|_, it| it.id != id);
    links::add(shared, id, record).update(shared, |_| {});
    shared.wake(Task::Changes);
}

//! The copy of the refused redactions in the bot's account data. Their erasures may expire, and the database may be lost.
//!
//! Invariant: a redaction stays on its page while it is due, so an interrupted write of several pages loses none.

use alloc::collections::BTreeSet;
use alloc::string::String;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::redactions::{self, Redaction};
use crate::failure::{Result, unless_refused};
use crate::matrix::Request;
use crate::shared::{Port, Shared};
use crate::store::{Table, number_of, ordered};

/// In `bridge`, the number of the homeserver's pages that the database has yet to read.
const UNREAD: &str = "unread-pages";

type Page = BTreeSet<Listed>;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Listed {
    pub(super) link: u64,
    pub(super) event: String,
    pub(super) redaction: Redaction,
}

/// What the list of links has about the pages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PageSummary {
    count: u64,
    /// The redactions that this process has added. Each changes the list's revision, which exposes an older database.
    added: u64,
}

#[derive(Debug, Default)]
pub(crate) struct PageProgress {
    /// The pages that the homeserver may lack.
    changed: BTreeSet<u64>,
    added: u64,
    last_checked: u64,
}

fn pages(shared: &Shared) -> Table<'_, Page> {
    shared.tables.table("owed-pages")
}

fn page(shared: &Shared, number: u64) -> Page {
    pages(shared).get(&ordered(number)).unwrap_or_default()
}

fn count(shared: &Shared) -> u64 {
    pages(shared).last().map_or(0, |it| number_of(&it.0) + 1)
}

fn extend(shared: &Shared, number: u64, more: impl IntoIterator<Item = Listed>) {
    let mut page = page(shared, number);
    page.extend(more);
    pages(shared).put(&ordered(number), &page);
}

pub(super) fn add(shared: &Shared, listed: Listed) {
    let last = count(shared).saturating_sub(1);
    let number = if page(shared, last).len() < shared.timing.page { last } else { last + 1 };
    extend(shared, number, [listed]);

    let progress = &mut shared.registry.borrow_mut().pages;
    progress.changed.insert(number);
    progress.added += 1;
}

/// Notes that the homeserver's pages are newer than the database.
pub(crate) fn mark_unread(shared: &Shared, summary: PageSummary) {
    shared.tables.table("bridge").put(UNREAD, &summary.count);
}

/// Notes that the homeserver's pages may be older than the database.
pub(crate) fn mark_all_changed(shared: &Shared) {
    shared.registry.borrow_mut().pages.changed.extend(0..count(shared));
}

/// Stores the redactions of the unread pages. The database must have their links.
pub(crate) async fn read_unread(port: &Port) -> Result {
    let bridge = port.tables.table::<u64>("bridge");
    while let Some(number) = bridge.get(UNREAD).and_then(|it| it.checked_sub(1)) {
        let found = read(port, number).await?;
        for listed in &found {
            redactions::store(port, listed);
        }
        extend(port, number, found);
        bridge.put(UNREAD, &number);
    }
    Ok(())
}

/// Writes the changed pages. It also checks one page in turn, which repairs a refused or overtaken write.
pub(crate) async fn write_changed(port: &Port) -> Result<PageSummary> {
    let summary = PageSummary { count: count(port), added: port.registry.borrow().pages.added };
    let mut numbers = port.registry.borrow().pages.changed.clone();
    if summary.count > 0 {
        let progress = &mut port.registry.borrow_mut().pages;
        progress.last_checked = (progress.last_checked + 1) % summary.count;
        numbers.insert(progress.last_checked);
    }

    for number in numbers {
        let found = read(port, number).await?;
        let due = prune(port, number);
        if found != due {
            let text = serde_json::to_string(&due).expect("it is plain data");
            unless_refused(port.execute(Request::set_note_page(number, &text)).await)?;
        }

        // A link may have added or finished a redaction meanwhile.
        if prune(port, number) == due {
            port.registry.borrow_mut().pages.changed.remove(&number);
        }
    }
    Ok(summary)
}

/// Drops from a page what is no longer due, and returns the rest.
fn prune(shared: &Shared, number: u64) -> Page {
    let mut page = page(shared, number);
    let length = page.len();
    page.retain(|it| redactions::is_stored(shared, it));

    if page.is_empty() {
        pages(shared).delete(&ordered(number));
    } else if page.len() < length {
        pages(shared).put(&ordered(number), &page);
    }
    page
}

async fn read(port: &Port, number: u64) -> Result<Page> {
    let note: Value = match port.request(Request::get_note_page(number)).await {
        Err(failure) if failure.errcode == "M_NOT_FOUND" => Value::Null,
        note => note?,
    };
    Ok(note["list"].as_str().and_then(|it| serde_json::from_str(it).ok()).unwrap_or_default())
}

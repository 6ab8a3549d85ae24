//! The list of a room's present users while it is read page by page.

use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::frames::PresencePage;
use super::json::quoted;

/// The number of names at which a list is cut off. Rooms of that size should use counts.
const NAMES_MAX: usize = 1 << 20;

#[derive(Debug, Default)]
pub(super) struct Roster {
    names: BTreeSet<String>,
    /// The last name of the last page.
    after: Option<String>,
}

impl Roster {
    /// The parameters of the next `presence`.
    pub(super) fn params(&self, room: &str) -> String {
        let after = self.after.as_ref().map(|after| format!(r#","after":{}"#, quoted(after)));
        format!(r#"{{"room":{}{}}}"#, quoted(room), after.unwrap_or_default())
    }

    /// Applies a change to the range that has been read. Later pages cover the rest.
    pub(super) fn on_change(&mut self, user: &str, present: bool) {
        if !present {
            self.names.remove(user);
        } else if self.after.as_deref().is_some_and(|after| user <= after) {
            self.names.insert(user.into());
        }
    }

    /// Returns the list once it is complete.
    pub(super) fn on_page(&mut self, page: PresencePage) -> Option<Vec<String>> {
        let last = page.users.last().filter(|last| page.more && Some(*last) > self.after.as_ref()).cloned();
        self.names.extend(page.users);
        self.after = last.filter(|_| self.names.len() < NAMES_MAX);
        self.after.is_none().then(|| core::mem::take(&mut self.names).into_iter().collect())
    }
}

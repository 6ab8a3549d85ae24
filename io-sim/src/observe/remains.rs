//! The search of disks for the marks in the workloads' texts.
//!
//! Invariant: it reads every version of every sector, durable or cached, and decrypts each with whichever key wrote it.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use tigerchat_core::machine::Machine as _;
use tigerchat_core::store::layout::{PAYLOAD, SECTOR};
use tigerchat_core::store::sector::filled;
use tigerchat_core::types::{ReplicaId, ShardId};

use super::observer::read_room;
use crate::world::World;
use crate::world::network::Place;

/// How a mark begins, and the bytes that end its two numbers. `mtext-4-000017.` and `user3/171/` are in entries, and
/// `ptext-4-000018.` is in a profile or a title.
const FORMS: [(&[u8], [u8; 2]); 3] =
    [(b"mtext-", *b"-."), (b"user", *b"//"), (OUTSIDE_ENTRIES.as_bytes(), *b"-.")];
/// How the marks begin whose texts a shard also keeps outside its entries.
pub const OUTSIDE_ENTRIES: &str = "ptext-";

/// A shard at rest, when the time for its purges is over or all its replicas have reported them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Remains {
    pub shard: ShardId,
    /// The marks in the entries that it serves.
    pub served: BTreeSet<String>,
    /// The marks that the reference model knows to be erased.
    pub erased: BTreeSet<String>,
    pub files: Vec<SearchedFile>,
}

impl fmt::Display for Remains {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let found = Vec::from_iter(self.files.iter().map(|file| file.marks.intact.len()));
        write!(
            f,
            "shard {} serves {} marked texts, and its files have {found:?}",
            self.shard.0,
            self.served.len()
        )
    }
}

/// The log and the grid of a member or a mirror.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SearchedFile {
    pub replica: ReplicaId,
    /// It has not reported its purge after this time.
    pub late: Option<Duration>,
    pub marks: Marks,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Marks {
    /// In the sectors that hold what was last written to them.
    pub intact: BTreeSet<String>,
    /// In the others, where a lost or misdirected write may have left them.
    pub damaged: BTreeSet<String>,
}

/// The length of the mark with which these bytes begin.
fn mark_length(bytes: &[u8]) -> Option<usize> {
    let (prefix, ends) = FORMS.iter().find(|(prefix, _)| bytes.starts_with(prefix))?;
    ends.iter().try_fold(prefix.len(), |at, end| {
        let digits = bytes[at..].iter().take_while(|byte| byte.is_ascii_digit()).count();
        (digits > 0 && bytes.get(at + digits) == Some(end)).then_some(at + digits + 1)
    })
}

pub(crate) fn marks_in(bytes: &[u8]) -> Vec<String> {
    let mut marks = Vec::new();
    for (at, byte) in bytes.iter().enumerate() {
        if matches!(byte, b'm' | b'u' | b'p')
            && let Some(length) = mark_length(&bytes[at..])
        {
            marks.push(String::from_utf8_lossy(&bytes[at..at + length]).into_owned());
        }
    }
    marks
}

impl World<'_> {
    /// What `find` returns for the plaintext of a disk's sectors, from an offset on.
    pub(crate) fn search_disk(&self, place: Place, offset: u64, find: fn(&[u8]) -> Vec<String>) -> Marks {
        self.search_sectors(place, offset, u64::MAX, find)
    }

    /// The marks in a running replica's grid, and in what its log still has of the ops that its latest purge covers. A later
    /// entry may be a refused or retried publish, whose text the shard does not serve.
    pub(crate) fn search_purged_file(&self, place: Place) -> Marks {
        let (purged_op, _) = self.replica(place).expect("it runs").machine().forest().latest_purge();
        self.search_sectors(place, self.layout().slot_offset(0), purged_op, marks_in)
    }

    /// Leaves out the log's sectors that were written for an op after `last_op`.
    fn search_sectors(
        &self,
        place: Place,
        offset: u64,
        last_op: u64,
        find: fn(&[u8]) -> Vec<String>,
    ) -> Marks {
        let grid_start = self.layout().hot_size() as usize / SECTOR;
        let process = &self.processes[place];
        let disk = process.disk.as_ref().expect("replicas have disks");

        let mut marks = Marks::default();
        for (at, version) in disk.versions_from(offset) {
            let (op, ..) = version.stamp();
            if at < grid_start && op > last_op {
                continue;
            }

            let mut sector = version.to_bytes();
            let length = filled(&sector[..PAYLOAD]);
            if let Some(cipher) = process.sealing.as_ref().filter(|_| length > 0) {
                cipher.reveal(&mut sector);
            }

            let found = if disk.is_damaged(at) { &mut marks.damaged } else { &mut marks.intact };
            found.extend(find(&sector[..length]));
        }
        marks
    }

    /// The marks in all entries that a running replica would serve.
    pub(crate) fn served_marks(&self, place: Place) -> BTreeSet<String> {
        let chat = self.replica(place).expect("it runs").machine();
        let mut disks = self.blocks_of(self.shard_at(place));

        let mut marks = BTreeSet::new();
        for room in chat.rooms() {
            read_room(chat, (room.tenant, room.name), &mut disks, |entry| marks.extend(marks_in(entry.body)));
        }
        marks
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_complete_marks_are_found_among_other_bytes() {
        let bytes = b"uuser3/171/abc\0user9 mtext-4-000017.ptext-5-000002. user//1/ mtext-4-0000";
        assert_eq!(marks_in(bytes), ["user3/171/", "mtext-4-000017.", "ptext-5-000002."]);
    }
}

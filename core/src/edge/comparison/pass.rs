//! The steps of one comparison, as a stack of tasks. Each task is one request, whose answer may add at most a page of tasks.
//!
//! Invariant: a shard gets a command only after it has answered a query of this pass, which proves its release.

use alloc::vec;
use alloc::vec::Vec;

use zerocopy::IntoBytes as _;

use crate::types::{ClusterId, ShardId, TenantId};
use crate::wire::chat::{AnswerHead, USER_NAME_MAX};
use crate::wire::codec::{Malformed, Reader};
use crate::wire::people::repair::{
    Comparison, DELETED_MAX, Deleted, ROWS_MAX, RemainsPage, Repair, RepairQuery, UserRow, UserTable,
};
use crate::wire::rooms::Subject;

/// The place in the stack for a task that must not hold up the others.
const BEFORE_FINISH: usize = 1;

pub(super) enum Request {
    Query(Vec<u8>),
    Command(Vec<u8>),
}

#[derive(Debug)]
pub(super) enum Task {
    Claim,
    Finish(ClusterId),
    List {
        shard: ShardId,
        from: Vec<u8>,
        listing: Listing,
    },
    Remains {
        shard: ShardId,
        deleted: Vec<Deleted>,
        place: Vec<u8>,
    },
    /// Sets a block, once the blocker's name has been looked for from the room `slot` on.
    SetBlock {
        shard: ShardId,
        row: UserRow,
        slot: u32,
        /// It was set without the name, and is repeated only if the pair's room has been created since that search.
        is_recheck: bool,
    },
    Commit {
        shard: ShardId,
        command: Vec<u8>,
    },
}

#[derive(Debug)]
pub(super) enum Listing {
    /// The deletions that have passed another shard, which the first may have lost.
    NotedDeletions,
    Deletions,
    /// The deletions once more, for their blocks. One that began during the pass may have missed a restored block.
    LatestDeletions,
    /// The row of a deletion that was at work on the tenant's shard with this index.
    Running {
        deleted: Deleted,
        index: u16,
    },
    BlocksOf(Deleted),
    /// A copy is read before the first shard, so that a concurrent change never makes it look newer.
    CopiedBlocks,
    /// The first shard's blocks for a page of a copy, which ends before the key `end`.
    OwnBlocks {
        copy: ShardId,
        rows: Vec<UserRow>,
        end: Option<Vec<u8>>,
    },
}

#[derive(Debug)]
pub(super) struct Pass {
    pub(super) tenant: TenantId,
    pub(super) shards: Vec<ShardId>,
    pub(super) record: Comparison,
    /// The last is next. Without any, the next request reads the record.
    pub(super) tasks: Vec<Task>,
    forked: Vec<ShardId>,
}

fn list(shard: ShardId, listing: Listing) -> Task {
    Task::List { shard, from: Vec::new(), listing }
}

fn list_blocks(shard: ShardId, deletion: &UserRow) -> Task {
    Task::List { shard, from: deletion.person.into(), listing: Listing::BlocksOf(deletion.as_deleted()) }
}

/// The lowest stamp that takes effect lets every later change by the user win.
fn end_block(shard: ShardId, row: UserRow) -> Task {
    set_block(shard, UserRow { flag: false, time: row.time.saturating_add(1), ..row })
}

fn set_block(shard: ShardId, row: UserRow) -> Task {
    Task::SetBlock { shard, row, slot: 0, is_recheck: false }
}

impl Pass {
    pub(super) fn new(tenant: TenantId, shards: Vec<ShardId>) -> Self {
        Self { tenant, shards, record: Comparison::default(), tasks: Vec::new(), forked: Vec::new() }
    }

    fn home(&self) -> ShardId {
        self.shards[0]
    }

    fn command(&self, user: &str, repair: Repair<'_>) -> Vec<u8> {
        repair.command(Subject { tenant: self.tenant, room: "", user })
    }

    /// Deletions come before blocks, so that a deleted user's blocks are not taken for lost ones.
    pub(super) fn begin(&mut self, cluster: ClusterId, forked: Vec<ShardId>) {
        let home = self.home();
        let copies = &self.shards[1..];
        self.tasks = vec![Task::Finish(cluster)];
        if forked.contains(&home) && !copies.is_empty() {
            self.tasks.push(list(home, Listing::LatestDeletions));
        }
        if !forked.is_empty() || self.record.has_repeats > 0 {
            self.tasks.extend(copies.iter().map(|copy| list(*copy, Listing::CopiedBlocks)));
            self.tasks.extend([list(home, Listing::Deletions), Task::Claim]);
        }
        if forked.contains(&home) {
            self.tasks.extend(copies.iter().map(|copy| list(*copy, Listing::NotedDeletions)));
            self.tasks.push(Task::Claim);
        }
        self.forked = forked;
    }

    pub(super) fn request(&self, salt: [u8; 16]) -> (ShardId, Request) {
        let ask = |shard, query: RepairQuery<'_>| (shard, Request::Query(query.to_bytes()));
        let store = |record| (self.home(), Request::Command(self.command("", Repair::Compare(record))));
        let Some(task) = self.tasks.last() else { return ask(self.home(), RepairQuery::Comparison) };

        match task {
            Task::Claim => store(Comparison { is_claimed: 1, ..self.record }),
            Task::Finish(cluster) => {
                store(Comparison { cluster: cluster.0.into(), is_claimed: 0, has_repeats: 0, ..self.record })
            }
            Task::List {
                shard,
                from,
                listing:
                    Listing::NotedDeletions
                    | Listing::Deletions
                    | Listing::LatestDeletions
                    | Listing::Running { .. },
            } => ask(*shard, RepairQuery::Rows { table: UserTable::Deletions, from, limit: DELETED_MAX }),
            Task::List { shard, from, .. } => {
                ask(*shard, RepairQuery::Rows { table: UserTable::Blocks, from, limit: ROWS_MAX })
            }
            Task::Remains { shard, deleted, place } => {
                ask(*shard, RepairQuery::Remains { deleted: deleted.as_bytes(), place, salt })
            }
            Task::SetBlock { shard, row, slot, .. } => {
                ask(*shard, RepairQuery::Blocker { blocker: row.person, user: &row.name, from: *slot })
            }
            Task::Commit { shard, command } => (*shard, Request::Command(command.clone())),
        }
    }

    /// Whether the next request only polls a running deletion.
    pub(super) fn is_waiting(&self) -> bool {
        matches!(self.tasks.last(), Some(Task::List { listing: Listing::Running { .. }, .. }))
    }

    /// Replaces the last task with those that follow from its answer. After an error the pass must start over.
    pub(super) fn on_answer(&mut self, head: &AnswerHead, items: Reader<'_>) -> Result<(), Malformed> {
        match self.tasks.pop().ok_or(Malformed)? {
            Task::List { shard, from, listing } => {
                let rows = UserRow::decode_all(items)?;
                let next = if head.more { Some(rows.last().ok_or(Malformed)?.next_key()) } else { None };
                self.on_rows(shard, from, listing, rows, next);
            }
            Task::Remains { shard, deleted, .. } => self.on_remains(shard, deleted, head, items)?,
            Task::SetBlock { shard, row, is_recheck, .. } if head.more => {
                self.tasks.push(Task::SetBlock { shard, row, slot: head.thread[0] as u32, is_recheck });
            }
            Task::SetBlock { is_recheck: true, .. } if head.thread[1] == 0 => {}
            Task::SetBlock { shard, row, .. } => {
                let name = core::str::from_utf8(items.rest()).ok().filter(|it| it.len() <= USER_NAME_MAX);
                let name = name.ok_or(Malformed)?;
                let command = self.command(name, row.as_block(shard == self.home()));
                if name.is_empty() && row.flag {
                    self.tasks.push(Task::SetBlock { shard, row, slot: 0, is_recheck: true });
                }
                self.tasks.push(Task::Commit { shard, command });
            }
            Task::Claim | Task::Finish(_) | Task::Commit { .. } => return Err(Malformed),
        }
        Ok(())
    }

    fn on_remains(
        &mut self,
        shard: ShardId,
        deleted: Vec<Deleted>,
        head: &AnswerHead,
        items: Reader<'_>,
    ) -> Result<(), Malformed> {
        let page = RemainsPage::decode(items)?;
        if head.more {
            self.tasks.push(Task::Remains { shard, deleted, place: page.next_place.into() });
        } else {
            // These come after the last removals.
            for (index, deleted) in (0..u64::BITS).zip(deleted) {
                if head.thread[0] & (1 << index) != 0 {
                    let command = self.command("", Repair::NoteDeletion(deleted));
                    self.tasks.push(Task::Commit { shard, command });
                }
            }
        }

        for command in page.commands.into_iter().rev() {
            self.tasks.push(Task::Commit { shard, command: command.into() });
        }
        Ok(())
    }

    fn list_next(&mut self, shard: ShardId, next: Option<Vec<u8>>, listing: Listing) {
        if let Some(from) = next {
            self.tasks.push(Task::List { shard, from, listing });
        }
    }

    fn on_rows(
        &mut self,
        shard: ShardId,
        from: Vec<u8>,
        listing: Listing,
        rows: Vec<UserRow>,
        next: Option<Vec<u8>>,
    ) {
        match listing {
            Listing::NotedDeletions => {
                self.list_next(shard, next, listing);
                for row in rows {
                    let repair = Repair::DeleteUser { deleted: row.as_deleted(), adds_erasure: false };
                    self.tasks
                        .push(Task::Commit { shard: self.home(), command: self.command(&row.name, repair) });
                }
            }
            Listing::Deletions => {
                self.list_next(shard, next, listing);
                self.search_for(&rows);
            }
            Listing::LatestDeletions => {
                self.list_next(shard, next, listing);
                for &shard in &self.shards {
                    self.tasks.extend(rows.iter().map(|row| list_blocks(shard, row)));
                }
            }
            Listing::Running { deleted, index } => {
                // A call that asks for more starts the deletion again, under a new id.
                let row = rows.iter().find(|row| row.person == deleted.person);
                if row.and_then(|row| row.running_at).is_some_and(|at| at <= index) {
                    self.tasks.push(Task::List { shard, from, listing });
                } else {
                    let shard = self.shards[usize::from(index)];
                    self.tasks.push(Task::Remains { shard, deleted: vec![deleted], place: Vec::new() });
                }
            }
            Listing::BlocksOf(deleted) => {
                self.list_next(shard, next.filter(|key| key.starts_with(&deleted.person)), listing);
                for row in rows {
                    if row.person == deleted.person && row.flag && row.time <= deleted.time.get() {
                        // The end must be later than every copy, which may have the stamp of a repeated call.
                        self.tasks.push(end_block(shard, UserRow { time: deleted.time.get(), ..row }));
                    }
                }
            }
            Listing::CopiedBlocks => {
                self.list_next(self.home(), Some(from), Listing::OwnBlocks { copy: shard, rows, end: next });
            }
            Listing::OwnBlocks { copy, rows: copied, end } => {
                let end = end.into_iter().chain(next).min();
                let covered = |rows: &[UserRow]| {
                    rows.partition_point(|it| end.as_ref().is_none_or(|end| it.key() < *end))
                };
                self.list_next(copy, end.clone(), Listing::CopiedBlocks);
                self.compare_blocks(copy, &rows[..covered(&rows)], &copied[..covered(&copied)]);
            }
        }
    }

    /// A user's blocks end before their memberships, through which the blocker's name is found.
    fn search_for(&mut self, deletions: &[UserRow]) {
        let is_searched = |shard: &ShardId| self.record.has_repeats > 0 || self.forked.contains(shard);
        // A copy of a block that the first shard has lost would be restored.
        let has_stale_blocks = |shard: &ShardId| is_searched(shard) || self.forked.contains(&self.shards[0]);

        for (index, &shard) in (0..).zip(&self.shards).filter(|(_, shard)| has_stale_blocks(shard)) {
            if is_searched(&shard) {
                // A deletion does more than a repair, so it must come first: it appoints owners and lists rooms.
                let passed = deletions.iter().filter(|it| it.running_at.is_none_or(|at| at > index));
                let deleted = passed.map(UserRow::as_deleted).collect();
                self.tasks.push(Task::Remains { shard, deleted, place: Vec::new() });

                // The first shard has a deletion's progress, so its fork loses that together with the removals.
                for row in deletions.iter().filter(|it| index > 0 && it.running_at == Some(index)) {
                    let listing = Listing::Running { deleted: row.as_deleted(), index };
                    let wait = Task::List { shard: self.shards[0], from: row.person.into(), listing };
                    self.tasks.insert(BEFORE_FINISH, wait);
                }
            }

            self.tasks.extend(deletions.iter().map(|row| list_blocks(shard, row)));
        }
    }

    /// Compares the rows that the first shard and a copy have in one range of keys.
    fn compare_blocks(&mut self, copy: ShardId, own: &[UserRow], copied: &[UserRow]) {
        fn find<'a>(rows: &'a [UserRow], row: &UserRow) -> Option<&'a UserRow> {
            rows.iter().find(|it| it.person == row.person && it.name == row.name)
        }

        for row in own.iter().filter(|row| row.flag) {
            let other = find(copied, row);
            if other.is_none_or(|it| !it.flag) {
                let time = other.map_or(0, |it| it.time.saturating_add(1)).max(row.time);
                self.tasks.push(set_block(copy, UserRow { time, ..row.clone() }));
            }
        }

        for row in copied.iter().filter(|row| row.flag) {
            let other = find(own, row);
            if other.is_some_and(|it| it.flag) {
                continue;
            }
            let may_be_lost = self.forked.contains(&self.home()) && other.is_none_or(|it| it.time < row.time);
            if may_be_lost {
                self.tasks.extend(self.shards.iter().map(|&shard| set_block(shard, row.clone())));
            } else {
                self.tasks.push(end_block(copy, row.clone()));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::codec::Put as _;
    use crate::wire::people::DeletionMode;

    const HOME: ShardId = ShardId(1);
    const COPY: ShardId = ShardId(2);

    fn block(name: &str, time: u64, flag: bool) -> UserRow {
        UserRow { person: [1; 16], name: name.into(), time, flag, ..UserRow::default() }
    }

    #[test]
    fn a_block_that_was_set_without_its_blockers_name_is_repeated_for_a_new_direct_room() {
        for has_open_room in [false, true] {
            let mut pass = Pass::new(TenantId(1), vec![HOME, COPY]);
            pass.tasks = vec![set_block(COPY, block("eve", 10, true))];
            pass.on_answer(&AnswerHead::bare(None), Reader::new(b"")).unwrap();
            assert!(matches!(pass.tasks.pop(), Some(Task::Commit { .. })));

            let head = AnswerHead { thread: [0, has_open_room.into()], ..AnswerHead::bare(None) };
            pass.on_answer(&head, Reader::new(b"ada")).unwrap();
            assert_eq!(matches!(pass.tasks.pop(), Some(Task::Commit { .. })), has_open_room);
            assert!(pass.tasks.is_empty());
        }
    }

    /// The shards on which eve's block is set, and to what, if the copy has it and the first shard has this row.
    fn repairs(forked: ShardId, own: UserRow) -> Vec<(ShardId, bool)> {
        let mut pass = Pass { forked: vec![forked], ..Pass::new(TenantId(1), vec![HOME, COPY]) };
        pass.compare_blocks(COPY, &[own], &[block("eve", 10, true)]);

        let of_eve = |task: &Task| match task {
            Task::SetBlock { shard, row, .. } if row.name == "eve" => Some((*shard, row.flag)),
            _ => None,
        };
        pass.tasks.iter().filter_map(of_eve).collect()
    }

    fn running_at(index: Option<u16>) -> Vec<UserRow> {
        vec![UserRow { running_at: index, ..UserRow::default() }]
    }

    fn searching(deletions: &[UserRow]) -> Pass {
        let mut pass = Pass { forked: vec![HOME, COPY], ..Pass::new(TenantId(1), vec![HOME, COPY]) };
        pass.tasks.push(Task::Finish(ClusterId(7)));
        pass.search_for(deletions);
        pass
    }

    fn searched_shards(pass: &Pass) -> Vec<ShardId> {
        let of_search = |task: &Task| match task {
            Task::Remains { shard, deleted, .. } if !deleted.is_empty() => Some(*shard),
            _ => None,
        };
        pass.tasks.iter().filter_map(of_search).collect()
    }

    #[test]
    fn a_shard_is_not_searched_ahead_of_a_running_deletion() {
        let searched = [Some(0), Some(1), None].map(|index| searched_shards(&searching(&running_at(index))));
        assert_eq!(searched, [vec![], vec![HOME], vec![HOME, COPY]]);
    }

    #[test]
    fn the_shard_of_a_running_deletion_is_searched_once_that_has_left_it() {
        let mut pass = searching(&running_at(Some(1)));
        pass.tasks.truncate(BEFORE_FINISH + 1);

        for index in [Some(1), Some(0), None] {
            assert!(pass.is_waiting());
            let Some(Task::List { shard, from, listing }) = pass.tasks.pop() else { panic!("{pass:?}") };
            pass.on_rows(shard, from, listing, running_at(index), None);
        }
        assert!(!pass.is_waiting());
        assert_eq!(searched_shards(&pass), [COPY]);
    }

    #[test]
    fn a_deleted_users_blocks_end_on_every_shard_after_a_fork_of_the_first() {
        let listed_shards = |forked| {
            let mut pass = Pass { forked: vec![forked], ..Pass::new(TenantId(1), vec![HOME, COPY]) };
            pass.search_for(&[UserRow::default()]);

            let of_blocks = |task: &Task| match task {
                Task::List { shard, listing: Listing::BlocksOf(_), .. } => Some(*shard),
                _ => None,
            };
            Vec::from_iter(pass.tasks.iter().filter_map(of_blocks))
        };
        assert_eq!(listed_shards(HOME), [HOME, COPY]);
        assert_eq!(listed_shards(COPY), [COPY]);
    }

    #[test]
    fn the_deletions_are_listed_again_after_blocks_may_have_been_restored() {
        let mut pass = Pass::new(TenantId(1), vec![HOME, COPY]);
        pass.begin(ClusterId(7), vec![HOME]);
        pass.tasks.truncate(2);
        let Some(Task::List { shard, from, listing }) = pass.tasks.pop() else { panic!("{pass:?}") };

        pass.on_rows(shard, from, listing, vec![UserRow::default()], None);
        let lists_blocks = |task: &&Task| matches!(task, Task::List { listing: Listing::BlocksOf(_), .. });
        assert_eq!(pass.tasks.iter().filter(lists_blocks).count(), 2);
    }

    #[test]
    fn a_search_is_noted_after_its_last_removal_if_the_shard_asks_for_that() {
        let users = [1, 2].map(|byte| Deleted::whole([byte; 16], 9, DeletionMode::default()));
        let commands = |more| {
            let mut pass = Pass::new(TenantId(1), vec![HOME, COPY]);
            let removal = pass.command("ann", Repair::Revoke { before_ms: 1 });
            let mut items = Vec::new();
            items.put_long(&removal).and(items.put_long(&[])).unwrap();

            let head = AnswerHead { more, thread: [0b10, 0], ..AnswerHead::bare(None) };
            pass.on_remains(COPY, users.into(), &head, Reader::new(&items)).unwrap();
            let note = pass.command("", Repair::NoteDeletion(users[1]));
            let name = |task: &Task| match task {
                Task::Commit { command, .. } if *command == removal => "removal",
                Task::Commit { command, .. } if *command == note => "note",
                _ => "other",
            };
            Vec::from_iter(pass.tasks.iter().rev().map(name))
        };
        assert_eq!(commands(true), ["removal", "other"]);
        assert_eq!(commands(false), ["removal", "note"]);
    }

    #[test]
    fn the_last_copy_of_a_block_ends_only_on_evidence_about_that_pair() {
        assert_eq!(repairs(HOME, block("bob", 20, true)), [(HOME, true), (COPY, true)]);
        assert_eq!(repairs(HOME, block("eve", 5, false)), [(HOME, true), (COPY, true)]);
        assert_eq!(repairs(HOME, block("eve", 20, false)), [(COPY, false)]);
        assert_eq!(repairs(COPY, block("bob", 20, true)), [(COPY, false)]);
    }
}

//! The queries by which a shard is compared with another, or with a file from before its fork.

use alloc::string::String;
use alloc::vec::Vec;

use zerocopy::{FromBytes as _, IntoBytes as _};

use super::notes::{NotedDeletion, UNKNOWN_NAME};
use super::remains;
use crate::chat::Chat;
use crate::chat::answer::{Page, begin, refuse};
use crate::chat::ids::{MessageId, Person, RoomId, Seq};
use crate::chat::people::blocks::Blocker;
use crate::chat::rows::Tag;
use crate::chat::rows::packed::Packed as _;
use crate::chat::rows::people::BlockRow;
use crate::chat::tables::{self, Name, RevocationRow, Row as _};
use crate::errors::ErrorCode;
use crate::machine::{PutAnswer, Unanswered};
use crate::store::history::reader::Blocks;
use crate::store::rows::{Source, concat};
use crate::types::TenantId;
use crate::wire::people::devices::Device;
use crate::wire::people::repair::{ROWS_MAX, RepairQuery, Standing, UserRow, UserTable};
use crate::wire::people::{PersonId, person_id};
use crate::wire::rooms::RoomKind;

/// The rooms of a user that one answer searches for a blocker. Each may need a block of its own.
const ROOMS_MAX: usize = 16;

#[cold]
pub(in crate::chat::people) fn answer(
    chat: &Chat,
    tenant: TenantId,
    query: &[u8],
    blocks: &mut dyn Blocks,
    answer: &mut dyn PutAnswer,
) -> Result<(), Unanswered> {
    let query = match RepairQuery::decode(query) {
        _ if !chat.rules().people || !chat.is_extended() => Err(ErrorCode::UpgradePending),
        Ok(RepairQuery::Comparison) if !chat.rules().repairs => Err(ErrorCode::UpgradePending),
        Ok(query @ (RepairQuery::Standing { room, .. } | RepairQuery::Files { room, .. })) => {
            chat.check_owned(tenant, room).and(Ok(query))
        }
        other => other.map_err(|_| ErrorCode::Malformed),
    };
    let Ok(query) = query.inspect_err(|error| refuse(chat, *error, None, answer)) else { return Ok(()) };
    let Some(mut page) = begin(chat, None, None, answer) else { return Ok(()) };

    let source = &mut Source::new(blocks);
    let mut more = false;
    match query {
        RepairQuery::Comparison => _ = page.put([chat.comparison(source, tenant).as_bytes(), &[]]),
        RepairQuery::Rows { table, from, limit } => {
            chat.scan_users(source, tenant, table, from, &mut |row| {
                more = page.count >= limit.min(ROWS_MAX) || !page.put_with(|out| row.encode(out));
                !more
            });
        }
        RepairQuery::Blocker { blocker, user, from } => {
            more = find_blocker(chat, source, &blocker, Person { tenant, user }, RoomId(from), &mut page);
        }
        RepairQuery::Standing { room, user } => {
            if let Some(id) = chat.rooms.find(&chat.forest, tenant, room) {
                page.put([chat.describe_standing(source, id, user).as_bytes(), &[]]);
            }
        }
        RepairQuery::Files { room, seq } => {
            if let Some(id) = chat.rooms.find(&chat.forest, tenant, room) {
                list_files(chat, source, chat.entry_at(id, Seq(seq)), &mut page);
            }
        }
        RepairQuery::Revocation { user } => {
            let before = |user| {
                let slot = chat.revocations.index.get(&(tenant, Name::of_user(user)));
                slot.map_or(0, |slot| RevocationRow::at(&chat.forest, *slot).before.get())
            };
            page.set_numbers([before(user).max(before("")), 0]);
        }
        RepairQuery::Remains { deleted, place, salt } => {
            return remains::answer(chat, tenant, deleted, place, salt, blocks, page);
        }
    }

    page.finish_both(more, !chat.rules().repairs);
    Ok(source.check()?)
}

fn list_files(chat: &Chat, source: &mut Source<'_>, message: MessageId, page: &mut Page<'_>) {
    let summary = chat.summary(source, message);
    let current = chat.latest_edit(source, message, &summary).unwrap_or(message.position);
    page.set_numbers([
        chat.seq_of(message.room.at(current)).0,
        chat.details(message.room).is_encrypted().into(),
    ]);

    for id in chat.files_of(source, message) {
        page.put([id.as_bytes(), &[]]);
    }
}

/// Returns whether the search must continue.
fn find_blocker(
    chat: &Chat,
    source: &mut Source<'_>,
    blocker: &PersonId,
    blocked: Person<'_>,
    from: RoomId,
    page: &mut Page<'_>,
) -> bool {
    let rooms = chat.rooms_of(source, blocked, from, ROOMS_MAX);
    let next = rooms.last().map_or(0, |(id, _)| id.0 + 1);
    page.set_numbers([next.into(), 0]);

    for (id, _) in rooms.iter().filter(|(id, _)| chat.details(*id).kind() == RoomKind::Direct) {
        let is_blocker = |name: &str, _| person_id(blocked.tenant, name) == *blocker;
        if let Some((name, _)) = chat.roster(source, *id, "", 1, &is_blocker).first() {
            let is_open = chat.has_open_pair_room(source, Blocker { id: *blocker, name }, blocked.user);
            page.set_numbers([next.into(), is_open.into()]);
            page.put([name.as_bytes(), &[]]);
            return false;
        }
    }
    rooms.len() == ROOMS_MAX
}

impl Chat {
    /// The blocked user and the stamp of each of a tenant's blocks, for the simulator. `None` if they cannot be read.
    #[doc(hidden)]
    pub fn blocked(&self, tenant: TenantId, blocks: &mut dyn Blocks) -> Option<Vec<(String, u64)>> {
        let source = &mut Source::new(blocks);
        let mut all = Vec::new();
        self.scan_users(source, tenant, UserTable::Blocks, &[], &mut |row| {
            all.extend(row.flag.then_some((row.name, row.time)));
            true
        });
        source.check().ok().map(|()| all)
    }

    /// Whether an unfinished deletion erases a user's entries, for the simulator. `None` if that cannot be read.
    #[doc(hidden)]
    pub fn is_erasing_user(&self, tenant: TenantId, user: &str, blocks: &mut dyn Blocks) -> Option<bool> {
        let source = &mut Source::new(blocks);
        let deletion = self.deletion_of(source, &person_id(tenant, user));
        source.check().ok().map(|()| deletion.is_some_and(|it| it.mode.erases() && !it.is_done()))
    }

    /// Whether a user's last deletion was one without erasure, for the simulator. `None` if that cannot be read.
    #[doc(hidden)]
    pub fn deletion_keeps_entries(
        &self,
        tenant: TenantId,
        user: &str,
        blocks: &mut dyn Blocks,
    ) -> Option<bool> {
        let source = &mut Source::new(blocks);
        let deletion = self.deletion_of(source, &person_id(tenant, user));
        source.check().ok().map(|()| deletion.is_some_and(|it| !it.mode.erases()))
    }

    /// Passes a tenant's rows to `sink`, in order from a [key](UserRow::key) on.
    pub(in crate::chat) fn scan_users(
        &self,
        source: &mut Source<'_>,
        tenant: TenantId,
        table: UserTable,
        from: &[u8],
        sink: &mut dyn FnMut(UserRow) -> bool,
    ) {
        let tag = match table {
            UserTable::Blocks => Tag::Block,
            UserTable::Deletions => Tag::Deletion,
            UserTable::Devices => Tag::Device,
        };
        let tenant = tenant.0.to_be_bytes();
        let from = from.get(tenant.len()..).unwrap_or_default();

        source.scan(&self.forest, &concat(&[&[tag as u8], &tenant]), from, &mut |rest, value| {
            let key = concat(&[&tenant, rest]);
            let Some((person, name)) = key.split_first_chunk() else { return true };
            let name = core::str::from_utf8(name).unwrap_or_default().into();
            let row = UserRow { person: *person, name, ..UserRow::default() };
            sink(match table {
                UserTable::Blocks => {
                    let block = BlockRow::unpack(value);
                    UserRow { time: block.stamp, flag: block.is_on, ..row }
                }
                UserTable::Deletions if row.name == UNKNOWN_NAME => return true,
                UserTable::Deletions => {
                    let Some(noted) = NotedDeletion::read(value) else { return true };
                    let deletion = noted.deletion;
                    let deleted = noted.as_deleted(*person);
                    UserRow {
                        time: deleted.time.get(),
                        deletion_id: deleted.id.get(),
                        flag: deletion.mode.erases(),
                        keeps_settings: deletion.mode.keeps_settings(),
                        running_at: (!deletion.is_done()).then_some(deletion.place.shard.get()),
                        ..row
                    }
                }
                UserTable::Devices => UserRow {
                    time: Device::read_from_prefix(value).map_or(0, |(it, _)| it.added.get()),
                    ..row
                },
            })
        });
    }

    pub(in crate::chat) fn describe_standing(
        &self,
        source: &mut Source<'_>,
        id: RoomId,
        user: &str,
    ) -> Standing {
        let room = self.room_row(id);
        let details = self.details(id);
        let member = self.standing(source, id, user).unwrap_or_default().row;
        Standing {
            epoch: room.epoch.into(),
            first: (self.first(id) - self.base(id)).into(),
            head: (room.head - self.base(id)).into(),
            last_time: details.last_time,
            owners: self.census(source, id).owners.into(),
            retain_bytes: tables::settings(&self.forest, id).map_or(0, |it| it.retain_bytes.get()).into(),
            retains_until_read: details.has(tables::UNTIL_READ).into(),
            is_immutable: details.has(tables::IMMUTABLE).into(),
            is_open: (details.kind() == RoomKind::Open).into(),
            is_global: self.is_global(id).into(),
            is_home: self.require_home(id).is_ok().into(),
            may_moderate: self.require_moderating_region(id).is_ok().into(),
            role: member.role() as u8,
            stays_reader: member.has(tables::STAYS_READER).into(),
            joined: member.joined,
            muted_until: member.muted_until,
        }
    }
}

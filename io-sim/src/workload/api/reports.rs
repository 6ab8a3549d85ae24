//! What the model is told about the shards, and what it tells the swarm.

use tigerchat_core::chat::Chat;
use tigerchat_core::types::{ShardId, TenantId};
use tigerchat_core::wire::rooms::STRICT_RELEASE;
use tigerchat_model::{CLIENTS, Obstacles, Release, Remark, Table};

use super::TENANTS;
use crate::observe::tally::{Feature, Tally};
use crate::world::clock::wall;
use crate::world::network::Place;
use crate::world::{SHARD, World};

/// A table with no more free rows than this may have been full in the middle of a turn.
const ROWS_OF_TURN: u32 = 1;
/// The most members of a new room.
const FIRST_MEMBERS: u32 = 5;

fn full_tables(chat: &Chat) -> impl Iterator<Item = Table> + use<> {
    let sizes = chat.capacity();
    let used = chat.occupancy();
    let is_full = |used: u32, size: u32| size > 0 && used + ROWS_OF_TURN >= size;
    let tables = [
        (Table::Rooms, chat.rooms_left() <= ROWS_OF_TURN),
        (Table::Erasures, chat.is_short_of_erasures()),
        (Table::Revocations, is_full(used.revocations, sizes.revocations)),
        (Table::Keys, chat.usage().key_horizon_ms > 0),
        (Table::Threads, is_full(used.threads, sizes.threads)),
        (Table::Members, is_full(used.members + FIRST_MEMBERS, sizes.members)),
        (Table::Annotations, is_full(used.annotations, sizes.annotations)),
    ];
    tables.into_iter().filter(|(_, is_full)| *is_full).map(|(table, _)| table)
}

/// A file without spare blocks gets a release, but not its tables.
fn has_all_features(chat: &Chat) -> bool {
    chat.release() >= STRICT_RELEASE && chat.capacity().revocations > 0
}

/// Encrypted and global rooms count only where devices and relays use them.
fn feature_of(method: &str, is_deleting: bool) -> Option<Feature> {
    Some(match method {
        "member_set" | "member_remove" | "members" => Feature::Members,
        "edit" | "react" => Feature::Edits,
        "erase" => Feature::Erasure,
        "user_set" | "block" | "unblock" | "report" | "user_export" => Feature::People,
        "user_delete" => Feature::UserDeletion,
        "user_deletion" if is_deleting => Feature::UserDeletion,
        "changes" => Feature::ChangeStream,
        "upload" | "download" | "forward" | "attachment_remove" | "upload_cancel" => Feature::Attachments,
        _ => return None,
    })
}

impl World<'_> {
    /// Tells the model which tables are full, if this replica has executed further commands.
    pub(crate) fn report_tables(&mut self, place: Place) {
        let shard = self.shard_at(place);
        let Some(api) = self.users.api.as_ref().filter(|_| shard >= SHARD) else { return };
        let Some(chat) = self.replica(place).map(|replica| replica.machine()) else { return };
        let commands = chat.commands();
        if api.inspected.get(&place) == Some(&commands) {
            return;
        }

        let tables = full_tables(chat);
        let now = wall(self.now).0;
        let api = self.api();
        api.inspected.insert(place, commands);
        for table in tables {
            api.workloads.iter_mut().for_each(|workload| workload.note_full_table(table, now));
        }
    }

    /// Tells the model what may keep a temporary error from ending.
    pub(super) fn report_obstacles(&mut self) {
        let mut obstacles = Obstacles::NONE;
        for (_, group) in self.groups.iter().filter(|(shard, _)| **shard >= SHARD) {
            let chats = group.places.iter().filter_map(|place| self.replica(*place)).map(|it| it.machine());
            let Some(chat) = chats.max_by_key(|chat| chat.commands()) else { continue };

            obstacles.lowest_release = obstacles.lowest_release.min(chat.release());
            obstacles.lacks_space |= chat.lacks_space_for_changes();
            // A tenant's keys from the future count twice, and may fill three quarters of the table.
            obstacles.has_many_keys |= 8 * (chat.usage().keys + ROWS_OF_TURN) >= 3 * chat.capacity().keys;
        }
        self.api().workloads.iter_mut().for_each(|workload| workload.note_obstacles(obstacles));
    }

    /// Tells the model whether its shards have the rules that it describes. Edges announce the features once the directory
    /// is extended, but the rules begin with each shard's own upgrade.
    pub(super) fn report_rules(&mut self) -> Release {
        if self.api().has_rules {
            return Release::Current;
        }

        let is_strict = |shard: &ShardId| {
            let places = self.groups.get(shard).into_iter().flat_map(|group| &group.places);
            let current = places.filter(|place| self.is_current(**place));
            current.filter_map(|place| self.replica(*place)).any(|it| has_all_features(it.machine()))
        };
        let tenants = self.cluster.seen.directory.tenants.iter().filter(|it| TENANTS.contains(&it.id));
        let mut shards = tenants.flat_map(|it| &it.shards).peekable();
        let has_rules = match shards.peek() {
            Some(_) => shards.all(is_strict),
            None => self.cluster.setup.migrates() && is_strict(&SHARD),
        };

        let release = match has_rules {
            true => Release::Current,
            false if self.has_agents() => Release::Earlier,
            false => Release::Unknown,
        };
        self.api().has_rules = has_rules;
        self.api().workloads.iter_mut().for_each(|workload| workload.note_release(release));
        release
    }

    /// Counts what the workload of this user has judged.
    pub(super) fn tally_model(&mut self, user: usize) {
        let tenant = self.users.users[user].tenant;
        let is_deleting = self.api().client(user).0.is_deleting();
        let mut replies = 0;
        let mut refusals = 0;
        for remark in self.api().client(user).0.take_remarks() {
            match remark {
                Remark::Succeeded(method) => {
                    replies += 1;
                    feature_of(method, is_deleting)
                        .into_iter()
                        .for_each(|it| self.tally(Tally::Used(tenant, it)));
                }
                Remark::SawDeletion => self.tally(Tally::Used(tenant, Feature::UserDeletion)),
                Remark::Audited => {
                    let index = (user - self.api().first) / CLIENTS;
                    self.tally_audit(index);
                }
                Remark::Refused => refusals += 1,
                Remark::Excused(exception) => self.tally(Tally::Excused(exception)),
            }
        }

        self.api().pacing.judged += replies + refusals;
        self.users.operations += u64::from(replies + refusals);
        if replies > 0 {
            let during_faults = !self.healed && !self.is_in_lull() && !self.api().pacing.awaits_first_fault;
            self.tally(Tally::Judged { replies, during_faults });
        }
    }

    /// The unique texts whose erasure the model has had acknowledged.
    pub(crate) fn model_erased_texts(&self) -> Vec<(TenantId, String)> {
        let workloads = self.users.api.iter().flat_map(|api| TENANTS.into_iter().zip(&api.workloads));
        workloads
            .flat_map(|(tenant, it)| it.erased_texts().map(move |text| (tenant, text.to_owned())))
            .collect()
    }
}

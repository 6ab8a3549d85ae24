//! The differences between shard releases. See `docs/internals/vsr/releases.md`.
//!
//! Invariant: the rules of a published release never change, because its logs must replay to the same bytes.

use crate::types::RELEASE;

/// What a release does. Each field is one difference, and is true for today's behavior.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rules {
    // Release 2.
    /// The commands of the rooms format are executed, the extended tables are added, and direct rooms have ids.
    pub(crate) rooms: bool,
    /// An idempotency key may have no time.
    pub(crate) opaque_keys: bool,

    // Release 3: the log.
    /// The log has an id, which distinguishes it from the log of a fork or a restored backup.
    pub(crate) history_ids: bool,
    /// An entry may set the shard's time back.
    pub(crate) time_resets: bool,
    /// The shard can have mirrors, so the upgrade to the next release waits for them.
    pub(crate) mirrors: bool,
    /// The steps of a split are executed.
    pub(crate) splits: bool,

    // Release 3: storage.
    /// Members, threads, edits, reactions and evicted idempotency keys are rows on disk. Before, they are in tables.
    pub(crate) rows: bool,
    /// The primary proposes larger tables when they fill up.
    pub(crate) automatic_growth: bool,
    /// The shard can track changes for the change stream.
    pub(crate) change_stream: bool,
    /// The shard's default retention does not apply to system rooms.
    pub(crate) keeps_system_rooms: bool,

    // Release 3: commands and queries.
    /// Guards are executed, and so are the commands for which `Action::needs_strict` holds.
    pub(crate) guards: bool,
    /// A user's name may be longer than a table's row can hold.
    pub(crate) long_names: bool,
    /// Users have profiles, blocks, mentions and inbox settings, and a tenant has a room of reports.
    pub(crate) people: bool,
    /// Rooms can be encrypted end to end.
    pub(crate) encrypted_rooms: bool,
    /// Rooms can have copies in other regions.
    pub(crate) global_rooms: bool,
    /// Messages can have attachments.
    pub(crate) attachments: bool,
    /// A command's terms decide the shares of its tenant and user. Before, only percentages of tables apply.
    pub(crate) fair_shares: bool,

    // Release 3: idempotency keys.
    /// A key is still found after its room's deletion.
    pub(crate) keys_outlive_rooms: bool,
    /// A tenant may have only a limited number of keys that are dated ahead of the shard's time.
    pub(crate) limits_keys_ahead: bool,
    /// A command that changes nothing uses up its key.
    pub(crate) unchanged_uses_key: bool,
    /// An update, mute or erasure that changes nothing adds no entry.
    pub(crate) skips_repeated_changes: bool,

    // Release 3: rights and members.
    /// A user gets the same error for a direct room of other users, whether or not it exists.
    pub(crate) hides_direct_rooms: bool,
    /// Not even a server token can change the members of a direct room.
    pub(crate) fixed_direct_members: bool,
    /// A member change with neither a role nor a mute adds the user, and keeps an existing role or ban.
    pub(crate) adds_without_role: bool,
    /// A reader who leaves an open room still may not write there.
    pub(crate) readers_stay_readers: bool,
    /// A muted moderator or owner cannot moderate.
    pub(crate) mute_suspends_role: bool,
    /// Bans, mutes and demotions work in a full file.
    pub(crate) restrictions_use_reserve: bool,
    /// `retain_until_read` waits for a new member's first read marker, even if that marker does not move.
    pub(crate) joining_is_not_reading: bool,
    /// Neither a quota nor a full table refuses a revocation.
    pub(crate) revocations_always_fit: bool,

    // Release 3: content.
    /// Edits, reactions and room updates can be erased. Before, only messages can.
    pub(crate) erases_any_text: bool,
    /// A moderator may clear a room's title and `meta`.
    pub(crate) moderators_clear_texts: bool,
    /// Reactions compare emoji in their plain form. Before, they compare bytes.
    pub(crate) plain_emoji: bool,

    // Release 4.
    /// A command that reads a row which was not fetched has no effect. Before, that row reads as absent.
    pub(crate) refuses_missed_rows: bool,
    /// Global rooms gain regions, merge equal creations, remember erasures, are moderated in any region, and confirm
    /// `immutable` for all regions. Their retention does not wait for a peer that has never had them. After a
    /// restore or a fork, they withhold their text until they have caught up with their peers. Each view has its own run.
    pub(crate) global_guarantees: bool,
    /// The shard resolves a read marker that has no counts.
    pub(crate) resolves_markers: bool,
    /// Threads have markers, rooms have levels of notification and can be mentioned, and presence can be in the background.
    pub(crate) attention: bool,
    /// An entry may raise the limit on edges.
    pub(crate) raises_edge_limit: bool,
    /// The shard records its store of attachments, lists them, and can postpone their removal.
    pub(crate) recorded_stores: bool,
    /// Unused uploads have a limit in bytes, can be cancelled, and end with their user or room.
    pub(crate) tracked_uploads: bool,
    /// An encrypted room refuses an upload that its edge has marked as plain.
    pub(crate) refuses_plain_uploads: bool,
    /// A file can be removed from its message, reactions are listed with their users, and erased replies are not counted.
    pub(crate) content: bool,
    /// The commands that repair a shard after a fork are executed. A profile has the time of its last change, and the
    /// first shard remembers the end of a block. A repeated demotion gives no right.
    pub(crate) repairs: bool,
    /// Deleted users are marked, deletions have options, direct rooms have successors, a user can leave a group, reports
    /// can quote, and blocks apply to a group's messages.
    pub(crate) accounts: bool,
    /// A new vault has no limit on its number of messages.
    pub(crate) vaults: bool,
    /// Handshakes do not count toward a room's `retain_bytes`.
    pub(crate) exempts_handshakes: bool,
    /// A full file still takes the directory's first entry and the ranges of buckets, so that it can be split.
    pub(crate) placement_uses_reserve: bool,
    /// A reply that was refused for its parent's kind is also refused from an edge that has not read the parent.
    pub(crate) remembers_refused_replies: bool,
    /// Every replica packs the rows of its rooms, so the primary budgets less memory for their growth.
    pub(crate) packed_rooms: bool,
    /// A room's title and `meta` are rows on disk, and a task moves those of earlier releases there.
    pub(crate) texts_on_disk: bool,
    /// An entry may have a weight, which brings the next checkpoint nearer.
    pub(crate) weighted_entries: bool,
    /// An entry can cut the expired messages of a range of rooms. Before, it cuts those of all.
    pub(crate) sliced_expiry: bool,
    /// A shard's first retention rule cuts its room at once. Before, the cut waits for later commands.
    pub(crate) first_rule_cuts: bool,
    /// The indexes of new runs say which sectors of a block hold a key, and their filters hold stems.
    pub(crate) sector_maps: bool,
    /// Rows record the rooms in which each user has written, and a backfill adds those of earlier history.
    pub(crate) indexes_authors: bool,
    /// An erased entry of any kind is marked in its summary. Before, only a message is.
    pub(crate) marks_erased_entries: bool,
    /// Devices have labels and times of use, removals are remembered, one-time packages end with their cluster's id, and a
    /// blocked user's handshakes are small.
    pub(crate) device_records: bool,
    /// The tables of stored bytes, of global rooms and of the change stream are added even after growth has reached its limit.
    pub(crate) late_tables_exceed_limit: bool,
}

/// The rules by release. A command carries a reference to them, which is cheaper to copy than the fields.
static BY_RELEASE: [Rules; RELEASE as usize + 1] =
    [Rules::derive(0), Rules::derive(1), Rules::derive(2), Rules::derive(3), Rules::derive(4)];

impl Rules {
    /// The rules of a release. Zero stands for an unknown release, which has no feature. A release that is newer than
    /// this build has all features.
    pub(crate) fn of(release: u32) -> &'static Self {
        &BY_RELEASE[release.min(RELEASE) as usize]
    }

    const fn derive(release: u32) -> Self {
        Self {
            rooms: release >= 2,
            opaque_keys: release >= 2,
            history_ids: release >= 3,
            time_resets: release >= 3,
            mirrors: release >= 3,
            splits: release >= 3,
            rows: release >= 3,
            automatic_growth: release >= 3,
            change_stream: release >= 3,
            keeps_system_rooms: release >= 3,
            guards: release >= 3,
            long_names: release >= 3,
            people: release >= 3,
            encrypted_rooms: release >= 3,
            global_rooms: release >= 3,
            attachments: release >= 3,
            fair_shares: release >= 3,
            keys_outlive_rooms: release >= 3,
            limits_keys_ahead: release >= 3,
            unchanged_uses_key: release >= 3,
            skips_repeated_changes: release >= 3,
            hides_direct_rooms: release >= 3,
            fixed_direct_members: release >= 3,
            adds_without_role: release >= 3,
            readers_stay_readers: release >= 3,
            mute_suspends_role: release >= 3,
            restrictions_use_reserve: release >= 3,
            joining_is_not_reading: release >= 3,
            revocations_always_fit: release >= 3,
            erases_any_text: release >= 3,
            moderators_clear_texts: release >= 3,
            plain_emoji: release >= 3,
            refuses_missed_rows: release >= 4,
            global_guarantees: release >= 4,
            resolves_markers: release >= 4,
            attention: release >= 4,
            raises_edge_limit: release >= 4,
            recorded_stores: release >= 4,
            tracked_uploads: release >= 4,
            refuses_plain_uploads: release >= 4,
            content: release >= 4,
            repairs: release >= 4,
            accounts: release >= 4,
            vaults: release >= 4,
            exempts_handshakes: release >= 4,
            placement_uses_reserve: release >= 4,
            remembers_refused_replies: release >= 4,
            packed_rooms: release >= 4,
            texts_on_disk: release >= 4,
            weighted_entries: release >= 4,
            sliced_expiry: release >= 4,
            first_rule_cuts: release >= 4,
            sector_maps: release >= 4,
            indexes_authors: release >= 4,
            marks_erased_entries: release >= 4,
            device_records: release >= 4,
            late_tables_exceed_limit: release >= 4,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Rules;
    use crate::wire::entry::RESET_RELEASE;
    use crate::wire::rooms::{ROOMS_RELEASE, STRICT_RELEASE};

    #[test]
    fn the_public_constants_name_the_first_release_of_their_rules() {
        let first = |has: fn(&Rules) -> bool| (0..100).find(|release| has(Rules::of(*release)));

        assert_eq!(first(|rules| rules.rooms), Some(ROOMS_RELEASE));
        assert_eq!(first(|rules| rules.guards), Some(STRICT_RELEASE));
        assert_eq!(first(|rules| rules.time_resets), Some(RESET_RELEASE));
    }
}

//! The drill scripts. Replica 0 is primary when each begins, and standbys take the numbers after the voters.

mod checkpoints;
mod edges;
mod membership;
mod recovery;
mod repair;
mod shapes;
mod unrest;
mod views;

use super::Script;

/// A seed selects its script by index, so the order matters.
pub(super) const SCRIPTS: [Script; 37] = [
    views::LONGER_AND_OLDER,
    views::TOLD_AND_NOT_THERE,
    unrest::UNREST,
    membership::A_VOTE_IN_THE_DARK,
    repair::END_WITHOUT_A_MIDDLE,
    repair::PIECES_BELOW_THE_END,
    repair::OWN_ENTRY_BELOW_THE_GAP,
    checkpoints::FULL_WHERE_IT_ENDS,
    repair::EACH_LACKS_A_PART,
    checkpoints::NOBODY_HAS_IT_WHOLE,
    membership::NEW_DISK_BY_AN_OLD_WORD,
    recovery::ALONE_AND_UNCERTAIN,
    recovery::LOST_PAST_THE_HEAD,
    recovery::CUT_OFF_BELOW_THE_LOST,
    recovery::WITNESSES_REFUSED,
    recovery::NEWEST_READ_ASTRAY,
    repair::LEADS_AND_CAN_NOT_EXECUTE,
    recovery::NEWER_LOG_HALF_THERE,
    checkpoints::OLDER_CHECKPOINT_BELOW_ITS_LOG,
    checkpoints::BLOCKS_STAND_STILL,
    recovery::KEYS_OVER_THE_CACHE,
    membership::READ_BETWEEN_MEMBERS,
    edges::STRANGE_COMMANDS,
    edges::BEHIND_THE_FEED,
    membership::COURT_OF_A_DEPOSED_PRIMARY,
    membership::LEAVER_IN_THE_LOG,
    membership::FORGOTTEN_CHANGE,
    membership::NEWCOMERS_NEVER_HAD_IT,
    membership::REPLACED_AND_STILL_THERE,
    views::LATE_OFFER,
    unrest::UNREST_AND_ONE_GONE,
    unrest::UNREST_OF_FIVE,
    recovery::RESTART_AFTER_TRUNCATION,
    checkpoints::FULL_GRID,
    views::ACK_OF_A_REUSED_OP,
    repair::REPAIR_OF_A_TRUNCATED_ENTRY,
    membership::CHANGE_WHILE_A_STANDBY_JOINS,
];

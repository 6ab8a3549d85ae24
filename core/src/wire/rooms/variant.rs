//! The variants of commands that release 4 adds. They travel in the guard, because the commands' formats are released.

use crate::wire::codec::Malformed;
use crate::wire::people::DeletionMode;

/// It is added to a deletion's mode.
const DELETION: u8 = 0x80;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Variant {
    /// A creation leaves out the users who have blocked the creator.
    SkipsBlockers,
    /// The opening of a direct room may be answered with a [detour](crate::wire::people::direct::Detour).
    FollowsSuccessor,
    /// Like `FollowsSuccessor`, after the edge has found that the room's deleted users have come back.
    WantsSuccessor,
    /// A change of a member takes effect only if its author is the last owner, and its user is still a member.
    AppointsOwner,
    /// The sender of an erasure, or of a deletion's progress, also withdraws the quotes.
    WithdrawsQuotes,
    /// The message names the file of a removal. That decides in a region which lacks the file's rows.
    NamesFile,
    Deletion(DeletionMode),
}

impl Variant {
    pub(super) fn code(self) -> u8 {
        match self {
            Self::SkipsBlockers => 1,
            Self::FollowsSuccessor => 2,
            Self::WantsSuccessor => 3,
            Self::AppointsOwner => 4,
            Self::WithdrawsQuotes => 5,
            Self::NamesFile => 6,
            Self::Deletion(mode) => DELETION | mode.0,
        }
    }

    pub(super) fn from_code(code: u8) -> Result<Self, Malformed> {
        Ok(match code {
            1 => Self::SkipsBlockers,
            2 => Self::FollowsSuccessor,
            3 => Self::WantsSuccessor,
            4 => Self::AppointsOwner,
            5 => Self::WithdrawsQuotes,
            6 => Self::NamesFile,
            DELETION.. => Self::Deletion(DeletionMode(code & !DELETION)),
            _ => return Err(Malformed),
        })
    }
}

//! Drills of recovery from the disk after a crash.

use tigerchat_core::wire::frame::Command;

use super::shapes::{crowd, unchanged};
use crate::disk::Once;
use crate::drills::Condition::{Beyond, Committed, Head, NewLeader, NormalAt};
use crate::drills::Step::{
    CorruptEntry, Crash, CrashForever, Cut, DropFrames, FailReadsAfter, Hold, HoldFlush, Lead, LoseEntry,
    Note, Partition, PowerCut, Reconnect, Release, Repeat, Start, Until, Wait,
};
use crate::drills::{Script, Step};
use crate::nemesis::crash_points::Zone;

/// Kills and restarts replica 1 while it writes its superblock.
const KILL_DURING_WRITE: &[Step] =
    &[HoldFlush(Zone::Superblock, &[1]), Wait(1, 12), Crash(&[1]), Release, Start(&[1]), Wait(20, 60)];

/// One replica enters the next view alone, crashes, and is unsure of its head (H24).
pub(super) const ALONE_AND_UNCERTAIN: Script = Script {
    name: "alone-and-uncertain",
    shape: unchanged,
    victim: Some(2),
    steps: &[
        Note(2),
        Cut(&[(0, 1), (0, 2), (2, 0), (2, 1)]),
        Until(Beyond(2)),
        Crash(&[2]),
        CorruptEntry(2, 0),
        Reconnect,
        Wait(5, 60),
        Start(&[2]),
        Wait(50, 300),
    ],
};

/// A disk loses an entry that only one peer has. That peer resolves the uncertain head, then crashes
/// (H32).
pub(super) const LOST_PAST_THE_HEAD: Script = Script {
    name: "lost-past-the-head",
    shape: unchanged,
    victim: Some(1),
    steps: &[
        Partition(&[2], &[0, 1]),
        Wait(1, 3),
        Note(2),
        Until(Committed(6)),
        Wait(1, 5),
        Crash(&[0, 1]),
        LoseEntry(1, 1),
        Reconnect,
        DropFrames(&[Command::Prepare]),
        Start(&[0, 1]),
        Until(NormalAt(1, 6)),
        Until(NormalAt(2, 6)),
        Crash(&[0]),
        DropFrames(&[]),
        Wait(100, 600),
    ],
};

/// The same, with a truncated entry of an earlier view under the lost write (H32).
pub(super) const CUT_OFF_BELOW_THE_LOST: Script = Script {
    name: "cut-off-below-the-lost",
    shape: unchanged,
    victim: Some(1),
    steps: &[
        Hold(Zone::Log, &[0]),
        Partition(&[0, 1], &[2]),
        Wait(1, 3),
        Note(2),
        Until(Head(1, 1)),
        Wait(2, 4),
        PowerCut(0),
        DropFrames(&[Command::Request]),
        Reconnect,
        Partition(&[1], &[0, 2]),
        Release,
        Start(&[0]),
        Until(NewLeader),
        Lead(0),
        Reconnect,
        Wait(10, 40),
        Partition(&[2], &[0, 1]),
        Note(2),
        DropFrames(&[]),
        Until(Committed(6)),
        Wait(1, 5),
        Crash(&[0, 1]),
        LoseEntry(1, 1),
        Reconnect,
        DropFrames(&[Command::Prepare]),
        Start(&[0, 1]),
        Until(NormalAt(1, 6)),
        Until(NormalAt(2, 6)),
        Crash(&[0]),
        DropFrames(&[]),
        Wait(100, 600),
    ],
};

/// The same, and the first reads of the entries that witness it fail (H32).
pub(super) const WITNESSES_REFUSED: Script = Script {
    name: "witnesses-refused",
    shape: unchanged,
    victim: Some(1),
    steps: &[
        Partition(&[2], &[0, 1]),
        Wait(1, 3),
        Note(2),
        Until(Committed(4)),
        Crash(&[0, 1]),
        // Few entries follow it.
        LoseEntry(1, 3),
        FailReadsAfter(1, 3, Once::Refused),
        Reconnect,
        Start(&[1]),
        Wait(100, 500),
    ],
};

/// Reads of the newest entries are misdirected to blank sectors, and their other holder stays down (H29).
pub(super) const NEWEST_READ_ASTRAY: Script = Script {
    name: "newest-read-astray",
    shape: unchanged,
    victim: Some(1),
    steps: &[
        Partition(&[2], &[0, 1]),
        Wait(1, 3),
        Note(2),
        Until(Committed(4)),
        Crash(&[0, 1]),
        FailReadsAfter(1, 0, Once::Astray),
        Reconnect,
        Start(&[1]),
        Wait(100, 500),
    ],
};

/// The next primary has a longer log of an older view, and crashes while overwriting it with the newer
/// (H32).
pub(super) const NEWER_LOG_HALF_THERE: Script = Script {
    name: "newer-log-half-there",
    shape: crowd,
    victim: None,
    steps: &[
        Hold(Zone::Log, &[0]),
        Partition(&[0, 2], &[1]),
        Wait(1, 3),
        Note(1),
        Until(Head(2, 6)),
        Wait(2, 4),
        PowerCut(0),
        DropFrames(&[Command::Request]),
        Reconnect,
        Partition(&[2], &[0, 1]),
        Release,
        Start(&[0]),
        Until(NewLeader),
        DropFrames(&[]),
        Until(Committed(1)),
        DropFrames(&[Command::Request]),
        Note(0),
        HoldFlush(Zone::Log, &[2]),
        CrashForever(1),
        Reconnect,
        Until(Beyond(0)),
        Wait(3, 40),
        Crash(&[0, 2]),
        Release,
        DropFrames(&[]),
        Start(&[0, 2]),
        Wait(50, 300),
    ],
};

/// A replica is killed while writing its superblock. Then its key is rotated and the power fails (H41).
pub(super) const KEYS_OVER_THE_CACHE: Script = Script {
    name: "keys-over-the-cache",
    shape: |drawn| (drawn.shape.sealed, drawn.shape.rotates) = (true, true),
    victim: None,
    steps: &[
        // Makes the superblock's data for a new view span more than one sector.
        Note(0),
        Until(Committed(30)),
        Repeat(6, &[Lead(2), Repeat(1, KILL_DURING_WRITE), Lead(0), Repeat(1, KILL_DURING_WRITE)]),
    ],
};

/// A replica restarts before its truncated entries are overwritten, and is needed for the next view (H25).
pub(super) const RESTART_AFTER_TRUNCATION: Script = Script {
    name: "restart-after-truncation",
    shape: crowd,
    victim: None,
    steps: &[
        Note(0),
        Partition(&[0], &[1, 2]),
        Until(Head(0, 3)),
        DropFrames(&[Command::Request]),
        Until(NewLeader),
        Reconnect,
        Until(Beyond(0)),
        Note(1),
        Until(NormalAt(0, 0)),
        Wait(5, 20),
        Crash(&[0]),
        DropFrames(&[]),
        Until(Committed(1)),
        CrashForever(1),
        Start(&[0]),
        Wait(50, 300),
    ],
};

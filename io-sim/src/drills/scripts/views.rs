//! Drills of view changes and leader transfers.

use tigerchat_core::wire::frame::Command;

use super::shapes::{crowd, of_replicas, one_in_flight, unchanged};
use crate::drills::Condition::{Beyond, Committed, Head, Knows, NewLeader};
use crate::drills::Script;
use crate::drills::Step::{
    CorruptEntry, Crash, CrashForever, DropFrames, Hold, Lead, Note, Offer, Partition, PowerCut, Reconnect,
    Record, Release, ReplayRecorded, Start, Until, Wait,
};
use crate::nemesis::crash_points::Zone;

/// A deposed primary has a longer log than the next view, and is needed for the view after that (H01).
pub(super) const LONGER_AND_OLDER: Script = Script {
    name: "longer-and-older",
    shape: crowd,
    victim: None,
    steps: &[
        Note(0),
        Partition(&[0], &[1, 2]),
        Until(Head(0, 5)),
        DropFrames(&[Command::Request]),
        Until(NewLeader),
        DropFrames(&[]),
        Until(Committed(1)),
        // It learns of that view, but not of its log.
        DropFrames(&[Command::Request, Command::StartView]),
        CrashForever(1),
        Reconnect,
        Until(Beyond(0)),
        Wait(20, 200),
        DropFrames(&[]),
        Wait(50, 300),
    ],
};

/// A replica knows of a newer view and its commits, has not stored it yet, and answers one in the old view
/// (H07).
pub(super) const TOLD_AND_NOT_THERE: Script = Script {
    name: "told-and-not-there",
    shape: |drawn| {
        crowd(drawn);
        of_replicas(drawn, 5, 3);
    },
    victim: Some(1),
    steps: &[
        // The replica that stays behind requests an entry that it lost. That request is replayed later.
        Record(Command::RequestPrepare, 1, 0),
        Note(1),
        Until(Committed(4)),
        Crash(&[1]),
        CorruptEntry(1, 1),
        Start(&[1]),
        Wait(20, 60),
        Partition(&[0, 1], &[2, 3, 4]),
        Note(1),
        Until(Head(1, 1)),
        Until(NewLeader),
        Until(Committed(4)),
        Hold(Zone::Superblock, &[0]),
        Reconnect,
        Partition(&[1], &[2, 3, 4]),
        Until(Knows(0, 4)),
        ReplayRecorded,
        Wait(2, 20),
        ReplayRecorded,
        Release,
        Wait(5, 40),
    ],
};

/// A leader transfer reaches its target after the others have moved on without it (H58).
pub(super) const LATE_OFFER: Script = Script {
    name: "late-offer",
    shape: unchanged,
    victim: None,
    steps: &[
        Record(Command::HandOver, 0, 2),
        DropFrames(&[Command::HandOver]),
        Offer(2),
        Wait(5, 30),
        DropFrames(&[Command::Prepare]),
        Note(2),
        Partition(&[2], &[0, 1]),
        DropFrames(&[]),
        Until(Committed(3)),
        DropFrames(&[Command::Prepare]),
        Reconnect,
        ReplayRecorded,
        Wait(5, 60),
        DropFrames(&[]),
        Wait(20, 200),
    ],
};

/// A primary loses an entry that a backup acknowledged, leads again, reuses the op, and then receives the old
/// acknowledgement (H08).
pub(super) const ACK_OF_A_REUSED_OP: Script = Script {
    name: "ack-of-a-reused-op",
    shape: one_in_flight,
    victim: None,
    steps: &[
        // All logs end at the noted op, and only replica 2 stores the next entry.
        DropFrames(&[Command::Request]),
        Wait(20, 30),
        Note(0),
        Hold(Zone::Log, &[0]),
        Partition(&[0, 2], &[1]),
        Record(Command::PrepareOk, 2, 0),
        DropFrames(&[Command::PrepareOk]),
        Until(Head(2, 1)),
        Wait(10, 20),
        PowerCut(0),
        Release,
        // The op stays unused until replica 0 is primary again.
        DropFrames(&[Command::Request]),
        Reconnect,
        Partition(&[2], &[0, 1]),
        Start(&[0]),
        Until(NewLeader),
        Lead(0),
        // No backup gets the new entry, so it must not commit.
        DropFrames(&[Command::Prepare]),
        Until(Head(0, 1)),
        Reconnect,
        ReplayRecorded,
        Wait(10, 30),
    ],
};

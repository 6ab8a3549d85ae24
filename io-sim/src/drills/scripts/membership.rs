//! Drills of membership changes.

use tigerchat_core::wire::frame::Command;

use super::shapes::of_replicas;
use crate::drills::Condition::{Beyond, Committed, Head, Members, NewLeader};
use crate::drills::Step::{
    Change, CorruptEntry, Crash, CrashForever, DropFrames, Hold, Lead, Note, Partition, PowerCut, Propose,
    Read, Reconnect, Release, Replace, Start, Until, Wait,
};
use crate::drills::{EDGE, Script, To, with_spares};
use crate::nemesis::crash_points::Zone;

/// A standby is promoted as the primary crashes, learns of it while the primary is briefly back, and is
/// needed from then on (H17).
pub(super) const A_VOTE_IN_THE_DARK: Script = Script {
    name: "a-vote-in-the-dark",
    shape: |drawn| with_spares(drawn, 1),
    victim: None,
    steps: &[
        Change(To::Standby(3)),
        Wait(10, 40),
        Note(0),
        Propose(To::Promote(3)),
        // Nothing tells the others that the change is committed.
        DropFrames(&[
            Command::Request,
            Command::Commit,
            Command::Ping,
            Command::Pong,
            Command::Members,
            Command::StartViewChange,
        ]),
        Until(Members(0)),
        Crash(&[0]),
        // Longer than the voters' timeout.
        Wait(700, 1_000),
        DropFrames(&[Command::Request, Command::Commit, Command::StartViewChange]),
        Start(&[0]),
        Until(Members(1)),
        Until(Members(2)),
        Until(Members(3)),
        // Partition first, so that the crash resets no connections.
        Partition(&[0], &[1, 2, 3]),
        CrashForever(0),
        DropFrames(&[]),
        Wait(50, 300),
    ],
};

/// A promoted standby loses its disk. The new disk joins through a replica that knows of neither event
/// (H23).
pub(super) const NEW_DISK_BY_AN_OLD_WORD: Script = Script {
    name: "new-disk-by-an-old-word",
    shape: |drawn| {
        of_replicas(drawn, 4, 3);
        with_spares(drawn, 1);
    },
    victim: None,
    steps: &[
        Change(To::Standby(4)),
        Wait(10, 40),
        Note(0),
        Partition(&[0], &[1, 2, 3, 4]),
        Until(NewLeader),
        Change(To::Promote(4)),
        // Too short for all to have seen it as a voter. Those that have are down at the end.
        Wait(5, 40),
        Note(4),
        Partition(&[3], &[1, 2, 4]),
        Until(Committed(3)),
        Replace(4),
        Reconnect,
        Partition(&[0, 4], &[1, 2, 3]),
        Partition(&[3], &[1, 2]),
        Start(&[4]),
        Wait(50, 400),
        Crash(&[1, 2]),
        Reconnect,
        Wait(400, 1500),
    ],
};

/// A read goes to a primary that has yet to store the membership that the others already use (H48).
pub(super) const READ_BETWEEN_MEMBERS: Script = Script {
    name: "read-between-members",
    shape: |drawn| {
        of_replicas(drawn, 2, 2);
        with_spares(drawn, 1);
        drawn.shape.edges = 2;
    },
    victim: None,
    steps: &[
        Change(To::Standby(2)),
        Wait(10, 40),
        Hold(Zone::Superblock, &[0]),
        Change(To::Promote(2)),
        Wait(2, 10),
        Note(0),
        Partition(&[0, EDGE], &[1, 2]),
        Until(NewLeader),
        Until(Committed(3)),
        Wait(5, 20),
        Read(EDGE),
        Wait(5, 20),
        Read(EDGE),
        Release,
        Wait(1, 5),
        Read(EDGE),
        Wait(5, 40),
    ],
};

/// Two standbys acknowledge entries of a view that then ends, and are later promoted (H57).
pub(super) const COURT_OF_A_DEPOSED_PRIMARY: Script = Script {
    name: "court-of-a-deposed-primary",
    shape: |drawn| with_spares(drawn, 2),
    victim: None,
    steps: &[
        Change(To::Standby(3)),
        Change(To::Standby(4)),
        Wait(10, 40),
        Note(0),
        Partition(&[0, 3, 4], &[1, 2]),
        Until(Head(3, 2)),
        Until(Head(4, 2)),
        Reconnect,
        Partition(&[0], &[1, 2, 3, 4]),
        Until(NewLeader),
        Until(Committed(2)),
        Change(To::Promote(3)),
        Change(To::Promote(4)),
        Reconnect,
        Wait(20, 200),
    ],
};

/// The next primary finds a replica's removal in its log (H57).
pub(super) const LEAVER_IN_THE_LOG: Script = Script {
    name: "leaver-in-the-log",
    shape: |drawn| with_spares(drawn, 1),
    victim: None,
    steps: &[
        DropFrames(&[Command::PrepareOk]),
        Hold(Zone::Log, &[0]),
        Propose(To::Remove(2)),
        Wait(1, 5),
        Note(0),
        PowerCut(0),
        Release,
        DropFrames(&[]),
        Until(NewLeader),
        Wait(50, 300),
    ],
};

/// Some replicas forget a membership change that they executed, while others continue under it (H57).
pub(super) const FORGOTTEN_CHANGE: Script = Script {
    name: "forgotten-change",
    shape: |drawn| with_spares(drawn, 1),
    victim: None,
    steps: &[
        Change(To::Standby(3)),
        Wait(10, 40),
        Hold(Zone::Superblock, &[1, 2]),
        Change(To::Promote(3)),
        Note(0),
        Hold(Zone::Log, &[0, 3]),
        Until(Head(1, 1)),
        Until(Head(2, 1)),
        Wait(2, 8),
        Crash(&[1, 2]),
        Release,
        Partition(&[0, 3], &[1, 2]),
        Start(&[1, 2]),
        Until(NewLeader),
        Wait(50, 300),
    ],
};

/// Enough current members never had an entry that the members of its time committed (H57).
pub(super) const NEWCOMERS_NEVER_HAD_IT: Script = Script {
    name: "newcomers-never-had-it",
    shape: |drawn| with_spares(drawn, 1),
    victim: Some(1),
    steps: &[
        Change(To::Standby(3)),
        Wait(10, 40),
        Note(0),
        DropFrames(&[Command::PrepareOk]),
        Hold(Zone::Log, &[2, 3]),
        Until(Head(1, 1)),
        Wait(2, 5),
        Crash(&[0]),
        DropFrames(&[Command::Request]),
        Until(NewLeader),
        Crash(&[2]),
        Start(&[0]),
        Until(Committed(1)),
        Change(To::Promote(3)),
        Wait(2, 8),
        Crash(&[0, 1, 3]),
        CorruptEntry(1, 1),
        Release,
        DropFrames(&[]),
        Start(&[1, 2, 3]),
        Wait(100, 600),
    ],
};

/// A replaced replica is still up, a peer has forgotten the replacement, and the successor has the full
/// log (H57).
pub(super) const REPLACED_AND_STILL_THERE: Script = Script {
    name: "replaced-and-still-there",
    shape: |drawn| with_spares(drawn, 1),
    victim: None,
    steps: &[
        Partition(&[2], &[0, 1, 3]),
        Hold(Zone::Superblock, &[1]),
        Change(To::Replace(2, 3)),
        Reconnect,
        Partition(&[0, 3], &[1, 2]),
        Wait(100, 400),
        Crash(&[1]),
        Release,
        Start(&[1]),
        Wait(200, 900),
        Reconnect,
        Wait(20, 200),
    ],
};

/// The membership changes while a standby has entered the view but cannot install its log yet (H57).
pub(super) const CHANGE_WHILE_A_STANDBY_JOINS: Script = Script {
    name: "change-while-a-standby-joins",
    shape: |drawn| {
        with_spares(drawn, 2);
        drawn.shape.wal_slots = 16;
    },
    victim: None,
    steps: &[
        // The standby must enter a later view, whose log does not fit without a state transfer.
        Note(0),
        Lead(1),
        Until(Committed(20)),
        DropFrames(&[Command::Block]),
        Change(To::Standby(3)),
        Until(Beyond(3)),
        Change(To::Standby(4)),
        Until(Members(3)),
    ],
};

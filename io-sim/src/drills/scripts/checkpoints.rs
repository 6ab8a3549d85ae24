//! Drills of checkpoints, state transfer and the grid.

use tigerchat_core::wire::frame::Command;

use super::shapes::{crowd, small_grid};
use crate::drills::Condition::{Ahead, AtEnd, Committed, GridFull, Head, NormalAt, Transferring};
use crate::drills::Script;
use crate::drills::Step::{
    CorruptState, Crash, CrashForever, DropFrames, Hold, Note, Partition, Reconnect, Release, Start, Until,
    Wait,
};
use crate::nemesis::crash_points::Zone;

/// A replica's log is full at a checkpoint boundary, and the replica that knows more is gone (H20).
pub(super) const FULL_WHERE_IT_ENDS: Script = Script {
    name: "full-where-it-ends",
    shape: |drawn| drawn.shape.wal_slots = 16,
    victim: None,
    steps: &[
        Until(AtEnd(2)),
        Partition(&[2], &[0, 1]),
        Note(2),
        Until(Committed(8)),
        DropFrames(&[Command::PrepareOk]),
        Until(Head(1, 9)),
        CrashForever(0),
        DropFrames(&[]),
        Reconnect,
        Wait(50, 300),
    ],
};

/// No remaining replica has all of the newest checkpoint, whose state transfer has begun (H20).
pub(super) const NOBODY_HAS_IT_WHOLE: Script = Script {
    name: "nobody-has-it-whole",
    shape: |drawn| drawn.shape.wal_slots = 16,
    victim: Some(0),
    steps: &[
        Crash(&[2]),
        Note(0),
        Until(Committed(30)),
        Hold(Zone::Grid, &[1]),
        Until(Ahead(0, 1)),
        // It forgets its commit number, so it creates that checkpoint only once there is a quorum again.
        Crash(&[1]),
        DropFrames(&[Command::Commit, Command::Prepare]),
        Start(&[2]),
        Until(Transferring(2)),
        CrashForever(0),
        DropFrames(&[]),
        Release,
        Start(&[1]),
        Wait(50, 300),
    ],
};

/// A replica with a corrupt checkpoint and an intact log is offered the checkpoint of a peer that lacks
/// what it acknowledged (H36).
pub(super) const OLDER_CHECKPOINT_BELOW_ITS_LOG: Script = Script {
    name: "older-checkpoint-below-its-log",
    shape: |drawn| drawn.shape.wal_slots = 16,
    victim: Some(1),
    steps: &[
        // Replica 2 needs a checkpoint to offer.
        Note(2),
        Until(NormalAt(2, 14)),
        Partition(&[2], &[0, 1]),
        Wait(1, 3),
        Note(2),
        // More than a log holds.
        Until(Committed(20)),
        Wait(1, 5),
        Crash(&[0, 1]),
        CorruptState(1),
        Reconnect,
        Start(&[1]),
        Wait(400, 1500),
    ],
};

/// Grid writes stall on one disk while entries are long (H36).
pub(super) const BLOCKS_STAND_STILL: Script = Script {
    name: "blocks-stand-still",
    shape: |drawn| {
        crowd(drawn);
        drawn.shape.wal_slots = 32;
    },
    victim: None,
    steps: &[Crash(&[2]), Hold(Zone::Grid, &[1]), Wait(300, 900), Release, Wait(10, 100)],
};

/// Users fill the grid, and a replica restarts while the operator frees space (H35).
pub(super) const FULL_GRID: Script = Script {
    name: "full-grid",
    shape: small_grid,
    victim: None,
    steps: &[Wait(300, 400), Until(GridFull(1)), Wait(1, 20), Crash(&[1]), Start(&[1]), Wait(50, 300)],
};

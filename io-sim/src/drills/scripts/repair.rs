//! Drills of log repair.

use tigerchat_core::wire::frame::Command;

use super::shapes::{crowd, long_log, one_by_one, one_in_flight};
use crate::drills::Condition::{Beyond, Committed, Head, Knows, NewLeader, NormalAt};
use crate::drills::Script;
use crate::drills::Step::{
    CorruptEntry, Crash, CrashForever, DropFrames, Hold, Lead, Note, Partition, PowerCut, Reconnect, Record,
    Release, ReplayRecorded, Start, Until, Wait,
};
use crate::nemesis::crash_points::Zone;

/// A view is abandoned while a replica knows the end of its log but not the entries below (H14).
pub(super) const END_WITHOUT_A_MIDDLE: Script = Script {
    name: "end-without-a-middle",
    shape: |drawn| {
        crowd(drawn);
        long_log(drawn);
    },
    victim: None,
    steps: &[
        Crash(&[2]),
        // A replica that returns into a newer view receives its start_view.
        Lead(1),
        Note(1),
        Until(Committed(22)),
        DropFrames(&[Command::Prepare, Command::Headers]),
        Until(Head(1, 25)),
        Start(&[2]),
        Until(NormalAt(2, 25)),
        CrashForever(1),
        DropFrames(&[]),
        Wait(50, 300),
    ],
};

/// A replica is unsure of its head, and holds fragments just below the suffix that it receives (H14).
pub(super) const PIECES_BELOW_THE_END: Script = Script {
    name: "pieces-below-the-end",
    shape: |drawn| {
        crowd(drawn);
        long_log(drawn);
    },
    victim: None,
    steps: &[
        Hold(Zone::Log, &[2]),
        Wait(4, 12),
        PowerCut(2),
        Release,
        Note(0),
        Until(Committed(22)),
        DropFrames(&[Command::Prepare, Command::Headers]),
        Until(Head(0, 25)),
        Start(&[2]),
        // Long enough for another view to start and be announced to it.
        Wait(2_000, 2_400),
        CrashForever(0),
        DropFrames(&[]),
        Wait(50, 300),
    ],
};

/// An entry that a replica prepared in isolation is below all that it receives of a newer log (H15).
pub(super) const OWN_ENTRY_BELOW_THE_GAP: Script = Script {
    name: "own-entry-below-the-gap",
    shape: long_log,
    victim: None,
    steps: &[
        Note(0),
        Partition(&[0], &[1, 2]),
        Until(Head(0, 1)),
        Until(NewLeader),
        Until(Committed(30)),
        DropFrames(&[Command::Headers]),
        Reconnect,
        Until(NormalAt(0, 25)),
        Wait(5, 60),
        DropFrames(&[]),
        Wait(5, 40),
    ],
};

/// One replica lacks the middle of the log, another its end (H20).
pub(super) const EACH_LACKS_A_PART: Script = Script {
    name: "each-lacks-a-part",
    shape: |drawn| (drawn.shape.wal_slots, drawn.shape.pipeline) = (128, 2),
    victim: None,
    steps: &[
        Partition(&[1], &[0, 2]),
        Note(1),
        Until(Committed(24)),
        DropFrames(&[Command::Request]),
        Wait(40, 90),
        Crash(&[0]),
        Reconnect,
        DropFrames(&[Command::RequestPrepare]),
        Until(NormalAt(1, 24)),
        Note(2),
        Until(NormalAt(1, 1)),
        CrashForever(2),
        DropFrames(&[Command::RequestPrepare, Command::StartView]),
        Start(&[0]),
        Wait(200, 900),
        DropFrames(&[]),
        Wait(50, 300),
    ],
};

/// After all crash, the new primary finds a corrupt entry during replay, and its repair requests are lost
/// (H20).
pub(super) const LEADS_AND_CAN_NOT_EXECUTE: Script = Script {
    name: "leads-and-can-not-execute",
    shape: one_by_one,
    victim: Some(1),
    steps: &[
        Note(1),
        Until(Committed(20)),
        Crash(&[0, 1, 2]),
        Start(&[0, 1, 2]),
        Until(NewLeader),
        DropFrames(&[Command::RequestPrepare]),
        CorruptEntry(1, 12),
        CorruptEntry(1, 16),
        CorruptEntry(1, 19),
        Wait(1_000, 1_500),
        DropFrames(&[]),
        Wait(100, 300),
    ],
};

/// A backup requests an entry that the next view truncates. The old primary answers after it has entered that
/// view, and before it has the view's log (H14).
pub(super) const REPAIR_OF_A_TRUNCATED_ENTRY: Script = Script {
    name: "repair-of-a-truncated-entry",
    shape: one_in_flight,
    victim: None,
    steps: &[
        DropFrames(&[Command::Request]),
        Wait(20, 30),
        Note(0),
        Partition(&[0], &[1, 2]),
        Until(NewLeader),
        // Only replica 1 has the next entry. Replica 0 gets its header in a start_view.
        Note(1),
        Record(Command::RequestPrepare, 0, 1),
        DropFrames(&[Command::Prepare, Command::RequestPrepare]),
        Until(Head(1, 1)),
        Reconnect,
        Partition(&[0], &[2]),
        Until(NormalAt(0, 1)),
        // Without pongs, replica 1 abdicates. It cannot exchange logs with the next primary.
        DropFrames(&[
            Command::Request,
            Command::Prepare,
            Command::RequestPrepare,
            Command::RequestStartView,
            Command::Pong,
        ]),
        Reconnect,
        Partition(&[1], &[2]),
        Until(NewLeader),
        Until(Beyond(1)),
        Until(NormalAt(0, 0)),
        Wait(5, 15),
        DropFrames(&[Command::Request, Command::RequestStartView]),
        ReplayRecorded,
        Wait(5, 15),
        // Replicas 1 and 2 can commit another entry at that op, whatever replica 0 did with the answer.
        DropFrames(&[Command::RequestStartView]),
        Until(Head(2, 1)),
        Reconnect,
        Partition(&[0], &[1]),
        DropFrames(&[]),
        Until(Knows(0, 1)),
    ],
};

//! The drill scripts. Replica 0 is primary when each begins, and standbys take the numbers after the voters.

use std::time::Duration;

use tigerchat_core::wire::frame::Command;

use super::Condition::{
    Ahead, AtEnd, Beyond, Committed, GridFull, Head, Knows, Members, NewLeader, NormalAt, Transferring,
};
use super::Step::{
    Change, CorruptEntry, CorruptState, Crash, CrashForever, Cut, DropFrames, FailReadsAfter, Hold,
    HoldFlush, InjectFaults, Lead, LoseEntry, Note, Offer, Partition, PowerCut, Propose, Read, Reconnect,
    Record, Release, Repeat, Replace, ReplayRecorded, SendMalformed, Start, Until, Wait,
};
use super::{EDGE, Script, Step, To, with_spares};
use crate::disk::Once;
use crate::faults::Drawn;
use crate::nemesis::crash_points::Zone;
use crate::world::random::ALWAYS;

fn unchanged(_: &mut Drawn) {}

/// Makes log replay after a restart slow.
fn one_by_one(drawn: &mut Drawn) {
    (drawn.shape.wal_slots, drawn.shape.pipeline) = (64, 1);
    drawn.disk.read = Duration::from_micros(900)..=Duration::from_micros(1_500);
}

/// Makes a checkpoint interval longer than the suffix in a start_view.
fn long_log(drawn: &mut Drawn) {
    drawn.shape.wal_slots = 128;
}

/// Adds enough load that entries are full and follow each other without gaps.
fn crowd(drawn: &mut Drawn) {
    let work = &mut drawn.work;
    (work.long, work.burst, work.operations) = (ALWAYS, 12, 4_000);
    (drawn.shape.slot_sectors, drawn.shape.edges) = (2, 3);
}

/// Makes the load fill the grid, in which only the operator frees space.
fn small_grid(drawn: &mut Drawn) {
    crowd(drawn);
    drawn.shape.wal_slots = 16;
    drawn.shape.block_sectors = 1;
    drawn.shape.spare_blocks = 120;
    drawn.shape.room_messages = 0;
    drawn.shape.room_age_s = 0;
    drawn.keeping = Some(Duration::from_millis(30));
    drawn.erasures = None;
}

fn of_replicas(drawn: &mut Drawn, replicas: u8, copies: u8) {
    (drawn.shape.replicas, drawn.shape.replication_quorum) = (replicas, copies);
}

/// Kills and restarts replica 1 while it writes its superblock.
const KILL_DURING_WRITE: &[Step] =
    &[HoldFlush(Zone::Superblock, &[1]), Wait(1, 12), Crash(&[1]), Release, Start(&[1]), Wait(20, 60)];

/// A seed selects its script by index, so the order matters.
pub(super) const SCRIPTS: [Script; 34] = [
    // A deposed primary has a longer log than the next view, and is needed for the view after that (H01).
    Script {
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
    },
    // A replica knows of a newer view and its commits, has not stored it yet, and answers one in the old view
    // (H07).
    Script {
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
    },
    // Many small faults, to find unforeseen cases.
    Script { name: "unrest", shape: unchanged, victim: None, steps: &[InjectFaults(150)] },
    // A standby is promoted as the primary crashes, learns of it while the primary is briefly back, and is
    // needed from then on (H17).
    Script {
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
    },
    // A view is abandoned while a replica knows the end of its log but not the entries below (H14).
    Script {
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
    },
    // A replica is unsure of its head, and holds fragments just below the suffix that it receives (H14).
    Script {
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
    },
    // An entry that a replica prepared in isolation is below all that it receives of a newer log (H15).
    Script {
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
    },
    // A replica's log is full at a checkpoint boundary, and the replica that knows more is gone (H20).
    Script {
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
    },
    // One replica lacks the middle of the log, another its end (H20).
    Script {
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
    },
    // No remaining replica has all of the newest checkpoint, whose state transfer has begun (H20).
    Script {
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
    },
    // A promoted standby loses its disk. The new disk joins through a replica that knows of neither event
    // (H23).
    Script {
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
    },
    // One replica enters the next view alone, crashes, and is unsure of its head (H24).
    Script {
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
    },
    // A disk loses an entry that only one peer has. That peer resolves the uncertain head, then crashes
    // (H32).
    Script {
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
    },
    // The same, with a truncated entry of an earlier view under the lost write (H32).
    Script {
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
    },
    // The same, and the first reads of the entries that witness it fail (H32).
    Script {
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
    },
    // Reads of the newest entries are misdirected to blank sectors, and their other holder stays down (H29).
    Script {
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
    },
    // After all crash, the new primary finds a corrupt entry during replay, and its repair requests are lost
    // (H20).
    Script {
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
    },
    // The next primary has a longer log of an older view, and crashes while overwriting it with the newer
    // (H32).
    Script {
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
    },
    // A replica with a corrupt checkpoint and an intact log is offered the checkpoint of a peer that lacks
    // what it acknowledged (H36).
    Script {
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
    },
    // Grid writes stall on one disk while entries are long (H36).
    Script {
        name: "blocks-stand-still",
        shape: |drawn| {
            crowd(drawn);
            drawn.shape.wal_slots = 32;
        },
        victim: None,
        steps: &[Crash(&[2]), Hold(Zone::Grid, &[1]), Wait(300, 900), Release, Wait(10, 100)],
    },
    // A replica is killed while writing its superblock. Then its key is rotated and the power fails (H41).
    Script {
        name: "keys-over-the-cache",
        shape: |drawn| (drawn.shape.sealed, drawn.shape.rotates) = (true, true),
        victim: None,
        steps: &[
            // Makes the superblock's data for a new view span more than one sector.
            Note(0),
            Until(Committed(30)),
            Repeat(6, &[Lead(2), Repeat(1, KILL_DURING_WRITE), Lead(0), Repeat(1, KILL_DURING_WRITE)]),
        ],
    },
    // A read goes to a primary that has yet to store the membership that the others already use (H48).
    Script {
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
    },
    // Valid frames carry undecodable commands (H49).
    Script {
        name: "strange-commands",
        shape: unchanged,
        victim: None,
        steps: &[
            SendMalformed,
            Wait(5, 30),
            SendMalformed,
            Wait(5, 30),
            SendMalformed,
            SendMalformed,
            Wait(5, 30),
            SendMalformed,
            Wait(5, 30),
        ],
    },
    // An edge follows the feed of some replicas, and is answered by one that lags behind them (H52).
    Script {
        name: "behind-the-feed",
        shape: |drawn| {
            drawn.shape.edges = 2;
            (drawn.work.users, drawn.work.rooms) = (3, 3);
            drawn.breaks = Some(Duration::from_millis(60));
        },
        victim: None,
        steps: &[
            Cut(&[(0, 2), (1, 2), (EDGE, 0), (EDGE, 1)]),
            Wait(250, 700),
            Reconnect,
            Wait(10, 40),
            Cut(&[(0, 1), (2, 1), (EDGE, 0), (EDGE, 2)]),
            Wait(250, 700),
            Reconnect,
            Wait(10, 40),
            Cut(&[(0, 2), (1, 2), (EDGE + 1, 0), (EDGE + 1, 1)]),
            Wait(250, 700),
            Reconnect,
            Wait(10, 40),
        ],
    },
    // Two standbys acknowledge entries of a view that then ends, and are later promoted (H57).
    Script {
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
    },
    // The next primary finds a replica's removal in its log (H57).
    Script {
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
    },
    // Some replicas forget a membership change that they executed, while others continue under it (H57).
    Script {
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
    },
    // Enough current members never had an entry that the members of its time committed (H57).
    Script {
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
    },
    // A replaced replica is still up, a peer has forgotten the replacement, and the successor has the full
    // log (H57).
    Script {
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
    },
    // A leader transfer reaches its target after the others have moved on without it (H58).
    Script {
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
    },
    // Many small faults, then power cuts, and one replica of three is gone permanently.
    Script {
        name: "unrest-and-one-gone",
        shape: unchanged,
        victim: None,
        steps: &[InjectFaults(40), PowerCut(1), PowerCut(2), CrashForever(0), Start(&[1, 2]), Wait(50, 300)],
    },
    // Many small faults among five replicas while superblock writes stall on one, to find unforeseen cases.
    Script {
        name: "unrest-of-five",
        shape: |drawn| of_replicas(drawn, 5, 3),
        victim: None,
        steps: &[
            InjectFaults(60),
            Hold(Zone::Superblock, &[1]),
            InjectFaults(90),
            Release,
            InjectFaults(150),
        ],
    },
    // A replica restarts before its truncated entries are overwritten, and is needed for the next view (H25).
    Script {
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
    },
    // Users fill the grid, and a replica restarts while the operator frees space (H35).
    Script {
        name: "full-grid",
        shape: small_grid,
        victim: None,
        steps: &[Wait(300, 400), Until(GridFull(1)), Wait(1, 20), Crash(&[1]), Start(&[1]), Wait(50, 300)],
    },
];

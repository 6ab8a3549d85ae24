//! The drill scripts. Replica 0 is primary when each begins, and standbys take the numbers after the voters.

use std::time::Duration;

use tigerchat_core::wire::frame::Command;

use super::Sight::{Ahead, AtEnd, Beyond, Committed, Head, Knows, Members, NewLeader, Told, Transferring};
use super::Step::{
    Again, Away, Change, Cut, FailBehind, Fall, Hold, HoldFlush, Join, Lead, LetGo, Lose, LoseEntry, Note,
    Offer, Often, Part, Pass, PowerCut, Propose, Read, Remember, Replace, Rise, RotEntry, RotState, Shake,
    Strange, Until,
};
use super::{EDGE, Step, Story, To, with_spares};
use crate::disk::Once;
use crate::faults::Drawn;
use crate::nemesis::crash_points::Zone;
use crate::world::random::ALWAYS;

fn as_it_is(_: &mut Drawn) {}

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

fn of_replicas(drawn: &mut Drawn, replicas: u8, copies: u8) {
    (drawn.shape.replicas, drawn.shape.replication_quorum) = (replicas, copies);
}

/// Kills and restarts replica 1 while it writes its superblock.
const KILLED_AS_IT_WRITES: &[Step] =
    &[HoldFlush(Zone::Superblock, &[1]), Pass(1, 12), Fall(&[1]), LetGo, Rise(&[1]), Pass(20, 60)];

/// A seed selects its script by index, so the order matters.
pub(super) const STORIES: [Story; 32] = [
    // A deposed primary has a longer log than the next view, and is needed for the view after that (H01).
    Story {
        name: "longer-and-older",
        shape: crowd,
        victim: None,
        steps: &[
            Note(0),
            Part(&[0], &[1, 2]),
            Until(Head(0, 5)),
            Lose(&[Command::Request]),
            Until(NewLeader),
            Lose(&[]),
            Until(Committed(1)),
            // It learns of that view, but not of its log.
            Lose(&[Command::Request, Command::StartView]),
            Away(1),
            Join,
            Until(Beyond(0)),
            Pass(20, 200),
            Lose(&[]),
            Pass(50, 300),
        ],
    },
    // A replica knows of a newer view and its commits, has not stored it yet, and answers one in the old view
    // (H07).
    Story {
        name: "told-and-not-there",
        shape: |drawn| {
            crowd(drawn);
            of_replicas(drawn, 5, 3);
        },
        victim: Some(1),
        steps: &[
            // The replica that stays behind requests an entry that it lost. That request is replayed later.
            Remember(Command::RequestPrepare, 1, 0),
            Note(1),
            Until(Committed(4)),
            Fall(&[1]),
            RotEntry(1, 1),
            Rise(&[1]),
            Pass(20, 60),
            Part(&[0, 1], &[2, 3, 4]),
            Note(1),
            Until(Head(1, 1)),
            Until(NewLeader),
            Until(Committed(4)),
            Hold(Zone::Superblock, &[0]),
            Join,
            Part(&[1], &[2, 3, 4]),
            Until(Knows(0, 4)),
            Again,
            Pass(2, 20),
            Again,
            LetGo,
            Pass(5, 40),
        ],
    },
    // Many small faults, to find unforeseen cases.
    Story { name: "unrest", shape: as_it_is, victim: None, steps: &[Shake(150)] },
    // A standby is promoted as the primary crashes, learns of it while the primary is briefly back, and is
    // needed from then on (H17).
    Story {
        name: "a-vote-in-the-dark",
        shape: |drawn| with_spares(drawn, 1),
        victim: None,
        steps: &[
            Change(To::Standby(3)),
            Pass(10, 40),
            Note(0),
            Propose(To::Promote(3)),
            // Nothing tells the others that the change is committed.
            Lose(&[
                Command::Request,
                Command::Commit,
                Command::Ping,
                Command::Pong,
                Command::Members,
                Command::StartViewChange,
            ]),
            Until(Members(0)),
            Fall(&[0]),
            // Longer than the voters' timeout.
            Pass(700, 1_000),
            Lose(&[Command::Request, Command::Commit, Command::StartViewChange]),
            Rise(&[0]),
            Until(Members(1)),
            Until(Members(2)),
            Until(Members(3)),
            // Partition first, so that the crash resets no connections.
            Part(&[0], &[1, 2, 3]),
            Away(0),
            Lose(&[]),
            Pass(50, 300),
        ],
    },
    // A view is abandoned while a replica knows the end of its log but not the entries below (H14).
    Story {
        name: "end-without-a-middle",
        shape: |drawn| {
            crowd(drawn);
            long_log(drawn);
        },
        victim: None,
        steps: &[
            Fall(&[2]),
            // A replica that returns into a newer view receives its start_view.
            Lead(1),
            Note(1),
            Until(Committed(22)),
            Lose(&[Command::Prepare, Command::Headers]),
            Until(Head(1, 25)),
            Rise(&[2]),
            Until(Told(2, 25)),
            Away(1),
            Lose(&[]),
            Pass(50, 300),
        ],
    },
    // A replica is unsure of its head, and holds fragments just below the suffix that it receives (H14).
    Story {
        name: "pieces-below-the-end",
        shape: |drawn| {
            crowd(drawn);
            long_log(drawn);
        },
        victim: None,
        steps: &[
            Hold(Zone::Log, &[2]),
            Pass(4, 12),
            PowerCut(2),
            LetGo,
            Note(0),
            Until(Committed(22)),
            Lose(&[Command::Prepare, Command::Headers]),
            Until(Head(0, 25)),
            Rise(&[2]),
            // Long enough for another view to start and be announced to it.
            Pass(2_000, 2_400),
            Away(0),
            Lose(&[]),
            Pass(50, 300),
        ],
    },
    // An entry that a replica prepared in isolation is below all that it receives of a newer log (H15).
    Story {
        name: "own-entry-below-the-gap",
        shape: long_log,
        victim: None,
        steps: &[
            Note(0),
            Part(&[0], &[1, 2]),
            Until(Head(0, 1)),
            Until(NewLeader),
            Until(Committed(30)),
            Lose(&[Command::Headers]),
            Join,
            Until(Told(0, 25)),
            Pass(5, 60),
            Lose(&[]),
            Pass(5, 40),
        ],
    },
    // A replica's log is full at a checkpoint boundary, and the replica that knows more is gone (H20).
    Story {
        name: "full-where-it-ends",
        shape: |drawn| drawn.shape.wal_slots = 16,
        victim: None,
        steps: &[
            Until(AtEnd(2)),
            Part(&[2], &[0, 1]),
            Note(2),
            Until(Committed(8)),
            Lose(&[Command::PrepareOk]),
            Until(Head(1, 9)),
            Away(0),
            Lose(&[]),
            Join,
            Pass(50, 300),
        ],
    },
    // One replica lacks the middle of the log, another its end (H20).
    Story {
        name: "each-lacks-a-part",
        shape: |drawn| (drawn.shape.wal_slots, drawn.shape.pipeline) = (128, 2),
        victim: None,
        steps: &[
            Part(&[1], &[0, 2]),
            Note(1),
            Until(Committed(24)),
            Lose(&[Command::Request]),
            Pass(40, 90),
            Fall(&[0]),
            Join,
            Lose(&[Command::RequestPrepare]),
            Until(Told(1, 24)),
            Note(2),
            Until(Told(1, 1)),
            Away(2),
            Lose(&[Command::RequestPrepare, Command::StartView]),
            Rise(&[0]),
            Pass(200, 900),
            Lose(&[]),
            Pass(50, 300),
        ],
    },
    // No remaining replica has all of the newest checkpoint, whose state transfer has begun (H20).
    Story {
        name: "nobody-has-it-whole",
        shape: |drawn| drawn.shape.wal_slots = 16,
        victim: Some(0),
        steps: &[
            Fall(&[2]),
            Note(0),
            Until(Committed(30)),
            Hold(Zone::Grid, &[1]),
            Until(Ahead(0, 1)),
            // It forgets its commit number, so it creates that checkpoint only once there is a quorum again.
            Fall(&[1]),
            Lose(&[Command::Commit, Command::Prepare]),
            Rise(&[2]),
            Until(Transferring(2)),
            Away(0),
            Lose(&[]),
            LetGo,
            Rise(&[1]),
            Pass(50, 300),
        ],
    },
    // A promoted standby loses its disk. The new disk joins through a replica that knows of neither event
    // (H23).
    Story {
        name: "new-disk-by-an-old-word",
        shape: |drawn| {
            of_replicas(drawn, 4, 3);
            with_spares(drawn, 1);
        },
        victim: None,
        steps: &[
            Change(To::Standby(4)),
            Pass(10, 40),
            Note(0),
            Part(&[0], &[1, 2, 3, 4]),
            Until(NewLeader),
            Change(To::Promote(4)),
            // Too short for all to have seen it as a voter. Those that have are down at the end.
            Pass(5, 40),
            Note(4),
            Part(&[3], &[1, 2, 4]),
            Until(Committed(3)),
            Replace(4),
            Join,
            Part(&[0, 4], &[1, 2, 3]),
            Part(&[3], &[1, 2]),
            Rise(&[4]),
            Pass(50, 400),
            Fall(&[1, 2]),
            Join,
            Pass(400, 1500),
        ],
    },
    // One replica enters the next view alone, crashes, and is unsure of its head (H24).
    Story {
        name: "alone-and-uncertain",
        shape: as_it_is,
        victim: Some(2),
        steps: &[
            Note(2),
            Cut(&[(0, 1), (0, 2), (2, 0), (2, 1)]),
            Until(Beyond(2)),
            Fall(&[2]),
            RotEntry(2, 0),
            Join,
            Pass(5, 60),
            Rise(&[2]),
            Pass(50, 300),
        ],
    },
    // A disk loses an entry that only one peer has. That peer resolves the uncertain head, then crashes
    // (H32).
    Story {
        name: "lost-past-the-head",
        shape: as_it_is,
        victim: Some(1),
        steps: &[
            Part(&[2], &[0, 1]),
            Pass(1, 3),
            Note(2),
            Until(Committed(6)),
            Pass(1, 5),
            Fall(&[0, 1]),
            LoseEntry(1, 1),
            Join,
            Lose(&[Command::Prepare]),
            Rise(&[0, 1]),
            Until(Told(1, 6)),
            Until(Told(2, 6)),
            Fall(&[0]),
            Lose(&[]),
            Pass(100, 600),
        ],
    },
    // The same, with a truncated entry of an earlier view under the lost write (H32).
    Story {
        name: "cut-off-below-the-lost",
        shape: as_it_is,
        victim: Some(1),
        steps: &[
            Hold(Zone::Log, &[0]),
            Part(&[0, 1], &[2]),
            Pass(1, 3),
            Note(2),
            Until(Head(1, 1)),
            Pass(2, 4),
            PowerCut(0),
            Lose(&[Command::Request]),
            Join,
            Part(&[1], &[0, 2]),
            LetGo,
            Rise(&[0]),
            Until(NewLeader),
            Lead(0),
            Join,
            Pass(10, 40),
            Part(&[2], &[0, 1]),
            Note(2),
            Lose(&[]),
            Until(Committed(6)),
            Pass(1, 5),
            Fall(&[0, 1]),
            LoseEntry(1, 1),
            Join,
            Lose(&[Command::Prepare]),
            Rise(&[0, 1]),
            Until(Told(1, 6)),
            Until(Told(2, 6)),
            Fall(&[0]),
            Lose(&[]),
            Pass(100, 600),
        ],
    },
    // The same, and the first reads of the entries that witness it fail (H32).
    Story {
        name: "witnesses-refused",
        shape: as_it_is,
        victim: Some(1),
        steps: &[
            Part(&[2], &[0, 1]),
            Pass(1, 3),
            Note(2),
            Until(Committed(4)),
            Fall(&[0, 1]),
            // Few entries follow it.
            LoseEntry(1, 3),
            FailBehind(1, 3, Once::Refused),
            Join,
            Rise(&[1]),
            Pass(100, 500),
        ],
    },
    // Reads of the newest entries are misdirected to blank sectors, and their other holder stays down (H29).
    Story {
        name: "newest-read-astray",
        shape: as_it_is,
        victim: Some(1),
        steps: &[
            Part(&[2], &[0, 1]),
            Pass(1, 3),
            Note(2),
            Until(Committed(4)),
            Fall(&[0, 1]),
            FailBehind(1, 0, Once::Astray),
            Join,
            Rise(&[1]),
            Pass(100, 500),
        ],
    },
    // After all crash, the new primary finds a corrupt entry during replay, and its repair requests are lost
    // (H20).
    Story {
        name: "leads-and-can-not-execute",
        shape: one_by_one,
        victim: Some(1),
        steps: &[
            Note(1),
            Until(Committed(20)),
            Fall(&[0, 1, 2]),
            Rise(&[0, 1, 2]),
            Until(NewLeader),
            Lose(&[Command::RequestPrepare]),
            RotEntry(1, 12),
            RotEntry(1, 16),
            RotEntry(1, 19),
            Pass(1_000, 1_500),
            Lose(&[]),
            Pass(100, 300),
        ],
    },
    // The next primary has a longer log of an older view, and crashes while overwriting it with the newer
    // (H32).
    Story {
        name: "newer-log-half-there",
        shape: crowd,
        victim: None,
        steps: &[
            Hold(Zone::Log, &[0]),
            Part(&[0, 2], &[1]),
            Pass(1, 3),
            Note(1),
            Until(Head(2, 6)),
            Pass(2, 4),
            PowerCut(0),
            Lose(&[Command::Request]),
            Join,
            Part(&[2], &[0, 1]),
            LetGo,
            Rise(&[0]),
            Until(NewLeader),
            Lose(&[]),
            Until(Committed(1)),
            Lose(&[Command::Request]),
            Note(0),
            HoldFlush(Zone::Log, &[2]),
            Away(1),
            Join,
            Until(Beyond(0)),
            Pass(3, 40),
            Fall(&[0, 2]),
            LetGo,
            Lose(&[]),
            Rise(&[0, 2]),
            Pass(50, 300),
        ],
    },
    // A replica with a corrupt checkpoint and an intact log is offered the checkpoint of a peer that lacks
    // what it acknowledged (H36).
    Story {
        name: "older-checkpoint-below-its-log",
        shape: |drawn| drawn.shape.wal_slots = 16,
        victim: Some(1),
        steps: &[
            // Replica 2 needs a checkpoint to offer.
            Note(2),
            Until(Told(2, 14)),
            Part(&[2], &[0, 1]),
            Pass(1, 3),
            Note(2),
            // More than a log holds.
            Until(Committed(20)),
            Pass(1, 5),
            Fall(&[0, 1]),
            RotState(1),
            Join,
            Rise(&[1]),
            Pass(400, 1500),
        ],
    },
    // Grid writes stall on one disk while entries are long (H36).
    Story {
        name: "blocks-stand-still",
        shape: |drawn| {
            crowd(drawn);
            drawn.shape.wal_slots = 32;
        },
        victim: None,
        steps: &[Fall(&[2]), Hold(Zone::Grid, &[1]), Pass(300, 900), LetGo, Pass(10, 100)],
    },
    // A replica is killed while writing its superblock. Then its key is rotated and the power fails (H41).
    Story {
        name: "keys-over-the-cache",
        shape: |drawn| (drawn.shape.sealed, drawn.shape.rotates) = (true, true),
        victim: None,
        steps: &[
            // Makes the superblock's data for a new view span more than one sector.
            Note(0),
            Until(Committed(30)),
            Often(6, &[Lead(2), Often(1, KILLED_AS_IT_WRITES), Lead(0), Often(1, KILLED_AS_IT_WRITES)]),
        ],
    },
    // A read goes to a primary that has yet to store the membership that the others already use (H48).
    Story {
        name: "read-between-members",
        shape: |drawn| {
            of_replicas(drawn, 2, 2);
            with_spares(drawn, 1);
            drawn.shape.edges = 2;
        },
        victim: None,
        steps: &[
            Change(To::Standby(2)),
            Pass(10, 40),
            Hold(Zone::Superblock, &[0]),
            Change(To::Promote(2)),
            Pass(2, 10),
            Note(0),
            Part(&[0, EDGE], &[1, 2]),
            Until(NewLeader),
            Until(Committed(3)),
            Pass(5, 20),
            Read(EDGE),
            Pass(5, 20),
            Read(EDGE),
            LetGo,
            Pass(1, 5),
            Read(EDGE),
            Pass(5, 40),
        ],
    },
    // Valid frames carry undecodable commands (H49).
    Story {
        name: "strange-commands",
        shape: as_it_is,
        victim: None,
        steps: &[
            Strange,
            Pass(5, 30),
            Strange,
            Pass(5, 30),
            Strange,
            Strange,
            Pass(5, 30),
            Strange,
            Pass(5, 30),
        ],
    },
    // An edge follows the feed of some replicas, and is answered by one that lags behind them (H52).
    Story {
        name: "behind-the-feed",
        shape: |drawn| {
            drawn.shape.edges = 2;
            (drawn.work.users, drawn.work.rooms) = (3, 3);
            drawn.breaks = Some(Duration::from_millis(60));
        },
        victim: None,
        steps: &[
            Cut(&[(0, 2), (1, 2), (EDGE, 0), (EDGE, 1)]),
            Pass(250, 700),
            Join,
            Pass(10, 40),
            Cut(&[(0, 1), (2, 1), (EDGE, 0), (EDGE, 2)]),
            Pass(250, 700),
            Join,
            Pass(10, 40),
            Cut(&[(0, 2), (1, 2), (EDGE + 1, 0), (EDGE + 1, 1)]),
            Pass(250, 700),
            Join,
            Pass(10, 40),
        ],
    },
    // Two standbys acknowledge entries of a view that then ends, and are later promoted (H57).
    Story {
        name: "court-of-a-deposed-primary",
        shape: |drawn| with_spares(drawn, 2),
        victim: None,
        steps: &[
            Change(To::Standby(3)),
            Change(To::Standby(4)),
            Pass(10, 40),
            Note(0),
            Part(&[0, 3, 4], &[1, 2]),
            Until(Head(3, 2)),
            Until(Head(4, 2)),
            Join,
            Part(&[0], &[1, 2, 3, 4]),
            Until(NewLeader),
            Until(Committed(2)),
            Change(To::Promote(3)),
            Change(To::Promote(4)),
            Join,
            Pass(20, 200),
        ],
    },
    // The next primary finds a replica's removal in its log (H57).
    Story {
        name: "leaver-in-the-log",
        shape: |drawn| with_spares(drawn, 1),
        victim: None,
        steps: &[
            Lose(&[Command::PrepareOk]),
            Hold(Zone::Log, &[0]),
            Propose(To::Remove(2)),
            Pass(1, 5),
            Note(0),
            PowerCut(0),
            LetGo,
            Lose(&[]),
            Until(NewLeader),
            Pass(50, 300),
        ],
    },
    // Some replicas forget a membership change that they executed, while others continue under it (H57).
    Story {
        name: "forgotten-change",
        shape: |drawn| with_spares(drawn, 1),
        victim: None,
        steps: &[
            Change(To::Standby(3)),
            Pass(10, 40),
            Hold(Zone::Superblock, &[1, 2]),
            Change(To::Promote(3)),
            Note(0),
            Hold(Zone::Log, &[0, 3]),
            Until(Head(1, 1)),
            Until(Head(2, 1)),
            Pass(2, 8),
            Fall(&[1, 2]),
            LetGo,
            Part(&[0, 3], &[1, 2]),
            Rise(&[1, 2]),
            Until(NewLeader),
            Pass(50, 300),
        ],
    },
    // Enough current members never had an entry that the members of its time committed (H57).
    Story {
        name: "newcomers-never-had-it",
        shape: |drawn| with_spares(drawn, 1),
        victim: Some(1),
        steps: &[
            Change(To::Standby(3)),
            Pass(10, 40),
            Note(0),
            Lose(&[Command::PrepareOk]),
            Hold(Zone::Log, &[2, 3]),
            Until(Head(1, 1)),
            Pass(2, 5),
            Fall(&[0]),
            Lose(&[Command::Request]),
            Until(NewLeader),
            Fall(&[2]),
            Rise(&[0]),
            Until(Committed(1)),
            Change(To::Promote(3)),
            Pass(2, 8),
            Fall(&[0, 1, 3]),
            RotEntry(1, 1),
            LetGo,
            Lose(&[]),
            Rise(&[1, 2, 3]),
            Pass(100, 600),
        ],
    },
    // A replaced replica is still up, a peer has forgotten the replacement, and the successor has the full
    // log (H57).
    Story {
        name: "replaced-and-still-there",
        shape: |drawn| with_spares(drawn, 1),
        victim: None,
        steps: &[
            Part(&[2], &[0, 1, 3]),
            Hold(Zone::Superblock, &[1]),
            Change(To::Replace(2, 3)),
            Join,
            Part(&[0, 3], &[1, 2]),
            Pass(100, 400),
            Fall(&[1]),
            LetGo,
            Rise(&[1]),
            Pass(200, 900),
            Join,
            Pass(20, 200),
        ],
    },
    // A leader transfer reaches its target after the others have moved on without it (H58).
    Story {
        name: "late-offer",
        shape: as_it_is,
        victim: None,
        steps: &[
            Remember(Command::HandOver, 0, 2),
            Lose(&[Command::HandOver]),
            Offer(2),
            Pass(5, 30),
            Lose(&[Command::Prepare]),
            Note(2),
            Part(&[2], &[0, 1]),
            Lose(&[]),
            Until(Committed(3)),
            Lose(&[Command::Prepare]),
            Join,
            Again,
            Pass(5, 60),
            Lose(&[]),
            Pass(20, 200),
        ],
    },
    // Many small faults, then power cuts, and one replica of three is gone permanently.
    Story {
        name: "unrest-and-one-gone",
        shape: as_it_is,
        victim: None,
        steps: &[Shake(40), PowerCut(1), PowerCut(2), Away(0), Rise(&[1, 2]), Pass(50, 300)],
    },
    // Many small faults among five replicas while superblock writes stall on one, to find unforeseen cases.
    Story {
        name: "unrest-of-five",
        shape: |drawn| of_replicas(drawn, 5, 3),
        victim: None,
        steps: &[Shake(60), Hold(Zone::Superblock, &[1]), Shake(90), LetGo, Shake(150)],
    },
];

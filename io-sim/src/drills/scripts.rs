//! The stories. Replica 0 leads as each begins, and the others follow it; standbys have the next numbers.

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

/// A start takes its time to execute the log again.
fn one_by_one(drawn: &mut Drawn) {
    (drawn.shape.wal_slots, drawn.shape.pipeline) = (64, 1);
    drawn.disk.read = Duration::from_micros(900)..=Duration::from_micros(1_500);
}

/// Room in the log for more than a start_view tells of, within one interval.
fn long_log(drawn: &mut Drawn) {
    drawn.shape.wal_slots = 128;
}

/// So much is said that entries are full, and follow each other without waiting.
fn crowd(drawn: &mut Drawn) {
    let work = &mut drawn.work;
    (work.long, work.burst, work.operations) = (ALWAYS, 12, 4_000);
    (drawn.shape.slot_sectors, drawn.shape.edges) = (2, 3);
}

fn of_replicas(drawn: &mut Drawn, replicas: u8, copies: u8) {
    (drawn.shape.replicas, drawn.shape.replication_quorum) = (replicas, copies);
}

/// Replica 1, its superblock.
const KILLED_AS_IT_WRITES: &[Step] =
    &[HoldFlush(Zone::Superblock, &[1]), Pass(1, 12), Fall(&[1]), LetGo, Rise(&[1]), Pass(20, 60)];

/// A seed draws its story by its place here.
pub(super) const STORIES: [Story; 32] = [
    // Who was deposed has made a longer log alone than the next view has, and is needed for the one after (H01).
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
            // It is told of that view, and not of its log.
            Lose(&[Command::Request, Command::StartView]),
            Away(1),
            Join,
            Until(Beyond(0)),
            Pass(20, 200),
            Lose(&[]),
            Pass(50, 300),
        ],
    },
    // Somebody who is told of a newer view and its commits, and does not have it on disk yet, speaks to one who stayed (H07).
    Story {
        name: "told-and-not-there",
        shape: |drawn| {
            crowd(drawn);
            of_replicas(drawn, 5, 3);
        },
        victim: Some(1),
        steps: &[
            // Who stays asks for an entry that it lost; that will be heard once more.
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
    // A crowd of small things: what nobody has thought of.
    Story { name: "unrest", shape: as_it_is, victim: None, steps: &[Shake(150)] },
    // A standby gets a vote as the primary falls, hears of it when the primary is back for a moment, and is needed from then on
    // (H17).
    Story {
        name: "a-vote-in-the-dark",
        shape: |drawn| with_spares(drawn, 1),
        victim: None,
        steps: &[
            Change(To::Standby(3)),
            Pass(10, 40),
            Note(0),
            Propose(To::Promote(3)),
            // Nothing tells the others that it is committed.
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
            // For longer than voters bear.
            Pass(700, 1_000),
            Lose(&[Command::Request, Command::Commit, Command::StartViewChange]),
            Rise(&[0]),
            Until(Members(1)),
            Until(Members(2)),
            Until(Members(3)),
            // That its process is gone nobody is told.
            Part(&[0], &[1, 2, 3]),
            Away(0),
            Lose(&[]),
            Pass(50, 300),
        ],
    },
    // The log of a view is given up of which somebody had heard the end, and not what lies below (H14).
    Story {
        name: "end-without-a-middle",
        shape: |drawn| {
            crowd(drawn);
            long_log(drawn);
        },
        victim: None,
        steps: &[
            Fall(&[2]),
            // Who comes back into a newer view is told how that began.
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
    // It is not certain of its head, and what it knows lies in pieces right below what it is told of (H14).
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
            // Until somebody begins another view, and tells it.
            Pass(2_000, 2_400),
            Away(0),
            Lose(&[]),
            Pass(50, 300),
        ],
    },
    // What it had made alone lies below all that it is told of a newer log (H15).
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
    // Its log is full where a checkpoint is due, and the one who could tell more is gone (H20).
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
    // One lacks the middle of the log, the other its end (H20).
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
    // Of the newest checkpoint, which somebody has begun to take, nobody who is left has all (H20).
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
            // It forgets what was committed, and so makes that checkpoint only when there is a quorum again.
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
    // A standby was promoted and lost its disk; the new one joins by the word of somebody who knows of neither (H23).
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
            // Too soon for all to have heard it as a voter: those who have are gone in the end.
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
    // It alone enters the next view, falls, and is uncertain of its head (H24).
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
    // The disk lost an entry that only one other replica has, and the uncertain head is told by that one, which falls (H32).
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
    // The same, and below the lost entry lies one of a view before, that was cut off (H32).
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
    // The same, and those that witness it can't be read at once (H32).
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
            // Few came after it.
            LoseEntry(1, 3),
            FailBehind(1, 3, Once::Refused),
            Join,
            Rise(&[1]),
            Pass(100, 500),
        ],
    },
    // Who has the newest entries reads them where nothing was ever written, and the others who had them stay away (H29).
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
    // Who leads after all have fallen finds an entry rotten as it executes its log again, and asks for it in vain (H20).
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
    // Who is to lead has a longer log of an older view, and falls while the newer one is on its way in, over its own (H32).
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
    // Its state is damaged and its log is whole; it takes a checkpoint of somebody who lacks what it has acknowledged (H36).
    Story {
        name: "older-checkpoint-below-its-log",
        shape: |drawn| drawn.shape.wal_slots = 16,
        victim: Some(1),
        steps: &[
            // It has a checkpoint to give.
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
    // Blocks of one disk stand still, and entries are long (H36).
    Story {
        name: "blocks-stand-still",
        shape: |drawn| {
            crowd(drawn);
            drawn.shape.wal_slots = 32;
        },
        victim: None,
        steps: &[Fall(&[2]), Hold(Zone::Grid, &[1]), Pass(300, 900), LetGo, Pass(10, 100)],
    },
    // Killed as it writes its superblock; then its keys are changed, and the power goes (H41).
    Story {
        name: "keys-over-the-cache",
        shape: |drawn| (drawn.shape.sealed, drawn.shape.rotates) = (true, true),
        victim: None,
        steps: &[
            // What a new view begins with takes more than a sector then.
            Note(0),
            Until(Committed(30)),
            Often(6, &[Lead(2), Often(1, KILLED_AS_IT_WRITES), Lead(0), Often(1, KILLED_AS_IT_WRITES)]),
        ],
    },
    // Between members: the primary has yet to write what the others act by already, and is read from (H48).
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
    // Commands that nobody can read, in frames that are whole (H49).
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
    // An edge hears the news of some replicas, and is answered by one who lacks them (H52).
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
    // What standbys had of a view that is over, and two of them have a vote since (H57).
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
    // The change by which somebody leaves is found in its log by the next primary (H57).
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
    // Some forget a change that they had executed, and others go on by it (H57).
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
    // Enough of the members of today never had what those of its day had committed (H57).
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
    // Who was replaced is there still, and somebody has forgotten that it was; the successor has all of the log (H57).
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
    // It is asked to lead, and hears of that when others have gone on without it (H58).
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
    // The same, and then the power goes, and one of three is gone for good.
    Story {
        name: "unrest-and-one-gone",
        shape: as_it_is,
        victim: None,
        steps: &[Shake(40), PowerCut(1), PowerCut(2), Away(0), Rise(&[1, 2]), Pass(50, 300)],
    },
    // A crowd of small things among five, and a disk that stands still meanwhile: what nobody has thought of.
    Story {
        name: "unrest-of-five",
        shape: |drawn| of_replicas(drawn, 5, 3),
        victim: None,
        steps: &[Shake(60), Hold(Zone::Superblock, &[1]), Shake(90), LetGo, Shake(150)],
    },
];

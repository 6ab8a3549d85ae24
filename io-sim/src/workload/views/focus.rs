//! Rounds in which all applications work on one thread, and then on one message.
//!
//! Independent steps seldom build on each other. A round begins when every command has its outcome, so it can change
//! what the last round has written. Its writes are sent at the same instant, so they often share an op.

use serde_json::json;
use tigerchat_client_sim::{Commands, PublishOptions, RoomKind, RoomSettings};

use super::app::App;
use super::feed::Follower;
use super::steps::{is_message, recent};
use super::timeline::{Side, TimelineScreen};
use super::turn::Turn;
use super::{BACKEND, HALL, POPUP, USERS};
use crate::observe::history::teams::Entry;
use crate::world::random::Random;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Round {
    /// The users drop their timelines and subscriptions. The backend deletes the room if it is [`POPUP`].
    Clear,
    /// The backend creates the room without members, unless it exists.
    Create,
    /// The backend publishes a message, so that there is a parent for the thread.
    Start,
    Open,
    /// Messages in the thread and outside it.
    Publish,
    /// Edits, reactions, replies and erasures for one message.
    Change,
    /// The absent user returns, and the users scroll and mark the room.
    Read,
}

const ROUNDS: [Round; 13] = {
    use Round::{Change, Clear, Create, Open, Publish, Read, Start};
    [Clear, Create, Start, Open, Publish, Publish, Publish, Change, Change, Change, Change, Change, Read]
};

pub(super) struct Focus {
    /// The position in [`ROUNDS`].
    round: usize,
    /// [`HALL`], or a new [`POPUP`]. An edge delivers bursts only in a room that has never had members.
    room: &'static str,
    /// The user who follows only the thread. With any other reader of the room, the edge would filter nothing.
    thread_reader: &'static str,
    /// The user who goes offline, and later receives entries that are older than its pages.
    absent: &'static str,
    /// The round in which that user goes offline.
    absent_from: usize,
    thread: Option<u64>,
    /// The message that is changed.
    subject: Option<Entry>,
}

impl Focus {
    pub(super) fn new(random: &mut Random) -> Self {
        Self {
            round: 0,
            room: if random.below(2) == 0 { HALL } else { POPUP },
            thread_reader: USERS[random.index(USERS.len())],
            absent: USERS[random.index(USERS.len())],
            absent_from: *random.pick(&[6, 7, 8, 9]),
            thread: None,
            subject: None,
        }
    }

    pub(super) fn is_over(&self) -> bool {
        self.round == ROUNDS.len()
    }

    pub(super) fn end_round(&mut self) {
        self.round += 1;
    }

    /// Takes one application's step of this round.
    pub(super) fn step(&mut self, app: &mut App, turn: &mut Turn<'_, '_>) {
        let room = self.room;
        let is_absent = app.name == self.absent && self.round >= self.absent_from;
        match (ROUNDS[self.round], app.name) {
            (Round::Clear, BACKEND) if room == POPUP => app.delete_popup(turn),
            (Round::Create, BACKEND) => {
                let write = app.client().room_create(room, RoomKind::Open, &[], RoomSettings::default());
                app.track(turn, room, json!({"kind": RoomKind::Open}), write);
            }
            (Round::Start, BACKEND) => publish(app, turn, room, None),
            (Round::Clear | Round::Read, BACKEND) | (Round::Create | Round::Start, _) => {}
            (Round::Clear, _) => {
                app.timelines.clear();
                app.followers.drain(..).for_each(|mut it| it.end(turn));
                if room == HALL && app.device.conduct.has_feature("people") {
                    app.change_inbox(turn, room);
                }
            }
            (Round::Open, BACKEND) => self.thread = recent(turn, room, is_message).map(|it| it.seq),
            (Round::Open, _) => self.open(app, turn),
            (Round::Read, _) => read(app, turn, room),
            _ if is_absent => app.device.proxy.go_offline(),
            (Round::Publish, _) => {
                let parent = self.thread.filter(|_| turn.percent(50));
                publish(app, turn, room, parent);
            }
            (Round::Change, _) => {
                self.subject = self.subject.take().or_else(|| recent(turn, room, is_message));
                if let Some(subject) = &self.subject {
                    change(app, turn, room, subject);
                }
            }
        }
    }

    fn open(&self, app: &mut App, turn: &mut Turn<'_, '_>) {
        if app.name == self.thread_reader {
            return app.followers.push(Follower::open(turn, &app.device, self.room, self.thread));
        }

        for thread in [None, self.thread] {
            app.timelines.push(TimelineScreen::open(turn, &app.client(), self.room, thread));
        }
    }
}

fn publish(app: &mut App, turn: &mut Turn<'_, '_>, room: &str, parent: Option<u64>) {
    let body = turn.unique_text();
    let mut options = parent.into_iter().fold(PublishOptions::default(), PublishOptions::parent);
    let mentions = turn.percent(30).then(|| [turn.pick(&USERS)]);
    if let Some(users) = &mentions {
        options = options.mentions(users);
    }

    let write = app.client().publish_with(room, &body, options);
    app.track(turn, room, json!({"body": body, "parent": parent, "mentions": mentions}), write);
}

fn change(app: &mut App, turn: &mut Turn<'_, '_>, room: &str, subject: &Entry) {
    let client = app.client();
    let seq = subject.seq;
    let emoji = turn.pick(&["❤", "👍", "🎉"]);
    let may_erase = |it: &Entry| it.author == app.name || app.name == BACKEND;
    let earlier = recent(turn, room, |it| it.parent == seq && may_erase(it));

    let (fields, write) = match (turn.scene.random.below(100), earlier) {
        (0..25, Some(earlier)) => (json!({"seq": earlier.seq}), client.erase(room, earlier.seq)),
        (25..40, Some(_)) => (json!({"seq": seq, "remove": true}), client.unreact(room, seq, emoji)),
        (0..75, _) if subject.author == app.name => {
            let body = turn.unique_text();
            (json!({"seq": seq, "body": body}), client.edit(room, seq, &body))
        }
        (75..83, _) => return publish(app, turn, room, Some(seq)),
        (83..85, _) if may_erase(subject) => (json!({"seq": seq}), client.erase(room, seq)),
        _ => (json!({"seq": seq, "emoji": emoji}), client.react(room, seq, emoji)),
    };
    app.track(turn, room, fields, write);
}

fn read(app: &mut App, turn: &mut Turn<'_, '_>, room: &'static str) {
    app.device.proxy.go_online();
    for screen in &mut app.timelines {
        if turn.percent(35) {
            screen.load(turn, Side::Older);
        }
    }

    if turn.percent(50) {
        let seq = recent(turn, room, is_message).map(|it| it.seq);
        app.mark_read(turn, room, seq);
    }
}

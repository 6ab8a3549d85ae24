//! The main loop: one room's updates, the lines of input, and their outcomes.

use std::process::ExitCode;
use std::time::Duration;

use tigerchat_client::{
    Client, Commands, Discontinuity, Error, ErrorCode, Failure, HistoryQuery, InboxQuery, Json, ListQuery,
    Pending, Position, Receipt, Role, RoomKind, RoomSettings, Start, State, Subscription, Update, is_keyed,
};
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval};

use super::input::Lines;
use super::request::{COMMANDS, Request, RequestError};
use super::screen::Screen;
use super::{ChatError, json};
use crate::cli::Chat;

/// The most unanswered lines. Further input waits.
const UNANSWERED_MAX: usize = 1024;
/// The entries that `/more` shows, and that `/join` begins with.
const PAGE: u32 = 20;
/// The most users that `/who` names, and rooms that `/rooms` lists.
const LIST_MAX: u32 = 100;
/// How often the read marker follows what a person was shown.
const MARKER_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Default)]
struct Room {
    name: String,
    /// `None` once it has ended.
    subscription: Option<Subscription>,
    is_live: bool,
    /// The first and last entries that the output covers.
    shown: Option<(u64, u64)>,
    /// The last entry of this run's own writes.
    written: u64,
    marked: u64,
}

impl Room {
    fn last(&self) -> u64 {
        self.shown.map_or(0, |(_, last)| last)
    }

    async fn next(&mut self) -> Option<Result<Update, Error>> {
        self.subscription.as_mut()?.next().await
    }
}

/// The outcome of a line of input. A write also has its room and position.
type Outcome = (u64, Result<(Json, Option<(String, u64)>), Error>);

pub(super) struct Conversation<'a> {
    client: &'a Client,
    screen: &'a Screen,
    /// Limits the time that is left after a person has quit.
    quit: &'a Notify,
    room: Room,
    unanswered: JoinSet<Outcome>,
    has_failed: bool,
}

impl<'a> Conversation<'a> {
    pub(super) fn new(client: &'a Client, screen: &'a Screen, quit: &'a Notify) -> Self {
        Self { client, screen, quit, room: Room::default(), unanswered: JoinSet::new(), has_failed: false }
    }

    pub(super) async fn run(&mut self, args: &Chat, mut lines: Lines) -> Result<ExitCode, ChatError> {
        for (write, outcome) in self.client.recovered() {
            self.track_write(0, &write.params, outcome);
        }
        let after = |seq| Start::After(Position { seq, ..Position::default() });
        self.enter(&args.room, args.since.map_or(Start::Last(args.last), after)).await?;
        let (mut marker, mut number, mut has_input) = (interval(MARKER_INTERVAL), 0, true);
        marker.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let follows = args.follow && !self.screen.is_interactive();
        while has_input || follows || !self.is_settled() {
            let is_ready = self.unanswered.len() < UNANSWERED_MAX
                && (self.room.is_live || self.room.subscription.is_none());
            tokio::select! {
                Some(update) = self.room.next() => self.on_update(update)?,
                Some(Ok(outcome)) = self.unanswered.join_next() => self.on_outcome(outcome),
                line = lines.recv(), if has_input && is_ready => {
                    number += 1;
                    match line {
                        Some(Ok(line)) if line.trim().is_empty() => {}
                        Some(Ok(line)) => match self.on_line(number, &line).await {
                            Ok(true) => {}
                            Ok(false) => has_input = false,
                            Err(error) => self.fail(number, &error),
                        },
                        Some(Err(error)) => self.fail(number, &error.into()),
                        None => has_input = false,
                    }
                }
                _ = marker.tick() => self.on_tick()?,
            }
        }
        Ok(if self.has_failed && !self.screen.is_interactive() {
            ExitCode::FAILURE
        } else {
            ExitCode::SUCCESS
        })
    }

    /// Whether every line is answered, and the output has reached the last of its messages.
    fn is_settled(&self) -> bool {
        let Room { subscription, is_live, written, .. } = &self.room;
        self.unanswered.is_empty() && (subscription.is_none() || (*is_live && self.room.last() >= *written))
    }

    fn fail(&mut self, line: u64, error: &RequestError) {
        self.has_failed = true;
        self.screen.error(line, error);
    }

    fn on_tick(&mut self) -> Result<(), Error> {
        let last = self.room.last();
        match &*self.client.state().borrow() {
            State::Closed(failure) if self.room.subscription.is_none() => return Err(failure.clone().into()),
            State::Connected(_) if self.screen.is_interactive() && self.room.marked < last => {
                self.room.marked = last;
                // A visitor of an open room has no marker, which is no reason to complain.
                drop(self.client.read(&self.room.name, Some(last)));
            }
            _ => {}
        }
        Ok(())
    }

    fn on_update(&mut self, update: Result<Update, Error>) -> Result<(), Error> {
        let room = &mut self.room;
        let update = match update {
            Ok(update) => update,
            Err(error) => return self.on_ended(error),
        };
        let last = match &update {
            Update::Subscribed { next, .. } => Some(next.saturating_sub(1)),
            Update::Entry(entry) => Some(entry.seq),
            _ => None,
        };
        if let Some(last) = last {
            room.shown = Some((room.shown.map_or(last + 1, |(first, _)| first), last));
        }
        if let Update::Discontinuity(Discontinuity::Restored | Discontinuity::Retracted { .. }) = update {
            (room.shown, room.written, room.marked) = (None, 0, 0);
        }
        room.is_live |= update == Update::Live;
        self.screen.update(&room.name, &update);
        Ok(())
    }

    /// A person can still move to another room, but a script is done.
    fn on_ended(&mut self, error: Error) -> Result<(), Error> {
        self.room.subscription = None;
        if self.screen.is_interactive() && !matches!(*self.client.state().borrow(), State::Closed(_)) {
            self.screen.error(0, &error.into());
            self.screen.notice(&format!("no longer in {}; /join another room", self.room.name));
            return Ok(());
        }
        Err(error)
    }

    fn on_outcome(&mut self, (line, outcome): Outcome) {
        match outcome {
            Ok((result, place)) => {
                if let Some((_, seq)) = place.filter(|(room, _)| *room == self.room.name) {
                    self.room.written = self.room.written.max(seq);
                }
                self.screen.result(line, &result);
            }
            Err(error) => self.fail(line, &error.into()),
        }
    }

    fn track_write(&mut self, line: u64, params: &Json, write: Pending<Receipt>) {
        let params: serde_json::Value = params.parse().unwrap_or_default();
        let room = params["room"].as_str().unwrap_or_default().to_owned();
        let outcome = |receipt| (json::receipt(&receipt), Some((room, receipt.seq)));
        self.unanswered.spawn(async move { (line, write.await.map(outcome)) });
    }

    /// Returns false if the user quits.
    async fn on_line(&mut self, number: u64, line: &str) -> Result<bool, RequestError> {
        let (client, room) = (self.client, &self.room.name);
        let request =
            if self.screen.is_json { Request::from_json(line, room) } else { Request::from_text(line, room) };
        match request? {
            Request::Send(method, params) if is_keyed(&method) => {
                self.track_write(number, &params, client.write(&method, &params));
            }
            Request::Send(method, params) => {
                // In a script, a read should see the writes of the lines before it.
                client.flush().await?;
                let result = client.call(&method, &params).await;
                self.on_outcome((number, result.map(|result| (result, None))));
            }
            Request::Join(room) => self.enter(room, Start::Last(PAGE)).await?,
            Request::Direct(users) => {
                self.enter(&client.direct_open(&users).await?.room, Start::Last(PAGE)).await?;
            }
            Request::Create(room, users) => {
                let members: Vec<_> = users.into_iter().map(|user| (user, Role::Member)).collect();
                client.room_create(room, RoomKind::Private, &members, RoomSettings::default()).await?;
                self.enter(room, Start::Last(PAGE)).await?;
            }
            Request::Rooms => self.list_rooms().await?,
            Request::Who => {
                let present = client.presence(room, ListQuery::default().limit(LIST_MAX)).await?;
                let more = if present.more { " and more" } else { "" };
                self.screen.notice(&format!("here: {}{more}", present.users.join(", ")));
            }
            Request::More => self.show_older().await?,
            Request::Help => {
                COMMANDS.iter().for_each(|(form, what)| self.screen.notice(&format!("{form:24}{what}")));
            }
            Request::Quit => {
                if self.screen.is_interactive() {
                    self.quit.notify_one();
                }
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Moves to a room, which is created if needed. After a failure, the current room stays.
    async fn enter(&mut self, name: &str, start: Start) -> Result<(), Error> {
        if name == self.room.name && self.room.subscription.is_some() {
            return Err(Failure::Invalid("you are in that room").into());
        }
        let subscription = match self.client.subscribe(name, start).await {
            Err(error) if error.code() == Some(ErrorCode::RoomUnknown) => {
                self.client.room_open(name).await?;
                self.client.subscribe(name, start).await?
            }
            result => result?,
        };
        if self.client.connected().await?.features.iter().any(|it| it == "encryption")
            && self.client.room_info(name).await?.encrypted
        {
            return Err(Failure::Invalid(
                "the room is end-to-end encrypted, and this program cannot read it (13020)",
            )
            .into());
        }
        self.room = Room { name: name.into(), subscription: Some(subscription), ..Room::default() };
        self.screen.entered(name);
        Ok(())
    }

    async fn list_rooms(&self) -> Result<(), Error> {
        let inbox = self.client.rooms(InboxQuery::default().limit(LIST_MAX)).await?;
        for room in &inbox.rooms {
            let last =
                room.last.as_ref().map(|last| format!(", last from {}", last.author)).unwrap_or_default();
            let title = if room.title.is_empty() { String::new() } else { format!(" ({})", room.title) };
            self.screen.notice(&format!("{}{title}: {} unread{last}", room.room, room.membership.unread));
        }
        if inbox.rooms.is_empty() {
            self.screen
                .notice("you are not a member of any room; /create one, or /invite yourself to an open one");
        }
        Ok(())
    }

    async fn show_older(&mut self) -> Result<(), Error> {
        let Some((first, _)) = &mut self.room.shown else { return Ok(()) };
        let query = HistoryQuery::default().before(*first).limit(PAGE);
        let entries = match self.client.history(&self.room.name, query).await {
            Err(error) if error.code() == Some(ErrorCode::PositionGone) => Vec::new(),
            page => page?.messages,
        };
        self.screen.notice(if entries.is_empty() { "there is nothing older" } else { "older entries:" });
        entries.iter().for_each(|entry| self.screen.entry(entry));
        *first = entries.first().map_or(*first, |entry| entry.seq);
        Ok(())
    }
}

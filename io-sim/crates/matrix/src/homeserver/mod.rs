//! A model of Synapse as an application service sees it: requests with delays and lost responses, transactions, and crashes.

mod api;
pub(crate) mod rooms;
mod searches;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use serde_json::{Value, json};
use tigerchat_matrix_core::{Change, Code, Failure, Request};

use self::rooms::Rooms;
use crate::actions::UNREACHABLE;
use crate::host::names;
use crate::ledger::Ledger;

/// When the bridge's HTTP client gives up.
pub(crate) const TIMEOUT_MS: u64 = 80;
/// How long the homeserver waits for another server.
const FEDERATION_TIMEOUT_MS: u64 = 3_000;
/// Longer than the bridge trusts a homeserver that has shown its last event.
const RESTORE_MS: u64 = 110;

/// The start of the bridge that has sent a request, and its id.
type Caller = (u64, u64);
type Response = Result<String, Failure>;

#[derive(Debug, Default)]
pub(crate) struct Homeserver {
    pub(crate) rooms: Rooms,
    pub(crate) is_faulty: bool,
    /// A backward read waits for another server until the bridge gives up.
    pub(crate) is_fetch_stalled: bool,
    pub(crate) searches: searches::Searches,
    pub(crate) names: BTreeMap<String, String>,
    /// The events that a restore has lost.
    pub(crate) lost: Vec<rooms::Event>,
    /// The ids of the events that a restore has put back into a gap.
    pub(crate) unfetched: BTreeSet<String>,
    /// The account data by page. `None` is the list of links.
    notes: BTreeMap<Option<u64>, Value>,
    users: BTreeSet<String>,
    aliases: BTreeMap<String, String>,
    /// The events of recent transaction ids. A restart forgets them.
    recent: BTreeMap<(String, String), String>,
    /// Each with the time of its execution, and the caller if it is still waiting.
    requests: Vec<(u64, Option<Caller>, Request)>,
    responses: Vec<(u64, Caller, Response)>,
    /// The sends that were refused with 429, and until when.
    limited: Vec<(u64, Request, u64)>,
    /// The events for the bridge, and how many of all have been queued.
    unsent: VecDeque<usize>,
    queued: usize,
    sends_at: u64,
    up_at: u64,
    /// The last invitation for the silent server.
    stall: Option<Stall>,
}

/// An invitation that holds the lock on a room's members.
#[derive(Debug)]
struct Stall {
    room: String,
    /// The start of the bridge that has sent it.
    start: u64,
    since: u64,
}

impl Stall {
    /// Whether a request would wait for the lock, although the bridge has had time to know of it.
    fn holds_up(&self, caller: Caller, request: &Request, now: u64) -> bool {
        let room = match request {
            Request::Member { room, .. } => room,
            Request::Join { room, sender, .. } if *sender != names().bot() => room,
            _ => return false,
        };
        let is_known =
            caller.0 == self.start && (TIMEOUT_MS..FEDERATION_TIMEOUT_MS).contains(&(now - self.since));
        is_known && *room == self.room
    }
}

/// A copy of what a homeserver has on its disk.
#[derive(Debug)]
pub(crate) struct Database {
    rooms: Rooms,
    names: BTreeMap<String, String>,
    notes: BTreeMap<Option<u64>, Value>,
    users: BTreeSet<String>,
    aliases: BTreeMap<String, String>,
    unsent: VecDeque<usize>,
    queued: usize,
}

fn no_answer() -> Response {
    Err(Code::HomeserverUnavailable.failure("no answer"))
}

/// The room in which this request makes the homeserver fill gaps.
fn searched_room(request: &Request) -> Option<&str> {
    match request {
        Request::Messages { room, from: Some(_), is_backward: true, .. } => Some(room),
        _ => None,
    }
}

fn needs_silent_server(request: &Request) -> bool {
    matches!(request, Request::Profile { user } | Request::Member { user, change: Change::Invite, .. } if user == UNREACHABLE)
        || matches!(request, Request::Measure { uri } if uri.ends_with("silent"))
}

impl Homeserver {
    pub(crate) fn is_up(&self, now: u64) -> bool {
        now >= self.up_at
    }

    pub(crate) fn is_idle(&self) -> bool {
        // The bridge assumes the lock for a while after the timeout.
        let is_stalled =
            self.stall.as_ref().is_some_and(|it| self.rooms.now < it.since + 2 * FEDERATION_TIMEOUT_MS);
        !is_stalled && self.unsent.is_empty() && self.requests.iter().all(|it| it.1.is_some())
    }

    /// When it next has something to do. Its transactions wait while the bridge is down.
    pub(crate) fn deadline(&self, is_bridge_up: bool) -> u64 {
        let has_events = !self.unsent.is_empty() || self.queued < self.rooms.events.len();
        let transaction = has_events.then_some(self.sends_at.max(self.up_at));
        let for_bridge = self.responses.iter().map(|it| it.0).chain(transaction).filter(|_| is_bridge_up);
        self.requests.iter().map(|it| it.0).chain(for_bridge).min().unwrap_or(u64::MAX)
    }

    /// The list of links in the bot's account data.
    pub(crate) fn list(&self) -> Value {
        let list = self.notes.get(&None).and_then(|it| it["list"].as_str()).unwrap_or("null");
        serde_json::from_str(list).expect("it is JSON")
    }

    pub(crate) fn database(&self) -> Database {
        Database {
            rooms: self.rooms.clone(),
            names: self.names.clone(),
            notes: self.notes.clone(),
            users: self.users.clone(),
            aliases: self.aliases.clone(),
            unsent: self.unsent.clone(),
            queued: self.queued,
        }
    }

    /// Stops it with all its workers, and replaces its database.
    pub(crate) fn put_back(&mut self, older: Database, ledger: &mut Ledger) {
        self.crash(ledger);
        self.requests.clear();
        self.up_at += RESTORE_MS;
        self.lost.extend_from_slice(&self.rooms.events[older.rooms.events.len()..]);
        let pairs = older.rooms.events.iter().zip(&self.rooms.events);
        let unfetched = pairs.filter(|(then, now)| now.is_fetched() && !then.is_fetched());
        self.unfetched.extend(unfetched.map(|it| it.0.id.clone()));

        self.rooms.put_back(older.rooms);
        self.names = older.names;
        self.notes = older.notes;
        self.users = older.users;
        self.aliases = older.aliases;
        self.unsent = older.unsent;
        self.queued = older.queued;
    }

    /// Answers a copy of a file that the store of attachments has refused, as the bridge's HTTP client does.
    pub(crate) fn refuse(&mut self, caller: Caller, now: u64) {
        self.responses.push((now, caller, Err(Code::HomeserverRefused.failure("the store answered 403"))));
    }

    /// A restart of the link's tasks forgets a rate limit too.
    pub(crate) fn forget_limits(&mut self) {
        self.limited.clear();
    }

    pub(crate) fn submit(&mut self, caller: Caller, request: Request, ledger: &mut Ledger) {
        let now = ledger.now;
        self.limited.retain(|it| it.2 > now);
        let is_early =
            self.limited.iter().any(|(start, limited, _)| *start == caller.0 && *limited == request);
        assert!(!is_early, "the bridge has ignored a rate limit: {request:?}");
        let is_held_up = self.stall.as_ref().is_some_and(|it| it.holds_up(caller, &request, now));
        assert!(!is_held_up, "the bridge waits behind a stalled invitation: {request:?}");

        let searched = searched_room(&request).map(String::from);
        let refusals = self.responses.len();
        self.accept_or_refuse(caller, request, ledger);
        if let Some(room) = searched {
            self.searches.note(room, self.responses.len() > refusals, now);
        }
    }

    fn accept_or_refuse(&mut self, caller: Caller, request: Request, ledger: &mut Ledger) {
        let now = ledger.now;
        let is_send = matches!(request, Request::Send { .. });
        let due = now + ledger.below(5);
        match if self.is_faulty { ledger.below(100) } else { 100 } {
            _ if !self.is_up(now) => self.responses.push((due, caller, no_answer())),
            _ if self.is_fetch_stalled && searched_room(&request).is_some() => {
                self.responses.push((now + TIMEOUT_MS, caller, no_answer()));
            }
            0..20 if needs_silent_server(&request) && matches!(request, Request::Profile { .. }) => {
                self.responses.push((due, caller, Ok("{}".into())));
            }
            _ if needs_silent_server(&request) => {
                if let Request::Member { room, .. } = request {
                    ledger.count("stalled invitations");
                    self.stall = Some(Stall { room, start: caller.0, since: now });
                }
                ledger.count("requests to a silent server");
                self.responses.push((now + FEDERATION_TIMEOUT_MS, caller, no_answer()));
            }
            fault @ 0..20 if is_send || fault < 2 => {
                ledger.count("responses lost");
                let is_slow = is_send && fault >= 10;
                self.requests.push((if is_slow { due + ledger.below(400) } else { due }, None, request));
                self.responses.push((now + TIMEOUT_MS, caller, no_answer()));
            }
            fault @ 20..26 if is_send || fault < 22 => {
                ledger.count("rate limits");
                let pause = 10 + ledger.below(100);
                let body = json!({"errcode": "M_LIMIT_EXCEEDED", "retry_after_ms": pause}).to_string();
                self.limited.extend(is_send.then_some((caller.0, request, now + pause)));
                self.responses.push((due, caller, Err(Failure::of_homeserver(429, &body, None))));
            }
            _ => self.requests.push((due, Some(caller), request)),
        }
    }

    pub(crate) fn step(&mut self, ledger: &mut Ledger) {
        let now = ledger.now;
        self.rooms.now = now;
        // First, because an event of a gap gets no transaction, even if one of these requests fetches it.
        self.queue_new_events(ledger);

        for (_, caller, request) in Vec::from_iter(self.requests.extract_if(.., |it| it.0 <= now)) {
            if let Some(room) = searched_room(&request) {
                self.rooms.fill_gaps(room);
            }

            let stored = self.rooms.events.len();
            let response = self.execute(&request);
            self.rooms.events[stored..].iter_mut().for_each(|it| it.is_unanswered = caller.is_none());

            if let Err((_, errcode)) = response {
                ledger.add("redactions refused", matches!(request, Request::Redact { .. }).into());
                ledger.notes.push(format!("the homeserver answers {errcode} to {request:?}"));
            }
            let response = response.map(|body| body.to_string()).map_err(|(status, errcode)| {
                Failure::of_homeserver(status, &json!({"errcode": errcode}).to_string(), None)
            });
            self.responses.extend(caller.map(|caller| (now, caller, response)));
        }
        self.queue_new_events(ledger);
    }

    fn queue_new_events(&mut self, ledger: &mut Ledger) {
        for at in self.queued..self.rooms.events.len() {
            ledger.notes.push(format!("Matrix has {}", self.rooms.events[at].json()));
            if self.rooms.events[at].is_fetched() {
                self.unsent.push_back(at);
            }
        }
        self.queued = self.rooms.events.len();
    }

    pub(crate) fn take_responses(&mut self, start: u64, now: u64) -> Vec<(u64, Response)> {
        let due = self.responses.extract_if(.., |it| it.0 <= now);
        due.filter(|it| it.1.0 == start).map(|(_, (_, id), response)| (id, response)).collect()
    }

    /// Counts all stored events as announced.
    #[cfg(test)]
    pub(crate) fn skip_transactions(&mut self) {
        self.queued = self.rooms.events.len();
    }

    /// It is sent again until it is acknowledged.
    pub(crate) fn transaction(&self, now: u64) -> Vec<String> {
        let count = if now >= self.sends_at.max(self.up_at) { 8 } else { 0 };
        self.unsent.iter().take(count).map(|at| self.rooms.events[*at].json().to_string()).collect()
    }

    pub(crate) fn acknowledge(&mut self, events: usize, ledger: &mut Ledger) {
        if events > 0 && self.is_faulty && ledger.chance(6) {
            self.sends_at = ledger.now + ledger.below(300);
        } else {
            self.unsent.drain(..events);
        }
    }

    /// Its queue for the bridge is partly in memory. The bridge could not find a late event beyond its reach.
    pub(crate) fn crash(&mut self, ledger: &mut Ledger) {
        ledger.count("crashes of the homeserver");
        self.step(ledger);
        ledger.notes.push("the homeserver crashes".into());
        self.up_at = ledger.now + 10 + ledger.below(300);
        self.recent.clear();

        self.unsent.retain(|at| {
            let event = &mut self.rooms.events[*at];
            event.is_transaction_lost = (!event.is_late || event.is_within_reach) && ledger.chance(70);
            ledger.add("events lost from transactions", event.is_transaction_lost.into());
            !event.is_transaction_lost
        });

        // A slow send stays, as if a worker had it.
        for (due, caller, _) in self.requests.extract_if(.., |it| it.1.is_some()) {
            self.responses.extend(caller.map(|caller| (due, caller, no_answer())));
        }
    }
}

//! An application: its screens, its turns, and its audits.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::time::Duration;

use tigerchat_client_sim::views::ViewStatus;
use tigerchat_client_sim::{Client, Error};
use tigerchat_core::types::Instant;

use super::calls::Calls;
use super::device::Device;
use super::feed::Follower;
use super::inbox::{InboxNews, InboxScreen, compare_badges};
use super::interface::BlockChange;
use super::rooms::Firsts;
use super::timeline::TimelineScreen;
use super::truth::Truth;
use super::turn::{Difference, RESUME, Scene, Turn, VIEWS, ready};
use super::{BACKEND, TENANT};
use crate::observe::history::sessions::SessionEvent;
use crate::observe::tally::{Feature, Tally};

/// The most exchanges with the client in one turn.
const EXCHANGES_MAX: u32 = 10_000;
/// How long a view may differ from the servers. A failed view waits up to 10 s, and an edge needs up to 15 s to leave
/// a replica that it cannot reach.
const DIFFERENCE_MAX: Duration = Duration::from_secs(25);
/// How long an audit waits for the views before it reads again. Retention and late commits change the answers.
const READ_INTERVAL: Duration = Duration::from_millis(700);

pub(super) struct App {
    pub(super) name: &'static str,
    pub(super) device: Device,
    pub(super) calls: Calls,
    pub(super) followers: Vec<Follower>,
    pub(super) timelines: Vec<TimelineScreen>,
    pub(super) inboxes: Vec<InboxScreen>,
    pub(super) block_changes: Vec<BlockChange>,
    audit: Option<Audit>,
    has_started: bool,
}

type Reading = Pin<Box<dyn Future<Output = Result<Truth, Error>>>>;

#[derive(Default)]
struct Audit {
    reading: Option<Reading>,
    read_at: Option<Instant>,
    truth: Option<Truth>,
    differs_since: Option<Instant>,
    /// The last difference, or the failure of the last read.
    obstacle: String,
    requires_expiry: bool,
}

impl App {
    pub(super) fn new(name: &'static str, device: Device) -> Self {
        Self {
            name,
            device,
            calls: Calls::default(),
            followers: Vec::new(),
            timelines: Vec::new(),
            inboxes: Vec::new(),
            block_changes: Vec::new(),
            audit: None,
            has_started: false,
        }
    }

    pub(super) fn client(&self) -> Client {
        self.device.process.client().clone()
    }

    pub(super) fn run(&mut self, turn: &mut Turn<'_, '_>) {
        self.act(turn, |_, _| {});
    }

    /// Takes a turn that begins with an action of the user.
    pub(super) fn act(&mut self, turn: &mut Turn<'_, '_>, action: impl FnOnce(&mut Self, &mut Turn<'_, '_>)) {
        self.take_turn(turn, action);
        // A token of another user has ended the client.
        if self.device.is_closed && !turn.scene.is_at_rest {
            self.restart(turn);
        }
    }

    fn take_turn(&mut self, turn: &mut Turn<'_, '_>, action: impl FnOnce(&mut Self, &mut Turn<'_, '_>)) {
        let _entered = self.device.process.enter(turn.now());
        self.device.check_deadline(turn);
        if !std::mem::replace(&mut self.has_started, true) {
            // The script may act before the first timer, which would then delay the client's deadline.
            turn.world.clear_socket_timer(self.device.user);
            self.start(turn);
        }

        action(self, turn);
        self.settle(turn);
        while self.continue_audit(turn) && !turn.world.stopped {
            self.settle(turn);
        }

        let read_at = self.audit.as_ref().and_then(|audit| audit.read_at);
        if let Some(at) = self.device.rest(turn).into_iter().chain(read_at).min() {
            assert!(
                at > turn.now() || turn.world.stopped,
                "a client that has advanced has no deadline in the past"
            );
            turn.world.set_socket_timer(self.device.user, at);
        }
    }

    /// Runs the client until it waits, and then looks at the screens.
    fn settle(&mut self, turn: &mut Turn<'_, '_>) {
        for exchanges in 0.. {
            assert!(exchanges < EXCHANGES_MAX, "a client is busy without end");
            self.device.process.run_tasks();
            self.calls.resume();
            self.followers.iter_mut().for_each(|it| it.take_updates(turn, &self.device));
            self.audit.iter_mut().for_each(|audit| audit.take_truth(turn));
            if !self.device.exchange(turn) && !self.device.process.has_work() {
                break;
            }
        }

        self.calls.collect(turn, &mut self.device);
        self.timelines.iter_mut().for_each(|it| it.render(turn, &self.device));
        self.inboxes.iter_mut().for_each(|it| it.render(turn, &self.device.inbox_news));
        self.device.store.outcomes.clear();
        self.device.inbox_news = InboxNews::default();

        self.followers.retain(|it| !it.has_ended());
        self.timelines.retain(|it| !it.has_ended);
    }

    fn start(&mut self, turn: &mut Turn<'_, '_>) {
        self.calls = Calls::recovered(turn, &self.device);
        self.followers.iter_mut().for_each(|it| it.resume(turn, &self.device));
        if self.name == BACKEND {
            return self.create_rooms(turn);
        }

        self.open_timeline(turn);
        self.open_timeline(turn);
        self.inboxes.push(InboxScreen::open(turn, &self.client(), false));
        if turn.percent(25) {
            self.inboxes.push(InboxScreen::open(turn, &self.client(), true));
        }
    }

    pub(super) fn step(&mut self, turn: &mut Turn<'_, '_>) {
        // A restart repairs the views, and the audit comes long after a fork.
        if turn.percent(if turn.scene.is_forked { 1 } else { 3 }) {
            return self.restart(turn);
        }

        self.act(turn, if self.name == BACKEND { Self::manage } else { Self::use_chat });
        if turn.percent(20) {
            self.device.store.back_up(self.device.process.records());
        }
        if self
            .timelines
            .iter()
            .any(|it| it.shown.status == ViewStatus::Ready && !it.shown.messages.is_empty())
        {
            turn.world.tally(Tally::Used(TENANT, Feature::Views));
        }
    }

    /// Starts a new process, which has only the client's store, the cluster id and the subscriptions' copies.
    fn restart(&mut self, turn: &mut Turn<'_, '_>) {
        turn.note("restarts");
        let mut followers = std::mem::take(&mut self.followers);
        followers.iter_mut().for_each(|it| it.end(turn));
        followers.retain(|it| it.survives_restart(&self.device));
        if !self.device.is_closed && turn.percent(30) {
            let _entered = self.device.process.enter(turn.now());
            self.device.close(turn);
        }
        let backup = turn.percent(40).then(|| self.device.store.go_back(turn)).flatten();
        let records = backup.unwrap_or_else(|| self.device.process.records());

        self.timelines.clear();
        self.inboxes.clear();
        self.device.restart(turn, records);
        self.followers = followers;
        self.has_started = false;
        self.run(turn);
    }

    pub(super) fn prepare_for_audit(&mut self, turn: &mut Turn<'_, '_>) {
        self.followers.iter_mut().for_each(|it| it.is_stalled = false);
        self.device.proxy.fork(turn);
        if self.name == BACKEND {
            self.create_rooms(turn);
        }
    }

    pub(super) fn begin_audit(&mut self, turn: &mut Turn<'_, '_>) {
        if self.name != BACKEND {
            self.timelines.iter_mut().for_each(|it| it.begin_audit(turn));
            self.followers.iter_mut().for_each(Follower::begin_audit);
            self.audit = Some(Audit { read_at: Some(turn.now()), ..Audit::default() });
        }
    }

    /// Returns whether the audit has given the client something to do.
    fn continue_audit(&mut self, turn: &mut Turn<'_, '_>) -> bool {
        let Some(mut audit) = self.audit.take() else { return false };
        let now = turn.now();
        let mut has_acted = audit.read_at.take_if(|at| *at <= now).is_some();
        if has_acted {
            if audit.differs_since.is_some() {
                self.repeat_block_change(turn);
            }
            self.device.proxy.push_probes();
            let mut rooms = BTreeMap::from_iter(self.timelines.iter().map(|it| (it.room, false)));
            rooms.extend(self.followers.iter().map(|it| (it.room, true)));
            audit.reading = Some(Box::pin(Truth::read(self.client(), rooms)));
        }

        match audit.truth.as_ref().map(|truth| self.compare(truth, &turn.scene.rooms.firsts())) {
            Some(Ok(())) if !has_acted => {
                audit.differs_since = None;
                has_acted = self.deepen_audit(turn, &mut audit);
                if !has_acted {
                    turn.world.tally(Tally::Used(TENANT, Feature::Views));
                    return false;
                }
            }
            Some(Err(difference)) => audit.on_difference(turn, difference),
            _ => {}
        }
        self.audit = Some(audit);
        has_acted
    }

    /// Once all views are right, loads further pages, and then reconnects if messages have expired. Returns false at the
    /// end of the audit.
    fn deepen_audit(&mut self, turn: &mut Turn<'_, '_>, audit: &mut Audit) -> bool {
        let mut has_acted = false;
        self.timelines.iter_mut().for_each(|it| has_acted |= it.continue_tour(turn));
        if has_acted || std::mem::replace(&mut audit.requires_expiry, true) {
            return has_acted;
        }

        let truth = audit.truth.as_ref().expect("it was compared");
        if self.compare(truth, &Firsts::new()).is_err() {
            turn.world.tally(Tally::Excused("inbox-keeps-expired"));
        }
        if self.timelines.iter().any(|it| it.lacks_early_mentions(truth)) {
            turn.world.tally(Tally::Excused("mention-before-release-4"));
        }
        if self.timelines.iter().any(|it| it.counts_early_replies(truth)) {
            turn.world.tally(Tally::Excused("reply-before-release-4"));
        }

        self.timelines.iter_mut().for_each(|it| has_acted |= it.require_expiry(truth));
        if has_acted {
            self.device.proxy.cut();
        }
        has_acted
    }

    fn compare(&self, truth: &Truth, firsts: &Firsts) -> Result<(), Difference> {
        let of = |checker| move |what| Difference { checker, what };
        self.followers.iter().try_for_each(|it| it.compare(truth)).map_err(of(RESUME))?;
        self.check_unsubscribed().map_err(of(RESUME))?;
        self.timelines.iter().try_for_each(|it| it.compare(truth)).map_err(of(VIEWS))?;
        self.inboxes.iter().try_for_each(|it| it.compare(truth, firsts)).map_err(of(VIEWS))?;
        compare_badges(self.device.process.client(), truth, firsts).map_err(of(VIEWS))
    }

    /// A subscription that outlives its readers keeps the user present.
    fn check_unsubscribed(&self) -> Result<(), String> {
        let read = || self.followers.iter().map(|it| it.room).chain(self.timelines.iter().map(|it| it.room));
        match self.device.conduct.subscribed().find(|room| read().all(|it| it != *room)) {
            Some(room) => Err(format!("the client stays in {room}, which nothing reads")),
            None => Ok(()),
        }
    }

    /// Closes the client, which must end its views and subscriptions, and all their tasks.
    pub(super) fn close(&mut self, turn: &mut Turn<'_, '_>) {
        self.audit = None;
        self.device.close(turn);
        self.device.store.abandon(turn);
        self.settle(turn);
        self.inboxes.retain(|it| !it.has_ended);

        let screens = self.followers.len() + self.timelines.len() + self.inboxes.len();
        let tasks = self.device.process.tasks();
        let delays = self.client().delays().borrow().len();
        if screens + tasks + delays > 0 {
            turn.violate(
                VIEWS,
                format_args!("has {screens} views, {tasks} tasks and {delays} delayed writes after its end"),
            );
        }
    }

    pub(super) fn waits_for(&self) -> Option<String> {
        if let Some(item) = self.device.store.items.values().next() {
            return Some(format!("{} {}, after {:?}", item.write.method, item.params, item.last_error));
        }
        if self.calls.count() > 0 || self.timelines.iter().any(TimelineScreen::is_loading) {
            return Some("a call or a page".into());
        }
        self.audit.as_ref().map(|audit| format!("its audit: {}", audit.obstacle))
    }
}

impl Audit {
    fn take_truth(&mut self, turn: &mut Turn<'_, '_>) {
        let Some(truth) = self.reading.as_mut().and_then(ready) else { return };
        self.reading = None;
        self.read_at = Some(turn.now().after(READ_INTERVAL));
        let Scene { release_3_through, release_2_through, .. } = *turn.scene;
        let truth = truth.map(|it| Truth { release_3_through, release_2_through, ..it });
        self.truth = truth.inspect_err(|error| self.obstacle = error.to_string()).ok();

        for (name, room) in self.truth.iter().flat_map(|truth| &truth.rooms) {
            let bodies = room.messages.iter().filter_map(|it| it.get("body").filter(|it| it.is_string()));
            turn.report(SessionEvent::Audited {
                room: (*name).into(),
                bodies: bodies.map(ToString::to_string).collect(),
            });
        }
    }

    fn on_difference(&mut self, turn: &mut Turn<'_, '_>, difference: Difference) {
        let since = *self.differs_since.get_or_insert(turn.now());
        if turn.now().since(since) > DIFFERENCE_MAX {
            turn.violate(difference.checker, &difference.what);
        } else if self.obstacle != difference.what {
            turn.note(format_args!("finds that {}", difference.what));
        }
        self.obstacle = difference.what;
    }
}

//! Recovery from an older or lost database, and from a restored homeserver. See `docs/internals/matrix-recovery.md`.
//!
//! Invariant: a link takes no step until its database accounts for all that the bridge has done on both sides.

pub(crate) mod anchors;
pub(crate) mod entries;
pub(crate) mod events;
pub(crate) mod registry;
pub(crate) mod resumption;
pub(crate) mod returned;
pub(crate) mod unmatched;
pub(crate) mod unplaced;

use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::failure::{Code, Failure, Result, unless_refused};
use crate::inbound::{late_events, search_schedule};
use crate::links::{Context, Ending, Next};
use crate::matrix::state::RoomState;
use crate::matrix::{Request, Timeline};
use crate::outbound::position;
use crate::output::Direction;
use crate::owed::gaps;
use crate::scheduler::{NEVER, Task};

/// The part of a link's record that concerns recovery.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Recovery {
    /// Where the link began in its first Matrix room. Links of earlier releases lack it.
    pub(crate) first_token: Option<String>,
    /// No earlier entry is sent, because a rebuild has found this entry in Matrix.
    pub(crate) last_sent: u64,
    /// A rebuild could not tell whether events up to this time had crossed, because their entries had expired.
    pub(crate) expired_until: u64,
    /// When the last rebuild ended, in Unix milliseconds.
    pub(crate) rebuilt_at: Option<u64>,
    /// The homeserver's list has shown that the link has left. Only a restore can make it show the link as it was before.
    pub(crate) is_end_listed: bool,
    pub(crate) is_database_behind: bool,
    pub(crate) is_homeserver_behind: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Stage {
    #[default]
    Entries,
    /// Looks for events that the database should know.
    Detection,
    Matching,
    /// Finds where the timeline continues, and repeats lost redactions.
    Resumption,
    Done,
}

/// The progress of reading both sides. It begins again whenever the link's tasks do.
#[derive(Clone, Debug, Default)]
pub(crate) struct Survey {
    stage: Stage,
    next_entry: u64,
    is_room_gone: bool,
    /// The time of the oldest entry in Unix milliseconds, if entries after the link's position have expired.
    expired_until: u64,
    /// The time of the bridge's last event, in Unix milliseconds.
    active_until: u64,
    /// An index into the link's Matrix rooms.
    room: usize,
    token: Option<String>,
    horizon: Option<Horizon>,
    /// The resumption has met an event in this Matrix room that is still to be handled.
    has_backlog: bool,
    is_reported: bool,
}

/// The last event that has an entry and is not a redaction. Those events are handled in order, so the earlier events have
/// been handled too.
#[derive(Clone, Debug)]
struct Horizon {
    event: String,
    /// Its entry's time, in Unix milliseconds.
    time: u64,
}

impl Survey {
    fn begin(&mut self, cx: &Context, stage: Stage) {
        self.stage = stage;
        self.room = 0;
        self.token.clone_from(&cx.record().recovery.first_token);
    }

    /// Moves behind a page, and returns whether another follows in this Matrix room or a later one.
    fn turn_page(&mut self, cx: &Context, page: Timeline) -> bool {
        self.token = page.end;
        if self.token.is_none() {
            self.room += 1;
            self.has_backlog = false;
        }
        self.room <= cx.room_index()
    }

    fn matrix_room(&self, cx: &Context) -> String {
        cx.record().matrix_rooms[self.room].clone()
    }
}

/// Takes `step` if the link is ready for it, and otherwise works towards that.
pub(crate) async fn before(cx: &Context, step: &impl AsyncFn(&Context) -> Result<Next>) -> Result<Next> {
    if !registry::lists(cx)? {
        return Ok(Next::Wait(NEVER));
    }
    if cx.link.survey.borrow().stage != Stage::Done && cx.record().ending != Some(Ending::Left) {
        if cx.task != Task::Link(cx.link.id, Direction::ToMatrix) {
            return Ok(Next::Wait(NEVER));
        }
        run_survey(cx).await?;
        cx.scheduler.borrow_mut().wake_link(cx.link.id);
    }
    step(cx).await
}

async fn run_survey(cx: &Context) -> Result {
    if cx.record().ending.is_none() {
        position::verify(cx).await?;
    }

    let mut survey = cx.link.survey.borrow().clone();
    while survey.stage != Stage::Done {
        if let Some(finding) = finding(cx).filter(|_| !survey.is_reported) {
            cx.link.survey.borrow_mut().is_reported = true;
            return Err(finding);
        }
        advance(cx, &mut survey).await?;
        cx.link.survey.replace(survey.clone());
        cx.scheduler.borrow_mut().waiter(cx.task).is_failing = false;
    }
    Ok(())
}

fn finding(cx: &Context) -> Option<Failure> {
    let recovery = &cx.record().recovery;
    if recovery.is_homeserver_behind {
        let cause = "the homeserver has lost events: the bridge repeats its redactions and removals";
        return Some(Code::HomeserverBehind.failure(cause));
    }
    let cause = "the database is older than the link: the bridge rebuilds it from both sides";
    recovery.is_database_behind.then(|| Code::DatabaseBehind.failure(cause))
}

/// Handles one page.
async fn advance(cx: &Context, survey: &mut Survey) -> Result {
    let recovery = cx.record().recovery.clone();
    match survey.stage {
        Stage::Entries => {
            if !entries::collect_page(cx, survey).await? {
                survey.stage = Stage::Detection;
                survey.room = cx.room_index();
                survey.token.clone_from(&cx.record().token);
            }
        }
        Stage::Detection if recovery.is_database_behind => survey.begin(cx, Stage::Matching),
        Stage::Detection => {
            let page = read_page(cx, survey).await?;
            if page.events.iter().flatten().any(|it| events::is_unaccounted(cx, it)) {
                cx.update(|it| it.recovery.is_database_behind = true);
            } else if !survey.turn_page(cx, page) {
                end_detection(cx, survey).await?;
            }
        }
        Stage::Matching => {
            let page = read_page(cx, survey).await?;
            events::match_page(cx, survey, &page).await?;
            if !survey.turn_page(cx, page) {
                survey.begin(cx, Stage::Resumption);
            }
        }
        Stage::Resumption => {
            let page = read_page(cx, survey).await?;
            resumption::pass_page(cx, survey, &page).await?;
            if !survey.turn_page(cx, page) {
                finish(cx, survey);
                survey.stage = Stage::Done;
            }
        }
        Stage::Done => unreachable!("the survey has ended"),
    }
    Ok(())
}

/// Follows a detection that has found nothing to rebuild after the link's position.
async fn end_detection(cx: &Context, survey: &mut Survey) -> Result {
    if cx.record().recovery.is_homeserver_behind {
        survey.begin(cx, Stage::Resumption);
        return Ok(());
    }

    if cx.record().ending.is_none() && !survey.is_room_gone {
        // A copy of the database can lack only a late event.
        let late = match late_events::find_recent(cx).await {
            Err(_) if search_schedule::has_failed_too_often(cx) => Vec::new(),
            late => late?,
        };
        if late.iter().any(|it| events::is_unaccounted(cx, it)) {
            cx.update(|it| it.recovery.is_database_behind = true);
        }
    }
    let is_behind = cx.record().recovery.is_database_behind;
    survey.begin(cx, if is_behind { Stage::Matching } else { Stage::Done });
    Ok(())
}

/// Returns to the current Matrix room, if the bot has been removed and invited again.
async fn accept_invitation(cx: &Context) -> Result {
    if cx.record().is_invited {
        let join = Request::Join { sender: cx.names.bot(), room: cx.matrix_room(), via: None };
        unless_refused(cx.execute(join).await)?;
        cx.update(|it| it.is_invited = false);
    }
    Ok(())
}

/// A Matrix room that the bot cannot read counts as empty, unless the link is to continue in it.
async fn read_page(cx: &Context, survey: &Survey) -> Result<Timeline> {
    let room = survey.matrix_room(cx);
    let is_needed = survey.room == cx.room_index() && cx.record().ending.is_none() && !survey.is_room_gone;
    if is_needed {
        accept_invitation(cx).await?;
    }

    match cx.timeline(&room, survey.token.clone(), false).await {
        Err(failure) if failure.is_refusal() && is_needed => {
            if cx.room_info().await.is_err_and(|it| it.is_room_gone()) {
                return cx.restart().await;
            }
            RoomState::read(cx, &room).await?.check(&cx.names.bot(), false)?;
            Err(failure)
        }
        Err(failure) if failure.is_refusal() && survey.stage == Stage::Matching => {
            cx.update(|record| {
                if let Some(replaced) = record.replaced.iter_mut().find(|it| it.id == room) {
                    replaced.is_unmatched = true;
                }
            });
            Ok(Timeline::default())
        }
        page => Ok(unless_refused(page)?.unwrap_or_default()),
    }
}

fn finish(cx: &Context, survey: &Survey) {
    if cx.record().recovery.is_database_behind {
        // The homeserver may remember transactions whose events have been redacted since.
        position::change_tag(cx);
        cx.update(|it| it.recovery.expired_until = it.recovery.expired_until.max(survey.expired_until));
        cx.update(|it| it.recovery.rebuilt_at = Some(cx.unix()));
        gaps::note_rebuild(cx);
        unmatched::note_all(cx);
    }
    // A new database cannot tell whether the homeserver was restored too.
    if cx.record().recovery.is_homeserver_behind || cx.record().recovery.is_database_behind {
        search_schedule::after_restore(cx);
    }
    cx.update(|it| {
        it.has_missed = true;
        it.recovery.is_database_behind = false;
        it.recovery.is_homeserver_behind = false;
    });
}

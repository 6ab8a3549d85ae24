//! The exceptions for a text that a fork, retention or the end of a link has affected. Each concerns one draft.

use io_sim::application::number;
use serde_json::Value;

use super::{End, Verdict, draft_of_event};
use crate::actions::{ADMIN, MATRIX_USERS};
use crate::homeserver::TIMEOUT_MS;
use crate::homeserver::rooms::{EPOCH_MS, Event};
use crate::host::names;
use crate::writes::Write;

impl End<'_> {
    /// Counts an exception in place of a violation, if there is one.
    pub(super) fn excuse(
        &self,
        verdict: Verdict,
        exception: impl FnOnce() -> Option<&'static str>,
    ) -> Verdict {
        verdict.or_else(|violation| {
            self.run.ledger.exceptions.borrow_mut().push(exception().ok_or(violation)?);
            Ok(())
        })
    }

    /// Why the two sides may differ about a draft.
    pub(super) fn loss(&self, at: usize) -> Option<&'static str> {
        let draft = &self.run.ledger.drafts[at];
        if draft.link_changes < self.run.ledger.link_changes[draft.room] {
            return Some("matrix-link-changed");
        }
        self.loss_in_fork(at)
    }

    /// Whether a restore of the homeserver has lost a draft's event.
    pub(super) fn lost_event(&self, at: usize) -> Option<&'static str> {
        self.run
            .homeserver
            .lost
            .iter()
            .any(|it| draft_of_event(it) == Some(at))
            .then_some("matrix-event-lost")
    }

    /// Whether a Matrix user's draft is older than all entries that a rebuild could read.
    fn expiry_at_rebuild(&self, at: usize) -> Option<&'static str> {
        let draft = &self.run.ledger.drafts[at];
        let event = self.copies[at].events.first().filter(|it| draft.is_from_matrix && it.is_visible())?;
        self.event_before_rebuild(draft.room, event)
    }

    /// The same for any event.
    pub(super) fn event_before_rebuild(&self, room: usize, event: &Event) -> Option<&'static str> {
        let first = self.run.ledger.writes.first_at_rebuild[room]?;
        let oldest = self.run.backend.logs[room].range(first..).next();
        // A later fork may have lost that entry.
        let last_fork = self.run.ledger.writes.forked_at.last().map(|it| EPOCH_MS + it);
        let expired_until = oldest.map(|it| number(&it.1["time"]) / 1_000_000).or(last_fork)?;

        let written = event.time.unwrap_or(EPOCH_MS + event.stored_at);
        (written <= expired_until).then_some("matrix-expired-at-rebuild")
    }

    /// Whether a Matrix user's entry had expired when a rebuild looked for it, so that nothing names its event.
    pub(super) fn unmapped_erasure(&self, at: usize) -> Option<&'static str> {
        let is_before_rebuild = at < self.run.ledger.drafts_before_rebuild;
        self.expiry_at_rebuild(at).filter(|_| is_before_rebuild).and(Some("matrix-erasure-unmapped"))
    }

    /// Whether a restore of the homeserver has lost a Matrix user's redaction of this event.
    pub(super) fn has_lost_redaction(&self, event: &Event) -> bool {
        let mut lost = self.run.homeserver.lost.iter().filter(|it| it.content["redacts"] == event.id);
        lost.any(|it| it.sender == ADMIN || MATRIX_USERS.contains(&it.sender.as_str()))
    }

    /// Whether a Matrix user whose redaction of a ghost's event was lost has no right to erase its entry.
    pub(super) fn has_refused_lost_redaction(&self, room: usize, event: &Event) -> bool {
        let seq = number(&event.content["tigerchat.entry"]["seq"]);
        let was_denied = |user: &String| {
            let mut erasures = self.run.ledger.writes.of_room(room).filter(|it| it.is_erasure);
            erasures.any(|it| it.target == seq && it.denied_user.as_ref() == Some(user))
        };

        let mut lost = self.run.homeserver.lost.iter().filter(|it| it.content["redacts"] == event.id);
        lost.any(|it| was_denied(&it.sender))
    }

    /// Whether a rebuild has carried a Matrix user's draft that the cluster had refused or lost. It counts the exception.
    pub(super) fn was_retried(&self, at: usize, event: &Event) -> bool {
        let ledger = &self.run.ledger;
        let was_retried = ledger.drafts[at].is_from_matrix
            && at < ledger.drafts_before_rebuild
            && (self.was_refused(event) || self.loss_in_fork(at).is_some());
        ledger.exceptions.borrow_mut().extend(was_retried.then_some("matrix-retried-at-rebuild"));
        was_retried
    }

    /// Whether a restore of the homeserver has hidden a Matrix user's event for a time, or has undone its redaction. It counts
    /// the exception.
    pub(super) fn has_returned(&self, at: usize, event: &Event) -> bool {
        let was_hidden = self.run.homeserver.unfetched.contains(&event.id) || self.has_lost_redaction(event);
        let has_returned = self.run.ledger.drafts[at].is_from_matrix && was_hidden;
        self.run.ledger.exceptions.borrow_mut().extend(has_returned.then_some("matrix-event-returned"));
        has_returned
    }

    /// Whether a late event was waiting while failures had suspended the search for it. It counts the exception.
    pub(super) fn has_missed_search(&self, event: &Event, entry: &Value) -> bool {
        let crossed_at = (number(&entry["time"]) / 1_000_000).saturating_sub(EPOCH_MS);
        let length = TIMEOUT_MS + self.run.host.timing.compare;
        let covers = |since: &u64| *since <= crossed_at && event.stored_at <= since + length;

        let has_missed =
            event.is_late && self.run.homeserver.searches.suspensions(&event.room).iter().any(covers);
        self.run.ledger.exceptions.borrow_mut().extend(has_missed.then_some("matrix-search-suspended"));
        has_missed
    }

    /// Whether a rebuild has kept a delayed event, whose entry the bridge had given up as expired.
    pub(super) fn kept_stray(&self, at: usize, event: &Event) -> Option<&'static str> {
        let is_stray = event.is_unanswered && at < self.run.ledger.drafts_before_rebuild;
        self.gap(at).filter(|_| is_stray).and(Some("matrix-stray-kept"))
    }

    /// Why a draft may never have crossed. A change of its link excuses only those that were still on their way.
    pub(super) fn loss_on_the_way(&self, at: usize) -> Option<&'static str> {
        let loss = if self.is_overtaken(at) { self.loss_in_fork(at) } else { self.loss(at) };
        loss.or_else(|| self.gap(at)).or_else(|| self.lost_event(at)).or_else(|| self.expiry_at_rebuild(at))
    }

    /// Whether a Matrix user's draft has a file of another server, or follows their own. Other senders may overtake it.
    pub(super) fn may_wait_for_file(&self, at: usize) -> bool {
        let drafts = &self.run.ledger.drafts;
        let events = self.run.homeserver.rooms.events.iter().chain(&self.run.homeserver.lost);
        let local = format!("mxc://{}/", names().server);
        let has_remote_file =
            |it: &Event| it.content["url"].as_str().is_some_and(|it| !it.starts_with(&local));
        let files = events.filter(|it| it.sender == drafts[at].author && has_remote_file(it));
        files.filter_map(draft_of_event).any(|it| it <= at && drafts[it].room == drafts[at].room)
    }

    /// Whether the same link has carried a later draft in the same direction.
    fn is_overtaken(&self, at: usize) -> bool {
        let drafts = &self.run.ledger.drafts;
        let way = |at: usize| (drafts[at].room, drafts[at].link_changes, drafts[at].is_from_matrix);
        // Federation gives a late event no place among the others.
        let is_in_order = |at: usize| self.copies[at].events.iter().all(|it| !it.is_late);
        let has_crossed =
            |at: usize| !self.copies[at].entries.is_empty() && !self.copies[at].events.is_empty();

        let may_wait = self.may_wait_for_file(at);
        let must_follow =
            |it: usize| is_in_order(it) && (!may_wait || drafts[it].author == drafts[at].author);

        let mut later =
            (at + 1..drafts.len()).filter(|it| way(*it) == way(at) && self.seq_of(*it) > self.seq_of(at));
        !drafts[at].is_link_pending && is_in_order(at) && later.any(|it| must_follow(it) && has_crossed(it))
    }

    fn loss_in_fork(&self, at: usize) -> Option<&'static str> {
        let draft = &self.run.ledger.drafts[at];
        let mut lost = self
            .run
            .ledger
            .writes
            .of_room(draft.room)
            .filter(|it| !self.is_kept(it.room, it.forks, &it.result));
        lost.any(|it| self.concerns(it, at)).then_some("matrix-entry-lost").or_else(|| self.undone_expiry(at))
    }

    /// Whether an event shows an entry that a fork has lost, while it has kept another attempt of the same write.
    pub(super) fn shows_lost_attempt(&self, at: usize, event: &Event) -> bool {
        let draft = &self.run.ledger.drafts[at];
        let [(_, kept, _)] = self.copies[at].entries[..] else { return false };
        let is_other_entry = number(&event.content["tigerchat.entry"]["seq"]) != number(&kept["seq"])
            || event.time.is_some_and(|ms| ms != number(&kept["time"]) / 1_000_000);

        let mut writes = self.run.ledger.writes.of_room(draft.room);
        !draft.is_from_matrix
            && is_other_entry
            && writes.any(|it| it.draft == Some(at) && !self.is_kept(it.room, it.forks, &it.result))
    }

    /// Whether a Matrix user's draft has crossed before a database of the list's revision was put back, and has expired unread.
    fn has_expired_unrecorded(&self, at: usize) -> bool {
        let ledger = &self.run.ledger;
        ledger.drafts[at].is_from_matrix
            && at < ledger.drafts_before_rebuild
            && ledger.has_copy_of_last_revision
            && self.copies[at].entries.len() == 2
            && self.gap(at).is_some()
    }

    /// Of a message that has crossed twice, the entry that the bridge has kept stands for the event.
    pub(super) fn put_leftovers_last(&mut self) {
        for at in 0..self.copies.len() {
            let [(room, first, _), _] = self.copies[at].entries[..] else { continue };
            if self.erased_late_entry(at).is_some() && self.is_erased_by_bridge(room, first) {
                self.copies[at].entries.reverse();
            }
        }
    }

    fn is_erased_by_bridge(&self, room: usize, entry: &Value) -> bool {
        let mut log = self.run.backend.logs[room].values();
        log.any(|it| it["author"] == "matrix" && it["body"]["erased"] == entry["seq"])
    }

    /// Whether a command from before an older database was committed only after that, and one of the two entries is erased.
    /// The command of the rebuilt bridge may have overtaken it.
    pub(super) fn erased_late_entry(&self, at: usize) -> Option<&'static str> {
        let ledger = &self.run.ledger;
        let entries = &self.copies[at].entries;
        let [(room, one, _), (_, other, _)] = entries[..] else { return None };
        let first = std::cmp::min_by_key(one, other, |it| number(&it["seq"]));
        let prepared_at = (number(&first["time"]) / 1_000_000).saturating_sub(EPOCH_MS);
        // After a change of primary, an entry is committed long after its time.
        let was_uncommitted =
            prepared_at >= ledger.copy_put_back_at || number(&first["seq"]) > ledger.heads_at_put_back[room];

        let erased_by_bridge = entries.iter().filter(|it| self.is_erased_by_bridge(room, it.1)).count();
        let is_one_erased = match erased_by_bridge {
            0 => entries.iter().any(|it| it.2.is_some_and(|now| now["erased"] == true)),
            count => count == 1,
        };

        let is_late =
            ledger.drafts[at].is_from_matrix && at < ledger.drafts_before_rebuild && was_uncommitted;
        (is_late && is_one_erased).then_some("matrix-late-entry-erased")
    }

    /// Why a draft may be in Matrix twice.
    pub(super) fn repetition(&self, at: usize) -> Option<&'static str> {
        let copies = &self.copies[at];
        if self.has_expired_unrecorded(at) {
            return Some("matrix-expired-unrecorded");
        }
        if let Some(exception) = self.erased_late_entry(at) {
            return Some(exception);
        }

        let lost = copies.events.iter().filter(|it| it.is_visible() && self.shows_lost_attempt(at, it));
        let has_one_of_each = lost.count() == 1 && copies.visible_events() == 2;
        has_one_of_each.then_some("matrix-entry-lost").or_else(|| self.undone_expiry(at))
    }

    /// The bridge may lack the mapping of an expired entry, and then takes it for a new one if a fork brings it back.
    pub(super) fn undone_expiry(&self, at: usize) -> Option<&'static str> {
        let draft = &self.run.ledger.drafts[at];
        let writes = &self.run.ledger.writes;
        let had_expired = draft.forks < writes.forks() && self.seq_of(at)? < writes.first_at_fork[draft.room];
        had_expired.then_some("matrix-expiry-undone")
    }

    /// Whether a draft's entry had expired when the bridge asked for it, or may have before the backend could read it.
    fn gap(&self, at: usize) -> Option<&'static str> {
        let room = self.run.ledger.drafts[at].room;
        let writes = &self.run.ledger.writes;
        let has_expired = if let Some(seq) = self.seq_of(at) {
            // The bridge's position in the lost history may be beyond a new entry, so it never asks for that sequence.
            let is_new = writes.of_room(room).any(|it| it.draft == Some(at) && it.forks == writes.forks());
            let was_gone = writes.first_after_fork[room].is_some_and(|first| seq < first);
            (is_new && was_gone) || writes.gaps[room].iter().any(|it| it.contains(&seq))
        } else {
            let log = &self.run.backend.logs[room];
            let has_gap = log.last_key_value().is_some_and(|(head, _)| (log.len() as u64) < *head);
            has_gap && writes.of_room(room).any(|it| it.draft == Some(at))
        };
        has_expired.then_some("matrix-entry-expired")
    }

    /// Whether the last history has the entry of a result from after this many forks.
    pub(super) fn is_kept(&self, room: usize, forks: usize, result: &Value) -> bool {
        let entry = self.run.backend.logs[room].get(&number(&result["seq"]));
        forks == self.run.ledger.writes.forks() || entry.is_some_and(|it| it["chain"] == result["chain"])
    }

    pub(super) fn seq_of(&self, at: usize) -> Option<u64> {
        self.copies[at].entries.first().map(|it| number(&it.1["seq"]))
    }

    /// Whether a write has the draft's text, or changes its entry, its parent or one of its children.
    fn concerns(&self, write: &Write, at: usize) -> bool {
        let draft = &self.run.ledger.drafts[at];
        let log = &self.run.backend.logs[draft.room];
        let message_of =
            |seq: u64| log.get(&seq).filter(|it| it["kind"] != 1).map_or(seq, |it| number(&it["parent"]));

        let changes_it = self.seq_of(at).is_some_and(|seq| message_of(seq) == message_of(write.target));
        write.draft == Some(at) || (changes_it && draft.forks <= write.forks)
    }
}

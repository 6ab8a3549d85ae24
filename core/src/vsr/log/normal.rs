//! Normal operation: requests are batched into entries, which are prepared, written and acknowledged.
//!
//! Invariant: `prepare_ok` is sent only after the entry and all earlier ones are durable here (H04), in a
//! view that is already durable (H03). An acknowledgement therefore covers the log up to its op.

use zerocopy::{FromBytes, IntoBytes};

use super::pipeline::Pending;
use crate::io::{DiskOp, Effects};
use crate::machine::Machine;
use crate::pool::SharedBuffer;
use crate::shard::{PIPELINE_MAX, batching};
use crate::store::layout::SECTOR;
use crate::store::sector::{self, Stamp, Zone, sectors_for};
use crate::types::{EdgeId, ReplicaId};
use crate::vsr::diagnostics::marks::Mark;
use crate::vsr::disk_token::Waits;
use crate::vsr::edges::sessions::Session;
use crate::vsr::maintenance::key_rotation::{Part, may_write};
use crate::vsr::replica::{Ignored, Replica, Status, Timer};
use crate::wire::chat::OUTCOME;
use crate::wire::entry::{Digest, ENTRY_HEADER, ENTRY_VERSION, EntryHeader, RequestHeader, RequestKind};
use crate::wire::fields::BackupStorage;
use crate::wire::flags::audience::HAS_SUBSCRIBERS;
use crate::wire::flags::eviction::SESSION_UNKNOWN;
use crate::wire::flags::prepare::{ANSWER, COMMITTED, OF_THE_VIEW};
use crate::wire::frame::{Command, Frame};

impl<M: Machine> Replica<M> {
    pub(in crate::vsr) fn on_request(&mut self, edge: EdgeId, frame: &Frame, effects: &mut Effects) {
        if !self.is_primary() {
            // The frame's checks cover only the request header.
            if frame.payload.as_ref().is_none_or(|payload| well_formed(payload, edge).is_none()) {
                return self.ignore(Ignored::Malformed);
            }
            if !self.forward(edge, frame, effects) {
                self.send_pong_client(edge, frame, effects);
            }
            return;
        }
        let Some(payload) = frame.payload.clone() else { return self.ignore(Ignored::Malformed) };
        let Some((request, commands)) = well_formed(&payload, edge) else {
            return self.ignore(Ignored::Malformed);
        };
        let max = self.config.layout.entry_max();
        let fits = ENTRY_HEADER + payload.len() <= max && count_items(commands) * OUTCOME <= max;
        if !fits || !self.machine.check(commands) {
            return self.ignore(Ignored::Malformed);
        }
        if self.commit_min() < self.progress.view_start() {
            self.mark(Mark::RequestTooEarly);
            // Duplicates cannot be detected until the entries of earlier views are executed. That takes
            // about a round trip, and the edge retries.
            return self.ignore(Ignored::NotNow);
        }
        let (client, number) = (edge.0, request.number.get());
        let admitted = if request.kind.get() == RequestKind::Register as u32 {
            self.admit_register(edge, (&request, frame), effects)
        } else {
            self.admit_commands(edge, (&request, frame), effects)
        };
        if admitted {
            self.enqueue(Pending::Request { client, number, payload, arrived: self.now.mono });
        }
    }

    /// Drops queued reconfigurations and upgrades, which were meant for the previous membership.
    pub(in crate::vsr) fn drop_changes(&mut self) {
        self.pipeline.discard(|pending| matches!(pending, Pending::Reconfigure { .. }));
        self.drop_upgrades();
    }

    pub(in crate::vsr) fn drop_upgrades(&mut self) {
        self.pipeline.discard(|pending| matches!(pending, Pending::Upgrade));
    }

    /// Queues a request, or drops it if the queue is full; the edge retries. That can happen when an
    /// evicted session still has requests in flight while its successor fills its window.
    pub(in crate::vsr) fn enqueue(&mut self, pending: Pending) {
        if !self.pipeline.enqueue(pending) {
            self.mark(Mark::QueueFull);
            self.ignore(Ignored::NoRoom);
        }
    }

    fn admit_register(
        &mut self,
        edge: EdgeId,
        (request, frame): (&RequestHeader, &Frame),
        effects: &mut Effects,
    ) -> bool {
        if self.pipeline.admitted(edge.0).is_some() {
            self.ignore(Ignored::Duplicate);
            return false;
        }
        if self.registered_again(edge, request, effects) {
            return false;
        }
        if let Some(lost) = self.sessions.of_client(edge.0) {
            // The edge wrongly believes this session ended, and has renumbered its unanswered requests.
            let (client, session) = (edge.0, lost.session);
            self.enqueue(Pending::Expire { client, session });
            return true;
        }
        if !self.sessions.is_full() {
            return true;
        }
        let Some((client, session)) = self.silent_session() else {
            self.refuse_session(edge, Some(frame), effects);
            return false;
        };
        self.mark(Mark::SessionEvicted);
        self.enqueue(Pending::Expire { client, session });
        true
    }

    /// Resends a lost registration reply, and returns whether it did. An edge registers only when it has no
    /// session and names its previous one, so a later session means that the reply was lost.
    pub(in crate::vsr) fn registered_again(
        &mut self,
        edge: EdgeId,
        request: &RequestHeader,
        effects: &mut Effects,
    ) -> bool {
        let later = |session: &u64| *session > request.session.get();
        let session = self.sessions.of_client(edge.0).map(|session| session.session);
        let Some(session) = session.filter(later) else { return false };
        self.mark(Mark::RegisterAgain);
        self.send_registered(edge.0, session, effects);
        true
    }

    /// Admits a session's requests in order of their numbers, at most one window beyond the last executed.
    fn admit_commands(
        &mut self,
        edge: EdgeId,
        (request, frame): (&RequestHeader, &Frame),
        effects: &mut Effects,
    ) -> bool {
        let number = request.number.get();
        let Some(session) =
            self.sessions.of_client(edge.0).filter(|one| one.session == request.session.get())
        else {
            if self.pipeline.admitted(edge.0).is_none() {
                self.mark(Mark::SessionUnknown);
                self.send_eviction(edge, (request.session.get(), SESSION_UNKNOWN), Some(frame), effects);
            }
            return false;
        };
        let executed = session.number;
        if self.reply_again(edge, request, effects) {
            return false;
        }
        let last = self.pipeline.admitted(edge.0).unwrap_or(0).max(executed);
        let next = number == last + 1 && number <= executed + self.sessions.window();
        if !next {
            self.ignore(if number <= last { Ignored::Duplicate } else { Ignored::Unlinked });
        }
        next
    }

    /// Returns whether the request was already executed, and resends its reply if that is still stored.
    pub(in crate::vsr) fn reply_again(
        &mut self,
        edge: EdgeId,
        request: &RequestHeader,
        effects: &mut Effects,
    ) -> bool {
        let number = request.number.get();
        let is_executed = |one: &&Session| one.session == request.session.get() && number <= one.number;
        let Some(session) = self.sessions.of_client(edge.0).filter(is_executed) else { return false };
        match session.reply(number).filter(|reply| reply.digest == request.digest.get()) {
            Some(reply) => {
                let (op, outcomes) = (reply.op, reply.outcomes.as_slice());
                self.send_reply(edge.0, session.session, number, op, reply.digest, outcomes, effects);
                self.mark(Mark::ReplyAgain);
            }
            None => {
                self.mark(Mark::ReplyForgotten);
                self.ignore(Ignored::Duplicate);
            }
        }
        true
    }

    /// Size in bytes of the next entry: as many queued requests as fit.
    fn next_entry_size(&self) -> usize {
        let max = self.config.layout.entry_max();
        let sizes = self.pipeline.queued().map(Pending::size);
        let sums = sizes.scan(ENTRY_HEADER, |sum, size| {
            *sum += size;
            Some(*sum)
        });
        sums.take_while(|sum| *sum <= max).last().unwrap_or(max)
    }

    fn admits_entries(&self) -> bool {
        // Committed entries keep their buffers too, while execution waits for a checkpoint or a block.
        let has_space = self.pipeline.entries_in_flight() < PIPELINE_MAX;
        has_space
            && !self.is_membership_unsettled()
            && !self.leader_transfer.is_active()
            && self.time_is_known()
    }

    /// Primary: batches queued requests into entries while the pipeline and the log have space.
    pub(in crate::vsr) fn build_entries(&mut self, effects: &mut Effects) {
        self.reconsider_upgrade();
        // Reset, so that only a lack of buffers counts as starvation.
        let mut starved = self.fitness.starved.take();
        while self.pipeline.has_queued() && self.admits_entries() {
            let in_flight = self.journal.head - self.commit_max;
            let wanted = self.may_prepare_small_entry()
                || batching::is_full(self.next_entry_size(), self.config.layout.entry_max());
            let allowed = self.pipeline_allowed();
            if wanted && allowed <= in_flight && allowed < u64::from(self.config.pipeline) {
                self.mark(Mark::PipelineHeld);
            }
            let next = self.journal.head + 1;
            if !wanted || in_flight >= allowed || !self.journal.has_slot_for(next) {
                return;
            }
            if next > self.shard_soft_op_limit() {
                return self.mark(Mark::EntriesHeld);
            }
            if !self.build_entry(effects) {
                self.fitness.starved = starved.or(Some(self.now.mono));
                return self.ignore(Ignored::NoRoom);
            }
            starved = None;
        }
    }

    /// Returns false if there is no buffer for the entry or for its disk write.
    fn build_entry(&mut self, effects: &mut Effects) -> bool {
        let max = self.config.layout.entry_max();
        let op = self.journal.head + 1;
        let Some(mut draft) = self.pool.draft(max) else { return false };
        if !self.can_write(op, self.next_entry_size()) {
            return false;
        }
        draft.resize(ENTRY_HEADER);
        let mut upgrade = 0;
        while let Some(pending) = self.pipeline.pop(max - draft.len()) {
            match pending {
                Pending::Request { client, number, payload, arrived } => {
                    draft.extend(&payload).expect("measured");
                    self.pipeline.on_batched(op, client, number);
                    let waited = self.now.mono.since(arrived);
                    self.measures_mut().batch_wait.record(waited);
                    self.stages_mut().batch_wait += u64::try_from(waited.as_nanos()).unwrap_or(u64::MAX);
                    self.stages_mut().requests += 1;
                }
                Pending::Reconfigure { body } => {
                    let request = own_request(RequestKind::Reconfigure, 0, 0, &body);
                    draft.extend(request.as_bytes()).expect("measured");
                    draft.extend(&body).expect("measured");
                    self.reconfiguration.was_proposed(op, &body);
                }
                Pending::Expire { client, session } => {
                    draft
                        .extend(own_request(RequestKind::Expire, client, session, &[]).as_bytes())
                        .expect("measured");
                }
                Pending::Maintain { order } => {
                    let request = own_request(RequestKind::Reconfigure, 0, order, &[]);
                    draft.extend(request.as_bytes()).expect("measured");
                }
                Pending::Upgrade => {
                    draft.extend(own_request(RequestKind::Upgrade, 0, 0, &[]).as_bytes()).expect("measured");
                    upgrade = 1;
                }
            }
        }
        let header = self.next_header(&draft.bytes()[ENTRY_HEADER..], upgrade);
        draft.bytes_mut()[..ENTRY_HEADER].copy_from_slice(header.as_bytes());
        self.pipeline.on_prepared(op, self.now.mono);
        self.stages_mut().entries += 1;
        self.prepare(header, draft.seal(), effects);
        true
    }

    /// `upgrade` is added to the release of the previous entry.
    fn next_header(&mut self, body: &[u8], upgrade: u32) -> EntryHeader {
        let head = *self.journal.header(self.journal.head).expect("the head is known");
        let mut header = head;
        header.shard = self.config.shard.0.into();
        header.parent = self.journal.digest(self.journal.head).expect("the head is known");
        header.body = Digest::of(body);
        header.view = self.view.into();
        header.op = (self.journal.head + 1).into();
        // Command i of an op has the op's timestamp plus i, and an op has fewer commands than bytes.
        let earliest = head.timestamp.get() + u64::from(head.size.get());
        self.date(&mut header, &head, earliest);
        header.size = u32::try_from(ENTRY_HEADER + body.len()).expect("bounded by the slot").into();
        header.config = self.members.number.into();
        header.release = (head.release.get() + upgrade).into();
        header.version = ENTRY_VERSION;
        header
    }

    /// Sends before writing, so that backups flush in parallel. Our own copy counts only after our flush.
    fn prepare(&mut self, header: EntryHeader, entry: SharedBuffer, effects: &mut Effects) {
        let (op, digest) = (header.op.get(), header.digest());
        if self.journal.head == self.commit_max {
            self.progress.on_advanced(self.now.mono);
        }
        self.journal.append(header, digest);
        self.detector.note_prepared(op, self.now.mono);
        self.progress.has_news = false;
        self.journal.get_mut(op).expect("just appended").entry = Some(entry);
        let frame = self.prepare_frame(op, false).expect("just appended");
        self.broadcast(&frame, effects);
        self.write_entry(op, effects);
        self.timers.set_if_earlier(Timer::Resend, self.deadline_in(self.resend_after()));
        self.timers.set(Timer::Heartbeat, self.deadline_in(self.timeouts.heartbeat));
    }

    /// Builds a `prepare` from the cached entry of an op.
    pub(in crate::vsr) fn prepare_frame(&self, op: u64, answer: bool) -> Option<Frame> {
        let slot = self.journal.get(op)?;
        let mut frame = self.frame(Command::Prepare);
        frame.payload = Some(slot.entry.clone()?);
        frame.header.payload_digest = slot.digest?;
        frame.header.op = op.into();
        let of_the_view = if self.status == Status::Normal { OF_THE_VIEW } else { 0 };
        let committed = if op <= self.committed_through() { COMMITTED } else { 0 };
        let flags = if answer { ANSWER | committed } else { 0 } | of_the_view;
        frame.header.flags = flags.into();
        Some(frame)
    }

    fn pads_unread_slots(&self) -> bool {
        self.machine.forest().hurries() || self.machine.forest().is_purging()
    }

    /// Whether a write buffer is free for an entry of this size. Without one the log accepts no entry:
    /// unwritten entries could otherwise hold every buffer and deadlock.
    fn can_write(&self, op: u64, bytes: usize) -> bool {
        let mut traces = self.journal.at(self.journal.slot_of(op)).traces;
        let is_expedited = self.pads_unread_slots();
        self.pool.free(traces.begin(op, sectors_for(bytes), is_expedited) * SECTOR) > 0
    }

    /// Writes a cached entry to its slot, unless it is durable or the slot is being written. Without a
    /// buffer, the next turn retries.
    pub(in crate::vsr) fn write_entry(&mut self, op: u64, effects: &mut Effects) {
        let slot_number = self.journal.slot_of(op);
        let place = self.config.place(Zone::Wal).under(self.sealing.as_deref());
        let offset = self.config.layout.slot_offset(slot_number);
        let (witness, is_expedited) = (self.writes.durable_op(), self.pads_unread_slots());
        let Some(slot) = self.journal.get_mut(op) else { return };
        let (Some(entry), Some(digest), Some(header)) = (&slot.entry, slot.digest, slot.header) else {
            return;
        };
        if slot.writing.is_some() || slot.durable == Some(digest) {
            return;
        }
        let size = slot.traces.begin(op, sectors_for(entry.len()), is_expedited) * SECTOR;
        let is_free = |_: &_| may_write(&mut self.rotation, Part::Slot(slot_number));
        let Some(mut image) = self.pool.draft(size).filter(is_free) else {
            self.writes.defer();
            return;
        };
        image.resize_to_overwrite(size);
        let stamp = Stamp { op, view: header.view.get(), witness, index: 0 };
        sector::seal(place, offset, stamp, entry, image.bytes_mut());
        (slot.writing, slot.durable) = (Some(digest), None);
        let token = Waits::SlotWritten { slot: slot_number }.token();
        Self::submit(effects, DiskOp::Write { token, offset, data: image.seal(), durable: true });
    }

    /// Retries entries that were not written because the slot or the pool was busy, or the write failed.
    pub(in crate::vsr) fn write_pending_entries(&mut self, effects: &mut Effects) {
        if self.writes.take_pending() {
            for op in self.first_to_write()..=self.journal.head {
                self.write_entry(op, effects);
            }
        }
    }

    pub(in crate::vsr) fn on_slot_written(&mut self, slot_number: u32, written: bool) {
        let commit_min = self.commit_min();
        let keep = 2 * u64::from(self.config.pipeline);
        let base = self.journal.base;
        let slot = self.journal.at_mut(slot_number);
        slot.traces.written(written);
        let (overtaken, content) = (slot.writing != slot.digest, slot.writing.take());
        if slot.op <= base && slot.op + keep <= commit_min {
            // A checkpoint covers this entry, so it is not written again even if this write failed.
            slot.entry = None;
        }
        if !written {
            // Retry later: the disk may keep failing for a long time.
            self.writes.refuse();
            return self.mark(Mark::WriteRefused);
        }
        (slot.durable, slot.faulty) = (content, false);
        if overtaken {
            // The slot was assigned another entry during the write.
            self.writes.defer();
            self.mark(Mark::WriteOvertaken);
        } else if slot.op + keep <= commit_min || slot.op > commit_min + keep {
            slot.entry = None;
        }
    }

    /// Advances `durable_op` and acknowledges the new entries.
    pub(in crate::vsr) fn advance_durable(&mut self, effects: &mut Effects) {
        if self.journal.low > self.writes.durable_op() + 1 {
            return;
        }
        self.writes.advance(self.journal.durable_through(self.writes.durable_op()));
        // A replica whose state is lost or being replaced does not count towards a quorum (H36).
        let settled =
            self.superblock.durable().log_view == self.view && self.sync.is_none() && !self.state_lost;
        if self.status != Status::Normal || !settled || self.is_mirror() {
            return;
        }
        // A new view may install a log that goes beyond our op limit.
        let through = self.writes.durable_op().min(self.journal.op_limit());
        if self.is_primary() {
            self.note_acked(self.me, through);
            self.count_quorum();
        } else if !self.awaits_rollback_check() {
            // Always clear the flag: one acknowledgement serves both purposes.
            let due = self.acks.take_due() || self.soft_op_limit_rose();
            if due || (through > self.acks.acknowledged() && !self.defer_ack(through)) {
                self.send_prepare_ok(through, effects);
            }
        }
    }

    fn send_prepare_ok(&mut self, through: u64, effects: &mut Effects) {
        let Some(digest) = self.journal.digest(through) else { return };
        let mut frame = self.frame(Command::PrepareOk);
        frame.header.op = through.into();
        frame.header.set_entry_digest(digest.half());
        frame.header.flags = if self.feed.has_subscribers() { HAS_SUBSCRIBERS } else { 0 }.into();
        let op_limit = self.soft_op_limit();
        self.acks.sent(through, op_limit);
        self.end_deferral();
        let disk = self.superblock.durable().disk;
        frame.header.set_backup_storage(BackupStorage { op_limit, disk });
        self.send(self.primary_of(self.view), frame, effects);
    }

    pub(in crate::vsr) fn on_prepare_ok(&mut self, from: ReplicaId, frame: &Frame, effects: &mut Effects) {
        let header = &frame.header;
        if !self.check_view(from, header.view.get(), effects) || !self.is_primary() {
            return self.ignore(Ignored::NotNow);
        }
        // The digest covers the entire log up to this op (H08).
        let op = header.op.get();
        let same = self.journal.digest(op).is_some_and(|digest| digest.half() == header.entry_digest());
        if !same {
            return self.ignore(Ignored::Mismatch);
        }
        self.progress.on_audience(from, header.flags.get() & HAS_SUBSCRIBERS != 0);
        self.progress.on_storage(from, header.backup_storage(), self.now.mono);
        self.note_acked(from, op);
        self.count_quorum();
    }

    fn note_acked(&mut self, replica: ReplicaId, op: u64) {
        let now = self.now.mono;
        if self.progress.on_ack(replica, op, now) {
            self.detector.note_acked(replica, op, now);
            self.detector.note_answered(replica, now);
        }
    }

    /// An op is committed when a replication quorum has it durable: the quorum-th highest acknowledgement.
    pub(in crate::vsr) fn count_quorum(&mut self) {
        let mut acked = [0; 7];
        let counted = self.members.voters().filter(|id| self.reconfiguration.counts(*id));
        let ops = counted.map(|id| self.progress.of(id).map_or(0, |acked| acked.op));
        acked.iter_mut().zip(ops).for_each(|(into, op)| *into = op);
        acked.sort_unstable_by(|a, b| b.cmp(a));
        let mut committed = acked[usize::from(self.members.quorums().replication) - 1];
        // Only the new members may count entries that follow a reconfiguration. This replica may have
        // received such entries from an earlier primary without having adopted that membership yet (H57).
        let is_of_newer =
            |op| self.journal.header(op).is_some_and(|header| header.config.get() > self.members.number);
        let is_open = |op| is_of_newer(op) || self.reconfiguration.is_unread(op);
        while committed > self.commit_max && is_open(committed) {
            committed -= 1;
        }
        if committed > self.commit_max {
            self.pipeline.on_committed(self.commit_max + 1..=committed, self.now.mono);
            self.progress.on_advanced(self.now.mono);
            self.commit_max = committed;
            self.progress.has_news = true;
        }
    }

    /// Sends a new commit number to the backups with subscribers, together with this turn's replies. For the others it
    /// brings the heartbeat forward, which the next prepare postpones, so a busy shard sends them no further frame.
    pub(in crate::vsr) fn announce_commit(&mut self, effects: &mut Effects) {
        let delay = self.protocol_timeouts.commit_notice;
        if !core::mem::take(&mut self.progress.has_news) || delay.is_zero() {
            return;
        }
        // A primary that abdicates may have to stay silent.
        let (stays, mut are_all_told) = (self.view_change.asked() <= self.view, true);
        for peer in self.peers() {
            if stays && self.progress.of(peer).is_some_and(|it| it.has_subscribers) {
                self.send(peer, self.heartbeat(), effects);
            } else {
                are_all_told = false;
            }
        }
        if !are_all_told && self.commit_max == self.journal.head {
            self.timers.set_if_earlier(Timer::Heartbeat, self.deadline_in(delay));
        }
    }

    pub(in crate::vsr) fn on_prepare(&mut self, from: ReplicaId, frame: &Frame, effects: &mut Effects) {
        if !self.check_view(from, frame.header.view.get(), effects) {
            return;
        }
        let Some(entry) = &frame.payload else { return self.ignore(Ignored::Malformed) };
        let Some((header, _)) = EntryHeader::split(entry) else { return self.ignore(Ignored::Malformed) };
        // Entries from before a split have the lower number of its source.
        let ours = header.cluster.get() == self.config.cluster.0 && header.shard.get() <= self.config.shard.0;
        let is_of_view = header.op == frame.header.op && header.view.get() <= self.view;
        if !ours || !is_of_view || !header.leaves_room() {
            return self.ignore(Ignored::Malformed);
        }
        let flags = frame.header.flags.get();
        let answer = flags & ANSWER != 0;
        self.measures_mut().entries_repaired += u64::from(answer);
        self.note_primary(from, !answer, frame.header.commit.get());
        if header.op.get() <= self.journal.head {
            self.fill(header, entry.clone(), answer, effects);
        } else if flags & OF_THE_VIEW != 0 {
            self.accept(header, entry.clone(), effects);
        } else {
            self.mark(Mark::PrepareOfAnotherLog);
            self.ignore(Ignored::Unlinked);
        }
        self.accept_early(effects);
    }

    /// Appends the buffered prepares that now follow the head.
    pub(in crate::vsr) fn accept_early(&mut self, effects: &mut Effects) {
        loop {
            let next = self.journal.head + 1;
            let Some(entry) = self.reorder_buffer.take(next) else { return };
            let Some((header, _)) = EntryHeader::split(&entry) else { return };
            self.accept(header, entry, effects);
            if self.journal.head < next {
                return;
            }
        }
    }

    /// Handles an entry of this view beyond the head: appends it if it is next, and otherwise buffers it.
    pub(in crate::vsr) fn accept(&mut self, header: EntryHeader, entry: SharedBuffer, effects: &mut Effects) {
        let (op, digest) = (header.op.get(), header.digest());
        let head = self.journal.head;
        if !self.can_run(&header) {
            self.refuse_release(&header);
            return self.ignore(Ignored::NotNow);
        }
        let following = self.is_backup() && self.sync.is_none();
        if !following || !self.journal.has_slot_for(op) {
            if following {
                self.mark(Mark::PrepareWithoutRoom);
            }
            return self.ignore(if following { Ignored::NoRoom } else { Ignored::NotNow });
        }
        if op > head + 1 {
            self.repair.behind(op);
            if self.reorder_buffer.insert(op, entry) {
                self.mark(Mark::PrepareEarly);
            }
            return;
        }
        if self.journal.digest(head) != Some(header.parent) {
            self.mark(Mark::PrepareUnlinked);
            return self.ignore(Ignored::Unlinked);
        }
        let before = self.journal.header(head).expect("it has a digest");
        if !Self::follows_release(before, &header, &entry[ENTRY_HEADER..]) {
            return self.ignore(Ignored::Malformed);
        }
        if !self.can_write(op, entry.len()) {
            return self.ignore(Ignored::NoRoom);
        }
        self.journal.append(header, digest);
        self.clock.note(header.shard_time(), self.now.mono);
        self.journal.get_mut(op).expect("just appended").entry = Some(entry);
        self.write_entry(op, effects);
    }

    /// Handles an entry at or below the head: stores it if it is missing and its digest matches (H14).
    pub(in crate::vsr) fn fill(
        &mut self,
        header: EntryHeader,
        entry: SharedBuffer,
        answer: bool,
        effects: &mut Effects,
    ) {
        let (op, digest) = (header.op.get(), header.digest());
        let wanted = op <= self.wanted_through();
        let Some(slot) = self.journal.get_mut(op).filter(|slot| slot.digest == Some(digest)) else {
            return self.ignore(Ignored::Unlinked);
        };
        slot.header = Some(header);
        if slot.durable == Some(digest) {
            // The primary resent an entry that we have, so our acknowledgement was lost.
            if !answer {
                self.acks.request();
                self.mark(Mark::PrepareAgain);
            }
            return self.ignore(Ignored::Duplicate);
        }
        if wanted && slot.entry.is_none() {
            slot.entry = Some(entry);
        }
        self.write_entry(op, effects);
    }

    /// Handles the primary's heartbeat.
    pub(in crate::vsr) fn on_commit(&mut self, from: ReplicaId, frame: &Frame, effects: &mut Effects) {
        if !self.check_view(from, frame.header.view.get(), effects) {
            return;
        }
        if self.status == Status::ViewChange {
            // The view has begun without us.
            return self.on_view_seen(self.view, effects);
        }
        if !self.is_backup() || from != self.primary_of(self.view) {
            return self.ignore(Ignored::NotNow);
        }
        let idle = frame.header.flags.get();
        self.note_primary(from, idle == 0, frame.header.commit.get());
        if idle > 0 {
            self.follow_idle_primary(idle);
        }
        let head = frame.header.op.get();
        if head > self.journal.head {
            self.repair.behind(head);
        }
        if frame.header.commit.get() < self.acks.acknowledged() {
            self.acks.request();
        }
    }

    pub(in crate::vsr) fn on_heartbeat(&mut self, effects: &mut Effects) {
        if !self.is_primary() {
            return;
        }
        let next = self.plan_heartbeat();
        self.timers.set(Timer::Heartbeat, next);
        if !self.consider_abdicating(effects) {
            return;
        }
        self.ask_round_again(effects);
        self.reclaim_space();
        self.send_heartbeat(effects);
    }

    pub(in crate::vsr) fn send_heartbeat(&self, effects: &mut Effects) {
        self.broadcast(&self.heartbeat(), effects);
    }

    fn heartbeat(&self) -> Frame {
        let mut frame = self.frame(Command::Commit);
        frame.header.op = self.journal.head.into();
        frame.header.set_checkpoint_op(self.superblock.durable().checkpoint.op());
        let head = self.journal.digest(self.journal.head).unwrap_or_default();
        frame.header.set_head_digest(head.half());
        frame.header.flags = self.heartbeat_flags().into();
        frame
    }

    /// Resends the oldest unacknowledged entries to each backup, at most one pipeline.
    pub(in crate::vsr) fn on_resend(&mut self, effects: &mut Effects) {
        if !self.is_primary() || self.journal.head == self.commit_max {
            return;
        }
        for peer in self.peers() {
            let from = self.progress.of(peer).map_or(0, |acked| acked.op).max(self.commit_max) + 1;
            for op in (from..=self.journal.head).take(PIPELINE_MAX) {
                if let Some(frame) = self.prepare_frame(op, false) {
                    self.send(peer, frame, effects);
                }
            }
        }
        self.timers.set(Timer::Resend, self.deadline_in(self.resend_after()));
    }

    /// Takes the commit number from a frame of our view (H07: only of our view). If `alive` is set and the
    /// sender is the primary, the frame also counts as a heartbeat.
    fn note_primary(&mut self, from: ReplicaId, alive: bool, commit: u64) {
        if self.status != Status::Normal {
            return;
        }
        // Any replica in our view reports commits of our log, including a backup that answers a repair.
        self.commit_max = self.commit_max.max(commit);
        if alive && self.is_backup() && from == self.primary_of(self.view) {
            self.note_primary_alive();
        }
    }

    /// Whether a frame belongs to our view. An older view is answered with ours; a newer one is requested.
    pub(in crate::vsr) fn check_view(&mut self, from: ReplicaId, view: u64, effects: &mut Effects) -> bool {
        if view < self.view {
            self.ignore(Ignored::OldView);
            if self.status == Status::Normal {
                self.send_pong(from, 0, effects);
            }
            return false;
        }
        if view > self.view {
            self.ignore(Ignored::NewerView);
            self.on_view_seen(view, effects);
            return false;
        }
        true
    }
}

/// Counts length-prefixed items. The reply needs space for one outcome per item.
fn count_items(mut items: &[u8]) -> usize {
    let mut count = 0;
    while let Some((len, rest)) = items.split_first_chunk::<4>() {
        items = rest.get(u32::from_le_bytes(*len) as usize..).unwrap_or(&[]);
        count += 1;
    }
    count
}

/// Decodes a request, if it is intact and this edge may send it.
pub(in crate::vsr) fn well_formed(payload: &[u8], edge: EdgeId) -> Option<(RequestHeader, &[u8])> {
    let (request, commands) = RequestHeader::read_from_prefix(payload).ok()?;
    let kind = RequestKind::from_code(request.kind.get())?;
    let numbered = match kind {
        RequestKind::Commands => request.number.get() > 0 && request.session.get() > 0,
        RequestKind::Register => request.number.get() == 0 && commands.is_empty(),
        RequestKind::Expire | RequestKind::Reconfigure | RequestKind::Upgrade => false,
    };
    let is_valid = request.client.get() == edge.0
        && request.size.get() as usize == commands.len()
        && request.digest.get() == RequestHeader::digest_of(commands);
    (numbered && is_valid).then_some((request, commands))
}

/// A request that the primary makes itself.
pub(in crate::vsr) fn own_request(
    kind: RequestKind,
    client: u64,
    session: u64,
    body: &[u8],
) -> RequestHeader {
    RequestHeader {
        client: client.into(),
        session: session.into(),
        number: 0.into(),
        size: u32::try_from(body.len()).expect("bounded by the entry").into(),
        kind: (kind as u32).into(),
        digest: RequestHeader::digest_of(body).into(),
    }
}

//! The comparison of one bucket with a vault: it uploads the missing texts, and replaces obsolete and small pieces.
//!
//! Invariant: a piece is erased only after each of its texts whose entry may still exist is in a later piece. So devices
//! that work on one bucket at once lose nothing.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::index::{BUCKET, Bucket, Indexed, Mark};
use super::piece::{Item, Piece};
use super::vault::{DELAY, ROOM_TIMEOUT, Role, Vault};
use super::{Rooms, revoked_devices};
use crate::api::{Call, Text, Write};
use crate::context::Context;
use crate::copies;
use crate::crypto::{Crypto, Key};
use crate::envelope::PART_BYTES;
use crate::failure::{Cause, Failure};
use crate::json::Members as _;
use crate::lists::id_of_line;

/// This many pieces of a bucket that are less than half full are merged.
const SMALL_PIECES_MAX: usize = 8;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// It waits for the read with this id.
    Texts(u64),
    /// It reads the room's entries in this range, with both ends.
    Entries {
        from: u64,
        to: u64,
        deadline: u64,
    },
    Writing,
}

/// An entry that has an MLS message.
struct LiveEntry {
    mark: Mark,
    key: Key,
}

pub(super) struct Upload {
    bucket: Bucket,
    stage: Stage,
    /// The bucket has changed since its texts were read.
    is_outdated: bool,
    /// The readable texts of the store, and the sequences of those that are to be uploaded.
    texts: BTreeMap<u64, Text>,
    missing: Vec<u64>,
    entries: BTreeMap<u64, LiveEntry>,
    /// The encoded lists of the texts' audiences.
    lines: Vec<String>,
    /// The bucket's pieces when its texts were read.
    present: Vec<Indexed>,
    /// The pieces that may be obsolete. Once it is writing, those that are.
    obsolete: Vec<Indexed>,
    pieces: Vec<Piece>,
}

fn piece_bytes(cx: &Context<impl Crypto>) -> usize {
    cx.options.part_bytes.unwrap_or(PART_BYTES)
}

impl Upload {
    fn has_text(&self, mark: Mark) -> bool {
        self.texts.get(&mark.seq(&self.bucket)).is_some_and(|it| Mark::of(it).covers(mark))
    }

    fn live_entry(&self, mark: Mark) -> Option<&LiveEntry> {
        self.entries.get(&mark.seq(&self.bucket)).filter(|it| it.mark.covers(mark))
    }

    /// Finds the missing texts and the doubtful pieces, and so the entries that it needs.
    fn compare(&mut self, cx: &Context<impl Crypto>) {
        let pieces = &self.present;
        let is_covered = |mark| pieces.iter().flat_map(|it| &it.marks).any(|it| it.covers(mark));
        self.missing = self.texts.values().filter(|it| !is_covered(Mark::of(it))).map(|it| it.seq).collect();

        // Only a new text causes a merge. Otherwise two devices could answer each other's merges forever.
        let is_small = |piece: &Indexed| piece.size < piece_bytes(cx) / 2;
        let merges =
            !self.missing.is_empty() && pieces.iter().filter(|it| is_small(it)).count() >= SMALL_PIECES_MAX;
        for piece in pieces {
            if (merges && is_small(piece)) || !piece.marks.iter().all(|it| self.has_text(*it)) {
                self.obsolete.push(piece.clone());
            }
        }

        let doubted = self.obsolete.iter().flat_map(|it| &it.marks).map(|it| it.seq(&self.bucket));
        let needed = doubted.chain(self.missing.iter().copied());
        match needed.clone().min().zip(needed.max()) {
            Some((from, to)) => self.stage = Stage::Entries { from, to, deadline: cx.now + ROOM_TIMEOUT },
            None => self.plan_lists(cx),
        }
    }

    /// Decides what to publish and to erase, once it has all entries.
    fn plan(&mut self, cx: &mut Context<impl Crypto>) {
        for piece in std::mem::take(&mut self.obsolete) {
            let live =
                Vec::from_iter(piece.marks.iter().copied().filter(|it| self.live_entry(*it).is_some()));
            if live.iter().all(|it| self.has_text(*it)) {
                self.missing.extend(live.iter().map(|it| it.seq(&self.bucket)));
                self.obsolete.push(piece);
            }
        }

        let mut items = Vec::new();
        for text in self.texts.values().filter(|it| self.missing.contains(&it.seq)) {
            let Some(entry) = self.live_entry(Mark::of(text)) else { continue };
            items.extend(Item::encrypt(&mut cx.crypto, &entry.key, text));
        }
        for item in items {
            self.piece_with_space(cx, item.size()).items.push(item);
        }
        self.plan_lists(cx);
    }

    /// Ends the plan. A bucket has each list once, for as long as it has a text.
    fn plan_lists(&mut self, cx: &Context<impl Crypto>) {
        self.stage = Stage::Writing;
        let mut kept = std::mem::take(&mut self.present);
        kept.retain(|piece| self.obsolete.iter().all(|it| it.seq != piece.seq));
        if self.pieces.is_empty() && kept.iter().all(|it| it.marks.is_empty()) {
            return self.obsolete.append(&mut kept);
        }

        for line in std::mem::take(&mut self.lines) {
            let id = id_of_line(&line);
            if !kept.iter().any(|it| it.lists.contains(&id)) {
                self.piece_with_space(cx, line.len()).lines.push_str(&line);
            }
        }
    }

    fn piece_with_space(&mut self, cx: &Context<impl Crypto>, bytes: usize) -> &mut Piece {
        if self.pieces.last().is_none_or(|it| it.size() + bytes > piece_bytes(cx)) {
            self.pieces.push(Piece::new(&self.bucket));
        }
        self.pieces.last_mut().expect("it has one now")
    }
}

impl Vault {
    /// Whether a flush has failed or is unfinished, and has left texts to upload.
    pub(crate) fn has_unsaved_texts(&self) -> bool {
        let is_uploading = self.role().is_some() && self.is_writer() && !self.state.is_complete;
        // The buckets are marked only once the vault exists.
        let has_work = self.state.epoch == 0 || !self.changed.is_empty();
        is_uploading && has_work && (self.error.is_some() || !self.is_flushed())
    }

    /// Continues a paused backup at its cursor.
    pub(crate) fn resume(&mut self, accepted: Vec<String>) {
        self.state.role = Role::Backup { accepted };
        self.error = None;
    }

    /// Marks the buckets that this output changes, so that the marks are stored in the same transaction.
    pub(crate) fn note_writes(&mut self, cx: &mut Context<impl Crypto>) {
        if !self.takes_changes() {
            return;
        }

        let mut buckets = Vec::new();
        for write in &cx.out.writes {
            match write {
                Write::Text { text } if text.body.is_some() => buckets.push(Bucket::of(&text.room, text.seq)),
                // The message's edits may be in any later bucket.
                Write::Erase { room, seq } => buckets.extend(self.indexed_buckets(room, *seq, u64::MAX)),
                Write::Drop { room, from, to } => buckets.extend(self.indexed_buckets(room, *from, *to)),
                _ => {}
            }
        }

        buckets.dedup();
        if !buckets.is_empty() {
            self.due = self.due.min(cx.within(DELAY) + DELAY);
            cx.is_due(self.due);
        }
        buckets.into_iter().for_each(|it| self.mark(it));
    }

    /// The buckets in a range of a room that have pieces, or are about to.
    fn indexed_buckets(&self, room: &str, from: u64, to: u64) -> Vec<Bucket> {
        let all =
            self.index.values().map(|it| &it.bucket).chain(self.pass.upload.iter().map(|it| &it.bucket));
        all.filter(|it| it.room == room && (from / BUCKET..=to / BUCKET).contains(&it.number))
            .cloned()
            .collect()
    }

    pub(super) fn mark(&mut self, bucket: Bucket) {
        if let Some(upload) = self.pass.upload.as_mut().filter(|it| it.bucket == bucket) {
            upload.is_outdated = true;
        }

        let name = bucket.name();
        if self.is_writer() && !self.changed.contains_key(&name) {
            self.changed.insert(name, bucket);
        }
    }

    /// Returns whether it has work left.
    pub(super) fn poll_upload(&mut self, cx: &mut Context<impl Crypto>) -> bool {
        let Some(upload) = &self.pass.upload else { return self.take_bucket(cx) };
        match (upload.stage, upload.pieces.last()) {
            (Stage::Texts(_), _) => {}
            (Stage::Entries { from, to, .. }, _) => {
                let page = json!({"room": upload.bucket.room, "from": from, "limit": to - from + 1});
                cx.calls.read(self.lane(), "history", page);
            }
            (Stage::Writing, Some(piece)) => self.publish(cx, piece),
            (Stage::Writing, None) => {
                let Some(piece) =
                    upload.obsolete.iter().find(|it| self.index.contains_key(&Indexed::name(it.seq)))
                else {
                    self.finish_bucket();
                    return self.take_bucket(cx);
                };
                self.write(cx, "erase", json!({"seq": piece.seq}));
            }
        }
        true
    }

    fn take_bucket(&mut self, cx: &mut Context<impl Crypto>) -> bool {
        let mut later =
            self.changed.range(self.pass.position.clone()..).filter(|it| *it.0 != self.pass.position);
        let Some((name, bucket)) = later.find(|it| !self.pass.behind.contains(&it.1.room)) else {
            return false;
        };

        let range = bucket.range();
        self.pass.position.clone_from(name);
        self.pass.upload = Some(Upload {
            bucket: bucket.clone(),
            stage: Stage::Texts(cx.read_texts(&bucket.room, *range.start(), *range.end())),
            is_outdated: false,
            texts: BTreeMap::new(),
            missing: Vec::new(),
            entries: BTreeMap::new(),
            lines: Vec::new(),
            present: Vec::new(),
            obsolete: Vec::new(),
            pieces: Vec::new(),
        });
        true
    }

    fn finish_bucket(&mut self) {
        if let Some(upload) = self.pass.upload.take().filter(|it| !it.is_outdated) {
            self.changed.remove(&upload.bucket.name());
        }
    }

    fn postpone_room(&mut self) {
        self.pass.behind.extend(self.pass.upload.take().map(|it| it.bucket.room));
    }

    /// A shard that is down must not keep other rooms out of the vault.
    pub(super) fn expire_upload(&mut self, cx: &mut Context<impl Crypto>) {
        if let Some(Upload { stage: Stage::Entries { deadline, .. }, .. }) = self.pass.upload
            && cx.is_due(deadline)
        {
            self.forget_calls(cx);
            self.postpone_room();
        }
    }

    pub(crate) fn on_texts<C: Crypto>(
        &mut self,
        cx: &mut Context<C>,
        rooms: &Rooms<C>,
        id: u64,
        texts: &[Text],
    ) {
        let Some(upload) = self.pass.upload.as_mut().filter(|it| it.stage == Stage::Texts(id)) else {
            return;
        };
        upload.texts.extend(
            texts
                .iter()
                .filter(|it| it.body.is_some())
                .map(|it| (it.seq, Text { approved: cx.is_text_approved(&it.into()), ..it.clone() })),
        );
        upload.lines =
            rooms.get(&upload.bucket.room).map(|it| it.lists().lines_of(texts)).unwrap_or_default();
        upload.present = self.index.values().filter(|it| it.bucket == upload.bucket).cloned().collect();
        upload.compare(cx);

        // These texts may be from after the removal of the linked device.
        if !upload.missing.is_empty() && !self.is_backup() {
            cx.calls.read(self.lane(), "devices", json!({"users": [cx.keys.user]}));
        }
    }

    /// Takes a reply that is not about the vault itself.
    pub(super) fn on_upload_reply(
        &mut self,
        cx: &mut Context<impl Crypto>,
        call: &Call,
        outcome: Result<Value, Failure>,
    ) {
        if call.method == "devices" {
            return self.check_recipient(cx, outcome);
        }

        let lane = self.lane();
        let is_backup = self.is_backup();
        let Some(upload) = &mut self.pass.upload else { return };
        let Stage::Entries { from, to, .. } = upload.stage else { return };
        let reply = match outcome {
            Ok(reply) => reply,
            Err(error) if error.name.starts_with("position_") => {
                return cx.calls.read(lane, "room_info", json!({"room": upload.bucket.room}));
            }
            Err(error) if error.name == "room_unknown" => return upload.plan(cx),
            Err(_) if is_backup && !upload.missing.is_empty() => return self.postpone_room(),
            // The pieces stay, because the user may return to the room.
            Err(_) => return self.finish_bucket(),
        };

        let mut next = from.max(reply.number("first"));
        for entry in reply.list("messages") {
            let seq = entry.number("seq");
            let mark = Mark::new(seq, entry.number("time"), false);
            upload.entries.extend(copies::key(&cx.crypto, entry).map(|key| (seq, LiveEntry { mark, key })));
            next = next.max(seq.saturating_add(1));
        }

        if next > to.min(reply.number("head")) {
            upload.plan(cx);
        } else if next > from {
            upload.stage = Stage::Entries { from: next, to, deadline: cx.now + ROOM_TIMEOUT };
        } else {
            self.postpone_room();
        }
    }

    fn check_recipient(&mut self, cx: &mut Context<impl Crypto>, outcome: Result<Value, Failure>) {
        let Role::Sender { device } = &self.state.role else { return };
        let is_listed =
            |reply: &Value| reply["users"][0].list("devices").iter().any(|it| it["device"] == **device);
        match outcome {
            Ok(_) if revoked_devices(cx).contains(device) => self.delete(cx),
            Ok(reply) if is_listed(&reply) => {}
            Ok(_) => self.end_pass(cx, Some(Cause::DeviceUnknown.into())),
            Err(error) => self.end_pass(cx, Some(error)),
        }
    }

    pub(super) fn publish(&self, cx: &mut Context<impl Crypto>, piece: &Piece) {
        let body = piece.encrypt(&mut cx.crypto, &self.state.secret);
        self.write(cx, "publish", json!({"body": body}));
    }

    pub(super) fn on_published(&mut self, seq: u64) {
        let piece = self.pass.upload.as_mut().and_then(|it| it.pieces.pop()).unwrap_or_default();
        match Indexed::new(seq, &piece, true) {
            Some(indexed) => self.index.insert(Indexed::name(seq), indexed),
            None => self.state.is_complete = true,
        }

        if seq == self.state.cursor + 1 {
            self.state.cursor = seq;
        }
    }
}

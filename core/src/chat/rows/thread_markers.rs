//! The row with a member's markers in the threads of one room.
//!
//! Invariant: it has a bounded size. The lowest marker makes space, and becomes that of all threads without their own.

use alloc::vec::Vec;

use super::Tag;
use crate::chat::Chat;
use crate::chat::ids::RoomId;
use crate::chat::tables::HAS_THREADS;
use crate::store::rows::{Bytes, Source, pack, unpack};

const VALUE_BYTES: usize = 220;

#[derive(Clone, Copy)]
struct ThreadMarker {
    thread: u64,
    seq: u64,
}

#[derive(Default)]
pub(crate) struct ThreadMarkers {
    /// The marker of the threads that are not listed. No listed marker is lower.
    floor: u64,
    /// By ascending `seq`.
    listed: Vec<ThreadMarker>,
}

impl ThreadMarkers {
    pub(crate) fn of(&self, thread: u64) -> u64 {
        self.listed.iter().find(|it| it.thread == thread).map_or(self.floor, |it| it.seq)
    }

    /// Returns whether the marker has moved. No reply precedes its parent, so a marker there does not move.
    pub(crate) fn raise(&mut self, thread: u64, seq: u64) -> bool {
        if seq <= self.of(thread).max(thread) {
            return false;
        }

        self.listed.retain(|it| it.thread != thread);
        let at = self.listed.partition_point(|it| it.seq <= seq);
        self.listed.insert(at, ThreadMarker { thread, seq });
        while self.encoded().len() > VALUE_BYTES {
            self.floor = self.listed.remove(0).seq;
        }
        true
    }

    /// The markers in the form of an export's item.
    pub(crate) fn exported(&self) -> Vec<u8> {
        let others = (self.floor > 0).then_some(ThreadMarker { thread: 0, seq: self.floor });
        let mut bytes = Vec::new();
        for marker in others.iter().chain(&self.listed) {
            bytes.extend_from_slice(&marker.thread.to_le_bytes());
            bytes.extend_from_slice(&marker.seq.to_le_bytes());
        }
        bytes
    }

    /// The floor, and for each marker its distances from the previous marker and from its parent.
    fn encoded(&self) -> Bytes {
        let mut value = pack(&[self.floor]);
        let mut previous = self.floor;
        for marker in &self.listed {
            value.extend_from_slice_copy(&pack(&[marker.seq - previous, marker.seq - marker.thread]));
            previous = marker.seq;
        }
        value
    }

    fn decode(mut value: &[u8]) -> Self {
        let [floor] = unpack(&mut value);
        let mut listed = Vec::new();
        let mut seq = floor;
        while !value.is_empty() {
            let [step, distance] = unpack(&mut value);
            seq = seq.saturating_add(step);
            listed.push(ThreadMarker { thread: seq.saturating_sub(distance), seq });
        }
        Self { floor, listed }
    }
}

impl Chat {
    pub(in crate::chat) fn thread_markers(
        &self,
        source: &mut Source<'_>,
        id: RoomId,
        user: &str,
    ) -> ThreadMarkers {
        ThreadMarkers::decode(&self.row_or_empty(source, &self.user_key(Tag::ThreadMarkers, id, user)))
    }

    pub(in crate::chat) fn put_thread_markers(&mut self, id: RoomId, user: &str, markers: &ThreadMarkers) {
        let key = self.user_key(Tag::ThreadMarkers, id, user);
        let life = self.life_in(id);
        self.forest.rows.put(&key, life, &markers.encoded());
        self.flag_room(id, HAS_THREADS);
    }

    pub(super) fn remove_thread_markers(&mut self, id: RoomId, user: &str) {
        if self.rules().attention && self.may_have(id, HAS_THREADS) {
            let key = self.user_key(Tag::ThreadMarkers, id, user);
            self.forest.rows.remove(&key);
        }
    }
}

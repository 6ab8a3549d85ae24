//! The replies to a message, which are numbered in rows or in a lane of the legacy table.
//!
//! Invariant: a thread stays where its first reply put it.

use alloc::vec::Vec;

use super::messages::Summary;
use super::packed::{Packed as _, packed};
use super::{THREADS, Tag, key_of};
use crate::chat::ids::{MessageId, Position};
use crate::chat::tables::{Demand, HAS_THREADS};
use crate::chat::{Chat, Turn};
use crate::errors::ErrorCode;
use crate::store::rows::{Bytes, Life, Source, pack};
use crate::wire::attention::user_hash;

packed! {
    /// Before release 4 it has only the position.
    pub(crate) struct ReplyRow {
        position: Position,
        /// The hash of the reply's author.
        author: u64,
        time: u64,
    }
}

fn reply_key(parent: MessageId, number: u64) -> Bytes {
    key_of(Tag::Reply as u8, parent, &number.to_be_bytes())
}

impl Chat {
    fn has_lane(&self, parent: MessageId) -> bool {
        self.legacy.threads.find(&self.forest, parent.room, parent.position.0).is_some()
    }

    /// Checks that a message can get a reply. Only the legacy table limits the number of threads.
    pub(in crate::chat) fn check_thread_space(&self, turn: Turn, parent: MessageId) -> Result<(), ErrorCode> {
        if self.has_rows() || self.has_lane(parent) {
            return Ok(());
        }
        let demand =
            Demand { context: turn.context, tenant: self.room_row(parent.room).tenant, user: "", rows: 1 };
        self.legacy.threads.check_space(&self.forest, &self.quotas, demand)
    }

    /// Adds the reply at a position to its parent's thread, and returns its number there.
    pub(in crate::chat) fn add_reply(
        &mut self,
        parent: MessageId,
        position: Position,
        author: &str,
        time: u64,
    ) -> u64 {
        if self.has_rows() && !self.has_lane(parent) {
            return self.add_reply_row(parent, ReplyRow { position, author: user_hash(author), time });
        }

        let thread =
            self.legacy.threads.reply(&mut self.forest, parent.room, parent.position.0, position.0, time);
        if thread.count.get() == 1 {
            thread.count_usage(&self.forest, &mut self.quotas, 1);
        }

        thread.count.get()
    }

    fn add_reply_row(&mut self, parent: MessageId, reply: ReplyRow) -> u64 {
        let position = reply.position;
        let summary = self.summary(&mut Source::fetched(), parent);
        let number = summary.replies + 1;
        self.put_summary(parent, Summary { replies: number, last_reply: position, ..summary });

        // Threads are counted by their first replies.
        let class = if number == 1 { THREADS } else { 0 };
        let life = Life { class, ..self.life_of(parent.room.at(position)) };
        let value = if self.rules().attention { reply.pack() } else { pack(&[position.0]) };
        self.forest.rows.put(&reply_key(parent, number), life, &value);
        self.flag_room(parent.room, HAS_THREADS);
        number
    }

    /// Takes an erased reply out of its parent's count. The reply keeps its number.
    pub(in crate::chat) fn uncount_reply(&mut self, parent: MessageId) {
        if self.rules().content {
            self.change_summary(parent, &mut |summary| summary.erased_replies += 1);
            self.flag_room(parent.room, HAS_THREADS);
        }
    }

    /// The replies of a thread without a lane, from a number on.
    pub(in crate::chat) fn replies_from(
        &self,
        source: &mut Source<'_>,
        parent: MessageId,
        number: u64,
    ) -> Vec<ReplyRow> {
        let prefix = key_of(Tag::Reply as u8, parent, &[]);
        let mut replies = Vec::new();
        source.scan(&self.forest, &prefix, &number.to_be_bytes(), &mut |_, value| {
            replies.push(ReplyRow::unpack(value));
            true
        });
        replies
    }

    /// The position of a reply by its number in a thread without a lane, or none if retention has removed the reply.
    pub(in crate::chat) fn reply_position(
        &self,
        source: &mut Source<'_>,
        parent: MessageId,
        number: u64,
    ) -> Position {
        ReplyRow::unpack(&self.row_or_empty(source, &reply_key(parent, number))).position
    }
}

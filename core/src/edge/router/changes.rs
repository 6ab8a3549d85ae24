//! The steps of a `changes` command, between its client and the shards.

use super::Edge;
use crate::edge::api::{After, ChangeRange, Refusal, Reply, ReplyTo, Served};
use crate::edge::auth::User;
use crate::edge::changes::{Next, Poll, PollId};
use crate::edge::upstream::{Answer, Purpose};
use crate::errors::ErrorCode;
use crate::types::ShardId;

impl Edge {
    pub(super) fn begin_poll(&mut self, to: ReplyTo, user: &User, range: &ChangeRange<'_>) -> Served {
        if let After::Cursor(cursor) = &range.after {
            let forks = self.shards.forks_since(&self.env, user.tenant, cursor.cluster)?;
            let forks = forks
                .ok_or(Refusal::void_cursor("is a cursor of another cluster, or from before a restore"))?;

            // A cursor from before a split stands for the new shard too, which may have lost what it inherited.
            let find = |shard| cursor.parts.iter().find(|part| part.shard == shard);
            let part_of = |shard| self.env.routing.splits().inherited(user.tenant, shard, find);
            if forks.iter().any(|(shard, fork)| part_of(*shard).is_some_and(|part| *fork < part.op)) {
                return Err(Refusal::void_cursor("includes changes that a recovery or a promotion has lost"));
            }
        }
        let poll = Poll::new(&self.env, self.polls.next_id(user.tenant)?, to, range)?;
        let mut client = self.connections.get_mut(&to.connection).ok_or(ErrorCode::NotConnected)?;
        client.check_read(&self.env.config.limits)?;
        client.begin_read();
        self.polls.keep(poll);
        Ok(())
    }

    pub(super) fn advance_due_polls(&mut self) {
        for id in self.polls.overdue(self.env.now.mono) {
            self.shards.forget_reads(&|_, purpose| purpose == Purpose::Changes(id));
            self.polls.take(id).into_iter().for_each(|poll| self.advance_poll(poll));
        }
    }

    pub(super) fn on_changes(&mut self, id: PollId, shard: ShardId, answer: Option<Answer<'_>>) {
        let mut poll = self.polls.take(id).expect("a read ends with its poll");
        let mut client =
            self.connections.get_mut(&poll.to.connection).expect("a closed connection has no poll");
        answer.iter().for_each(|answer| client.floors.raise(shard, answer.commit));
        let user = client.user().expect("it has passed the gate");
        poll.on_answer(&self.env, &mut self.shards.get_mut(shard).upstream, user, answer);
        self.advance_poll(poll);
    }

    fn advance_poll(&mut self, mut poll: Poll) {
        loop {
            match poll.next(&self.env, !self.connections.is_draining()) {
                Next::Ask(shard) => {
                    let upstream = &mut self.shards.open(&self.env, &self.rooms, shard).upstream;
                    poll.ask(&mut self.env, upstream);
                }
                Next::Wait => return self.polls.keep(poll),
                Next::Reply => {
                    let served = self.end_poll(&poll);
                    return self.conclude(poll.to.connection, poll.to.id, served);
                }
            }
        }
    }

    /// The token may have been replaced meanwhile. Over HTTP it may also have ended.
    fn end_poll(&mut self, poll: &Poll) -> Served {
        self.connections.get_mut(&poll.to.connection).ok_or(ErrorCode::NotConnected)?.end_read();
        let user = self.connections.user(poll.to.connection)?;
        self.auth.check_in_force(&self.env, &user)?;
        self.reply(poll.to, &Reply::Changes(&poll.page(&self.env, &user)?))
    }
}

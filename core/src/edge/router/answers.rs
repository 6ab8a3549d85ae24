//! A shard's reads: which component gets a free slot, and which gets each answer.

use super::Edge;
use crate::edge::api::{Conditions, Refusal};
use crate::edge::methods::{Call, listed_rooms, or_no_reports};
use crate::edge::shards::Shard;
use crate::edge::upstream::{Answer, Held, Purpose, Read, Step};
use crate::errors::ErrorCode;
use crate::types::ShardId;
use crate::wire::frame::Frame;
use crate::wire::rooms::ShardEvent;

impl Edge {
    /// Gives free read slots in turn to the rosters, inboxes and connections that are waiting for one.
    pub(super) fn resume_reads(&mut self, shard: ShardId) {
        let upstream = &mut self.shards.get_mut(shard).upstream;
        upstream.start_barrier(&mut self.env, &self.connections);
        upstream.ask_for_revocations(&mut self.env, self.auth.takes_signed_tokens());
        let mut has_asked = true;
        while has_asked && self.shards.get_mut(shard).upstream.reads.has_window() {
            has_asked = self.fanout(shard).load_next_roster();
            let Shard { upstream, inboxes, .. } = self.shards.get_mut(shard);
            has_asked |= inboxes.load_next(&mut self.env, upstream);
            if let Some(connection) = upstream.reads.next_waiting() {
                has_asked = self.fanout(shard).read_pages(connection);
            }
        }
    }

    pub(super) fn on_answer(&mut self, shard: ShardId, frame: &Frame) {
        let Some((at, answer)) = self.shards.get_mut(shard).upstream.find_read(&mut self.env, frame) else {
            return;
        };
        let awaits_split = self.awaits_split(shard, at, &answer);
        let Shard { upstream, inboxes, .. } = self.shards.get_mut(shard);
        if let Err(error) = awaits_split {
            let read = upstream.reads.remove(at);
            return self.end_read(shard, read, Err(error));
        }
        let Read { connection, purpose, .. } = *upstream.reads.get(at);
        let is_for_client = connection.is_some() || matches!(purpose, Purpose::Changes(_));
        let is_short = is_for_client && self.env.is_short_for(frame.body().len());
        if let Some(connection) = connection.filter(|it| is_short && self.connections[it].has_fair_share()) {
            // Buffers are scarce, and this client already has its share.
            let read = upstream.reads.remove(at);
            return match purpose {
                Purpose::Subscription { room } => self.fanout(shard).drop_page(connection, room),
                _ => self.end_read(shard, read, Err(ErrorCode::Overloaded)),
            };
        }
        let query = upstream.reads.get(at).query.clone();
        let (floor, is_early) = match purpose {
            Purpose::Memberships => inboxes.answer_floor(&mut upstream.interest, &query, answer.clone()),
            _ => self.fanout(shard).answer_floor(purpose, &query),
        };
        let epoch = self.fanout(shard).expected_epoch(connection, purpose);
        let reads = &mut self.shards.get_mut(shard).upstream.reads;
        if let Some(read) = reads.settle(
            &self.env,
            at,
            &answer,
            (floor, is_early || is_short || awaits_split == Ok(true)),
            epoch,
        ) {
            self.note_listing(shard, &read, &answer);
            self.end_read(shard, read, Ok(answer));
        }
    }

    /// If the answer is a page of `rooms`, passes its rooms to the user's inbox.
    fn note_listing(&mut self, shard: ShardId, read: &Read, answer: &Answer<'_>) {
        let user = match (read.purpose, read.held.as_deref()) {
            (Purpose::Rooms { gather }, _) => self.gathers.user(gather),
            (_, Some(Held { user, step: Step::Inbox, .. })) => Some(user),
            _ => None,
        };
        if let Some(user) = user {
            let rooms = listed_rooms(shard, answer.clone());
            self.shards.get_mut(shard).inboxes.on_listing(user, rooms, answer.commit);
        }
    }

    /// Passes a read's answer, or the reason why it has none, to what waits for it.
    pub(super) fn end_read(&mut self, shard: ShardId, read: Read, answer: Result<Answer<'_>, ErrorCode>) {
        let Some(connection) = read.connection else { return self.end_own_read(shard, &read, answer.ok()) };
        let Some(mut client) = self.connections.get_mut(&connection) else { return };
        answer.iter().for_each(|answer| client.floors.raise(shard, answer.commit));
        if let (Ok(answer), Purpose::Subscription { .. } | Purpose::History { .. }) = (&answer, read.purpose)
        {
            client.cursors.pages.remember(
                &read.query,
                &answer.head,
                answer.items.clone(),
                self.env.counted_rooms_max,
            );
        }

        let to = match read.purpose {
            Purpose::Subscription { room } => {
                return self.fanout(shard).on_page(connection, room, answer.ok());
            }
            Purpose::History { to, .. } | Purpose::Command(to) => to,
            _ => unreachable!("the edge's own reads have no connection"),
        };
        client.end_read();
        let served = answer.map_err(Refusal::from).and_then(|answer| match (read.held, read.purpose) {
            (Some(held), _) => match *held {
                Held { user, room, step: Step::Signal(body), .. } => {
                    self.resume_signal(shard, to, (&user, &room, &body), answer)
                }
                Held {
                    step:
                        Step::DirectUsers { .. }
                        | Step::Report { .. }
                        | Step::Export { .. }
                        | Step::ExportCheck { .. },
                    ..
                } => self.resume_elsewhere(shard, to, &held, answer),
                Held { user, room, step: Step::Forward { original, to_room }, .. } => {
                    let size = self.call(shard, to, &user, &room).size_of_original(&original, &answer)?;
                    self.forward(to, &user, &to_room, &original, size)
                }
                Held { user, room, conditions, step } => {
                    Call { conditions, ..self.call(shard, to, &user, &room) }.resume(step, answer)
                }
            },
            (_, Purpose::History { thread, is_current, is_merged, options, epoch, .. }) => {
                let (user, conditions) =
                    (self.connections.user(connection)?, Conditions { epoch, ..Conditions::default() });
                Call { conditions, ..self.call(shard, to, &user, "") }.send_history(
                    thread,
                    [is_current, is_merged],
                    options,
                    or_no_reports(&read.query, answer),
                )
            }
            _ => self.fanout(shard).list_presence(to, &read.query, answer),
        });
        self.conclude(connection, to.id, served);
    }

    fn end_own_read(&mut self, shard: ShardId, read: &Read, answer: Option<Answer<'_>>) {
        let Shard { upstream, inboxes, .. } = self.shards.get_mut(shard);
        match (read.purpose, answer) {
            (Purpose::Barrier, Some(answer)) => upstream.pass_barrier(&mut self.env, answer.commit),
            (Purpose::Barrier, None) => upstream.reads.repeat_barrier(),
            (Purpose::Revocations { from }, Some(answer)) => self.on_revocations(shard, from, answer),
            (Purpose::Revocations { from }, None) => upstream.support.retry(from, self.env.now.mono),
            (Purpose::Parent { connection, number }, answer) => {
                upstream.parked.on_answer(connection, number, answer);
            }
            (Purpose::Memberships, answer) => inboxes.on_page(upstream, &read.query, answer),
            (Purpose::Roster { room }, answer) => self.fanout(shard).on_roster_page(room, answer),
            (Purpose::Totals { room, round, index }, answer) => {
                self.fanout(shard).on_totals(room, round, index, answer);
            }
            (Purpose::Webhook(hook, it), answer) => {
                self.sender(shard).on_answer(hook, it, &read.query, answer);
            }
            (Purpose::Authors(sender, number), answer) => self.on_authors(sender, number, answer),
            (Purpose::Changes(id), answer) => self.on_changes(id, shard, answer),
            (Purpose::Comparison(number), answer) => self.comparer().on_answer(number, answer),
            (Purpose::Deletions, answer) => self.deleter().on_list(shard, answer),
            (Purpose::Deletion(number), answer) => self.deleter().on_page(shard, number, answer),
            (Purpose::Usage(number), answer) => self.on_usage(number, answer),
            (Purpose::Sweep(number), answer) => self.sweeper().on_page(number, answer),
            (Purpose::Rooms { gather }, answer) => {
                if self.gathers.on_page(&mut self.connections, (gather, shard), answer) {
                    self.end_gather(gather);
                }
            }
            _ => unreachable!("a client's read has its connection"),
        }
    }

    pub(super) fn end_gather(&mut self, gather: u64) {
        let (to, served) = self.gathers.end(&mut self.env, &mut self.connections, gather);
        self.conclude(to.connection, to.id, served);
    }

    fn on_revocations(&mut self, shard: ShardId, from: u32, Answer { head, commit, mut items }: Answer<'_>) {
        while let (None, Ok(event @ ShardEvent::Revoked { .. })) =
            (head.error, ShardEvent::decode(&mut items))
        {
            self.on_shard_event(shard, event, commit);
        }
        if head.older {
            self.deleter().list_soon(shard);
        }
        let Shard { upstream, inboxes, .. } = self.shards.get_mut(shard);
        let had_attention = upstream.support.rules().attention;
        if upstream.support.on_page(from, &head, commit, self.env.now.mono) {
            if upstream.support.has_members() {
                inboxes.reload();
            }
            self.shards.update_filter(&self.env, &self.rooms, shard);
        }
        if !had_attention {
            self.fanout(shard).report_background();
        }
    }
}

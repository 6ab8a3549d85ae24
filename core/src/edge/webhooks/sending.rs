//! The sender's work: it reads what its backlog lacks, offers deliveries, and backs off after failures.

use alloc::format;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use rand_chacha::rand_core::Rng as _;

use super::authors::Authors;
use super::room::{Offline, Task};
use super::stream::PAUSE;
use super::throttle::{PAUSE_MAX, Throttle};
use super::{Delivery, Hook, Sender};
use crate::edge::codec::documents;
use crate::edge::upstream::{Answer, Purpose, Question, WebhookRead};
use crate::errors::ErrorCode;
use crate::shard::lineage::Lineage;
use crate::shard::splits::Splits;
use crate::types::{ClusterId, ShardId};
use crate::wire::chat::{KIND_MESSAGE, Query};
use crate::wire::page::{PageQuery, Span};
use crate::wire::people::{Notice, PeopleQuery, Recipient};
use crate::wire::rooms::{Asker, KIND_EDIT, MemberItem, RoomQuery};
use crate::wire::webhooks::{Event, KIND_DELETION};

/// The most offline members that an event names.
const OFFLINE_MAX: u32 = 1_000;
/// The time between two reads of a room's offline members, for each of its members.
const PAUSE_PER_MEMBER: Duration = Duration::from_micros(10);
/// A room's pause after a failure doubles between these. A random part of up to half is taken off.
const BACKOFF: (Duration, Duration) = (Duration::from_millis(250), Duration::from_secs(30));

impl Sender<'_> {
    /// Drops the backlog, if there is one. Attempts in flight can still cause a pause.
    pub(super) fn stop_sending(&mut self, hook: u32) {
        if self.webhooks.hooks.get_mut(&hook).and_then(|hook| hook.backlog.take()).is_some() {
            let reads =
                [WebhookRead::ChangedRooms, WebhookRead::Deletions, WebhookRead::Page, WebhookRead::Offline];
            self.upstream.reads.forget(|_, it| reads.iter().any(|&read| it == Purpose::Webhook(hook, read)));
            self.webhooks
                .in_flight
                .values_mut()
                .filter(|(of, ..)| *of == hook)
                .for_each(|(.., event)| *event = None);
        }
    }

    /// Starts the steps of as many rooms as may be active.
    pub(super) fn work_backlog(&mut self, hook: u32) {
        let (now, has_people) = (self.env.now.mono, self.upstream.support.rules().people);
        let notified: &[u8] = match (has_people, self.upstream.support.has_members()) {
            (true, _) => &[KIND_MESSAGE, KIND_EDIT],
            (false, true) => &[KIND_MESSAGE],
            (false, false) => &[],
        };
        while let Some(Hook { config, place, backlog: Some(backlog), .. }) =
            self.webhooks.hooks.get_mut(&hook)
        {
            backlog.paused_until.take_if(|until| *until <= now);
            backlog.end_sleeps(now);
            let (tenant, throttle) = (config.tenant, &self.all.throttles[*place]);
            backlog.throttled_until =
                [throttle.all.until, throttle.retries.until].into_iter().find(|it| now < *it);
            if backlog.paused_until.is_some() || now < throttle.all.until {
                return;
            }
            let Some((name, step)) = backlog.next(now, notified, throttle.retries.until <= now) else {
                return;
            };
            let room = &*name;
            let notices;
            let (read, question, floor) = match step {
                Task::Deliver(event) => {
                    self.offer(hook, name, event);
                    continue;
                }
                Task::ReadPage { since, floor, limit } => {
                    let span = Span::Since { since, until: None };
                    let query = Query::Page(PageQuery { tenant, room, thread: 0, span, limit });
                    (WebhookRead::Page, Question::Chat(query), floor)
                }
                Task::ReadOffline => {
                    let state = backlog.room(room);
                    let floor = state.queue.back().map_or(0, |entry| entry.place.0).max(state.removed_at);
                    let question = if has_people {
                        notices = state.notices();
                        Question::People(PeopleQuery::Recipients {
                            tenant,
                            room,
                            limit: OFFLINE_MAX,
                            notices: &notices,
                        })
                    } else {
                        Question::Rooms(RoomQuery::Offline { tenant, room, limit: OFFLINE_MAX })
                    };
                    (WebhookRead::Offline, question, floor)
                }
            };
            if !self.read(hook, read, question, floor) {
                let backlog = self.webhooks.backlog(hook);
                let backlog = backlog.expect("a failed read changes nothing");
                backlog.retry_at(name, now);
                backlog.paused_until = Some(now.after(PAUSE));
            }
        }
    }

    /// Handles a room's page, or its offline members.
    pub(super) fn on_room_answer<'a>(&mut self, hook: u32, query: &[u8], answer: Option<Answer<'a>>) {
        let (now, query) = (self.env.now.mono, Asker::split(query).1);
        let Some(Hook { config, backlog: Some(backlog), .. }) = self.webhooks.hooks.get_mut(&hook) else {
            return;
        };
        let (name, notices) =
            match (Query::decode(query), RoomQuery::decode(query), PeopleQuery::decode(query)) {
                (Ok(Query::Page(PageQuery { room, .. })), ..) => (room, None),
                (_, Ok(RoomQuery::Offline { room, .. }), _) => (room, Some(Vec::new())),
                (.., Ok(PeopleQuery::Recipients { room, notices, .. })) => (room, Some(Notice::all(notices))),
                _ => unreachable!("this edge encoded it"),
            };
        if let Some(page) = answer.as_ref().filter(|_| notices.is_none()) {
            backlog.room(name).is_withheld = page.head.error == Some(ErrorCode::PeersAwaited);
        }

        // A deleted room has neither entries nor members. The entries of a moved one are sent from its new shard.
        let answer = answer.filter(|it| {
            matches!(
                (it.head.error, &notices),
                (None | Some(ErrorCode::RoomUnknown), _) | (Some(ErrorCode::WrongShard), None)
            )
        });
        let Some(mut answer) = answer else { return backlog.retry_at(name.into(), now.after(PAUSE)) };
        let Answer { head, commit, .. } = answer;
        if let Some(notices) = notices {
            let (room, items) = (backlog.room(name), &mut answer.items);
            let of_member =
                |it: MemberItem<'a>| (it.user, Recipient { read: it.read, blocked: 0, mentioned: 0 });
            let next = || {
                if notices.is_empty() {
                    MemberItem::decode(items).map(of_member).ok()
                } else {
                    Recipient::decode(items).ok()
                }
            };
            let included =
                room.queue.iter().take_while(|entry| notices.is_empty() && entry.place.0 <= commit).last();
            let answered = notices.len().saturating_sub(head.thread[1] as usize);
            let members: Vec<(Arc<str>, _)> =
                core::iter::from_fn(next).map(|(user, it)| (user.into(), it)).collect();
            let mut authors = Authors::of(&notices[..answered], now);
            self.webhooks.author_reads.want(hook, config.tenant, name, &mut authors);

            room.offline = Some(Offline {
                title: members.iter().filter(|(_, it)| it.is_room()).map(|(piece, _)| &**piece).collect(),
                members,
                authors,
                op: commit,
                times: notices[..answered].iter().map(|notice| notice.time).collect(),
                is_truncated: head.more,
                epoch: head.epoch,
                covers: included.map_or(0, |entry| entry.event.time + 1),
                read_at: now,
                next_read: now.after(PAUSE_PER_MEMBER * u32::try_from(head.thread[0]).unwrap_or(u32::MAX)),
            });
        } else {
            backlog.add_page(name, answer.entries(), (!head.more, (commit, now)), (config, self.upstream.id));
        }
        backlog.enqueue(name.into(), true);
    }

    /// Offers a room's first event.
    fn offer(&mut self, hook: u32, name: Arc<str>, event: Event) {
        let state = &mut self.webhooks;
        let Some(Hook { config, backlog: Some(backlog), .. }) = state.hooks.get_mut(&hook) else { return };
        let (data, (op, index)) = if event.kind == KIND_DELETION {
            // No entry has an index as large as a time.
            (documents::webhook_deletion(&config.tenant_name, &name, event.epoch), (event.epoch, event.time))
        } else {
            let room = backlog.room(&name);
            let entry = room.queue.front().expect("the step needs one");
            let list = room.offline.as_ref().filter(|list| list.epoch <= entry.place.0);
            let mut notification = list.map(|it| it.notification(entry)).unwrap_or_default();
            notification.offline =
                (event.kind == KIND_MESSAGE).then_some(notification.offline.unwrap_or_default());
            let data = documents::webhook(&config.tenant_name, &name, &entry.json, &notification);
            (data, (entry.place.0, entry.place.1.into()))
        };
        self.all.tickets += 1;
        let (shard, fork) = log_of(self.env.lineage(), self.env.routing.splits(), self.upstream.id, op);
        let cluster = fork.unwrap_or(self.env.config.cluster).0;
        self.all.offered.push_back(Delivery {
            ticket: self.all.tickets,
            tenant: config.tenant,
            webhook: config.name.clone(),
            id: format!("evt_{cluster:032x}_{}_{op}_{index}", shard.0),
            room: name.clone(),
            seq: event.seq,
            event: event.name(),
            time: event.time,
            data,
        });
        state.in_flight.insert(self.all.tickets, (hook, name, Some(event)));
    }

    pub(super) fn end_deliveries(&mut self) {
        let now = self.env.now.mono;
        for (ticket, outcome) in core::mem::take(&mut self.webhooks.ended) {
            let Some((hook, name, event)) = self.webhooks.in_flight.remove(&ticket) else { continue };
            let hook = self.webhooks.hooks.get_mut(&hook);
            let Some(Hook { place, backlog, accepted, failed, .. }) = hook else { continue };
            let mut sent = backlog.as_mut().zip(event);
            let throttle = self.all.throttles.get_mut(*place).filter(|_| ticket > self.all.outdated);
            let Err(refused) = outcome else {
                *accepted += 1;
                throttle.into_iter().for_each(Throttle::accepted);
                if let Some((backlog, event)) = sent {
                    backlog.accepted(name, event);
                }
                continue;
            };
            *failed += 1;
            let attempts =
                sent.as_mut().and_then(|(backlog, event)| backlog.failed(&name, *event, refused.status));
            throttle.into_iter().for_each(|throttle| throttle.failed(refused, attempts != Some(1), now));
            let Some((backlog, _)) = sent else { continue };
            let pause = attempts.filter(|_| !backlog.room(&name).is_woken).map(|attempts| {
                let longest = BACKOFF.0.saturating_mul(1 << (attempts - 1).min(16)).min(BACKOFF.1);
                let pause = longest - longest * (self.env.random.next_u32() % 512) / 1024;
                pause.max(refused.retry_after.unwrap_or_default().min(PAUSE_MAX))
            });
            backlog.retry_at(name, now.after(pause.unwrap_or_default()));
        }
    }
}

/// The shard that first executed an op of `shard`, and the id of the fork that the op belongs to. That id tells it from a
/// lost op with the same number. Neither a later split nor a later fork that keeps the op changes them.
fn log_of(lineage: &Lineage, splits: &Splits, mut shard: ShardId, op: u64) -> (ShardId, Option<ClusterId>) {
    let last_fork = |shard: ShardId, count: usize| {
        let forks = lineage.forks().iter().filter(|fork| fork.shard == shard).take(count);
        forks.filter(|fork| fork.op < op).last().map(|fork| fork.id)
    };

    // Either side of a split can fork at an op from before the split, and then uses the shared ops again.
    let mut fork = last_fork(shard, usize::MAX);
    for split in splits.ancestry(shard) {
        if fork.is_some() || op > split.op {
            break;
        }
        shard = split.from;
        fork = last_fork(shard, split.forks as usize);
    }
    (shard, fork)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shard::lineage::Fork;
    use crate::shard::splits::Split;

    const SOURCE: ShardId = ShardId(1);
    const TARGET: ShardId = ShardId(2);
    const FORK: ClusterId = ClusterId(7);

    /// The log of the target's op 5, after a split at op 10 and a fork of `forked` at op 3.
    fn log_after(forked: ShardId, forks_before_split: u32) -> (ShardId, Option<ClusterId>) {
        let split = Split { from: SOURCE, to: TARGET, op: 10, forks: forks_before_split, ..Split::default() };
        let splits = Splits { all: alloc::vec![split], ..Splits::default() };
        log_of(&Lineage::from_iter([Fork::new(forked, 3, FORK)]), &splits, TARGET, 5)
    }

    #[test]
    fn a_shard_that_forks_before_its_split_gives_new_ids() {
        assert_eq!(log_after(TARGET, 0), (TARGET, Some(FORK)));
    }

    #[test]
    fn a_moved_event_has_only_the_forks_from_before_its_split() {
        assert_eq!(log_after(SOURCE, 1), (SOURCE, Some(FORK)));
        assert_eq!(log_after(SOURCE, 0), (SOURCE, None));
    }
}

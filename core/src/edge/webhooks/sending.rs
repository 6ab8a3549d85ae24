//! The sender's work: it reads what its backlog lacks, offers deliveries, and backs off after failures.

use alloc::format;
use alloc::sync::Arc;
use core::time::Duration;

use rand_chacha::rand_core::Rng as _;

use super::backlog::{CONCURRENCY, Offline, Task};
use super::{Delivery, DeliveryOutcome, Hook, Sender, WEBHOOK_EVENTS};
use crate::edge::codec::documents;
use crate::edge::upstream::{Answer, Purpose, Question, WebhookRead};
use crate::errors::ErrorCode;
use crate::shard::lineage::Lineage;
use crate::types::{ClusterId, ShardId};
use crate::wire::chat::{KIND_MESSAGE, Query};
use crate::wire::page::{PageQuery, Span};
use crate::wire::rooms::{Asker, MemberItem, RoomQuery};

const PAGE: u32 = 100;
/// The most offline members that an event names.
const OFFLINE_MAX: u32 = 1_000;
/// The time between two reads of a room's offline members, for each of its members.
const PAUSE_PER_MEMBER: Duration = Duration::from_micros(10);
/// A room's pause after a failure doubles between these. A random part of up to half is taken off.
const BACKOFF: (Duration, Duration) = (Duration::from_millis(250), Duration::from_secs(30));
const RETRY_AFTER_MAX: Duration = Duration::from_secs(3_600);
/// The pause after a read has failed, and that of the whole webhook while all its attempts fail.
const PAUSE: Duration = Duration::from_millis(100);

impl Sender<'_> {
    /// Drops the backlog, if there is one. Attempts in flight end without effect.
    pub(super) fn stop_sending(&mut self, hook: u32) {
        if self.webhooks.hooks.get_mut(&hook).and_then(|hook| hook.backlog.take()).is_some() {
            let reads = [WebhookRead::ChangedRooms, WebhookRead::Page, WebhookRead::Offline];
            self.upstream.reads.forget(|_, it| reads.iter().any(|&read| it == Purpose::Webhook(hook, read)));
            self.webhooks.in_flight.retain(|_, (of, _)| *of != hook);
        }
    }

    /// Makes the senders search for the entries that the feed has skipped.
    pub(crate) fn rescan(&mut self) {
        let backlogs = self.webhooks.hooks.values_mut().filter_map(|hook| hook.backlog.as_mut());
        backlogs.for_each(|backlog| backlog.skipped(self.upstream.feed.cursor()));
        self.upstream
            .reads
            .forget(|_, purpose| matches!(purpose, Purpose::Webhook(_, WebhookRead::ChangedRooms)));
    }

    /// Starts the next read of the scan, and the steps of as many rooms as may be active.
    pub(super) fn work_backlog(&mut self, hook: u32) {
        let (now, has_members) = (self.env.now.mono, self.upstream.support.has_members());
        while let Some(Hook { config, backlog: Some(backlog), .. }) = self.webhooks.hooks.get_mut(&hook) {
            backlog.paused_until.take_if(|until| *until <= now);
            if backlog.paused_until.is_some() {
                return;
            }
            let tenant = config.tenant;
            if let Some(scan) = backlog.scan.as_mut().filter(|scan| !scan.is_reading) {
                scan.is_reading = true;
                let (query, floor) =
                    (RoomQuery::Changed { tenant, since: scan.since, from: scan.next_slot }, scan.floor);
                if !self.read(hook, WebhookRead::ChangedRooms, Question::Rooms(query), floor) {
                    self.on_changed_rooms(hook, None);
                }
                continue;
            }
            let Some((name, step)) = backlog.next(now, has_members) else { return };
            let room = &*name;
            let (read, question, floor) = match step {
                Task::Deliver => {
                    self.offer(hook, name);
                    continue;
                }
                Task::ReadPage { since, floor } => {
                    let span = Span::Since { since, until: None };
                    let query = Query::Page(PageQuery { tenant, room, thread: 0, span, limit: PAGE });
                    (WebhookRead::Page, Question::Chat(query), floor)
                }
                Task::ReadOffline => {
                    let state = backlog.room(room);
                    let floor = state.queue.back().map_or(0, |entry| entry.place.0);
                    let query = RoomQuery::Offline { tenant, room, limit: OFFLINE_MAX };
                    (WebhookRead::Offline, Question::Rooms(query), floor)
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

    pub(super) fn on_changed_rooms(&mut self, hook: u32, answer: Option<Answer<'_>>) {
        let Some(backlog) = self.webhooks.backlog(hook) else { return };
        let Some(scan) = &mut backlog.scan else { return };
        scan.is_reading = false;
        let Some(Answer { head, commit, mut items }) = answer.filter(|it| it.head.error.is_none()) else {
            backlog.paused_until = Some(self.env.now.mono.after(PAUSE));
            return;
        };
        scan.next_slot = head.thread[0] as u32;
        while let Ok(name) = items.short_str() {
            backlog.found(name, commit);
        }
        backlog.scan.take_if(|_| !head.more);
    }

    /// Handles a room's page, or its offline members.
    pub(super) fn on_room_answer(&mut self, hook: u32, query: &[u8], answer: Option<Answer<'_>>) {
        let (now, query) = (self.env.now.mono, Asker::split(query).1);
        let Some(Hook { config, backlog: Some(backlog), .. }) = self.webhooks.hooks.get_mut(&hook) else {
            return;
        };
        let (name, is_page) = match (Query::decode(query), RoomQuery::decode(query)) {
            (Ok(Query::Page(PageQuery { room, .. })), _) => (room, true),
            (_, Ok(RoomQuery::Offline { room, .. })) => (room, false),
            _ => unreachable!("this edge encoded it"),
        };
        // A deleted room has neither entries nor members.
        let answer = answer.filter(|it| matches!(it.head.error, None | Some(ErrorCode::RoomUnknown)));
        let Some(mut answer) = answer else { return backlog.retry_at(name.into(), now.after(PAUSE)) };
        let Answer { head, commit, .. } = answer;
        if is_page {
            let entries = answer.entries();
            backlog.add_page(name, entries, (!head.more, (commit, now)), (config, self.upstream.id));
        } else {
            let (room, members) =
                (backlog.room(name), core::iter::from_fn(|| MemberItem::decode(&mut answer.items).ok()));
            let included = room.queue.iter().take_while(|entry| entry.place.0 <= commit).last();
            room.offline = Some(Offline {
                members: members.map(|member| (member.user.into(), member.read)).collect(),
                is_truncated: head.more,
                epoch: head.epoch,
                covers: included.map_or(0, |entry| entry.time + 1),
                read_at: now,
                next_read: now.after(PAUSE_PER_MEMBER * u32::try_from(head.thread[0]).unwrap_or(u32::MAX)),
            });
        }
        backlog.resume(name.into());
    }

    /// Offers the first entry of a room's queue.
    fn offer(&mut self, hook: u32, name: Arc<str>) {
        let state = &mut self.webhooks;
        let Some(Hook { config, backlog: Some(backlog), .. }) = state.hooks.get_mut(&hook) else { return };
        let room = backlog.room(&name);
        let entry = room.queue.front().expect("the step needs one");
        let offline = (entry.kind == KIND_MESSAGE).then(|| {
            let list = room.offline.as_ref().filter(|list| list.epoch <= entry.place.0);
            let members = list.into_iter().flat_map(|list| &list.members);
            let unread = members.filter(|(user, read)| *read < entry.seq && *user != entry.author);
            let is_truncated = list.is_some_and(|it| it.is_truncated);
            (unread.map(|(user, _)| &**user).collect(), is_truncated)
        });
        let data = documents::webhook(&config.tenant_name, &name, &entry.json, offline);
        self.all.tickets += 1;
        let (shard, (op, index)) = (self.upstream.id.0, entry.place);
        let cluster =
            cluster_at(self.env.lineage(), self.upstream.id, op).unwrap_or(self.env.config.cluster).0;
        self.all.offered.push_back(Delivery {
            ticket: self.all.tickets,
            tenant: config.tenant,
            webhook: config.name.clone(),
            id: format!("evt_{cluster:032x}_{shard}_{op}_{index}"),
            event: WEBHOOK_EVENTS[usize::from(entry.kind) - 1],
            time: entry.time,
            data,
        });
        state.in_flight.insert(self.all.tickets, (hook, name));
    }

    pub(super) fn end_deliveries(&mut self) {
        let now = self.env.now.mono;
        for (ticket, outcome) in core::mem::take(&mut self.webhooks.ended) {
            let Some((hook, name)) = self.webhooks.in_flight.remove(&ticket) else { continue };
            let hook = self.webhooks.hooks.get_mut(&hook);
            let Some(Hook { backlog: Some(backlog), accepted, failed, .. }) = hook else { continue };
            let DeliveryOutcome::Failed { retry_after } = outcome else {
                *accepted += 1;
                backlog.accepted(name);
                continue;
            };
            let attempts = &mut backlog.room(&name).attempts;
            let longest = BACKOFF.0.saturating_mul(1 << (*attempts).min(16)).min(BACKOFF.1);
            (*attempts, *failed) = (attempts.saturating_add(1), *failed + 1);
            let pause = longest - longest * (self.env.random.next_u32() % 512) / 1024;
            backlog
                .retry_at(name, now.after(pause.max(retry_after.unwrap_or_default().min(RETRY_AFTER_MAX))));
            backlog.failures = backlog.failures.saturating_add(1);
            if backlog.failures as usize > CONCURRENCY {
                backlog.paused_until = Some(now.after(PAUSE));
            }
        }
    }
}

/// The id of the fork that an op belongs to, which tells it from a lost op with the same number. Later forks that keep the
/// op do not change it.
fn cluster_at(lineage: &Lineage, shard: ShardId, op: u64) -> Option<ClusterId> {
    lineage.forks().iter().rfind(|fork| fork.shard == shard && fork.op < op).map(|fork| fork.id)
}

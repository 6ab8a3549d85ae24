//! The users that a webhook's event may name in `offline` and `mentions`.
//!
//! They are taken from the members, presence, inboxes and blocks of each replica that answers the sender's read, at that moment.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::machine::Machine as _;
use tigerchat_core::pool::Full;
use tigerchat_core::types::{ClusterId, TenantId};
use tigerchat_core::wire::chat::{AnswerHead, Query};
use tigerchat_core::wire::codec::{Malformed, Put as _, Reader};
use tigerchat_core::wire::frame::FrameHeader;
use tigerchat_core::wire::page::{PageQuery, Span};
use tigerchat_core::wire::rooms::{Asker, MemberItem, Role, RoomInfo, RoomQuery};

use crate::observe::tally::Tally;
use crate::world::World;
use crate::world::network::Place;

/// The kinds of two queries in `docs/reference/people-format.md`.
const BLOCKS: u8 = 21;
pub(super) const RECIPIENTS: u8 = 25;

/// A sender and a room. During a split, an edge can send for both shards.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Subject {
    /// The edge's place and life.
    pub(super) edge: (Place, u64),
    pub(super) shard: u32,
    pub(super) tenant: TenantId,
    pub(super) room: String,
}

#[derive(Debug, Default)]
pub(super) struct OfflineReads {
    /// Each sender's latest read of each room's recipients.
    reads: BTreeMap<Subject, Read>,
    /// The mentions that were sent with each body, and the messages whose mentions an edit may have replaced.
    sent: BTreeMap<(TenantId, String), Vec<String>>,
    replaced: BTreeSet<(String, u64)>,
    /// The bodies that were sent with `mention_room`.
    to_room: BTreeSet<(TenantId, String)>,
}

#[derive(Debug)]
struct Read {
    /// The id of the question.
    id: u128,
    /// The cluster id that the sender saw, and an op up to which it knew the room's entries.
    cluster: ClusterId,
    known_op: u64,
    /// The sender has yet to learn of release 3, so it knows no mention, block or inbox setting.
    is_early: bool,
    /// The state behind each answer. It is unknown if the replica executed further ops in the same turn,
    /// or does not list blocks.
    states: Vec<Option<Audience>>,
}

/// A room's epoch, and the users that it lists.
#[derive(Debug)]
struct Audience(u64, Vec<Listener>);

#[derive(Debug)]
struct Listener {
    user: String,
    read: u64,
    is_absent: bool,
    is_quiet: bool,
    only_mentions: bool,
    /// The oldest entry that retention has left.
    first: u64,
    blocks: BTreeSet<String>,
    /// The shard has refused to list the blocks, as it does while a split has frozen some of the tenant's rooms.
    has_unknown_blocks: bool,
    mentions: Vec<u64>,
}

impl Audience {
    fn of(&self, epoch: u64) -> impl Iterator<Item = &Listener> {
        self.1.iter().filter(move |_| self.0 == epoch)
    }
}

impl Listener {
    fn is_notified_of(&self, author: &str) -> bool {
        self.user != author && !self.is_quiet && !self.blocks.contains(author)
    }
}

impl OfflineReads {
    pub(super) fn on_query(
        &mut self,
        edge: (Place, u64),
        cluster: ClusterId,
        header: &FrameHeader,
        query: &[u8],
    ) {
        let query = Asker::split(query).1;
        let Some((tenant, room)) = room_of(query) else {
            return;
        };
        let subject = Subject { edge, shard: header.shard.get(), tenant, room: room.to_owned() };
        let id = header.question_id();
        if self.reads.get(&subject).is_none_or(|read| read.id != id) {
            let is_early = !query.starts_with(&[RECIPIENTS]);
            let known_op = header.op.get().saturating_sub(1);
            self.reads.insert(subject, Read { id, cluster, known_op, is_early, states: Vec::new() });
        }
    }

    /// The op up to which the sender's latest read shows that it knows a room's erasures, or zero.
    pub(super) fn known_op(&self, subject: &Subject, cluster: ClusterId) -> u64 {
        let read = self.reads.get(subject).filter(|it| it.cluster == cluster);
        read.map_or(0, |it| it.known_op)
    }

    /// The right lists for a message, if they are known.
    pub(super) fn lists(
        &self,
        subject: &Subject,
        (epoch, seq): (u64, u64),
        author: &str,
    ) -> Option<Vec<BTreeSet<String>>> {
        let read = self.reads.get(subject)?;
        let is_wanted =
            |it: &Listener| it.is_notified_of(author) && (!it.only_mentions || it.mentions.contains(&seq));
        let is_named = |it: &Listener| if read.is_early { it.user != author } else { is_wanted(it) };

        // An inbox tells whom a message has mentioned only until it is edited or expires.
        let is_replaced = self.replaced.contains(&(subject.room.clone(), seq));
        let is_unknown = |it: &Listener| it.only_mentions && (is_replaced || seq < it.first);
        if read.states.iter().flatten().any(|audience| audience.of(epoch).any(is_unknown)) {
            return None;
        }

        let list = |audience: &Audience| {
            let unread = audience.of(epoch).filter(|it| it.is_absent && it.read < seq && is_named(it));
            unread.map(|it| it.user.clone()).collect()
        };
        read.states.iter().map(|state| state.as_ref().map(list)).collect()
    }

    /// The same for `mentions`, each as the users that it must and may have. It must have those whose inbox counts the message.
    pub(super) fn mentions(
        &self,
        subject: &Subject,
        (epoch, seq): (u64, u64),
        (author, body): (&str, Option<&Value>),
    ) -> Option<Vec<[BTreeSet<String>; 2]>> {
        let sent = body.and_then(|body| self.sent.get(&(subject.tenant, body.to_string())));
        let names_all = body.is_some_and(|body| !self.to_room.contains(&(subject.tenant, body.to_string())));
        let is_original = names_all && !self.replaced.contains(&(subject.room.clone(), seq));
        let bounds = |audience: &Audience| {
            let least = audience
                .of(epoch)
                .filter(|it| is_original && it.mentions.contains(&seq) && it.is_notified_of(author));
            let is_spared = |user: &str| {
                user == author || audience.of(epoch).any(|it| it.user == user && !it.is_notified_of(author))
            };
            let most = sent.into_iter().flatten().filter(|user| !is_spared(user));
            [least.map(|it| it.user.clone()).collect(), most.cloned().collect()]
        };
        self.reads
            .get(subject)
            .filter(|read| !read.is_early)?
            .states
            .iter()
            .map(|state| state.as_ref().map(bounds))
            .collect()
    }
}

impl World<'_> {
    pub(super) fn observe_offline_answer(&mut self, place: Place, header: &FrameHeader) {
        let mut offline = std::mem::take(&mut self.webhooks().offline);
        let of_shard = offline.reads.iter_mut().filter(|(subject, _)| subject.shard == header.shard.get());
        for (subject, read) in of_shard.filter(|(_, read)| read.id == header.question_id()) {
            let mut audience = self.audience_at(place, header.commit.get(), subject.tenant, &subject.room);
            if audience.take_if(|it| it.1.iter().any(|listener| listener.has_unknown_blocks)).is_some() {
                self.tally(Tally::Excused("blocks-unlisted-in-split"));
            }
            read.states.push(audience);
        }
        self.webhooks().offline = offline;
    }

    /// Notes the mentions in a command of the model, whose bodies are unique.
    pub(crate) fn note_mentions(&mut self, tenant: TenantId, command: &Value) {
        let members = command.get("edit").unwrap_or(&command["publish"]);
        if let Some(webhooks) = self.users.webhooks.as_mut().filter(|_| members["mention_room"] == true) {
            webhooks.offline.to_room.insert((tenant, members["body"].to_string()));
        }
        if let (Some(webhooks), Some(users)) = (&mut self.users.webhooks, members["mentions"].as_array()) {
            let text = |value: &Value| value.as_str().map(str::to_owned);
            webhooks
                .offline
                .sent
                .insert((tenant, members["body"].to_string()), users.iter().filter_map(text).collect());
            webhooks.offline.replaced.extend(text(&members["room"]).zip(members["seq"].as_u64()));
        }
    }

    /// The head and the items of a replica's answer.
    fn ask_as(
        &self,
        place: Place,
        user: &str,
        encode: &dyn Fn(&mut Vec<u8>) -> Result<(), Full>,
    ) -> Option<(AnswerHead, Vec<u8>)> {
        let (chat, mut query, mut answer) = (self.replica(place)?.machine(), Vec::new(), Vec::new());
        Asker { user, ..Asker::TRUSTED }
            .encode(&mut query)
            .and(encode(&mut query))
            .expect("a Vec is never full");
        chat.query(&query, &mut self.blocks_of(self.shard_at(place)), &mut answer).ok()?;
        let mut items = Reader::new(&answer);
        Some((AnswerHead::decode(&mut items).expect("an answer has a head"), items.rest().into()))
    }

    /// Whether a global room gives no page until its peers have been heard. The model judges whether it may.
    pub(super) fn is_withheld(&self, place: Place, tenant: TenantId, room: &str) -> bool {
        let page = Query::Page(PageQuery { tenant, room, thread: 0, span: Span::Newest, limit: 1 });
        let answer = self.ask_as(place, "", &|out| page.encode(out));
        answer.is_some_and(|(head, _)| head.error == Some(ErrorCode::PeersAwaited))
    }

    fn audience_at(&self, place: Place, op: u64, tenant: TenantId, room: &str) -> Option<Audience> {
        self.view_of(place).filter(|view| view.commit == op && !view.state_lost)?;
        let members = RoomQuery::Members { tenant, room, after: "", limit: 1_000 };
        let (head, items) = self.ask_as(place, "", &|out| members.encode(out))?;
        let mut items = Reader::new(&items);
        let chat = self.replica(place)?.machine();
        let listener = |MemberItem { user, role, read, .. }: MemberItem<'_>| {
            let (_, info) = self.ask_as(place, user, &|out| RoomQuery::Info { tenant, room }.encode(out))?;
            let (listing, blocks) =
                self.ask_as(place, user, &|out| encode_blocks_query(tenant, user, out))?;
            let Settings { is_quiet, only_mentions, mentions } = decode_personal(&info).unwrap_or_default();
            let mut blocks = Reader::new(&blocks);
            Some(Listener {
                user: user.into(),
                read,
                is_absent: role.is_member() && !chat.sees(tenant, room, user),
                is_quiet: is_quiet || role == Role::Banned,
                only_mentions,
                first: head.first,
                blocks: std::iter::from_fn(|| blocks.short_str().ok().map(str::to_owned)).collect(),
                has_unknown_blocks: listing.error == Some(ErrorCode::Behind),
                mentions: if role.is_member() { mentions } else { Vec::new() },
            })
        };
        let listeners = std::iter::from_fn(|| MemberItem::decode(&mut items).ok()).map(listener);
        Some(Audience(head.epoch, listeners.collect::<Option<_>>()?))
    }
}

/// The room of a sender's read of recipients, in the form of either release.
fn room_of(query: &[u8]) -> Option<(TenantId, &str)> {
    if let Ok(RoomQuery::Offline { tenant, room, .. }) = RoomQuery::decode(query) {
        return Some((tenant, room));
    }
    let mut fields = Reader::new(query.strip_prefix(&[RECIPIENTS])?);
    Some((TenantId(fields.u32().ok()?), fields.short_str().ok()?))
}

fn encode_blocks_query(tenant: TenantId, user: &str, out: &mut Vec<u8>) -> Result<(), Full> {
    out.put_u8(BLOCKS)?;
    out.put_u32(tenant.0)?;
    out.put_short(user.as_bytes())?;
    out.put_u32(1_000)?;
    out.put_long(&[])
}

/// A user's settings and unread mentions in a room.
#[derive(Default)]
struct Settings {
    /// The room is hidden or silenced.
    is_quiet: bool,
    only_mentions: bool,
    mentions: Vec<u64>,
}

/// An answer without settings and mentions ends early.
fn decode_personal(info: &[u8]) -> Result<Settings, Malformed> {
    let mut fields = Reader::new(info);
    let state = RoomInfo::decode(&mut fields)?.state;
    let is_hidden = state.ordinal < fields.u64()?;
    let (silenced, _blocked, count) = (fields.u8()?, fields.u8()?, fields.u8()?);
    let mut mentions: Vec<u64> = (0..count).map(|_| fields.u64()).collect::<Result<_, _>>()?;
    let only_mentions = mentions.first() == Some(&0);

    // The inbox does not count those of expired messages.
    mentions.retain(|seq| *seq >= state.first);
    Ok(Settings { is_quiet: is_hidden || silenced > 0, only_mentions, mentions })
}

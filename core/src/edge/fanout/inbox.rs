//! The memberships of this edge's users, from which it pushes `room_changed`.
//!
//! Invariant: a push has the user's whole state in the room, so any number of changes coalesce into one, and a
//! slow client costs one mark per room. Each state records its op, and the later op wins.
//!
//! A user's memberships are read when their first connection logs in, and again after the feed has skipped ops.
//! In between, the feed keeps them current. A message costs the same however many members are connected.

mod round;

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;

use litemap::LiteMap;

use self::round::Round;
use super::Rooms;
use super::recent::Trail;
use crate::chat::is_vault;
use crate::edge::api::{Push, Right};
use crate::edge::auth::User;
use crate::edge::config::GATHER;
use crate::edge::connections::Connections;
use crate::edge::env::Env;
use crate::edge::upstream::{Answer, Interest, NewRead, Purpose, Question, Upstream};
use crate::io::Transport;
use crate::types::{ConnectionId, Instant, TenantId};
use crate::wire::attention::Mentioned;
use crate::wire::filter::FilterKey;
use crate::wire::people::{Badge, News, PersonEvent, PersonId, Personal, person_id};
use crate::wire::rooms::{Asker, Membership, Role, RoomQuery, ShardEvent, fingerprint};

/// Maximum pushes to one connection in a round.
const PUSHES_MAX: usize = 128;

type Name = Arc<str>;

#[derive(Debug, Default)]
pub(crate) struct Inboxes {
    tenants: LiteMap<TenantId, Tenant>,
    /// Users whose next page of memberships waits for a read slot, with its cursor.
    to_load: BTreeMap<(TenantId, Name), u32>,
    /// The rooms about which each connection is owed a push. The empty name stands for the user's blocks.
    owed: BTreeMap<ConnectionId, BTreeSet<Name>>,
    has_changed_rooms: bool,
    round: Option<Round>,
    paused_until: Instant,
    /// The last op that had an event about members. A page must include it, because that event may have been
    /// ignored for a room that was not known yet.
    floor: u64,
}

#[derive(Debug, Default)]
struct Tenant {
    users: BTreeMap<Name, Inbox>,
    rooms: BTreeMap<Name, Watched>,
    /// Rooms with new entries since the last round.
    changed: BTreeSet<Name>,
}

#[derive(Debug, Default)]
struct Inbox {
    connections: Vec<ConnectionId>,
    rooms: BTreeMap<Name, Own>,
    /// The version of the user's blocks.
    blocks: u64,
    /// The hash of the user's name, once a search has needed it.
    person: Option<PersonId>,
    /// The client may have listed its rooms, so loading also pushes those without unread messages.
    is_known: bool,
    /// The op from which `rooms` is complete.
    complete_from: Option<u64>,
    /// The feed has skipped ops after this one since the last complete load.
    skipped_after: Option<u64>,
    /// The rooms that a client has listed while `rooms` had no such membership, each with the op of the listing.
    /// If the membership ends before it is loaded, nothing else shows that the client needs a push.
    only_listed: BTreeMap<Name, u64>,
}

/// A user's state in a room as of an op.
#[derive(Debug, Default)]
struct Own {
    state: Membership,
    op: u64,
    personal: Option<Box<Personal>>,
}

/// A room in which a connected user has a row. Only `first`, `head` and `ordinal` of its state count.
#[derive(Debug, Default)]
struct Watched {
    state: (Membership, u64),
    users: BTreeSet<Name>,
    /// It exists once the room has had an entry.
    trail: Option<Box<Trail>>,
}

impl Tenant {
    /// A user's state in a room, with the room's latest counts.
    fn state(&self, user: &str, room: &str) -> Option<Membership> {
        let (own, Membership { first, head, ordinal, .. }) =
            (self.users.get(user)?.rooms.get(room)?.state, self.rooms.get(room)?.state.0);
        Some(Membership { first, head, ordinal, ..own })
    }

    fn personal(&self, user: &str, room: &str) -> Option<&Personal> {
        self.users.get(user)?.rooms.get(room)?.personal.as_deref()
    }

    /// Whether a room has moved here, and the user's state in it is still the placeholder of [`Inboxes::take_over`].
    fn awaits_state(&self, user: &str, room: &str) -> bool {
        self.users.get(user).and_then(|inbox| inbox.rooms.get(room)).is_some_and(|own| own.op == 0)
    }

    /// What a member is told of a room.
    fn shown(&self, user: &str, room: &str) -> Option<(Membership, Badge)> {
        let state = self.state(user, room).filter(|state| state.role.is_member())?;
        Some((state, self.personal(user, room).map(|it| it.badge(&state)).unwrap_or_default()))
    }

    /// The unread messages of a room that is in the user's inbox.
    fn listed_unread(&self, user: &str, room: &str) -> Option<u64> {
        self.shown(user, room).filter(|(_, badge)| !badge.is_hidden).map(|(state, _)| state.unread())
    }

    /// A user's state, unless it is from after `op`.
    #[inline(never)]
    fn own_until(&mut self, user: &str, room: &str, op: u64) -> Option<&mut Own> {
        self.users.get_mut(user)?.rooms.get_mut(room).filter(|own| own.op <= op)
    }

    /// The name of the connected user who has this id.
    fn find_person(&mut self, tenant: TenantId, wanted: PersonId) -> Option<Name> {
        self.users.iter_mut().find_map(|(name, inbox)| {
            let person = *inbox.person.get_or_insert_with(|| person_id(tenant, name));
            (person == wanted).then(|| name.clone())
        })
    }

    fn put_blocks(&mut self, user: &str, version: u64, owed: &mut BTreeMap<ConnectionId, BTreeSet<Name>>) {
        if self
            .users
            .get_mut(user)
            .is_some_and(|inbox| core::mem::replace(&mut inbox.blocks, version) != version)
        {
            self.owe(user, &Name::default(), owed);
        }
    }

    fn counts(&self, room: &str) -> Option<[u64; 3]> {
        let Membership { first, head, ordinal, .. } = self.rooms.get(room)?.state.0;
        Some([first, head, ordinal])
    }

    /// Records a user's state as of `op`, or that they have no row. Returns whether it is news to a member.
    fn put(&mut self, user: &str, room: &str, state: Option<Membership>, op: u64) -> bool {
        let before = self.state(user, room);
        let Some((user, inbox)) = self.users.get_key_value(user) else { return false };
        if inbox.rooms.get(room).is_some_and(|own| own.op > op) {
            return false;
        }
        let user = user.clone();
        let name = self.rooms.get_key_value(room).map_or_else(|| room.into(), |(name, _)| name.clone());
        let (inbox, watched) =
            (self.users.get_mut(&user).expect("found"), self.rooms.entry(name.clone()).or_default());
        match state {
            Some(state) => {
                if watched.state.1 <= op {
                    watched.state = (state, op);
                }
                watched.users.insert(user.clone());
                if state.role.is_member() {
                    inbox.only_listed.remove(room);
                }
                let own = inbox.rooms.entry(name).or_default();
                (own.state, own.op) = (state, op);
            }
            None => {
                inbox.rooms.remove(room);
                watched.users.remove(&user);
                if watched.users.is_empty() {
                    self.rooms.remove(room);
                }
            }
        }
        let of_member = |state: Option<Membership>| state.filter(|state| state.role.is_member());
        of_member(before) != of_member(self.state(&user, room))
    }

    /// Counts an erased message as seen by those who had not read it, unless their state is from after the erasure.
    fn count_erasure(&mut self, room: &str, erasure: &Membership, op: u64) {
        let Some((room, watched)) = self.rooms.get_key_value(room) else { return };
        for user in &watched.users {
            let own = self.users.get_mut(user).and_then(|inbox| inbox.rooms.get_mut(room));
            let Some(Own { state: own, personal, .. }) = own.filter(|own| own.op <= op) else { continue };
            personal.iter_mut().for_each(|personal| personal.set_mention(erasure.read, false));
            if own.head < erasure.head && own.read < erasure.read && fingerprint(user) != erasure.seen {
                (own.seen, own.head) = (own.seen + 1, erasure.head);
            }
        }
        self.changed.insert(room.clone());
    }

    /// Owes the removal of each room that was listed before a complete load which did not have it.
    fn owe_ended_listings(&mut self, user: &str, owed: &mut BTreeMap<ConnectionId, BTreeSet<Name>>) {
        let Some(inbox) = self.users.get_mut(user) else { return };
        let Some(loaded_at) = inbox.complete_from else { return };

        let listed = core::mem::take(&mut inbox.only_listed);
        let (ended, later): (BTreeMap<_, _>, _) = listed.into_iter().partition(|(_, op)| *op < loaded_at);
        inbox.only_listed = later;
        ended.keys().for_each(|room| self.owe(user, room, owed));
    }

    fn owe(&self, user: &str, room: &Name, owed: &mut BTreeMap<ConnectionId, BTreeSet<Name>>) {
        // The state is pushed when it arrives.
        if self.awaits_state(user, room) {
            return;
        }

        for connection in self.users.get(user).into_iter().flat_map(|inbox| &inbox.connections) {
            owed.entry(*connection).or_default().insert(room.clone());
        }
    }
}

impl Inboxes {
    pub(crate) fn has_users(&self) -> bool {
        self.tenants.values().any(|tenant| !tenant.users.is_empty())
    }

    /// What the feed must pass for them.
    pub(crate) fn keys(&self) -> impl Iterator<Item = FilterKey> {
        self.tenants.iter().flat_map(|(id, tenant)| {
            let users = tenant.users.keys().map(|user| FilterKey::user(*id, user));
            users.chain(tenant.rooms.keys().map(|room| FilterKey::room(*id, room)))
        })
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        (self.has_changed_rooms || self.round.is_some() || !self.owed.is_empty()).then_some(self.paused_until)
    }

    pub(crate) fn listed(&mut self, user: &User) {
        let inbox = self.tenants.get_mut(&user.tenant).and_then(|tenant| tenant.users.get_mut(&user.name));
        inbox.into_iter().for_each(|inbox| inbox.is_known = true);
    }

    /// Notes the rooms that a client has listed as of `op`, so that the end of each membership is pushed.
    pub(crate) fn on_listing<'a>(&mut self, user: &User, rooms: impl Iterator<Item = &'a str>, op: u64) {
        let Some(tenant) = self.tenants.get_mut(&user.tenant) else { return };
        let Some(inbox) = tenant.users.get_mut(&user.name) else { return };

        for room in rooms {
            if !inbox.rooms.get(room).is_some_and(|own| own.state.role.is_member()) {
                inbox.only_listed.insert(room.into(), op);
            }
        }
        tenant.owe_ended_listings(&user.name, &mut self.owed);
    }

    pub(crate) fn note_jump(&mut self, from: u64) {
        for inbox in self.tenants.iter_mut().flat_map(|(_, tenant)| tenant.users.values_mut()) {
            inbox.skipped_after.get_or_insert(from);
        }
    }

    pub(crate) fn reload(&mut self) {
        for (id, tenant) in &self.tenants {
            self.to_load.extend(tenant.users.keys().map(|user| ((*id, user.clone()), 0)));
        }
    }

    /// Whether [`Self::state`] has every row of a connected user, as of the feed's position.
    pub(crate) fn knows(&self, upstream: &Upstream, user: &User) -> bool {
        let inbox = self.tenants.get(&user.tenant).and_then(|tenant| tenant.users.get(&user.name));
        upstream.support.is_vacant()
            || inbox.is_some_and(|it| it.complete_from >= Some(upstream.feed.jumped_to()))
    }

    /// A connected user's state in a room, as far as this edge knows it.
    pub(crate) fn state(&self, user: &User, room: &str) -> Option<Membership> {
        self.tenants.get(&user.tenant)?.state(&user.name, room)
    }

    pub(super) fn trail(&self, tenant: TenantId, room: &str) -> Option<Trail> {
        self.tenants.get(&tenant)?.rooms.get(room)?.trail.as_deref().copied()
    }

    /// `None` if no connected user has a row in the room.
    pub(super) fn trail_mut(&mut self, tenant: TenantId, room: &str) -> Option<&mut Option<Box<Trail>>> {
        Some(&mut self.tenants.get_mut(&tenant)?.rooms.get_mut(room)?.trail)
    }

    pub(crate) fn connections_of(&self, tenant: TenantId, user: &str) -> Vec<ConnectionId> {
        let inbox = self.tenants.get(&tenant).and_then(|it| it.users.get(user));
        inbox.map(|it| it.connections.clone()).unwrap_or_default()
    }

    /// Counts a new message that mentions its whole room. The message's own event then causes the pushes.
    pub(crate) fn count_room_mention(
        &mut self,
        tenant: TenantId,
        room: &str,
        mentioned: &Mentioned,
        op: u64,
    ) {
        let is_new = mentioned.all_but != 0 && mentioned.seq == mentioned.message;
        let Some(tenant) = self.tenants.get_mut(&tenant).filter(|_| is_new) else { return };
        self.floor = op;

        let Some(watched) = tenant.rooms.get(room) else { return };
        for user in watched.users.iter().filter(|user| mentioned.includes(user)) {
            let own = tenant.users.get_mut(user).and_then(|inbox| inbox.rooms.get_mut(room));
            if let Some(own) = own.filter(|own| own.op <= op) {
                own.personal.get_or_insert_default().set_mention(mentioned.message, true);
            }
        }
    }

    pub(crate) fn is_blocked(&self, user: &User, room: &str) -> bool {
        self.tenants
            .get(&user.tenant)
            .and_then(|it| it.personal(&user.name, room))
            .is_some_and(|it| it.is_blocked)
    }

    #[cold]
    pub(crate) fn apply_personal(&mut self, event: PersonEvent<'_>, op: u64) {
        self.floor = op;
        let Some(tenant) = self.tenants.get_mut(&event.tenant) else { return };
        let blocker = event.unnamed_blocker().and_then(|id| tenant.find_person(event.tenant, id));
        let PersonEvent { room, user, news, .. } = event;
        let user = blocker.as_deref().unwrap_or(user);

        let before = tenant.shown(user, room);
        match (news, tenant.own_until(user, room, op).map(|own| &mut **own.personal.get_or_insert_default()))
        {
            (News::Blocks(version), _) => {
                tenant.put_blocks(user, version, &mut self.owed);
                // The edge may not have known the version before.
                tenant.owe(user, &Name::default(), &mut self.owed);
            }
            (News::Mention { seq, is_on }, Some(old)) => old.set_mention(seq, is_on),
            (News::Settings(new), Some(old)) => {
                *old = Personal { mentions: core::mem::take(&mut old.mentions), ..new }
            }
            (_, None) => {}
        }
        if before != tenant.shown(user, room) {
            tenant.owe(user, &room.into(), &mut self.owed);
        }
    }

    pub(crate) fn apply(&mut self, interest: &mut Interest, event: &ShardEvent<'_>, op: u64) {
        let (ShardEvent::Activity { tenant, room, .. }
        | ShardEvent::Member { tenant, room, .. }
        | ShardEvent::Deleted { tenant, room, .. }) = *event
        else {
            return;
        };
        self.floor = op;
        let Some(tenant) = self.tenants.get_mut(&tenant) else { return };
        let has_row = |state: &Membership| state.role != Role::None || state.muted_until > 0;
        match *event {
            ShardEvent::Activity { author: "", state, .. } => {
                tenant.count_erasure(room, &state, op);
                self.has_changed_rooms = true;
            }
            ShardEvent::Activity { author, state, .. } => {
                let Some(watched) = tenant.rooms.get_mut(room) else { return };
                if watched.state.1 <= op {
                    watched.state = (state, op);
                }
                let before = tenant.own_until(author, room, op).map(|own| {
                    own.op = op;
                    core::mem::replace(&mut own.state, state)
                });
                // The feed may have skipped the author's removal from an open room.
                if before.is_some_and(|before| before.role != state.role) {
                    tenant.owe(author, &room.into(), &mut self.owed);
                }
                if !tenant.changed.contains(room) {
                    tenant.changed.insert(room.into());
                }
                self.has_changed_rooms = true;
            }
            ShardEvent::Member { tenant: id, user, state, .. } => {
                let before = tenant.counts(room);
                if tenant.put(user, room, Some(state).filter(has_row), op) {
                    tenant.owe(user, &room.into(), &mut self.owed);
                }
                // After a feed jump, the counts may be news to the room's other members.
                if before.is_some() && before != tenant.counts(room) {
                    tenant.changed.insert(room.into());
                    self.has_changed_rooms = true;
                }
                // The feed may have left out the room's events after the user joined it.
                let is_watched = tenant.state(user, room).is_some();
                if is_watched && interest.want(FilterKey::room(id, room)).is_none_or(|since| since >= op) {
                    self.to_load.insert((id, user.into()), 0);
                }
            }
            _ => {
                for user in tenant.rooms.get(room).map(|watched| watched.users.clone()).unwrap_or_default() {
                    if tenant.put(&user, room, None, op) {
                        tenant.owe(&user, &room.into(), &mut self.owed);
                    }
                }
            }
        }
    }

    /// Starts following the memberships of a connection's user.
    pub(crate) fn watch(&mut self, upstream: &mut Upstream, connection: ConnectionId, user: &User) {
        upstream.interest.want(FilterKey::user(user.tenant, &user.name));
        let inbox = self.tenants.entry(user.tenant).or_default().users.entry(user.name.clone()).or_default();
        if inbox.connections.is_empty() {
            inbox.connections.reserve_exact(1);
            inbox.complete_from = upstream.support.is_vacant().then(|| upstream.feed.cursor());
            if upstream.support.has_members() {
                self.to_load.insert((user.tenant, user.name.clone()), 0);
            }
        }
        inbox.connections.push(connection);
        // The rooms that are loaded already have been pushed only to the user's other connections.
        let tenant = &self.tenants[&user.tenant];
        for room in tenant.users[&user.name].rooms.keys() {
            if tenant.listed_unread(&user.name, room) > Some(0) && !tenant.awaits_state(&user.name, room) {
                self.owed.entry(connection).or_default().insert(room.clone());
            }
        }
    }

    /// Call before a connection ends or changes its user.
    pub(crate) fn unwatch(&mut self, connection: ConnectionId, user: &User) {
        self.owed.remove(&connection);
        let Some(tenant) = self.tenants.get_mut(&user.tenant) else { return };
        let Some(inbox) = tenant.users.get_mut(&user.name) else { return };
        inbox.connections.retain(|other| *other != connection);
        if inbox.connections.is_empty() {
            for room in inbox.rooms.keys().cloned().collect::<Vec<Name>>() {
                tenant.put(&user.name, &room, None, u64::MAX);
            }
            tenant.users.remove(&user.name);
            self.to_load.remove(&(user.tenant, user.name.clone()));
        }
    }

    /// The rooms of a user, and those about which one of their connections is owed a push.
    pub(crate) fn rooms_of(&self, connection: ConnectionId, user: &User) -> Vec<Name> {
        let inbox = self.tenants.get(&user.tenant).and_then(|it| it.users.get(&user.name));
        let mut rooms: Vec<Name> = inbox.map(|it| it.rooms.keys().cloned().collect()).unwrap_or_default();
        rooms.extend(inbox.into_iter().flat_map(|it| it.only_listed.keys().cloned()));
        for room in self.owed.get(&connection).into_iter().flatten().filter(|it| !it.is_empty()) {
            rooms.push(room.clone());
        }
        rooms
    }

    /// Forgets a room that has moved to another shard, without a push.
    pub(crate) fn give_up(&mut self, connection: ConnectionId, user: &User, room: &str) {
        if let Some(owed) = self.owed.get_mut(&connection) {
            owed.remove(room);
        }
        if let Some(tenant) = self.tenants.get_mut(&user.tenant) {
            tenant.put(&user.name, room, None, u64::MAX);
            if let Some(inbox) = tenant.users.get_mut(&user.name) {
                inbox.only_listed.remove(room);
            }
        }
    }

    /// Makes the first load from the new shard push a room, even if the user has left it. No page has this state.
    pub(crate) fn take_over(&mut self, user: &User, room: &str) {
        let tenant = self.tenants.entry(user.tenant).or_default();
        tenant.users.entry(user.name.clone()).or_default();
        tenant.put(&user.name, room, Some(Membership { role: Role::Member, ..Membership::default() }), 0);
    }

    /// Requests one waiting page of memberships. Returns false if it requested none.
    pub(crate) fn load_next(&mut self, env: &mut Env, upstream: &mut Upstream) -> bool {
        let Some(((tenant, user), from)) = self.to_load.pop_first() else { return false };
        let asker = Some(Asker { user: &user, is_admin: false, wants_annotations: true });
        let question = Question::Rooms(RoomQuery::Memberships { tenant, from });
        let read = NewRead { asker, ..NewRead::new(Purpose::Memberships, question, upstream.feed.cursor()) };
        let is_asked = upstream.ask(env, read).is_ok();
        if !is_asked {
            self.to_load.insert((tenant, user), from);
        }
        is_asked
    }

    /// The op that a page must include for the feed to continue it, and whether the filter still lacks one of its keys.
    pub(crate) fn answer_floor(
        &self,
        interest: &mut Interest,
        query: &[u8],
        mut answer: Answer<'_>,
    ) -> (u64, bool) {
        let (tenant, user, _) = subject(query);
        let rooms =
            core::iter::from_fn(|| next_room(&mut answer)).map(|(room, ..)| FilterKey::room(tenant, room));
        interest.floor(self.floor, [FilterKey::user(tenant, user)].into_iter().chain(rooms))
    }

    /// Merges a page of memberships, or asks for it again.
    pub(crate) fn on_page(&mut self, upstream: &mut Upstream, query: &[u8], answer: Option<Answer<'_>>) {
        let (id, user, from) = subject(query);
        let Inboxes { tenants, to_load, owed, has_changed_rooms, .. } = self;
        let Some(tenant) = tenants.get_mut(&id) else { return };
        let Some(&Inbox { is_known, skipped_after, .. }) = tenant.users.get(user) else { return };
        let Some(mut answer @ Answer { head, commit: op, .. }) = answer else {
            to_load.entry((id, user.into())).or_insert(from);
            return;
        };

        let has_personal_data = head.older;
        if has_personal_data {
            upstream.support.note_personal_data();
        }

        // A state has no epoch, so a new room can look like the deleted one of its name.
        let has_unseen_room = skipped_after.is_some_and(|op| head.first > op);

        tenant.put_blocks(user, head.thread[1], owed);
        while let Some((room, state, personal)) = next_room(&mut answer) {
            let (before, was_pushed) = (tenant.counts(room), tenant.state(user, room).is_some());
            let shown = tenant.shown(user, room);
            tenant.put(user, room, Some(state), op);
            if let Some(own) = tenant.own_until(user, room, op) {
                own.personal = (personal != Personal::default()).then(|| personal.into());
            }
            let is_news = shown != tenant.shown(user, room) || (has_unseen_room && shown.is_some());
            if is_news && (is_known || was_pushed || tenant.listed_unread(user, room) > Some(0)) {
                tenant.owe(user, &room.into(), owed);
            }
            // The counts are news to the room's other members too, and their own pages will show no change.
            if before.is_some() && before != tenant.counts(room) {
                tenant.changed.insert(room.into());
                *has_changed_rooms = true;
            }
        }
        if head.more {
            to_load.entry((id, user.into())).or_insert(head.thread[0] as u32);
            return;
        }
        let inbox = tenant.users.get_mut(user).expect("found");
        (inbox.is_known, inbox.complete_from) = (true, Some(op));
        inbox.skipped_after = None;
        // What no page has confirmed ended in ops that the feed skipped.
        let ended = inbox.rooms.iter().filter(|(_, own)| own.op < upstream.feed.jumped_to());
        for room in ended.map(|(room, _)| room.clone()).collect::<Vec<Name>>() {
            if tenant.put(user, &room, None, op) {
                tenant.owe(user, &room, owed);
            }
        }
        tenant.owe_ended_listings(user, owed);
    }

    /// Returns the number of rooms that it has pushed or postponed.
    fn push_to(
        &self,
        env: &mut Env,
        connections: &mut Connections,
        subscribed: &Rooms,
        connection: ConnectionId,
        rooms: &mut BTreeSet<Name>,
    ) -> u32 {
        let client = connections.get(&connection).filter(|client| client.transport() == Transport::WebSocket);
        let Some((client, user)) = client.zip(client.and_then(|client| client.user().cloned())) else {
            rooms.clear();
            return 0;
        };
        // A push takes at most 400 bytes.
        let buffers = rooms.len().min(PUSHES_MAX) / (GATHER / 400) + 1;
        let has_buffers = env.pool.has_plenty(if rooms.len() == 1 { 400 } else { GATHER }, buffers);
        let (space, now) =
            ((env.config.limits.send_queue as usize / 2).saturating_sub(client.queued()), env.now.wall.0);
        let count = if has_buffers { rooms.len().min(PUSHES_MAX).min(space.div_ceil(400)) } else { 0 };

        let mut postponed = Vec::new();
        let mut taken = 0;
        while taken - postponed.len() < count
            && let Some(room) = rooms.pop_first()
        {
            taken += 1;
            if room.is_empty() {
                connections.push(env, connection, "", Push::BlocksChanged);
            } else if user.may(&room, Right::Read) && !is_vault(&room) {
                let (state, badge) =
                    self.tenants.get(&user.tenant).and_then(|it| it.shown(&user.name, &room)).unzip();
                let badge = badge.unwrap_or_default();
                let mut client = connections.get_mut(&connection).expect("found");
                if subscribed.admit_room_changed(
                    &mut client,
                    &room,
                    state.unwrap_or_default(),
                    badge,
                    env.now.mono,
                ) {
                    let push = Push::RoomChanged { state: state.as_ref(), badge, now };
                    connections.push(env, connection, &room, push);
                } else {
                    postponed.push(room);
                }
            }
        }

        rooms.extend(postponed);
        taken as u32
    }
}

fn next_room<'a>(Answer { head, items, .. }: &mut Answer<'a>) -> Option<(&'a str, Membership, Personal)> {
    let (room, state) = (items.short_str().ok()?, Membership::decode(items).ok()?);
    Some((room, state, if head.older { Personal::decode(items).ok()? } else { Personal::default() }))
}

/// The tenant, user and cursor of a query for memberships.
fn subject(query: &[u8]) -> (TenantId, &str, u32) {
    let (asker, query) = Asker::split(query);
    match (asker, RoomQuery::decode(query)) {
        (Some(asker), Ok(RoomQuery::Memberships { tenant, from })) => (tenant, asker.user, from),
        _ => unreachable!("this edge encoded it"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_of_blocks_without_a_name_is_pushed_only_to_the_blocker() {
        let id = TenantId(1);
        let mut tenant = Tenant::default();
        tenant.users.entry("ada".into()).or_default().connections.push(ConnectionId(1));
        tenant.users.entry("bob".into()).or_default().connections.push(ConnectionId(2));
        let mut inboxes = Inboxes::default();
        inboxes.tenants.insert(id, tenant);

        let label = PersonEvent::blocker_label(person_id(id, "bob"));
        inboxes.apply_personal(PersonEvent { tenant: id, room: &label, user: "", news: News::Blocks(1) }, 7);
        assert_eq!(inboxes.owed, BTreeMap::from([(ConnectionId(2), BTreeSet::from([Name::default()]))]));
    }

    #[test]
    fn a_moved_room_is_not_pushed_before_the_new_shard_has_given_its_state() {
        let mut tenant = Tenant::default();
        tenant.users.entry("ada".into()).or_default().connections.push(ConnectionId(1));
        let mut owed = BTreeMap::new();

        tenant.put("ada", "team", Some(Membership { role: Role::Member, ..Membership::default() }), 0);
        tenant.owe("ada", &"team".into(), &mut owed);
        assert!(owed.is_empty());

        tenant.put("ada", "team", Some(Membership { role: Role::Owner, ..Membership::default() }), 7);
        tenant.owe("ada", &"team".into(), &mut owed);
        assert_eq!(owed.len(), 1);
    }
}

//! Commands that change a room or its members, the bodies of their entries, and their replies.
//!
//! Invariant: an entry's body depends only on the request, so a retry has the same content.

use alloc::borrow::Cow;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use rand_chacha::rand_core::Rng as _;

use super::parse::NewChange;
use crate::chat::{direct_room_id, is_room_name};
use crate::edge::auth::{Right, User};
use crate::edge::refusal::Refusal;
use crate::edge::session::Waiting;
use crate::edge::{Edge, JSON, TOKEN_LIFETIME_MAX, text};
use crate::errors::ErrorCode;
use crate::io::EdgeEffects;
use crate::types::ConnectionId;
use crate::wire::chat::{Key, Outcome, Publish};
use crate::wire::rooms::{Action, Change, MemberList, Role, RoomKind, Settings, Subject};

/// Seconds for which a revocation outlasts the longest token, to allow for the leeway and for clocks.
const REVOCATION_MARGIN_S: u32 = 60;

impl Edge {
    pub(super) fn change(
        &mut self,
        to: (ConnectionId, u64),
        user: &User,
        room: &str,
        key: Option<Key>,
        change: &NewChange<'_>,
    ) -> Result<(), Refusal> {
        let (key, mut list) = (key.unwrap_or_else(|| self.mint()), Vec::new());
        let (what, change) = match change {
            NewChange::Create { .. } if !is_room_name(room) => return Err(ErrorCode::RoomNameInvalid.into()),
            NewChange::Create { kind, settings, members } => {
                let others = members.iter().filter(|(name, _)| user.is_admin || ***name != *user.name);
                let owner = (!user.is_admin).then_some((&*user.name, Role::Owner));
                let all = owner.into_iter().chain(others.map(|(name, role)| (&**name, *role)));
                let members = MemberList::encode(all, &mut list).map_err(|_| ErrorCode::UserNameInvalid)?;
                (Waiting::Create, Change::Create { kind: *kind, settings: settings.get(), members })
            }
            NewChange::Update(settings) => (Waiting::Entry("room_update"), Change::Update(settings.get())),
            NewChange::Member { method, user, role, mute_s } => {
                (Waiting::Entry(method), Change::Member { user, role: *role, mute_s: *mute_s })
            }
        };
        self.submit_entry(to, what, (user, room), (key, 0, &body_of(&change)), change)
    }

    pub(super) fn open_direct(
        &mut self,
        to: (ConnectionId, u64),
        user: &User,
        users: &[Cow<'_, str>],
    ) -> Result<(), Refusal> {
        let users: BTreeSet<&str> =
            users.iter().map(|name| &**name).chain((!user.is_admin).then_some(&*user.name)).collect();
        let (room, mut list) = (direct_room_id(&users), Vec::new());
        user.require(&room, Right::Write)?;
        let members = MemberList::encode(users.iter().map(|name| (*name, Role::Member)), &mut list);
        let members = members.map_err(|_| ErrorCode::UserNameInvalid)?;
        let (change, key) =
            (Change::Create { kind: RoomKind::Direct, settings: Settings::default(), members }, self.mint());
        let shard = self.route(user.tenant, &room)?;
        self.on_shard(shard, |edge| {
            edge.submit_entry(to, Waiting::Direct, (user, &room), (key, 0, &body_of(&change)), change)
        })
    }

    pub(super) fn revoke(
        &mut self,
        (connection, id): (ConnectionId, u64),
        user: &User,
        subject: Option<&str>,
    ) -> Result<(), Refusal> {
        if !user.is_admin {
            return Err(Refusal::because(
                ErrorCode::Forbidden,
                "`revoke` needs a server token that acts as itself",
            ));
        }
        if !user.may_everywhere(Right::Manage) {
            let cause = "`revoke` needs the right `manage` for the pattern `*`";
            return Err(Refusal::because(ErrorCode::Forbidden, cause));
        }
        let subject = Subject { tenant: user.tenant, room: "", user: subject.unwrap_or_default() };
        let keep_s = TOKEN_LIFETIME_MAX.as_secs() as u32 + REVOCATION_MARGIN_S;
        Ok(self.submit(connection, id, Waiting::Revoke, user, Action::Revoke(subject, keep_s))?)
    }

    /// Submits a change with its entry, which has this key, parent and body.
    pub(super) fn submit_entry(
        &mut self,
        (connection, id): (ConnectionId, u64),
        what: Waiting,
        (user, room): (&User, &str),
        (key, parent, body): (Key, u64, &[u8]),
        change: Change<'_>,
    ) -> Result<(), Refusal> {
        if body.len() > self.config.limits.body as usize {
            return Err(ErrorCode::BodyTooLarge.into());
        }
        let (tenant, kind, mut salt) = (user.tenant, change.kind(), [0; 16]);
        self.random.fill_bytes(&mut salt);
        let (expect_seq, content_type) = (None, JSON);
        let entry = Publish {
            tenant,
            room,
            user: &user.name,
            key,
            kind,
            parent,
            expect_seq,
            salt,
            content_type,
            body,
        };
        Ok(self.submit(connection, id, what, user, Action::Entry(entry, change))?)
    }

    /// Sends the result of a command of release 2. `room` is the command's.
    pub(in crate::edge) fn tell_managed(
        &mut self,
        (connection, id): (ConnectionId, u64),
        what: Waiting,
        (room, outcome): (&str, &Outcome),
        effects: &mut EdgeEffects,
    ) {
        let shard = self.shard.id;
        let write = |out: &mut Vec<u8>, _| {
            let (method, numbers): (_, &[_]) = match what {
                Waiting::Entry(method) => return text::published(out, (id, method), shard, outcome),
                Waiting::Create => ("room_create", &[("epoch", outcome.epoch), ("head", outcome.seq)]),
                Waiting::Direct => ("direct_open", &[("epoch", outcome.epoch), ("head", outcome.seq)]),
                Waiting::Read => ("read", &[("seq", outcome.seq)]),
                Waiting::Revoke => ("revoke", &[("before", outcome.time / 1_000_000)]),
                _ => ("room_delete", &[("epoch", outcome.epoch)]),
            };
            text::open_reply(out, id, method);
            if !room.is_empty() {
                text::string(text::member(out, "room"), room);
            }
            numbers.iter().for_each(|(name, number)| text::big(text::member(out, name), *number));
            if what == Waiting::Read {
                text::number(text::member(out, "unread"), outcome.time);
            }
            text::op(out, shard, outcome.op);
            text::text(out, "}}");
        };
        self.frame_for(connection, write, effects);
    }
}

/// The body of a change's entry, which has the members of the request. An edit has the client's own.
pub(in crate::edge) fn body_of(change: &Change<'_>) -> Vec<u8> {
    let mut body = alloc::vec![b'{'];
    let out = &mut body;
    match *change {
        Change::Create { kind, settings, members } => {
            text::string(text::member(out, "kind"), kind.name());
            write_settings(out, &settings);
            text::member(out, "members").push(b'{');
            members.iter().for_each(|(user, role)| text::string(text::member(out, user), role.name()));
            out.push(b'}');
        }
        Change::Update(settings) => write_settings(out, &settings),
        Change::Member { user, role, mute_s } => {
            text::string(text::member(out, "user"), user);
            role.into_iter().for_each(|role| text::string(text::member(out, "role"), role.name()));
            match mute_s {
                Some(seconds @ (0 | u32::MAX)) => text::flag(text::member(out, "muted"), seconds > 0),
                Some(seconds) => text::number(text::member(out, "muted"), seconds.into()),
                None => {}
            }
        }
        Change::React { emoji, is_on, .. } => {
            text::string(text::member(out, "emoji"), emoji);
            if !is_on {
                text::flag(text::member(out, "remove"), true);
            }
        }
        Change::Edit { .. } => {}
    }
    body.push(b'}');
    body
}

/// Writes the settings that are given, as members of an object.
pub(super) fn write_settings(out: &mut Vec<u8>, settings: &Settings<'_>) {
    let Settings { title, meta, slow_s, retain_bytes, retain_until_read, is_immutable } = *settings;
    title.into_iter().for_each(|title| text::string(text::member(out, "title"), title));
    meta.into_iter()
        .for_each(|meta| text::text(text::member(out, "meta"), if meta.is_empty() { "null" } else { meta }));
    slow_s.into_iter().for_each(|seconds| text::number(text::member(out, "slow_mode"), seconds.into()));
    retain_bytes.into_iter().for_each(|bytes| text::big(text::member(out, "retain_bytes"), bytes));
    retain_until_read.into_iter().for_each(|is_on| text::flag(text::member(out, "retain_until_read"), is_on));
    if is_immutable {
        text::flag(text::member(out, "immutable"), true);
    }
}

//! The fields of the replies about users.

use data_encoding::{BASE64, BASE64URL_NOPAD};
use zerocopy::IntoBytes as _;

use super::{Fields, ITEM, Written, change, op};
use crate::edge::api::{PeopleReply, ShardOp, ShownUser};
use crate::types::ShardId;
use crate::wire::changes::ChangeItem;
use crate::wire::people::devices::{ListedDevice, fields};
use crate::wire::people::{AccountItem, Badge, Deletion, RoomEffects, names};

pub(super) fn badge<F: Fields + ?Sized>(out: &mut F, badge: Badge) {
    if badge.mentions > 0 {
        out.number("mentions", badge.mentions);
    }
    for (name, _) in
        [("hidden", badge.is_hidden), ("silenced", badge.is_silenced)].into_iter().filter(|it| it.1)
    {
        out.flag(name, true);
    }

    badge.first_mention.into_iter().for_each(|seq| out.big("first_mention", seq));
    if badge.is_silenced || badge.only_mentions {
        out.text("notify", if badge.is_silenced { "none" } else { "mentions" });
    }
}

#[cold]
pub(super) fn reply<F: Fields + ?Sized>(out: &mut F, reply: PeopleReply<'_>, at: ShardOp) -> Written<F> {
    let more = match reply {
        PeopleReply::Applied { index } => {
            op(out, at);
            out.number("index", index.into());
            return Ok(());
        }
        PeopleReply::Export { user, items, next } => {
            export(out, user, at.0, items)?;
            out.flag("more", next.is_some());
            next.inspect(|next| out.text("cursor", &BASE64URL_NOPAD.encode(next.as_bytes())));
            return Ok(());
        }
        PeopleReply::Profiles { users, more } => {
            out.list("users", |out| users.iter().try_for_each(|user| profile(out, ITEM, user)))?;
            more
        }
        PeopleReply::Package { bytes, is_last_resort } => {
            if !bytes.is_empty() {
                out.text("key_package", &BASE64.encode(bytes));
                out.flag("last_resort", is_last_resort);
            }
            op(out, at);
            return Ok(());
        }
        PeopleReply::Devices { users, items, more } => {
            out.objects("users", names(users).zip(fields(items)), devices);
            more
        }
        PeopleReply::Blocks { users, more } => {
            out.list("users", |out| users.iter().for_each(|user| out.text(ITEM, user)));
            more
        }
        PeopleReply::Deletion { state, kept, more, rooms, more_rooms } => {
            deletion(out, state);
            if !rooms.is_empty() {
                out.objects("rooms", rooms, affected_room);
                out.flag("more_rooms", more_rooms);
            }
            out.list("kept", |out| kept.iter().for_each(|room| out.text(ITEM, room)));
            more
        }
    };
    out.flag("more", more);
    op(out, at);
    Ok(())
}

fn profile<F: Fields + ?Sized>(out: &mut F, field: &str, user: &ShownUser<'_>) -> Written<F> {
    let [name, avatar, meta] = user.profile;
    out.object(field, |out| {
        let texts = [("user", user.name), ("name", name), ("avatar", avatar)];
        texts.iter().filter(|(_, text)| !text.is_empty()).for_each(|(field, text)| out.text(field, text));
        if user.is_deleted {
            out.flag("deleted", true);
        }
        if meta.is_empty() { Ok(()) } else { out.json("meta", |out| out.extend_from_slice(meta.as_bytes())) }
    })
}

fn devices<F: Fields + ?Sized>(out: &mut F, (user, item): (&str, &[u8])) {
    out.text("user", user);
    if fields(item).next().is_some_and(<[u8]>::is_empty) {
        out.flag("had_devices", true);
    }
    out.objects(
        "devices",
        ListedDevice::all(item),
        |out, ListedDevice { device, certificate, used, is_idle, label }| {
            out.id("device", &device.id);
            out.text("certificate", &BASE64.encode(certificate));
            out.big("time", device.added.get());
            out.number("version", device.version.get().into());
            out.number("key_packages", device.count.into());
            out.flag("last_resort", device.has_last_resort > 0);
            if used > 0 {
                out.big("used", used);
            }
            if is_idle {
                out.flag("idle", true);
            }
            if !label.is_empty() {
                out.text("label", &BASE64.encode(label));
            }
        },
    );
}

fn export<F: Fields + ?Sized>(
    out: &mut F,
    user: &str,
    shard: ShardId,
    items: &[AccountItem<'_>],
) -> Written<F> {
    if let Some(AccountItem::Profile(texts)) = items.first() {
        profile(out, "profile", &ShownUser { name: user, profile: *texts, is_deleted: false })?;
    }
    let write = |out: &mut F, list: &str, item: &AccountItem<'_>| {
        match (list, *item) {
            ("rooms", AccountItem::Room { room, role, read, .. }) => out.object(ITEM, |out| {
                out.text("room", room);
                out.text("role", role.name());
                if role.is_member() {
                    out.big("read", read);
                }
            }),
            ("inbox", AccountItem::Inbox(room, settings)) => out.object(ITEM, |out| {
                out.text("room", room);
                badge(out, settings);
            }),
            ("threads", AccountItem::Threads(room, markers)) => {
                out.object(ITEM, |out| super::attention::exported(out, room, markers));
            }
            ("blocks", AccountItem::Block { user, .. }) => out.text(ITEM, user),
            ("entries", AccountItem::Entry(entry)) => {
                out.object(ITEM, |out| change(out, shard, &ChangeItem::Entry(entry)))?;
            }
            _ => {}
        }
        Ok(())
    };
    let has_settings = items.iter().any(|item| matches!(item, AccountItem::Inbox(..)));
    let has_threads = items.iter().any(|item| matches!(item, AccountItem::Threads(..)));
    let mut lists = ["rooms", "blocks", "entries"]
        .into_iter()
        .chain(has_settings.then_some("inbox"))
        .chain(has_threads.then_some("threads"));
    lists.try_for_each(|list| out.list(list, |out| items.iter().try_for_each(|item| write(out, list, item))))
}

fn deletion<F: Fields + ?Sized>(out: &mut F, state: Option<Deletion>) {
    let name = match state {
        None => "none",
        Some(it) if it.is_done() => "done",
        Some(it) if it.step == 0 => "waiting",
        Some(_) => "running",
    };
    let Deletion { mode, percent, rooms_left, erased, .. } = state.unwrap_or_default();
    out.text("state", name);
    out.flag("erase", mode.erases());
    out.number("percent", percent.into());
    out.number("rooms_left", rooms_left.get());
    out.number("erased", erased.get());
    if let Some(deletion) = state {
        out.big("time", deletion.id.get());
    }
}

fn affected_room<F: Fields + ?Sized>(out: &mut F, &(room, effects): &(&str, RoomEffects)) {
    out.text("room", room);
    out.flag("settings_cleared", effects.has(RoomEffects::SETTINGS_CLEARED));
    out.flag("ownerless", effects.has(RoomEffects::OWNERLESS));
    out.flag("owner_appointed", effects.has(RoomEffects::OWNER_APPOINTED));
}

pub(super) fn deleted_users<F: Fields + ?Sized>(out: &mut F, count: u64) {
    if count > 0 {
        out.number("deleted_users", count);
    }
}

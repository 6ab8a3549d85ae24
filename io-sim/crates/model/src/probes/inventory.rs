//! The kinds of state that an operation must carry. A large swarm must have audited each after an operation that it
//! preceded.

use crate::auditor::Auditor;
use crate::state::{EDIT, MESSAGE, Role, Room, Standing};

/// A kind's name, and whether something has it.
type Kind<T> = (&'static str, fn(&T) -> bool);

const OF_TENANT: &[Kind<Auditor>] = &[
    ("block", |it| it.shards.latest().people.block_pairs().next().is_some()),
    ("cursor", |it| !it.consumers.is_empty()),
    ("deleted_room", |it| !it.shards.latest().deleted.is_empty()),
    ("device", |it| it.shards.latest().people.devices.ids().next().is_some()),
    ("key", |it| !it.shards.latest().keys.is_empty()),
    ("profile", |it| it.shards.latest().people.has_profiles()),
    ("report", |it| !it.shards.latest().people.reports.is_empty()),
    ("revocation", |it| !it.shards.latest().revoked.is_empty()),
];

const OF_ROOM: &[Kind<Room>] = &[
    ("attachment", |room| room.uploads.values().any(|it| it.seq > 0)),
    ("direct_room", |room| room.kind == "direct"),
    ("edit", |room| room.entries.iter().any(|it| it.kind == EDIT)),
    ("encrypted_room", |room| room.is_encrypted),
    ("erasure", |room| !room.erased.is_empty()),
    ("expired_entry", |room| room.removed.0 > 0),
    ("global_room", |room| room.regions.is_some()),
    ("immutable_room", |room| room.settings.is_immutable),
    ("mention", |room| !room.mentions.is_empty()),
    ("reaction", |room| !room.reactions.is_empty()),
    ("thread", |room| room.entries.iter().any(|it| it.kind == MESSAGE && it.parent > 0)),
];

const OF_USER: &[Kind<Standing>] = &[
    ("ban", |user| user.role == Role::Banned),
    ("former_reader", |user| user.stays_reader),
    ("inbox_setting", |user| user.hidden.is_some() || user.is_silenced || user.only_mentions),
    ("marker", |user| user.has_read),
    ("mute", |user| user.muted_until > 0),
    ("slow_mode", |user| matches!(user.last_message, Some((_, true)))),
];

fn names<T>(kinds: &[Kind<T>], keeps: impl Fn(fn(&T) -> bool) -> bool) -> Vec<String> {
    kinds.iter().filter(|(_, has)| keeps(*has)).map(|(name, _)| format!("audit.{name}")).collect()
}

/// The names of all kinds, such as `audit.ban`.
#[must_use]
pub fn audited_kinds() -> Vec<String> {
    [names(OF_TENANT, |_| true), names(OF_ROOM, |_| true), names(OF_USER, |_| true)].concat()
}

/// The names of the kinds that a scene has now.
pub(crate) fn present_kinds(auditor: &Auditor) -> Vec<String> {
    let rooms = || auditor.shards.latest().rooms.values().map(|room| &**room);
    [
        names(OF_TENANT, |has| has(auditor)),
        names(OF_ROOM, |has| rooms().any(has)),
        names(OF_USER, |has| rooms().flat_map(|room| room.users.values()).any(has)),
    ]
    .concat()
}

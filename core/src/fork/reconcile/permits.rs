//! The requests that an operator sends only in this procedure. A node admits them once they are in its audit log.

use crate::chat::lost::LostKind;
use crate::types::TenantId;
use crate::wire::people::devices::DeviceChange;
use crate::wire::people::repair::{Repair, RepairQuery};
use crate::wire::people::{PeopleQuery, PersonChange, PersonId};
use crate::wire::rooms::{Action, Change, Role, Settings, Subject};

/// The kind and the subject of the lost change that a command repeats.
#[must_use]
pub fn repeated_by<'a>(action: &Action<'a>) -> Option<(LostKind, Subject<'a>)> {
    let subject = action.subject();
    let (kind, user) = match *action {
        Action::Entry(_, Change::Member { user, role: Some(Role::Banned), mute_s: None }) => {
            (LostKind::Ban, user)
        }
        Action::Entry(_, Change::Member { user, role: Some(_), mute_s: None }) => (LostKind::Role, user),
        Action::Entry(_, Change::Member { user, role: None, mute_s: Some(1..) }) => (LostKind::Mute, user),
        Action::Entry(_, Change::Depart) => (LostKind::Remove, subject.user),
        Action::Entry(_, Change::Update(it @ Settings { title: None, meta: None, slow_s: None, .. })) => {
            match (it.retain_bytes, it.retain_until_read, it.is_immutable) {
                (Some(_), None, false) => (LostKind::RetainBytes, ""),
                (None, Some(false), false) => (LostKind::RetainUntilRead, ""),
                (None, None, true) => (LostKind::Immutable, ""),
                _ => return None,
            }
        }
        Action::Entry(_, Change::RemoveFile(_)) => (LostKind::RemoveFiles, ""),
        Action::Delete(..) => (LostKind::DeleteRoom, ""),
        // The pieces of a deletion in release 3.
        Action::Moderate(erase) if erase.user == erase.author => (LostKind::DeleteUser, subject.user),
        Action::Person(
            _,
            PersonChange::Block { is_on: false, stamp: 1.., .. }
            | PersonChange::Device(_, DeviceChange::Remove),
        ) => (LostKind::DeleteUser, subject.user),
        // The command of version 0.1.2 sends this.
        Action::Person(_, PersonChange::Delete { .. }) => (LostKind::DeleteUser, subject.user),
        Action::Person(_, PersonChange::Repair(repair)) => match repair {
            Repair::Block { user, is_on: true, .. } => (LostKind::Block, user),
            Repair::DeleteUser { .. } => (LostKind::DeleteUser, subject.user),
            Repair::Revoke { .. } => (LostKind::Revoke, subject.user),
            Repair::RemoveDevice { .. } => (LostKind::Devices, subject.user),
            Repair::Cut { .. } => (LostKind::Cut, ""),
            Repair::Block { .. } | Repair::NoteDeletion(_) | Repair::Compare(_) => return None,
        },
        _ => return None,
    };
    Some((kind, Subject { user, ..subject }))
}

/// What the answer to one of the planner's own queries shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reading<'a> {
    Progress,
    Room(TenantId, &'a str),
    Users(TenantId),
}

#[must_use]
pub fn read_by(query: &[u8]) -> Option<Reading<'_>> {
    let (tenant, query) = match PeopleQuery::decode(query).ok()? {
        PeopleQuery::Repair { tenant, query } => (tenant, query),
        // Further ids could be of other tenants.
        PeopleQuery::Profiles { ids, .. } | PeopleQuery::Devices { ids, .. }
            if ids.len() == size_of::<PersonId>() =>
        {
            return Some(Reading::Users(TenantId(u32::from_be_bytes(*ids.first_chunk()?))));
        }
        _ => return None,
    };

    match RepairQuery::decode(query).ok()? {
        RepairQuery::Comparison => Some(Reading::Progress),
        RepairQuery::Standing { room, .. } | RepairQuery::Files { room, .. } => {
            Some(Reading::Room(tenant, room))
        }
        RepairQuery::Rows { .. }
        | RepairQuery::Blocker { .. }
        | RepairQuery::Revocation { .. }
        | RepairQuery::Remains { .. } => Some(Reading::Users(tenant)),
    }
}

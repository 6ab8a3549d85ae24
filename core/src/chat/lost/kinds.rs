//! What the loss of each kind of command means.
//!
//! Invariant: the matches have no wildcard, so a new kind of command does not compile until it is listed here.

use crate::wire::attachments::AttachmentChange;
use crate::wire::chat::Command;
use crate::wire::global::GlobalChange;
use crate::wire::people::PersonChange;
use crate::wire::people::devices::DeviceChange;
use crate::wire::people::repair::Repair;
use crate::wire::rooms::{Action, Change};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Loss {
    /// It may have taken access away or protected data. This part of the old state is searched for its effect.
    Repeat(Topic),
    /// The operator is told how many of these were lost.
    Report(&'static str),
    /// It is soft state, or the cluster does it again by itself.
    Nothing,
}

/// A part of a shard's state. A log has refused commands too, and only the newest, so only the state shows what took effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Topic {
    Retention,
    /// Erasures, removals of files, members and settings, which leave entries in their rooms.
    Rooms,
    DeletedRooms,
    Blocks,
    Devices,
    DeletedUsers,
    Revocations,
}

impl Topic {
    pub(super) const ALL: [Self; 7] = [
        Self::Retention,
        Self::Rooms,
        Self::DeletedRooms,
        Self::Blocks,
        Self::Devices,
        Self::DeletedUsers,
        Self::Revocations,
    ];
}

pub(super) fn loss_of(action: &Action<'_>) -> Loss {
    use Loss::{Nothing, Repeat, Report};

    match action {
        Action::Plain(Command::Publish(_)) => Report("messages"),
        Action::Plain(Command::Erase(_)) | Action::Moderate(_) => Repeat(Topic::Rooms),
        Action::Plain(Command::Retain(_)) => Repeat(Topic::Retention),
        Action::Plain(Command::RoomOpen { .. } | Command::Enter { .. } | Command::Leave { .. }) => Nothing,
        Action::Entry(_, change) => match change {
            Change::Update(_) | Change::Member { .. } | Change::Depart | Change::RemoveFile(_) => {
                Repeat(Topic::Rooms)
            }
            Change::Create { .. } => Report("new rooms"),
            Change::Edit { .. } => Report("edits"),
            Change::React { .. } => Report("reactions"),
            Change::Report | Change::QuotingReport(_) => Report("reports of abuse"),
            Change::Handshake { .. } => Report("handshakes of encrypted rooms"),
        },
        Action::Delete(..) => Repeat(Topic::DeletedRooms),
        Action::Read(..) => Report("read markers"),
        Action::Revoke(..) => Repeat(Topic::Revocations),
        Action::Grow(_) => Report("larger tables"),
        Action::TrackChanges | Action::Split(..) => Nothing,
        Action::Person(_, change) => loss_of_person(change),
        Action::Global(_, change) => match change {
            // The peer sends the entries again, unless it has failed too.
            GlobalChange::Import(_) => Repeat(Topic::Rooms),
            GlobalChange::Confirm(_) | GlobalChange::History { .. } => Nothing,
        },
        Action::Attachment(_, change) => match change {
            AttachmentChange::Upload(_) | AttachmentChange::LimitedUpload { .. } => Report("uploads"),
            AttachmentChange::Reclaim(_) => Report("files that were given back to their messages"),
            // The upload still ends when it is due.
            AttachmentChange::Cancel(_)
            | AttachmentChange::Forget(_)
            | AttachmentChange::Postpone { .. }
            | AttachmentChange::Record(_) => Nothing,
        },
    }
}

fn loss_of_person(change: &PersonChange<'_>) -> Loss {
    use Loss::{Nothing, Repeat, Report};

    match change {
        PersonChange::Profile(_) => Report("changes of profiles"),
        PersonChange::Block { is_on: true, .. } => Repeat(Topic::Blocks),
        PersonChange::Block { is_on: false, .. } => Report("ends of blocks"),
        PersonChange::ReadThread { .. } => Report("read markers"),
        PersonChange::Inbox { .. } | PersonChange::Notify { .. } => Report("inbox settings"),
        PersonChange::Delete { .. } => Repeat(Topic::DeletedUsers),
        PersonChange::Withdraw(_) => Repeat(Topic::Rooms),
        PersonChange::Progress(_)
        | PersonChange::Affect { .. }
        | PersonChange::Backfill(_)
        | PersonChange::EndUploads => Nothing,
        PersonChange::MarkQuoted => Report("marks of quoted rooms"),
        PersonChange::ClearTexts => Report("removals of a deleted user's titles"),
        PersonChange::Device(_, change) => match change {
            DeviceChange::Remove | DeviceChange::RemovePermanently => Repeat(Topic::Devices),
            DeviceChange::Set(_) => Report("new devices and key packages"),
            DeviceChange::Claim(_) => Report("claims of key packages"),
        },
        PersonChange::Repair(repair) => match repair {
            Repair::Block { .. } => Repeat(Topic::Blocks),
            Repair::DeleteUser { .. } => Repeat(Topic::DeletedUsers),
            Repair::Revoke { .. } => Repeat(Topic::Revocations),
            Repair::RemoveDevice { .. } => Repeat(Topic::Devices),
            Repair::Cut { .. } => Repeat(Topic::DeletedRooms),
            Repair::NoteDeletion(_) | Repair::Compare(_) => Nothing,
        },
    }
}

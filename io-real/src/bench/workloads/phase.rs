//! The phases of the workloads: which commands each sends, how many, and how many at once.

use tigerchat_commands::cli::Bench;

use super::command::{Action, Command, FILLER_BYTES, NEWEST_PAGE};
use super::population::{FILLER_ROOMS, Population, SEATS, watched_room};

const APP_RATE: u32 = 500;
/// A prime above the limit of rooms, so that its multiples visit each room once, in a scattered order.
const STRIDE: u64 = 2_654_435_761;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    ConnectBackends,
    ConnectBystander,
    Create,
    History,
    Filler,
    Pages,
    Inboxes,
    /// A message from the first member of each room, for the other members to mark.
    Unread,
    Markers,
    OneOpenRoom,
    OpenRooms,
    PrivateRooms,
    OpenApp,
    Send,
    TypeSendRead,
    Delete,
}

impl Phase {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::ConnectBackends | Self::ConnectBystander => "connect",
            Self::Create => "create",
            Self::History => "history",
            Self::Filler => "filler",
            Self::Pages => "pages",
            Self::Inboxes => "inboxes",
            Self::Unread => "unread",
            Self::Markers => "markers",
            Self::OneOpenRoom => "one_open_room",
            Self::OpenRooms => "open_rooms",
            Self::PrivateRooms => "private_rooms",
            Self::OpenApp => "open_app",
            Self::Send => "send",
            Self::TypeSendRead => "type_send_read",
            Self::Delete => "delete",
        }
    }

    /// The measurements of `peak`, which end after `--seconds`. Reads come first, while the amount of data is known.
    pub(super) const PEAK: [Self; 6] =
        [Self::Pages, Self::Inboxes, Self::Markers, Self::OneOpenRoom, Self::OpenRooms, Self::PrivateRooms];

    /// The messages per second of an open loop.
    pub(super) fn rate(self, args: &Bench) -> Option<u32> {
        matches!(self, Self::Send | Self::TypeSendRead).then_some(args.rate.unwrap_or(APP_RATE))
    }

    /// The operations that a closed loop keeps in flight.
    pub(super) fn window(self, backends: usize) -> usize {
        match self {
            // Opening a socket blocks, which would add to the latency of a concurrent operation.
            Self::ConnectBackends | Self::ConnectBystander | Self::OpenApp => 1,
            Self::Filler => 2 * backends,
            Self::Pages | Self::Inboxes | Self::Markers | Self::Create | Self::Delete => 8 * backends,
            Self::History | Self::Unread | Self::OneOpenRoom | Self::OpenRooms | Self::PrivateRooms => {
                64 * backends
            }
            Self::Send | Self::TypeSendRead => 0,
        }
    }

    /// The number of operations after which the phase ends.
    pub(super) fn operations(self, args: &Bench, population: &Population) -> u64 {
        match self {
            Self::ConnectBackends => args.connections.into(),
            Self::ConnectBystander => 1,
            Self::Create | Self::Delete => population.all_rooms(),
            Self::History => population.private_rooms * u64::from(args.history),
            Self::Filler => (u64::from(args.filler) << 20) / FILLER_BYTES as u64,
            Self::Unread => population.private_rooms,
            // A further marker would not move, and so cost less.
            Self::Markers => population.private_rooms * (SEATS - 1),
            Self::OpenApp => population.users,
            Self::Send | Self::TypeSendRead => args.seconds * self.rate(args).map_or(0, u64::from),
            Self::Pages | Self::Inboxes | Self::OneOpenRoom | Self::OpenRooms | Self::PrivateRooms => {
                u64::MAX
            }
        }
    }

    /// The first command of the operation with this number.
    pub(super) fn command(self, args: &Bench, population: &Population, number: u64, random: u64) -> Command {
        let rooms = population.private_rooms;
        let next_room = number % rooms * STRIDE % rooms;
        let any_room = random / SEATS % rooms;
        let any_seat = random % SEATS;
        let any_user = random % population.users;

        let publish = Action::Publish { bytes: args.size };
        let by_server = |action, room| Command { action, room, user: None };
        let by_user = |action, room, user| Command { action, room, user: Some(user) };
        let by_member = |action, room, seat| by_user(action, room, population.member(room, seat));

        match self {
            Self::ConnectBackends => by_server(Action::Connect, 0),
            Self::ConnectBystander => by_user(Action::Connect, population.bystander_room(), population.users),
            Self::Create => by_server(Action::Create, number),
            Self::History => by_member(publish, next_room, any_seat),
            Self::Filler => by_server(
                Action::Publish { bytes: FILLER_BYTES },
                population.open_room(number % FILLER_ROOMS),
            ),
            Self::Pages => by_member(NEWEST_PAGE, any_room, any_seat),
            Self::Inboxes => by_member(Action::Inbox, any_room, any_seat),
            Self::Unread => by_member(publish, next_room, 0),
            Self::Markers => by_member(Action::Mark { seq: None }, next_room, 1 + number / rooms),
            Self::OneOpenRoom => by_user(publish, population.open_room(0), any_user),
            Self::OpenRooms => by_user(publish, population.open_room(any_room), any_user),
            Self::PrivateRooms => by_member(publish, any_room, any_seat),
            Self::OpenApp => by_user(Action::Connect, watched_room(number), number),
            Self::Send | Self::TypeSendRead => by_user(publish, watched_room(any_user), any_user),
            Self::Delete => by_server(Action::Delete, number),
        }
    }

    /// The next action of an operation that has several.
    pub(super) fn after(self, action: Action) -> Option<Action> {
        match (self, action) {
            (Self::ConnectBackends, Action::Connect) => Some(Action::Identify),
            (Self::OpenApp, Action::Connect) => Some(Action::Inbox),
            (Self::OpenApp, Action::Inbox) => Some(NEWEST_PAGE),
            (Self::OpenApp, Action::Page { .. }) => Some(Action::Subscribe),
            _ => None,
        }
    }
}

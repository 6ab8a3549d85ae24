//! The method table. Codecs, validation and the authorization gate all read it.

use super::arguments::Arguments;
use super::command::Request;
use super::refusal::Refusal;
use super::validate;

/// What a token may do in a room. No right implies another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Right {
    Read = 1,
    Write = 2,
    /// Creating and administering rooms.
    Manage = 4,
}

/// What a method applies to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scope {
    Connection,
    /// The user's tenant. The command goes to its first shard.
    Tenant,
    /// The room in the member `room`.
    Room,
    /// The direct room of the users that the command lists.
    Direct,
}

/// What a token needs for a method. The shard applies the room's own rules in addition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Access {
    Any,
    Read,
    Write,
    Manage,
    WriteOrManage,
    /// `manage`, but `read` is enough for users who join or leave themselves.
    ManageOthers,
    /// A server token that acts as itself.
    Backend,
    /// The same, with `manage` in every room.
    Server,
    /// One with the claim `relay`, and `manage` in the room.
    Relay,
}

pub(crate) struct Row {
    pub(crate) name: &'static str,
    pub(crate) scope: Scope,
    pub(crate) access: Access,
    /// A method that takes an idempotency key has `key` and `idempotency_key`.
    pub(crate) members: &'static [&'static str],
    pub(super) takes_epoch: bool,
    pub(super) validate: for<'a> fn(&dyn Arguments<'a>) -> Result<Request<'a>, Refusal>,
}

macro_rules! methods {
    ($($method:ident $name:ident $scope:ident $access:ident [$($member:ident)*])*) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(crate) enum Method {
            $($method),*
        }

        static TABLE: &[(Method, Row)] = &[$((Method::$method, Row {
            name: stringify!($name),
            scope: Scope::$scope,
            access: Access::$access,
            members: &[$(stringify!($member)),*],
            takes_epoch: false $(|| matches!(stringify!($member).as_bytes(), b"epoch"))*,
            validate: validate::$name,
        })),*];
    };
}

methods! {
    // method    name          scope      access        members
    Publish      publish       Room       Write         [room key body parent expect_seq epoch idempotency_key mentions basis
                                                         attachments]
    Connect      connect       Connection Any           [token floor floors cluster]
    Refresh      refresh       Connection Any           [token]
    Ping         ping          Connection Any           []
    Whoami       whoami        Connection Any           []
    Status       status        Tenant     Any           []
    Revoke       revoke        Tenant     Server        [user all key idempotency_key]
    Subscribe    subscribe     Room       Read          [room since last presence thread markers]
    Unsubscribe  unsubscribe   Room       Any           [room]
    Signal       signal        Room       Write         [room body]
    Presence     presence      Room       Read          [room floor floors consistency after limit]
    History      history       Room       Read          [room thread from before around since_time until_time
                                                         limit current floor floors consistency epoch order after]
    Receipt      receipt       Room       Read          [room seq floor floors consistency epoch]
    Edit         edit          Room       Write         [room key idempotency_key seq body epoch expect_seq mentions basis]
    Erase        erase         Room       Write         [room key idempotency_key seq epoch expect_seq]
    React        react         Room       Write         [room key idempotency_key seq emoji remove epoch expect_seq]
    RoomOpen     room_open     Room       WriteOrManage [room]
    RoomCreate   room_create   Room       Manage        [room key idempotency_key kind members title meta
                                                         slow_mode retain_bytes retain_until_read immutable regions encrypted]
    RoomUpdate   room_update   Room       Manage        [room key idempotency_key title meta slow_mode
                                                         retain_bytes retain_until_read immutable kind epoch expect_seq detach home]
    RoomDelete   room_delete   Room       Manage        [room key idempotency_key epoch expect_seq]
    RoomInfo     room_info     Room       Read          [room floor floors consistency epoch]
    DirectOpen   direct_open   Direct     Write         [users encrypted]
    MemberSet    member_set    Room       ManageOthers  [room key idempotency_key user role muted epoch expect_seq]
    MemberRemove member_remove Room       ManageOthers  [room key idempotency_key user epoch expect_seq]
    Members      members       Room       Read          [room after limit floor floors consistency]
    Rooms        rooms         Tenant     Any           [before limit floor floors consistency hidden]
    Read         read          Room       Read          [room seq epoch]
    Changes      changes       Tenant     Backend       [after prefix limit wait_ms global]
    InboxSet     inbox_set     Room       Read          [room hidden until_message silenced epoch]
    Report       report        Room       Read          [room key idempotency_key seq reason epoch]
    UserSet      user_set      Tenant     Any           [user name avatar meta]
    Users        users         Tenant     Any           [users floor floors consistency]
    Block        block         Tenant     Any           [user]
    Unblock      unblock       Tenant     Any           [user]
    Blocks       blocks        Tenant     Any           [after limit floor floors consistency]
    UserExport   user_export   Tenant     Server        [user after]
    UserDelete   user_delete   Tenant     Server        [user erase key idempotency_key]
    UserDeletion user_deletion Tenant     Server        [user after]
    Export       export        Room       Relay         [room to after]
    Import       import        Room       Relay         [room batch]
    Confirm      confirm       Room       Relay         [room to position]
    Handshake    handshake     Room       Read          [room key idempotency_key basis data fence epoch]
    DeviceSet    device_set    Tenant     Any           [device version certificate last_resort key_packages replace]
    DeviceRemove device_remove Tenant     Any           [user device]
    Devices      devices       Tenant     Any           [users floor floors consistency]
    KeyPackageClaim key_package_claim Tenant Any        [user device]
    Upload       upload        Room       Write         [room size sha256 content_type epoch]
    Download     download      Room       Read          [room attachment seq name floor floors consistency epoch]
}

impl Method {
    pub(crate) fn named(name: &str) -> Option<Self> {
        TABLE.iter().find(|(_, row)| row.name == name).map(|(method, _)| *method)
    }

    /// The members of other methods that are refused, because ignoring them would do something else than was asked.
    pub(crate) fn foreign_members(self) -> &'static [&'static str] {
        const OF_NEW_ROOM: &[&str] = &[
            "encrypted",
            "users",
            "kind",
            "members",
            "title",
            "meta",
            "slow_mode",
            "retain_bytes",
            "retain_until_read",
            "immutable",
            "regions",
            "epoch",
            "expect_seq",
        ];
        match self {
            Self::RoomOpen => OF_NEW_ROOM,
            Self::DirectOpen => &OF_NEW_ROOM[3..],
            Self::RoomCreate => &["users", "home", "epoch", "expect_seq"],
            Self::RoomUpdate => &["members", "users", "regions", "encrypted"],
            Self::MemberSet => &["members", "users", "remove", "hidden", "silenced"],
            Self::MemberRemove => &["members", "users", "role", "muted"],
            Self::Members => &["user", "role", "muted", "epoch"],
            Self::Rooms => &["kind", "role"],
            Self::Changes => &["room", "since", "from", "since_time", "until_time", "before", "cursor"],
            Self::Erase => &["emoji"],
            Self::Edit => &["attachments"],
            Self::Upload => &["type"],
            Self::Signal => &["users", "epoch"],
            Self::RoomDelete => &["seq", "user"],
            Self::Publish => &["thread", "users"],
            Self::Revoke => &["room", "users", "before", "epoch", "expect_seq"],
            Self::Read | Self::Handshake => &["expect_seq"],
            Self::Subscribe => &["epoch", "seq", "from", "before", "around", "since_time", "until_time"],
            Self::History => &["since", "last", "parent"],
            Self::InboxSet => &["muted", "user", "expect_seq"],
            Self::UserSet | Self::UserDelete => &["room", "users"],
            Self::Block | Self::Unblock => &["room", "users", "remove"],
            Self::Blocks | Self::DeviceSet => &["user"],
            Self::UserExport => &["room", "users", "cursor"],
            _ => &[],
        }
    }

    pub(crate) fn rows() -> impl Iterator<Item = &'static Row> {
        TABLE.iter().map(|(_, row)| row)
    }

    pub(crate) fn row(self) -> &'static Row {
        &TABLE[self as usize].1
    }
}

#[cfg(test)]
mod tests {
    use alloc::collections::BTreeSet;
    use alloc::vec::Vec;

    use prost::Message as _;

    use super::*;
    use crate::wire::proto;

    #[test]
    fn the_table_has_the_methods_and_members_of_the_schema() {
        let mut methods = 0;
        for tag in 1..256 {
            let mut bytes = Vec::new();
            prost::encoding::message::encode(tag, &(), &mut bytes);
            let command = proto::Command::decode(&*bytes).unwrap_or_default();
            let Some((name, request)) = command.chosen() else { continue };
            // Only JSON has the short form of `floors`.
            let members = Method::named(name).unwrap().row().members.iter().filter(|it| **it != "floor");
            assert_eq!(BTreeSet::from_iter(members), BTreeSet::from_iter(request.names()), "{name}");
            methods += 1;
        }
        assert_eq!(methods, TABLE.len());
    }
}

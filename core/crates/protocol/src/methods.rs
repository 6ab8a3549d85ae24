//! The method table. The server's codecs, validation and authorization gate read it, and so does the client session.
//! `cargo xtask sdks` generates the lists of the other SDKs from it.
//!
//! It grows with the protocol, and is not a stable API.

/// What a method applies to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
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
pub enum Access {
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

/// A property of a method that decides how a client sends it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fact {
    /// It takes an idempotency key. A client adds a key unless the application has given one.
    Keyed,
    /// The session sends it through its room's queue in the outbox.
    Queued,
    /// Its key is newer than the method: a server without the feature `conditions` ignores the key.
    LateKey,
    /// It is a write that a client binds to the epoch that it knows for the room.
    Conditional,
    /// It is harmless to repeat without a key.
    Repeatable,
    /// The epoch and positions in its reply belong to another room than the command names.
    ForeignReply,
    /// It changes the connection's state, so an SDK sends it and an application does not.
    Reserved,
}

impl Fact {
    /// Whether the method of this name has the property. An unknown method has none.
    #[must_use]
    pub fn holds_for(self, method: &str) -> bool {
        Method::named(method).is_some_and(|method| method.row().has(self))
    }
}

macro_rules! features {
    ($($feature:ident $name:literal)*) => {
        /// What a server can do beyond the first release.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Feature {
            $($feature),*
        }

        impl Feature {
            /// All names.
            pub const NAMES: &[&str] = &[$($name),*];
        }
    };
}

features! {
    Accounts     "accounts"
    Attention    "attention"
    Content      "content"
    // The features above need shard release 4.
    Conditions   "conditions"
    EraseEntries "erase_entries"
    DirectUsers  "direct_users"
    Changes      "changes"
    People       "people"
    Global       "global"
    Encryption   "encryption"
    // This stays last, because an edge without a store leaves out the last name.
    Attachments  "attachments"
}

impl Feature {
    #[must_use]
    pub fn name(self) -> &'static str {
        Self::NAMES[self as usize]
    }
}

/// One method of the table.
#[derive(Debug)]
pub struct Row {
    pub name: &'static str,
    pub scope: Scope,
    pub access: Access,
    /// The feature that a server lists if it has the method. `None` if every server has the method.
    pub feature: Option<Feature>,
    /// The names of the command's fields.
    pub members: &'static [&'static str],
    pub takes_epoch: bool,
    facts: &'static [Fact],
}

impl Row {
    #[must_use]
    pub fn has(&self, fact: Fact) -> bool {
        self.facts.contains(&fact)
    }

    /// Whether it is a read that a lagging replica may answer, unless the client gives `floors` or `consistency`.
    #[must_use]
    pub fn is_replica_read(&self) -> bool {
        self.members.contains(&"consistency")
    }
}

macro_rules! methods {
    (@feature) => { None };
    (@feature $feature:ident) => { Some(Feature::$feature) };
    ($($method:ident $name:ident $scope:ident $access:ident ($($feature:ident)?) ($($fact:ident)*) [$($member:ident)*])*) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Method {
            $($method),*
        }

        static TABLE: &[(Method, Row)] = &[$((Method::$method, Row {
            name: stringify!($name),
            scope: Scope::$scope,
            access: Access::$access,
            feature: methods!(@feature $($feature)?),
            members: &[$(stringify!($member)),*],
            takes_epoch: false $(|| matches!(stringify!($member).as_bytes(), b"epoch"))*,
            facts: &[$(Fact::$fact),*],
        })),*];

        /// Calls a macro with the names of all methods, in the order of the table.
        #[doc(hidden)]
        #[macro_export]
        macro_rules! with_method_names {
            ($callback:ident) => { $callback! { $($name)* } };
        }
    };
}

methods! {
    // method       name              scope      access        feature       facts
    //  fields
    Publish         publish           Room       Write         ()            (Keyed Queued Conditional)
        [room key body parent expect_seq epoch idempotency_key mentions basis attachments mention_room cluster]
    Connect         connect           Connection Any           ()            (Reserved)
        [token floor floors cluster]
    Refresh         refresh           Connection Any           ()            (Reserved)
        [token]
    Ping            ping              Connection Any           ()            (Repeatable)
        []
    Whoami          whoami            Connection Any           ()            (Repeatable)
        []
    Status          status            Tenant     Any           ()            (Repeatable)
        []
    Revoke          revoke            Tenant     Server        ()            (Keyed LateKey Repeatable)
        [user all key idempotency_key]
    Subscribe       subscribe         Room       Read          ()            (Reserved)
        [room since last presence thread markers reactions counted background]
    Attention       attention         Room       Any           (Attention)   (Reserved)
        [room background]
    Unsubscribe     unsubscribe       Room       Any           ()            (Reserved)
        [room]
    Signal          signal            Room       Write         ()            ()
        [room body]
    Presence        presence          Room       Read          ()            (Repeatable)
        [room floor floors consistency after limit]
    History         history           Room       Read          ()            (Repeatable)
        [room thread from before around since_time until_time limit current floor floors consistency epoch
         order after replies around_unread fail_fast]
    Receipt         receipt           Room       Read          ()            (Repeatable)
        [room seq floor floors consistency epoch]
    Edit            edit              Room       Write         ()            (Keyed Queued Conditional)
        [room key idempotency_key seq body epoch expect_seq mentions basis cluster]
    Erase           erase             Room       Write         ()            (Keyed Queued Conditional)
        [room key idempotency_key seq epoch expect_seq cluster]
    React           react             Room       Write         ()            (Keyed Queued Conditional)
        [room key idempotency_key seq emoji remove epoch expect_seq cluster]
    RoomOpen        room_open         Room       WriteOrManage ()            (Repeatable)
        [room]
    RoomCreate      room_create       Room       Manage        ()            (Keyed Queued)
        [room key idempotency_key kind members title meta slow_mode retain_bytes retain_until_read immutable
         regions encrypted skip_blocked]
    RoomUpdate      room_update       Room       Manage        ()            (Keyed Queued Conditional)
        [room key idempotency_key title meta slow_mode retain_bytes retain_until_read immutable kind epoch
         expect_seq detach home regions]
    RoomDelete      room_delete       Room       Manage        ()            (Keyed LateKey Conditional)
        [room key idempotency_key epoch expect_seq]
    RoomInfo        room_info         Room       Read          ()            (Repeatable)
        [room floor floors consistency epoch fail_fast]
    DirectOpen      direct_open       Direct     Write         ()            (Repeatable)
        [users encrypted]
    MemberSet       member_set        Room       ManageOthers  ()            (Keyed Queued Conditional)
        [room key idempotency_key user role muted epoch expect_seq]
    MemberRemove    member_remove     Room       ManageOthers  ()            (Keyed Queued Conditional)
        [room key idempotency_key user epoch expect_seq]
    Members         members           Room       Read          ()            (Repeatable)
        [room after limit floor floors consistency]
    Rooms           rooms             Tenant     Any           ()            (Repeatable)
        [before limit floor floors consistency hidden fail_fast]
    Read            read              Room       Read          ()            (Conditional Repeatable)
        [room seq epoch thread cluster]
    Changes         changes           Tenant     Backend       (Changes)     (Repeatable)
        [after prefix limit wait_ms global]
    InboxSet        inbox_set         Room       Read          (People)      (Conditional Repeatable)
        [room hidden until_message silenced epoch notify]
    Report          report            Room       Read          (People)      (Keyed Conditional ForeignReply)
        [room key idempotency_key seq reason epoch cluster]
    UserSet         user_set          Tenant     Any           (People)      (Repeatable)
        [user name avatar meta]
    Users           users             Tenant     Any           (People)      (Repeatable)
        [users floor floors consistency]
    Block           block             Tenant     Any           (People)      (Repeatable)
        [user]
    Unblock         unblock           Tenant     Any           (People)      (Repeatable)
        [user]
    Blocks          blocks            Tenant     Any           (People)      (Repeatable)
        [after limit floor floors consistency]
    UserExport      user_export       Tenant     Server        (People)      (Repeatable)
        [user after]
    UserDelete      user_delete       Tenant     Server        (People)      (Keyed)
        [user erase key idempotency_key keep_settings appoint_owners]
    UserDeletion    user_deletion     Tenant     Server        (People)      (Repeatable)
        [user after rooms_after]
    Export          export            Room       Relay         (Global)      (Repeatable)
        [room to after]
    Import          import            Room       Relay         (Global)      (Repeatable)
        [room batch]
    Confirm         confirm           Room       Relay         (Global)      (Repeatable)
        [room to position]
    Handshake       handshake         Room       Read          (Encryption)  (Keyed Conditional)
        [room key idempotency_key basis data fence epoch]
    DeviceSet       device_set        Tenant     Any           (Encryption)  (Repeatable)
        [device version certificate last_resort key_packages replace label]
    DeviceRemove    device_remove     Tenant     Any           (Encryption)  (Repeatable)
        [user device permanent]
    Devices         devices           Tenant     Any           (Encryption)  (Repeatable)
        [users floor floors consistency]
    KeyPackageClaim key_package_claim Tenant     Any           (Encryption)  (Repeatable)
        [user device]
    Upload          upload            Room       Write         (Attachments) (Repeatable)
        [room size sha256 content_type epoch]
    Download        download          Room       Read          (Attachments) (Repeatable)
        [room attachment seq name floor floors consistency epoch lifetime]
    Forward         forward           Room       Write         (Content)     (Repeatable)
        [room from_room attachment from_seq]
    AttachmentRemove attachment_remove Room      Write         (Content)     (Keyed Conditional)
        [room key idempotency_key seq attachment epoch basis data preview]
    Reactions       reactions         Room       Read          (Content)     (Repeatable)
        [room seq emoji after limit floor floors consistency epoch]
    UploadCancel    upload_cancel     Room       Write         (Content)     (Repeatable)
        [room attachment]
}

impl Method {
    #[must_use]
    #[inline]
    pub fn named(name: &str) -> Option<Self> {
        TABLE.iter().find(|(_, row)| row.name == name).map(|(method, _)| *method)
    }

    /// The members of other methods that are refused, because ignoring them would do something else than was asked.
    #[must_use]
    pub fn foreign_members(self) -> &'static [&'static str] {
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
            Self::Forward | Self::UploadCancel => &["epoch"],
            Self::AttachmentRemove => &["attachments", "body", "expect_seq"],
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

    pub fn rows() -> impl Iterator<Item = &'static Row> {
        TABLE.iter().map(|(_, row)| row)
    }

    #[must_use]
    #[inline]
    pub fn row(self) -> &'static Row {
        &TABLE[self as usize].1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_method_is_keyed_exactly_if_the_server_reads_its_key() {
        for row in Method::rows() {
            let is_keyed = row.has(Fact::Keyed);
            assert_eq!(row.members.contains(&"key"), is_keyed, "{}", row.name);
            assert_eq!(row.members.contains(&"idempotency_key"), is_keyed, "{}", row.name);
            assert!(is_keyed || !(row.has(Fact::Queued) || row.has(Fact::LateKey)), "{}", row.name);
        }
    }

    #[test]
    fn a_write_is_conditional_exactly_if_the_server_reads_its_epoch() {
        // An upload shows in no room until a publish names it, and that publish is conditional.
        for row in Method::rows().filter(|row| row.name != "upload") {
            assert_eq!(row.has(Fact::Conditional), row.takes_epoch && !row.is_replica_read(), "{}", row.name);
        }
    }

    #[test]
    fn every_call_but_a_signal_can_be_retried() {
        for row in Method::rows().filter(|row| !row.has(Fact::Reserved)) {
            assert_eq!(
                row.has(Fact::Keyed) || row.has(Fact::Repeatable),
                row.name != "signal",
                "{}",
                row.name
            );
        }
    }
}

//! The typed methods of the protocol.

use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;

use crate::devices::{ClaimedPackage, DevicePage, DeviceUpdate};
use crate::params::Params;
use crate::replies::Empty;
use crate::wire::ReactionPage;
use crate::{
    Batch, Blocks, Changes, Conditional, DeletedRoom, Deletion, DeletionOptions, DirectRoom, Export,
    HistoryQuery, Identity, Imported, Inbox, InboxQuery, InboxSettings, ListQuery, Marker, Members, Mute,
    OpenedRoom, Page, Pending, Presence, Profile, ProfileChange, PublishOptions, Receipt, Result, Revocation,
    Role, RoomInfo, RoomKind, RoomSettings, SignedUrl, Status, people,
};

/// The methods of a [`Client`](crate::Client), and of a backend's `Admin`.
///
/// Those that return a [`Receipt`] are writes, except `report` and `attachment_remove`. A client keeps them in its outbox, and stores each
/// once and in the order of its room. A retry can reorder the others, so await `block` before you call `unblock`.
pub trait Commands {
    /// Sends any method that takes a key, with parameters as on the wire. The key is added unless they have one.
    fn write(&self, method: &str, params: &(impl Serialize + ?Sized)) -> Pending<Receipt>;

    /// Sends any other method, with parameters and result as on the wire.
    fn call<T: DeserializeOwned + Send + 'static>(
        &self,
        method: &str,
        params: &(impl Serialize + ?Sized),
    ) -> Pending<T>;

    /// The same commands, on conditions: `client.only_if().epoch(7).room_delete("team")`.
    fn only_if(&self) -> Conditional<'_, Self> {
        Conditional::new(self)
    }

    /// Publishes any JSON as a message.
    fn publish(&self, room: &str, body: &(impl Serialize + ?Sized)) -> Pending<Receipt> {
        self.publish_with(room, body, PublishOptions::default())
    }

    /// Publishes a reply, on a condition, or with the application's own key.
    fn publish_with(
        &self,
        room: &str,
        body: &(impl Serialize + ?Sized),
        options: PublishOptions,
    ) -> Pending<Receipt> {
        self.write("publish", &options.0.in_room(room).with_body(body))
    }

    /// Replaces the body of one's own message.
    fn edit(&self, room: &str, seq: u64, body: &(impl Serialize + ?Sized)) -> Pending<Receipt> {
        self.write("edit", &Params::room(room).with("seq", &seq).with("body", body))
    }

    /// Replaces the body and the mentions of one's own message.
    fn edit_mentioning(
        &self,
        room: &str,
        seq: u64,
        body: &(impl Serialize + ?Sized),
        users: &[&str],
    ) -> Pending<Receipt> {
        self.write("edit", &Params::room(room).with("seq", &seq).with("body", body).with("mentions", users))
    }

    /// Erases the body of one's own message, edit or reaction or, as a moderator, of any entry.
    fn erase(&self, room: &str, seq: u64) -> Pending<Receipt> {
        self.write("erase", &Params::room(room).with("seq", &seq))
    }

    /// Adds a reaction to a message.
    fn react(&self, room: &str, seq: u64, emoji: &str) -> Pending<Receipt> {
        self.write("react", &Params::room(room).with("seq", &seq).with("emoji", emoji))
    }

    /// Takes a reaction back.
    fn unreact(&self, room: &str, seq: u64, emoji: &str) -> Pending<Receipt> {
        self.write("react", &Params::room(room).with("seq", &seq).with("emoji", emoji).with("remove", &true))
    }

    /// Reads a page of a room or a thread.
    fn history(&self, room: &str, query: HistoryQuery) -> Pending<Page> {
        self.call("history", &query.0.in_room(room))
    }

    /// Lists the users who are subscribed to a room.
    fn presence(&self, room: &str, query: ListQuery) -> Pending<Presence> {
        self.call("presence", &query.0.in_room(room))
    }

    /// Creates an open room without an owner, unless the room exists.
    fn room_open(&self, room: &str) -> Pending<OpenedRoom> {
        self.call("room_open", &Params::room(room))
    }

    /// Creates an open or private room, with up to 200 members besides the caller, who owns it.
    fn room_create(
        &self,
        room: &str,
        kind: RoomKind,
        members: &[(&str, Role)],
        settings: RoomSettings,
    ) -> Pending<Receipt> {
        let members: Vec<_> =
            members.iter().map(|(user, role)| json!({"user": user, "role": role})).collect();
        self.write("room_create", &settings.0.in_room(room).with("kind", &kind).with("members", &members))
    }

    /// Changes a room's settings.
    fn room_update(&self, room: &str, settings: RoomSettings) -> Pending<Receipt> {
        self.write("room_update", &settings.0.in_room(room))
    }

    /// Deletes a room. Once its outcome is unknown, it is resent only to a server that is known to have the feature
    /// `conditions`, because it could otherwise delete a new room of the same name.
    fn room_delete(&self, room: &str) -> Pending<DeletedRoom> {
        self.call("room_delete", &Params::room(room))
    }

    /// A statement of an entry's chain value, by default the newest, that a majority of the replicas has signed. Save the JSON,
    /// and check it with `tigerchat verify`.
    fn signed_receipt(&self, room: &str, seq: Option<u64>) -> Pending<crate::Json> {
        self.call("receipt", &Params::room(room).with("seq", &seq))
    }

    /// Reads a room's settings, and the caller's state in it.
    fn room_info(&self, room: &str) -> Pending<RoomInfo> {
        self.call("room_info", &Params::room(room))
    }

    /// Opens the direct room of these users and the caller. The same set always gets the same room.
    fn direct_open(&self, users: &[&str]) -> Pending<DirectRoom> {
        self.call("direct_open", &Params::default().with("users", users))
    }

    /// Adds a user to a room, or joins an open one. With the feature `conditions`, a role or a ban is kept.
    fn member_add(&self, room: &str, user: &str) -> Pending<Receipt> {
        self.write("member_set", &Params::room(room).with("user", user))
    }

    /// Adds a user to a room, changes their role, or bans them.
    fn member_set(&self, room: &str, user: &str, role: Role) -> Pending<Receipt> {
        self.write("member_set", &Params::room(room).with("user", user).with("role", &role))
    }

    /// Mutes or unmutes a user.
    fn member_mute(&self, room: &str, user: &str, mute: Mute) -> Pending<Receipt> {
        self.write("member_set", &Params::room(room).with("user", user).with("muted", &mute))
    }

    /// Removes a member, or lifts a ban.
    fn member_remove(&self, room: &str, user: &str) -> Pending<Receipt> {
        self.write("member_remove", &Params::room(room).with("user", user))
    }

    /// Lists a room's members, with its banned and muted users.
    fn members(&self, room: &str, query: ListQuery) -> Pending<Members> {
        self.call("members", &query.0.in_room(room))
    }

    /// Lists the rooms in which the user is a member.
    fn rooms(&self, query: InboxQuery) -> Pending<Inbox> {
        self.call("rooms", &query.0)
    }

    /// Moves the user's read marker to this entry, or to the head.
    ///
    /// A client keeps the marker in its outbox's store, and still sends it after a timeout or a restart. Once the
    /// connection is lost, the head is the last one that the client knew at this call.
    fn read(&self, room: &str, seq: Option<u64>) -> Pending<Marker> {
        self.call("read", &Params::room(room).with("seq", &seq))
    }

    /// Like [`Self::read`], for the replies to the message `thread`. `seq` is a position in the room. It needs the feature
    /// `attention`.
    fn read_thread(&self, room: &str, thread: u64, seq: Option<u64>) -> Pending<Marker> {
        self.call("read", &Params::room(room).with("thread", &thread).with("seq", &seq))
    }

    /// Hides or silences a room for the user.
    fn inbox_set(&self, room: &str, settings: InboxSettings) -> Pending<()> {
        Empty::discard(self.call("inbox_set", &settings.0.in_room(room)))
    }

    /// Changes a profile.
    fn user_set(&self, change: ProfileChange) -> Pending<()> {
        Empty::discard(self.call("user_set", &change.0))
    }

    /// Reads one profile for each of any number of names, in order.
    fn users(&self, users: &[&str]) -> impl Future<Output = Result<Vec<Profile>>> + Send
    where
        Self: Sync,
    {
        people::profiles(self, users)
    }

    /// Keeps a user from writing to the caller directly, adding them to rooms and notifying them.
    fn block(&self, user: &str) -> Pending<()> {
        Empty::discard(self.call("block", &Params::user(user)))
    }

    /// Ends a block.
    fn unblock(&self, user: &str) -> Pending<()> {
        Empty::discard(self.call("unblock", &Params::user(user)))
    }

    /// Lists the users whom the caller has blocked.
    fn blocks(&self, query: ListQuery) -> Pending<Blocks> {
        self.call("blocks", &query.0)
    }

    /// Reports an entry to the tenant's backend. The receipt is for the room `@reports`. Retries use one key.
    fn report(&self, room: &str, seq: u64, reason: Option<&str>) -> Pending<Receipt> {
        self.call("report", &Params::room(room).with("seq", &seq).with("reason", &reason))
    }

    /// With a server token, reads a user's profile, memberships, blocks and entries.
    fn user_export(&self, user: &str) -> Export<'_, Self> {
        Export::new(self, user)
    }

    /// With a server token, revokes a user's tokens and starts their deletion. `erase` includes all that they wrote.
    /// Retries use one key.
    fn user_delete(&self, user: &str, erase: bool) -> Pending<Revocation> {
        self.call("user_delete", &Params::user(user).with("erase", &erase))
    }

    /// Like [`Commands::user_delete`], with all options.
    fn user_delete_with(&self, user: &str, options: DeletionOptions) -> Pending<Revocation> {
        self.call("user_delete", &options.0.with("user", user))
    }

    /// With a server token, reads the progress of a user's deletion.
    fn user_deletion(&self, user: &str) -> impl Future<Output = Result<Deletion>> + Send
    where
        Self: Sync,
    {
        people::deletion(self, user)
    }

    /// Polls [`Commands::user_deletion`] until the deletion is done. If there is none, it fails with
    /// [`Error::NoDeletion`](crate::Error::NoDeletion).
    fn wait_for_deletion(&self, user: &str) -> impl Future<Output = Result<Deletion>> + Send
    where
        Self: Sync,
    {
        people::finished_deletion(self, user)
    }

    /// With a server token, voids the signed tokens that a user has now.
    fn revoke(&self, user: &str) -> Pending<Revocation> {
        self.call("revoke", &Params::user(user))
    }

    /// With a server token, voids all signed tokens of the tenant, including the caller's.
    fn revoke_all(&self) -> Pending<Revocation> {
        self.call("revoke", &Params::default().with("all", &true))
    }

    /// Follows the tenant's change stream after a stored cursor, `"start"` or `"now"`. It needs a server token.
    fn changes(&self, after: &str) -> Changes<'_, Self> {
        Changes::new(self, after)
    }

    /// With a relay's token, reads a global room's entries after the position of the region `to`. Without a position,
    /// the batch only asks that region for it.
    fn export(&self, room: &str, to: &str, after: Option<&str>) -> Pending<Batch> {
        self.call("export", &Params::room(room).with("to", to).with("after", &after))
    }

    /// With a relay's token, adds another region's batch. After a lost reply, it can fail with `import_replayed`.
    fn import(&self, room: &str, batch: &str) -> Pending<Imported> {
        self.call("import", &Params::room(room).with("batch", batch))
    }

    /// With a relay's token, stores how far the region `to` has imported a room, which frees retention.
    fn confirm(&self, room: &str, to: &str, position: &str) -> Pending<()> {
        Empty::discard(self.call("confirm", &Params::room(room).with("to", to).with("position", position)))
    }

    /// Adds a handshake, in base64, to an encrypted room. Applications use `tigerchat-e2ee` instead.
    fn handshake(&self, room: &str, basis: u64, data: &str, is_fence: bool) -> Pending<Receipt> {
        self.call(
            "handshake",
            &Params::room(room).with("basis", &basis).with("data", data).with("fence", &is_fence),
        )
    }

    /// Adds one of the user's devices, or uploads key packages for it.
    fn device_set(&self, update: DeviceUpdate) -> Pending<()> {
        Empty::discard(self.call("device_set", &update.0))
    }

    /// Removes a device. Another user's needs a server token.
    fn device_remove(&self, user: &str, device: &str) -> Pending<()> {
        Empty::discard(self.call("device_remove", &Params::user(user).with("device", device)))
    }

    /// Removes a device, and refuses its id from now on, even if no device has it.
    fn device_remove_permanently(&self, user: &str, device: &str) -> Pending<()> {
        let params = Params::user(user).with("device", device).with("permanent", &true);
        Empty::discard(self.call("device_remove", &params))
    }

    /// The devices of 1 to 100 users.
    fn devices(&self, users: &[&str]) -> Pending<DevicePage> {
        self.call("devices", &Params::default().with("users", users))
    }

    /// Takes one of a device's key packages.
    fn key_package_claim(&self, user: &str, device: &str) -> Pending<ClaimedPackage> {
        self.call("key_package_claim", &Params::user(user).with("device", device))
    }

    /// Asks for a place for a file with this digest, in hexadecimal. `Client::upload` also sends the file.
    fn upload_url(&self, room: &str, size: u64, sha256: &str, content_type: &str) -> Pending<SignedUrl> {
        let file = Params::room(room).with("size", &size).with("sha256", sha256);
        self.call("upload", &file.with("content_type", content_type))
    }

    /// An address that saves a file of the message `seq` under this name. Unlike with `Client::download`, nothing
    /// checks what it serves.
    fn download_url(&self, room: &str, seq: u64, attachment: &str, name: &str) -> Pending<SignedUrl> {
        let file = Params::room(room).with("seq", &seq).with("attachment", attachment);
        self.call("download", &file.with("name", name))
    }

    /// Like [`Self::download_url`], for a player that needs the address for this long. The server limits the lifetime.
    fn stream_url(&self, room: &str, seq: u64, attachment: &str, lifetime: Duration) -> Pending<SignedUrl> {
        let file = Params::room(room).with("seq", &seq).with("attachment", attachment);
        self.call("download", &file.with("lifetime", &lifetime.as_secs()))
    }

    /// An address at which an empty PUT request copies a file of the message `seq` for `to_room`. `Client::forward` also
    /// sends that request. It needs the feature `content`.
    fn forward_url(&self, room: &str, seq: u64, attachment: &str, to_room: &str) -> Pending<SignedUrl> {
        let source = Params::room(to_room).with("from_room", room).with("from_seq", &seq);
        self.call("forward", &source.with("attachment", attachment))
    }

    /// Ends an upload that no message names, so that it stops counting against the user's limits. A preview is an upload
    /// of its own. It needs the feature `content`.
    fn upload_cancel(&self, room: &str, attachment: &str) -> Pending<()> {
        Empty::discard(self.call("upload_cancel", &Params::room(room).with("attachment", attachment)))
    }

    /// Removes a file and its preview from one's own message, or as a moderator from anyone's. Readers get an edit.
    /// It needs the feature `content`. Retries use one key.
    fn attachment_remove(&self, room: &str, seq: u64, attachment: &str) -> Pending<Receipt> {
        self.call("attachment_remove", &Params::room(room).with("seq", &seq).with("attachment", attachment))
    }

    /// Lists the reactions to a message with their users, or only those with one emoji. The next page follows this one's
    /// `after`. It needs the feature `content`.
    fn reactions(
        &self,
        room: &str,
        seq: u64,
        emoji: Option<&str>,
        query: ListQuery,
    ) -> Pending<ReactionPage> {
        self.call("reactions", &query.0.in_room(room).with("seq", &seq).with("emoji", &emoji))
    }

    /// The user that the token names.
    fn whoami(&self) -> Pending<Identity> {
        self.call("whoami", &Params::default())
    }

    /// The shard's state, as the edge knows it.
    fn status(&self) -> Pending<Status> {
        self.call("status", &Params::default())
    }

    /// Makes a round trip to the edge.
    fn ping(&self) -> Pending<()> {
        Empty::discard(self.call("ping", &Params::default()))
    }
}

//! The results of the methods about users, and the reads that take several calls.

use std::time::Duration;

use serde::Deserialize;
use tigerchat_protocol::client::json;

use crate::params::Params;
use crate::{Commands, Entry, Error, Failure, Json, NotifyLevel, Result, Role, runtime};

/// The most names in one `users`.
const NAMES_MAX: usize = 100;
/// The pause between two reads of a deletion's progress doubles from the first to the second.
const POLL_PAUSES: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(2));

/// A user's profile. It is their own text: never insert it as markup.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct Profile {
    /// The name in their token.
    pub user: String,
    /// Their display name.
    pub name: Option<String>,
    /// Their picture, such as a URL.
    pub avatar: Option<String>,
    /// The application's data.
    pub meta: Option<Json>,
    /// They were deleted, and have had no profile since.
    #[serde(default)]
    pub deleted: bool,
}

pub(crate) async fn profiles(commands: &(impl Commands + ?Sized), users: &[&str]) -> Result<Vec<Profile>> {
    #[derive(Deserialize)]
    struct Batch {
        users: Vec<Profile>,
    }
    let mut profiles = Vec::new();
    while profiles.len() < users.len() {
        let names = &users[profiles.len()..users.len().min(profiles.len() + NAMES_MAX)];
        let batch: Batch = commands.call("users", &Params::default().with("users", names)).await?;
        if batch.users.is_empty() {
            return Err(Failure::Invalid("expected a profile in the reply to `users`, but found none").into());
        }
        profiles.extend(batch.users);
    }
    Ok(profiles)
}

/// A page of the users whom the caller has blocked.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct Blocks {
    /// Their names, in ascending order.
    pub users: Vec<String>,
    /// Another page follows.
    pub more: bool,
}

/// A reader of a user's data, from [`Commands::user_export`].
#[derive(Debug)]
#[must_use]
pub struct Export<'a, C: ?Sized> {
    commands: &'a C,
    /// `None` after the last page.
    params: Option<Params>,
}

impl<'a, C: Commands + ?Sized> Export<'a, C> {
    pub(crate) fn new(commands: &'a C, user: &str) -> Self {
        Self { commands, params: Some(Params::user(user)) }
    }

    /// The next page, which can be empty, or `None` after the last. After an error or a cancellation, the next call
    /// continues at the same position.
    pub async fn next_page(&mut self) -> Result<Option<ExportPage>> {
        let Some(params) = &self.params else { return Ok(None) };
        let json: Json = self.commands.call("user_export", params).await?;
        let page = ExportPage { json: json.as_str().into(), ..json.parse()? };
        self.params = self.params.take().filter(|_| page.more).map(|it| it.with("after", &page.cursor));
        Ok(Some(page))
    }
}

/// A page of a user's data.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct ExportPage {
    /// Only the first page has it.
    pub profile: Option<Profile>,
    /// Rooms in which they are a member or are banned.
    pub rooms: Vec<ExportedRoom>,
    /// Their inbox settings, also for rooms that they have left.
    pub inbox: Vec<ExportedSettings>,
    /// Their thread markers.
    pub threads: Vec<ExportedThreads>,
    /// Users whom they have blocked.
    pub blocks: Vec<String>,
    /// Entries that they wrote, except erased ones.
    pub entries: Vec<ExportedEntry>,
    /// The page as the server sent it, to write to a file.
    #[serde(skip)]
    pub json: String,
    more: bool,
    cursor: Option<String>,
}

/// A user's markers in the threads of a room.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct ExportedThreads {
    /// The room's name.
    pub room: String,
    /// The lowest is first.
    pub markers: Vec<ExportedMarker>,
}

/// A user's marker in a thread.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct ExportedMarker {
    /// The parent, or zero for all other threads.
    #[serde(deserialize_with = "json::number")]
    pub thread: u64,
    /// The marker.
    #[serde(deserialize_with = "json::number")]
    pub read: u64,
}

/// An exported user's state in a room.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct ExportedRoom {
    /// The room's name.
    pub room: String,
    /// The user's rights.
    pub role: Role,
    /// A member's read marker.
    #[serde(default, deserialize_with = "json::optional_number")]
    pub read: Option<u64>,
}

/// An exported user's inbox settings for a room.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct ExportedSettings {
    /// The room's name.
    pub room: String,
    /// It is left out of their inbox.
    pub hidden: bool,
    /// It notifies them of nothing.
    pub silenced: bool,
    /// `None` if it notifies them of all messages.
    pub notify: Option<NotifyLevel>,
}

/// An entry of an exported user.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct ExportedEntry {
    /// The room's name.
    pub room: String,
    /// The entry, as a subscriber gets it.
    pub event: Entry,
}

/// The stage of a user's deletion.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum DeletionState {
    /// None was started, or its result has expired.
    #[default]
    None,
    /// It has yet to begin.
    Waiting,
    /// It is searching the tenant's rooms.
    Running,
    /// It is complete.
    Done,
    /// A state of a newer server.
    #[serde(other)]
    Other,
}

/// The progress of a user's deletion.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Deletion {
    /// Its stage.
    pub state: DeletionState,
    /// It erases what the user wrote.
    pub erase: bool,
    /// An estimate of how much is done.
    pub percent: u8,
    /// The memberships that it has ended.
    #[serde(deserialize_with = "json::number")]
    pub rooms_left: u64,
    /// The erasures that it has made.
    #[serde(deserialize_with = "json::number")]
    pub erased: u64,
    /// With `erase`, all immutable rooms that have kept entries of the user.
    pub kept: Vec<String>,
    more: bool,
    /// All rooms that have lost a setting or their last owner.
    pub rooms: Vec<AffectedRoom>,
    more_rooms: bool,
    /// When it was ordered, in Unix nanoseconds. It is 0 without a deletion, and from a server before 0.1.3.
    #[serde(deserialize_with = "json::number")]
    pub time: u64,
}

/// What a user's deletion has done to a room besides leaving it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct AffectedRoom {
    /// The room's name.
    pub room: String,
    /// Its title or `meta` was erased.
    pub settings_cleared: bool,
    /// It has no owner left.
    pub ownerless: bool,
    /// A member has become its owner.
    pub owner_appointed: bool,
}

pub(crate) async fn deletion(commands: &(impl Commands + ?Sized), user: &str) -> Result<Deletion> {
    let mut deletion: Deletion = commands.call("user_deletion", &Params::user(user)).await?;
    while deletion.more {
        let params = Params::user(user).with("after", &deletion.kept.last());
        let page: Deletion = commands.call("user_deletion", &params).await?;
        deletion.more = page.more;
        deletion.kept.extend(page.kept);
    }
    while deletion.more_rooms {
        let params = Params::user(user).with("rooms_after", &deletion.rooms.last().map(|it| &it.room));
        let page: Deletion = commands.call("user_deletion", &params).await?;
        deletion.more_rooms = page.more_rooms;
        deletion.rooms.extend(page.rooms);
    }
    Ok(deletion)
}

pub(crate) async fn finished_deletion(commands: &(impl Commands + ?Sized), user: &str) -> Result<Deletion> {
    let (mut pause, longest) = POLL_PAUSES;
    loop {
        let deletion = deletion(commands, user).await?;
        match deletion.state {
            DeletionState::Done => return Ok(deletion),
            DeletionState::None => return Err(Error::NoDeletion),
            _ => runtime::sleep(pause).await,
        }
        pause = longest.min(2 * pause);
    }
}

#[cfg(test)]
mod tests {
    use serde::Serialize;
    use serde::de::DeserializeOwned;

    use crate::{Commands, Error, Pending, Receipt};

    /// Answers every command with this result.
    struct Replying(&'static str);

    impl Commands for Replying {
        fn write(&self, method: &str, params: &(impl Serialize + ?Sized)) -> Pending<Receipt> {
            self.call(method, params)
        }

        fn call<T: DeserializeOwned + Send + 'static>(
            &self,
            _: &str,
            _: &(impl Serialize + ?Sized),
        ) -> Pending<T> {
            Pending::new(std::future::ready(Ok(serde_json::from_str(self.0).unwrap())))
        }
    }

    #[tokio::test]
    async fn waiting_for_an_unknown_deletion_fails() {
        let outcome = Replying(r#"{"state":"none"}"#).wait_for_deletion("bob").await;
        assert!(matches!(outcome, Err(Error::NoDeletion)));
    }
}

//! A device on a [`Client`] and a [`Store`].

mod archives;
mod authors;
mod devices;
mod driver;
mod error;
mod files;
mod history;
mod resending;
mod store;

use std::ops::RangeInclusive;
use std::sync::mpsc::{Sender, channel};

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tigerchat_client::{Client, Commands as _, DirectRoom, Receipt, State};
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};

pub use self::authors::Decrypted;
pub use self::devices::DeviceInfo;
use self::driver::{Driver, Request};
pub use self::error::{Error, Result};
pub use self::resending::Sent;
pub use self::store::Store;
use crate::{Command, Device, Draft, Event, Mls, Options, Reader, SendOptions, Text};

/// A user's device. It runs until it is dropped, or its client is closed.
#[derive(Debug)]
pub struct Encryption {
    id: String,
    client: Client,
    requests: Sender<Request>,
    end: oneshot::Receiver<Result<()>>,
}

impl Drop for Encryption {
    fn drop(&mut self) {
        drop(self.requests.send(Request::Close));
    }
}

impl Encryption {
    /// Opens the device, and registers it if it is new. An existing store also opens without a connection.
    pub async fn open(client: &Client, store: Store, options: Options) -> Result<Self> {
        let (encryption, _) = Self::start(client, store, options).await?;
        match encryption.run(Command::Describe).await {
            Ok(_) => Ok(encryption),
            Err(error) => encryption.close().await.and(Err(error)),
        }
    }

    /// Like [`Self::open`], but it does not wait, and gives the events, which linking and approval need. Read or drop them.
    pub async fn start(
        client: &Client,
        store: Store,
        mut options: Options,
    ) -> Result<(Self, mpsc::UnboundedReceiver<Event>)> {
        let records = store.records()?;
        let is_closed = matches!(*client.state().borrow(), State::Closed(_));
        if records.is_empty() || is_closed {
            client.connected().await?;
        }

        let login = client.known_login();
        options.address = options.address.or(login.address);
        options.tenant = options.tenant.or(login.tenant.map(|it| it.0.into()));
        let device = Device::open(Mls::default(), &login.user.unwrap_or_default(), options, records)?;

        let (requests, (events, received), (ended, end)) =
            (channel(), mpsc::unbounded_channel(), oneshot::channel());
        let encryption =
            Self { id: device.id().into(), client: client.clone(), requests: requests.0.clone(), end };
        let driver =
            Driver { device, store, client: client.clone(), runtime: Handle::current(), requests, events };
        std::thread::spawn(move || drop(ended.send(driver.run())));
        Ok((encryption, received))
    }

    /// Waits until what others send is encrypted for this device. [`Self::open`] does not wait for a connection or a shard that is down.
    pub async fn ready(&self) -> Result<()> {
        self.run(Command::Ready).await.map(drop)
    }

    #[must_use]
    pub fn device(&self) -> &str {
        &self.id
    }

    /// The secret that admits a new device and opens archives.
    pub async fn recovery_key(&self) -> Result<String> {
        self.member(Command::Describe, "recovery_key").await
    }

    /// For other settings, use the client with [`RoomSettings::encrypted`](tigerchat_client::RoomSettings::encrypted).
    pub async fn create_room(&self, room: &str, members: &[&str]) -> Result<()> {
        self.client
            .write("room_create", &json!({"room": room, "members": members, "encrypted": true}))
            .await?;
        self.sync(room).await
    }

    /// The encrypted direct room of the caller and these users.
    pub async fn open_direct(&self, users: &[&str]) -> Result<DirectRoom> {
        Ok(self.client.call("direct_open", &json!({"users": users, "encrypted": true})).await?)
    }

    /// Returns when the message is committed, however long that takes. It survives a restart.
    pub async fn publish(&self, room: &str, body: &(impl Serialize + ?Sized)) -> Result<Receipt> {
        self.reply(room, 0, body).await
    }

    pub async fn reply(&self, room: &str, parent: u64, body: &(impl Serialize + ?Sized)) -> Result<Receipt> {
        self.send(Draft {
            room: room.into(),
            body: Some(serde_json::to_string(body)?),
            parent,
            ..Draft::default()
        })
        .await
    }

    pub async fn edit(&self, room: &str, seq: u64, body: &(impl Serialize + ?Sized)) -> Result<Receipt> {
        self.send(Draft {
            room: room.into(),
            body: Some(serde_json::to_string(body)?),
            parent: seq,
            is_edit: true,
            ..Draft::default()
        })
        .await
    }

    /// The general form of the three above.
    pub async fn send(&self, draft: Draft) -> Result<Receipt> {
        self.send_with(draft, SendOptions::default()).await
    }

    /// Like [`Self::send`], for example with an idempotency key.
    pub async fn send_with(&self, draft: Draft, options: SendOptions) -> Result<Receipt> {
        Ok(self.send_reporting(draft, options).await?.receipt)
    }

    /// Returns when the store has all of a room's messages, erasures and expiries so far.
    pub async fn sync(&self, room: &str) -> Result<()> {
        self.run(Command::Sync(room.into(), None)).await.map(drop)
    }

    /// The messages and edits in the store, oldest first. It needs no connection.
    pub async fn local_history(&self, room: &str, range: RangeInclusive<u64>) -> Result<Vec<Text>> {
        self.verify(self.ask(|reply| Request::Texts(room.into(), range, reply)).await?).await
    }

    /// Deletes the hidden texts and the pin of a room that the user cannot read any more.
    pub async fn forget_room(&self, room: &str) -> Result<()> {
        self.run(Command::Forget(room.into())).await.map(drop)
    }

    /// Answers an [`Event::Approval`].
    pub async fn approve(&self, room: &str, readers: Vec<Reader>, is_approved: bool) -> Result<()> {
        self.run(Command::Approve(room.into(), readers, is_approved)).await.map(drop)
    }

    pub async fn devices(&self, user: &str) -> Result<Vec<DeviceInfo>> {
        self.member(Command::Devices(user.into()), "devices").await
    }

    /// Sixty digits that both users compare. `None` if the other has never had a device.
    pub async fn safety_number(&self, user: &str) -> Result<Option<String>> {
        self.member(Command::Devices(user.into()), "safety_number").await
    }

    /// Gives the user's identity to the device that has reported this [`Event::LinkCode`]. The history follows.
    pub async fn link_device(&self, code: &str) -> Result<()> {
        self.run(Command::Link(code.into())).await.map(drop)
    }

    /// Removes another of the user's devices. Nothing that is sent afterwards is encrypted for it.
    pub async fn revoke_device(&self, device: &str) -> Result<()> {
        self.run(Command::Revoke(device.into())).await.map(drop)
    }

    /// Releases the store. Pending messages stay in it.
    pub async fn close(mut self) -> Result<()> {
        drop(self.requests.send(Request::Close));
        (&mut self.end).await.map_err(|_| Error::Closed)?
    }

    async fn ask<T>(&self, request: impl FnOnce(oneshot::Sender<Result<T>>) -> Request) -> Result<T> {
        let (reply, answer) = oneshot::channel();
        self.requests.send(request(reply)).map_err(|_| Error::Closed)?;
        answer.await.map_err(|_| Error::Closed)?
    }

    async fn run(&self, command: Command) -> Result<Value> {
        self.ask(|reply| Request::Command(command, reply)).await
    }

    async fn member<T: DeserializeOwned>(&self, command: Command, name: &str) -> Result<T> {
        Ok(serde_json::from_value(self.run(command).await?[name].take())?)
    }
}

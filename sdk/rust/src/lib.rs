#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]
#![warn(missing_docs)]

mod attachments;
#[cfg(feature = "backend")]
pub mod backend;
mod batch;
mod builder;
mod changes;
mod client;
mod commands;
mod conditions;
mod devices;
mod driver;
mod edge;
mod error;
mod global;
#[cfg(feature = "http")]
mod http;
mod ledger;
mod params;
mod pending;
mod people;
mod replies;
mod runtime;
#[cfg(test)]
mod schema_tests;
mod shared;
mod socket;
mod store;
mod subscription;
pub mod views;
#[doc(hidden)]
#[rustfmt::skip]
pub mod wire;

pub use tigerchat_protocol::client::json::Hex;
pub use tigerchat_protocol::client::{
    Backoff, Cause, Connected, Discontinuity, Edited, Entry, EntryKind, Failure, Json, Limits, Membership,
    MessageTotals, NotifyLevel, Origin, Position, QueuedWrite, Reaction, Receipt, Role, ServerError, Start,
    State, SubscribeOptions, Summary, Ticket, Update, is_keyed, verify_chain,
};
pub use tigerchat_protocol::errors::ErrorCode;
pub use tigerchat_protocol::types::TenantId;

pub use crate::attachments::{Attachment, Header, SignedUrl};
pub use crate::batch::{Change, Record};
pub use crate::builder::Builder;
pub use crate::changes::{ChangeItem, ChangePage, Changes, Removal};
pub use crate::client::{Client, KnownLogin};
pub use crate::commands::Commands;
pub use crate::conditions::Conditional;
pub use crate::devices::{ClaimedPackage, Device, DevicePage, DeviceUpdate, UserDevices};
pub use crate::error::{Error, Result};
pub use crate::global::{Batch, Imported, Peer};
#[cfg(feature = "http")]
pub use crate::http::{Highlight, NewFile, SearchHit, SearchPage, SearchQuery};
pub use crate::ledger::FailedWrite;
pub use crate::params::{
    DeletionOptions, HistoryQuery, InboxQuery, InboxSettings, ListQuery, Mute, ProfileChange, PublishOptions,
    RoomSettings,
};
pub use crate::pending::Pending;
pub use crate::people::{
    AffectedRoom, Blocks, Deletion, DeletionState, Export, ExportPage, ExportedEntry, ExportedMarker,
    ExportedRoom, ExportedSettings, ExportedThreads, Profile,
};
pub use crate::replies::{
    DeletedRoom, DirectRoom, Identity, Inbox, InboxRoom, Marker, Member, Members, OpenedRoom, Page, Presence,
    Revocation, RoomInfo, RoomKind, Status, Thread,
};
pub use crate::store::{FileStore, MemoryStore, OutboxStore, RecordStore};
pub use crate::subscription::Subscription;
pub use crate::wire::{ReactionPage, UserReaction};

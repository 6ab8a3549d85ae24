//! What a chat screen shows, kept current: a [`Timeline`] of messages, the user's [`InboxView`], and a room's
//! [`RoomView`] and [`MembersView`].
//!
//! A view runs until its last clone is dropped. Its values are snapshots, in which an unchanged item keeps its `Arc`.

mod blocks;
mod hidden_mentions;
mod inbox;
mod inbox_state;
mod message;
mod outdated;
mod own_writes;
mod pages;
mod refresh;
mod room;
#[cfg(test)]
mod tests;
mod timeline;
mod timeline_copy;
mod timeline_reader;
mod timeline_state;
mod view;

pub use self::inbox::{InboxOptions, InboxView};
pub use self::inbox_state::InboxValue;
pub use self::message::{Action, Delivery, Message, MessageChange, MessageId, NoticeKind};
pub use self::room::{MembersValue, MembersView, RoomValue, RoomView};
pub use self::timeline::{Anchor, Timeline, TimelineOptions};
pub use self::timeline_state::TimelineValue;
pub use self::view::ViewStatus;

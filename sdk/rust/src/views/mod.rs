//! What a chat screen shows, kept current: a [`Timeline`] of messages, and the user's [`InboxView`].
//!
//! A view runs until its last clone is dropped. Its values are snapshots, in which an unchanged item keeps its `Arc`.

mod blocks;
mod inbox;
mod inbox_state;
mod message;
#[cfg(test)]
mod tests;
mod timeline;
mod timeline_reader;
mod timeline_state;
mod view;

pub use self::inbox::{InboxOptions, InboxView};
pub use self::inbox_state::InboxValue;
pub use self::message::{Delivery, Message, MessageId};
pub use self::timeline::{Timeline, TimelineOptions};
pub use self::timeline_state::TimelineValue;
pub use self::view::ViewStatus;

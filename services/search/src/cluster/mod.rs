//! The service's use of the client protocol.

mod entries;
mod link;
mod login;

pub(crate) use self::entries::{EDIT, ERASURE, Entry, MESSAGE, Read, Room, decimal};
pub(crate) use self::link::Link;
pub(crate) use self::login::{Identity, login};

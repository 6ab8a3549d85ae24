//! The codec of the line protocol.

mod output;
mod parse;

pub(crate) use self::output::encode;
pub(crate) use self::parse::{LineCommand, clean, is_join_attempt, parse};

//! What TigerChat's services share. Internal, without a stable API.
//!
//! Invariant: no error or log line has a token, a key or a user's message.

pub mod admin;
pub mod cluster;
pub mod config;
pub mod connection;
pub mod credentials;
mod error;
pub mod http;
pub mod logging;
pub mod process;
pub mod setup;
pub mod text;
pub mod tls;

pub use self::error::{Code, Error, Result};

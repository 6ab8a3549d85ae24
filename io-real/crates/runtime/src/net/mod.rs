//! Sockets, and the links between nodes.
//!
//! `peers` holds the links of one event loop. `dialer` decides when to connect, `link` is one connection, `transport` and
//! `tls` carry its bytes, and `frame_decoder` checks what arrives. `client` is a blocking link for operator commands,
//! and `control` the channel to a node's control service.

pub mod client;
pub mod control;
pub mod dialer;
pub mod endpoint;
pub mod error;
pub mod frame_decoder;
mod link;
pub mod objects;
pub mod outbound;
mod output;
pub mod peers;
mod proxy;
pub mod redis;
pub(crate) mod rejections;
pub mod search;
pub mod sockets;
pub mod tls;
mod transport;
pub mod webhooks;

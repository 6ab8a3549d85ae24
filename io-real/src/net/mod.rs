//! Sockets, and the links between nodes.

pub mod frame_decoder;
pub mod peers;
pub mod sockets;

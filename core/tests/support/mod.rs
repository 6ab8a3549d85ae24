//! Test harnesses: a cluster and an edge on in-memory disks and links.

pub(crate) mod cipher;
pub(crate) mod cluster;
pub(crate) mod gateway;
mod node_io;
pub(crate) mod page_cache;
pub(crate) mod users;

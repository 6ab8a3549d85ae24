//! The integration tests of core, built as one binary because each binary compiles the generic replica again.
//! The allocation tests, which need their own allocator, and the fuzz corpus replay are separate.

mod attention;
mod clock;
mod directory;
mod edge;
mod explore;
mod flows;
mod forest;
mod global;
mod lifecycle;
mod people;
mod released_paths;
mod replication;
mod rooms;
mod storage;
mod store;
mod summaries;
mod support;
mod upkeep;

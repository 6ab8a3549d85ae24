//! All tests of core from outside that may share a process, as one program: each program that has a replica in it compiles
//! the replica anew. Apart are those that count allocations of their whole process, and the corpora of the fuzzers.

mod edge;
mod explore;
mod flows;
mod forest;
mod lifecycle;
mod released_paths;
mod replication;
mod storage;
mod store;
mod support;

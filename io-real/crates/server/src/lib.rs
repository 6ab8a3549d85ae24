//! The event loops that run replicas and edges.
//!
//! Internal to the `tigerchat` binary: any release may change this API.

#![allow(missing_debug_implementations, reason = "an internal API, and some types hold secrets")]
#![allow(rustdoc::private_intra_doc_links, reason = "documented only with its private items")]

pub mod checkpoint_flag;
mod front;
pub mod hosting;
mod mailbox;
mod monitor;
mod outside;
pub mod reactor;
mod services;
pub mod signals;
pub mod startup;
pub mod status_log;
mod store_advice;

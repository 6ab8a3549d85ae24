//! Tests with real cryptography. `TIGERCHAT` names the server's binary.

mod archives;
mod audiences;
mod authors;
mod bed;
mod claims;
mod client;
mod destinations;
mod devices;
mod files;
mod golden;
mod golden_history;
mod hiding;
mod history;
mod listing;
mod mls;
mod owners;
mod removals;
mod resending;
mod resending_guards;
mod scenarios;
mod sending;
mod server;
mod vectors;

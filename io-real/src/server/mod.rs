//! The event loops, and what starts and monitors them.

pub mod admin;
pub mod audit;
pub mod backup;
pub mod capacity;
pub mod checkpoint_flag;
pub mod clock;
pub mod console;
pub mod control;
pub mod data_file;
pub mod edge_options;
pub mod export;
pub mod health;
pub mod hosting;
pub mod logging;
pub mod metrics;
mod monitor;
mod outside;
pub mod reactor;
pub mod recovery;
pub mod restart;
pub mod retention;
pub mod signals;
pub mod startup;
pub mod static_tokens;
pub mod status_log;
pub mod systemd;

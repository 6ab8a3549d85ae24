#![cfg_attr(feature = "client", doc = include_str!("../README.md"))]
#![forbid(unsafe_code)]

#[cfg(feature = "client")]
mod client;
mod mls;

pub use tigerchat_e2ee_core::{
    BODY_MAX, Call, Cause, Command, Device, Draft, Event, Failure, Input, Options, Output, Reader, Records,
    SendOptions, Text, Unreadable, Write,
};

#[cfg(feature = "client")]
pub use self::client::{DeviceInfo, Encryption, Error, Result, Store};
pub use self::mls::Mls;

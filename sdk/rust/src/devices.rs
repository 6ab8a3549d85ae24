//! The server's directory of devices for encrypted rooms. Certificates and key packages are in base64.

use serde::Deserialize;
use tigerchat_protocol::client::json;

use crate::params::Params;

/// A change to one of the user's devices. What is not given stays.
#[derive(Clone, Debug)]
#[must_use]
pub struct DeviceUpdate(pub(crate) Params);

impl DeviceUpdate {
    /// Only version 1 adds a device, and a version that is not above the stored one changes nothing.
    pub fn new(device: &str, version: u32) -> Self {
        Self(Params::default().with("device", device).with("version", &version))
    }

    /// A new device needs one.
    pub fn certificate(self, certificate: &str) -> Self {
        Self(self.0.with("certificate", certificate))
    }

    /// The package that is given out when no other is left.
    pub fn last_resort(self, package: &str) -> Self {
        Self(self.0.with("last_resort", package))
    }

    /// Up to 200 bytes, which all users of the tenant can read.
    pub fn label(self, label: &str) -> Self {
        Self(self.0.with("label", label))
    }

    /// Adds up to 8 one-time packages, or replaces the earlier ones with them.
    pub fn key_packages(self, packages: &[&str], replaces: bool) -> Self {
        Self(self.0.with("key_packages", packages).with("replace", &replaces))
    }
}

/// The devices of some users.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct DevicePage {
    /// In the order of the request.
    pub users: Vec<UserDevices>,
    /// The last users did not fit.
    pub more: bool,
}

/// The devices of one user.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct UserDevices {
    /// Their name.
    pub user: String,
    /// At most 10.
    pub devices: Vec<Device>,
    /// The user has no device, because the last was removed.
    #[serde(default)]
    pub had_devices: bool,
}

/// A device as the server lists it.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct Device {
    /// Its id.
    pub device: String,
    /// The server does not check it.
    pub certificate: String,
    /// When it was added, in Unix nanoseconds.
    #[serde(deserialize_with = "json::number")]
    pub time: u64,
    /// That of its last update.
    pub version: u32,
    /// The number of its one-time packages.
    pub key_packages: u32,
    /// It has a last-resort package.
    pub last_resort: bool,
    /// The time of its last update in Unix nanoseconds, or zero if that precedes shard release 4.
    #[serde(default, deserialize_with = "json::number")]
    pub used: u64,
    /// It has had no update for 90 days.
    #[serde(default)]
    pub idle: bool,
    /// In base64.
    pub label: Option<String>,
}

/// The result of a claim.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct ClaimedPackage {
    /// `None` if the device has none.
    pub key_package: Option<String>,
    /// Others may get the same one.
    #[serde(default)]
    pub last_resort: bool,
}

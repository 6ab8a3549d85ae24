//! The releases that a binary can run, and the error for data that needs a different one.

use core::fmt;

use crate::errors::ErrorCode;
use crate::types::{FIRST_RELEASE, RELEASE};

/// The range of releases that a binary can run, both ends included. Given at startup and never stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Releases {
    pub oldest: u32,
    pub newest: u32,
    /// Advertise no release newer than the one in force, which keeps the shard from upgrading.
    pub hold: bool,
}

impl Releases {
    /// The releases that this build can run.
    pub const OURS: Self = Self { oldest: FIRST_RELEASE, newest: RELEASE, hold: false };

    /// Whether `release` is in the range.
    #[must_use]
    pub fn runs(&self, release: u32) -> bool {
        (self.oldest..=self.newest).contains(&release)
    }
}

/// The data needs a release outside the range `oldest..=newest` that the binary can run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WrongRelease {
    pub needed: u32,
    pub oldest: u32,
    pub newest: u32,
}

impl fmt::Display for WrongRelease {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { needed, oldest, newest } = self;
        let older = if needed < oldest { "an older" } else { "a newer" };
        write!(
            f,
            "{}: the data file needs release {needed}, but this binary supports {oldest} to {newest}: use {older} binary",
            ErrorCode::ReleaseUnfit.entry().code
        )
    }
}

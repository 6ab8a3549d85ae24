//! A cluster's name in global rooms, and the regions with which it may share them.

use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;

use crate::types::TenantId;
use crate::wire::global::Region;

const PEERS_MAX: usize = 64;

/// A tenant's restrictions on new rooms.
#[doc(hidden)]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GlobalPolicy {
    pub tenant: TenantId,
    /// Only a server token may create a global room.
    pub needs_server: bool,
    /// Only global rooms may be created under the names that begin with this.
    pub prefix: Option<String>,
}

/// The cluster's own name is the first.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Regions(Arc<[Region]>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum InvalidRegions {
    Name,
    Repeated,
    TooMany,
}

impl fmt::Display for InvalidRegions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Name => "a region's name must be 1 to 30 characters of a-z, 0-9 and -",
            Self::Repeated => "the region and its peers must all have different names",
            Self::TooMany => "a region can have at most 64 peers",
        })
    }
}

impl core::error::Error for InvalidRegions {}

impl Regions {
    pub fn new(own: &str, peers: &[String]) -> Result<Self, InvalidRegions> {
        if peers.len() > PEERS_MAX {
            return Err(InvalidRegions::TooMany);
        }
        let mut all = Vec::new();
        for name in [own].into_iter().chain(peers.iter().map(String::as_str)) {
            let region = Region::new(name).ok_or(InvalidRegions::Name)?;
            if all.contains(&region) {
                return Err(InvalidRegions::Repeated);
            }
            all.push(region);
        }
        Ok(Self(all.into()))
    }

    pub(crate) fn own(&self) -> &Region {
        &self.0[0]
    }

    pub(crate) fn peers(&self) -> &[Region] {
        &self.0[1..]
    }
}

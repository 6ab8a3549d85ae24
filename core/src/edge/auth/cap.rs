//! Rights per room pattern: the `cap` claim of a token.
//!
//! Invariant: a `cap` only grants. A right is held if any pattern that matches the room lists it.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::fmt;

use crate::chat::{is_room_name, matches_pattern};
use crate::edge::api::Right;

/// Maximum number of patterns in one `cap`.
const PATTERNS_MAX: usize = 256;

/// Rights per room pattern. The default grants nothing.
///
/// A pattern is a room's name, or the start of one followed by `*`. The rights are `read`, `write` and `manage`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Cap(Vec<(Box<str>, u8)>);

/// Why a pattern cannot be added to a [`Cap`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum InvalidCap {
    Pattern,
    Right,
    TooManyPatterns,
}

impl InvalidCap {
    pub(super) fn cause(self) -> &'static str {
        match self {
            Self::Pattern => "a pattern in `cap` must be a room name, or the start of one followed by *",
            Self::Right => "the rights in `cap` must be read, write or manage",
            Self::TooManyPatterns => "`cap` may have at most 256 patterns",
        }
    }
}

impl fmt::Display for InvalidCap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.cause())
    }
}

impl core::error::Error for InvalidCap {}

impl Cap {
    /// Grants rights in the rooms that match a pattern.
    pub fn grant(
        &mut self,
        pattern: &str,
        rights: impl IntoIterator<Item = impl AsRef<str>>,
    ) -> Result<(), InvalidCap> {
        let stem = pattern.strip_suffix('*');
        // The ids of direct rooms begin with `@`.
        let name = stem.unwrap_or(pattern);
        let name = name.strip_prefix('@').unwrap_or(name);
        if !is_room_name(name) && (stem.is_none() || !name.is_empty()) {
            return Err(InvalidCap::Pattern);
        }
        if self.0.len() >= PATTERNS_MAX {
            return Err(InvalidCap::TooManyPatterns);
        }
        let bits = rights.into_iter().try_fold(0, |bits, right| match right.as_ref() {
            "read" => Ok(bits | Right::Read as u8),
            "write" => Ok(bits | Right::Write as u8),
            "manage" => Ok(bits | Right::Manage as u8),
            _ => Err(InvalidCap::Right),
        })?;
        self.0.push((pattern.into(), bits));
        Ok(())
    }

    pub(super) fn allows(&self, room: &str, right: Right) -> bool {
        self.patterns(right).any(|pattern| matches_pattern(pattern, room))
    }

    pub(super) fn patterns(&self, right: Right) -> impl Iterator<Item = &str> {
        self.0.iter().filter(move |(_, bits)| bits & right as u8 != 0).map(|(pattern, _)| &**pattern)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rights_add_up_over_the_patterns_that_match() {
        let mut cap = Cap::default();
        for (pattern, right) in [("team.*", "read"), ("team.a", "write"), ("@*", "manage")] {
            cap.grant(pattern, [right]).unwrap();
        }
        let rights = |room| [Right::Read, Right::Write, Right::Manage].map(|right| cap.allows(room, right));
        assert_eq!(rights("team.a"), [true, true, false]);
        assert_eq!(rights("team.ab"), [true, false, false]);
        assert_eq!(rights("@5f0c"), [false, false, true]);
        assert_eq!([rights("team"), rights("my.team.a")], [[false; 3]; 2]);
    }

    #[test]
    fn a_star_is_allowed_only_at_the_end() {
        for pattern in ["*", "@*", "@5f0c", "a", "a:b*"] {
            assert_eq!(Cap::default().grant(pattern, ["read"]), Ok(()), "{pattern}");
        }
        for pattern in ["", "@", "**", "*.a", "a*b", "a b", "a@*"] {
            assert_eq!(Cap::default().grant(pattern, ["read"]), Err(InvalidCap::Pattern), "{pattern}");
        }
    }
}

//! The options of a user's deletion, and its effects on rooms.

use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

const ERASES: u8 = 1;
const KEEPS_SETTINGS: u8 = 2;
const APPOINTS_OWNERS: u8 = 4;

/// What a deletion does besides ending memberships and blocks. Release 3 knows only whether it erases.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned,
)]
#[repr(transparent)]
pub struct DeletionMode(pub(crate) u8);

impl DeletionMode {
    pub(crate) fn erasing(erases: bool) -> Self {
        Self::default().with(ERASES, erases)
    }

    /// A deletion that erases nothing keeps all settings, and needs no option for that.
    pub(crate) fn keeping_settings(self, keeps: bool) -> Self {
        self.with(KEEPS_SETTINGS, keeps && self.erases())
    }

    pub(crate) fn appointing_owners(self, appoints: bool) -> Self {
        self.with(APPOINTS_OWNERS, appoints)
    }

    fn with(self, bit: u8, is_set: bool) -> Self {
        Self(if is_set { self.0 | bit } else { self.0 & !bit })
    }

    pub(crate) fn erases(self) -> bool {
        self.0 & ERASES != 0
    }

    pub(crate) fn keeps_settings(self) -> bool {
        self.0 & KEEPS_SETTINGS != 0
    }

    pub(crate) fn appoints_owners(self) -> bool {
        self.0 & APPOINTS_OWNERS != 0
    }

    /// Whether it needs release 4, and an edge that knows that release.
    pub(crate) fn has_options(self) -> bool {
        self.0 > ERASES
    }

    /// The mode that does all that either mode does.
    pub(crate) fn union(self, other: Self) -> Self {
        let spares_settings = |mode: Self| mode.keeps_settings() || !mode.erases();
        Self(self.0 | other.0).keeping_settings(spares_settings(self) && spares_settings(other))
    }

    pub(crate) fn covers(self, other: Self) -> bool {
        self.union(other) == self
    }
}

/// What a deletion has done to a room besides leaving it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RoomEffects(pub(crate) u8);

impl RoomEffects {
    pub(crate) const SETTINGS_CLEARED: Self = Self(1);
    pub(crate) const OWNERLESS: Self = Self(2);
    pub(crate) const OWNER_APPOINTED: Self = Self(4);

    pub(crate) fn has(self, effect: Self) -> bool {
        self.0 & effect.0 != 0
    }

    /// Adds a later effect. An appointment can fail, so the later effect on the owner replaces the earlier one.
    pub(crate) fn followed_by(self, later: Self) -> Self {
        let kept = if later == Self::SETTINGS_CLEARED { self.0 } else { self.0 & Self::SETTINGS_CLEARED.0 };
        Self(kept | later.0)
    }
}

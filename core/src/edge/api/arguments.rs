//! A command's members, as a codec presents them for validation.

use alloc::borrow::Cow;
use alloc::vec::Vec;

use super::command::Since;
use super::floors::Floors;
use super::refusal::Refusal;
use crate::wire::entry::Digest;

/// A member, `None` if it is absent, or the refusal of its type.
pub(crate) type Given<T> = Result<Option<T>, Refusal>;
/// A user's name, and that of their role.
pub(crate) type ListedMember<'a> = (Cow<'a, str>, Option<Cow<'a, str>>);
pub(crate) type ReadPosition = fn(&dyn Arguments<'_>) -> Result<Since, Refusal>;

pub(crate) const NOT_A_CHAIN: &str = "must be a chain value of 32 bytes, in JSON as 64 hexadecimal digits";

pub(crate) trait Arguments<'a> {
    fn text(&self, member: &'static str) -> Given<Cow<'a, str>>;
    fn number(&self, member: &'static str) -> Given<u64>;
    fn flag(&self, member: &'static str) -> Given<bool>;
    fn chain(&self, member: &'static str) -> Given<Digest>;
    /// A client's own JSON value, such as a body. It may be null.
    fn json(&self, member: &'static str) -> Option<&'a str>;
    /// The list is `None` if it has another type. Protobuf has no empty one.
    fn names(&self, member: &'static str) -> Option<Option<Vec<Cow<'a, str>>>>;
    /// Empty if absent. The list or an item is `None` if it has another type.
    fn members(&self, member: &'static str) -> Option<Vec<Option<ListedMember<'a>>>>;
    /// What `read` makes of a position's members.
    fn position(&self, member: &'static str, read: ReadPosition) -> Given<Result<Since, Refusal>>;
    fn floors(&self) -> Result<Floors, Refusal>;
    /// Whether a member was given that the method does not have.
    fn has_unknown(&self) -> bool {
        false
    }
}

impl<'a> dyn Arguments<'a> + '_ {
    /// A number that is capped at `most`.
    pub(super) fn count(&self, member: &'static str, most: u32) -> Given<u32> {
        Ok(self.number(member)?.map(|count| u32::try_from(count).unwrap_or(most).min(most)))
    }

    pub(super) fn required_text(&self, member: &'static str) -> Result<Cow<'a, str>, Refusal> {
        self.text(member)?.ok_or_else(|| Refusal::of_member(member, "is missing"))
    }

    pub(super) fn required_number(&self, member: &'static str) -> Result<u64, Refusal> {
        self.number(member)?.ok_or_else(|| Refusal::of_member(member, "is missing"))
    }
}

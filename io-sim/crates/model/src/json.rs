//! The comparison of a frame's members with what is expected.

use serde_json::Value;

use crate::{Verdict, require};

/// A number in either of its forms.
pub(crate) fn number(value: &Value) -> Option<u64> {
    value.as_u64().or_else(|| value.as_str()?.parse().ok())
}

pub(crate) fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

pub(crate) fn names(value: &Value) -> impl Iterator<Item = &str> {
    items(value).iter().filter_map(Value::as_str)
}

pub(crate) trait Members {
    /// A number, or zero if it is absent.
    fn number(&self, name: &str) -> u64;
    /// A string, or the empty one if it is absent.
    fn text(&self, name: &str) -> &str;
    /// Requires a member to have this value. Null stands for an absent one.
    fn has(&self, name: &str, expected: impl Into<Value>) -> Verdict;
    /// Like [`Self::has`], if the value is known.
    fn has_known(&self, name: &str, expected: Option<impl Into<Value>>) -> Verdict {
        expected.map_or(Ok(()), |expected| self.has(name, expected))
    }
    /// Requires a number within these bounds, and returns it.
    fn has_between(&self, name: &str, least: u64, most: u64) -> Verdict<u64>;
}

impl Members for Value {
    fn number(&self, name: &str) -> u64 {
        number(&self[name]).unwrap_or(0)
    }

    fn text(&self, name: &str) -> &str {
        self[name].as_str().unwrap_or_default()
    }

    fn has(&self, name: &str, expected: impl Into<Value>) -> Verdict {
        let (found, expected) = (&self[name], expected.into());
        let is_same = *found == expected || (expected.is_u64() && number(found) == expected.as_u64());
        require!(is_same, "`{name}` is {found}, expected {expected}");
        Ok(())
    }

    fn has_between(&self, name: &str, least: u64, most: u64) -> Verdict<u64> {
        let found = number(&self[name]).filter(|found| (least..=most).contains(found));
        require!(found.is_some(), "`{name}` is {}, expected {least} to {most}", self[name]);
        Ok(found.unwrap_or_default())
    }
}

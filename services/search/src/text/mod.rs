//! The text of messages, and queries for it. The index and the check of each hit share these rules.
//!
//! Hazard: the index holds their results, so a change of terms or forms needs a new `index::FORMAT`.

mod affixes;
mod forms;
mod korean;
mod languages;
mod query;
mod rules;
mod terms;
#[cfg(test)]
pub(crate) mod tests;

pub(crate) use self::languages::Language;
pub(crate) use self::query::{Clause, Query, Text};
pub(crate) use self::rules::{Content, Rules};
pub(crate) use self::terms::{GAP, Terms};

//! Commands that are executed only in a room with a given epoch or head.

use std::collections::BTreeMap;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::{Commands, Json, Pending, Receipt, Result};

/// The commands of a client or an admin, with conditions. [`Commands::only_if`] makes it.
///
/// They fail with `unsupported` if the server lacks the feature `conditions`.
#[derive(Debug)]
#[must_use]
pub struct Conditional<'a, C: ?Sized> {
    commands: &'a C,
    conditions: BTreeMap<&'static str, u64>,
}

impl<'a, C: Commands + ?Sized> Conditional<'a, C> {
    pub(crate) fn new(commands: &'a C) -> Self {
        Self { commands, conditions: BTreeMap::new() }
    }

    /// The room must have this epoch, and so be no other of the same name.
    pub fn epoch(mut self, epoch: u64) -> Self {
        self.conditions.insert("epoch", epoch);
        self
    }

    /// This entry must be the room's last.
    pub fn expect_seq(mut self, head: u64) -> Self {
        self.conditions.insert("expect_seq", head);
        self
    }

    fn added_to(&self, params: &(impl Serialize + ?Sized)) -> Result<BTreeMap<String, Json>> {
        let mut members: BTreeMap<String, Json> = Json::of(params)?.parse()?;
        for (name, value) in &self.conditions {
            members.insert((*name).into(), Json::of(value)?);
        }
        Ok(members)
    }
}

impl<C: Commands + ?Sized> Commands for Conditional<'_, C> {
    fn write(&self, method: &str, params: &(impl Serialize + ?Sized)) -> Pending<Receipt> {
        self.added_to(params).map_or_else(Pending::failed, |params| self.commands.write(method, &params))
    }

    fn call<T: DeserializeOwned + Send + 'static>(
        &self,
        method: &str,
        params: &(impl Serialize + ?Sized),
    ) -> Pending<T> {
        self.added_to(params).map_or_else(Pending::failed, |params| self.commands.call(method, &params))
    }
}

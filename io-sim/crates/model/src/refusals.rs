//! The errors that a command may get. The manual gives no order for several that apply, so any of them is right.

use serde_json::Value;

use crate::json::Members as _;
use crate::{Verdict, require};

/// Errors by name. A possible one depends on something that the model does not know exactly, such as a server's time.
#[derive(Debug, Default)]
pub(crate) struct Refusals {
    certain: Vec<&'static str>,
    possible: Vec<&'static str>,
}

impl Refusals {
    pub(crate) fn only(name: &'static str) -> Self {
        Self { certain: vec![name], possible: Vec::new() }
    }

    pub(crate) fn when(&mut self, applies: bool, name: &'static str) {
        self.certain.extend(applies.then_some(name));
    }

    pub(crate) fn perhaps(&mut self, may_apply: bool, name: &'static str) {
        self.possible.extend(may_apply.then_some(name));
    }

    pub(crate) fn is_certain(&self) -> bool {
        !self.certain.is_empty()
    }

    /// Judges whether a command succeeded or failed rightly. Returns its result, if it has one.
    pub(crate) fn judge<'a>(&self, outcome: &'a Result<Value, Value>) -> Verdict<Option<&'a Value>> {
        let expected = || if self.is_certain() { self.certain.join(" or ") } else { "success".into() };
        let is_allowed = match outcome {
            Ok(_) => !self.is_certain(),
            Err(error) => self.certain.iter().chain(&self.possible).any(|name| *name == error.text("name")),
        };
        require!(is_allowed, "expected {}", expected());
        Ok(outcome.as_ref().ok())
    }
}

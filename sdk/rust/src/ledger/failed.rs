//! A write that has failed, and its record.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::owner::Owner;
use crate::{Failure, Json, QueuedWrite, Record, Result, ServerError, Ticket};

/// How the key of a record begins.
pub(super) const PREFIX: &str = "failed/";

pub(crate) type FailedWrites = BTreeMap<Ticket, Failed>;

/// A message, edit, reaction or erasure that the client keeps until it is retried or cancelled.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct FailedWrite {
    /// The write, with its ticket.
    pub write: QueuedWrite,
    /// The room that it was meant for.
    pub room: String,
    /// The body of a message or an edit.
    pub body: Option<Json>,
    /// [`Failure::Refused`], or [`Failure::Uncertain`] if it may have been committed.
    pub failure: Failure,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Failed {
    pub(super) owner: Owner,
    pub(crate) write: QueuedWrite,
    pub(super) error: ServerError,
    pub(super) is_uncertain: bool,
    /// Its caller got the failure as the outcome of the call.
    pub(super) was_reported: bool,
}

impl Failed {
    pub(crate) fn failure(&self) -> Failure {
        Failure::of(self.error.clone(), self.is_uncertain)
    }

    pub(super) fn describe(&self) -> FailedWrite {
        let mut fields: BTreeMap<String, Json> = self.write.params.parse().unwrap_or_default();
        let room = fields.get("room").and_then(Json::text).unwrap_or_default();
        FailedWrite { write: self.write.clone(), room, body: fields.remove("body"), failure: self.failure() }
    }

    /// Its parameters for another attempt, without those that would fail again. A position means something only in its
    /// own epoch.
    pub(super) fn params_for_retry(&self) -> Result<Json> {
        let mut fields: BTreeMap<String, Json> = self.write.params.parse()?;
        fields.retain(|name, _| !["key", "idempotency_key", "expect_seq"].contains(&&**name));
        let known_epoch = fields.remove("known_epoch");

        let is_position = |value: &Json| !["null", "0"].contains(&value.as_str().trim_matches('"'));
        let has_position = ["seq", "parent"].iter().any(|name| fields.get(*name).is_some_and(is_position));
        if !has_position {
            fields.remove("epoch");
        }

        // The session recognizes a bound epoch only as the first field.
        let params = Json::of(&fields)?;
        match known_epoch.filter(|_| has_position) {
            Some(epoch) => {
                Ok(Json::from_text(format!(r#"{{"known_epoch":{epoch},{}"#, &params.as_str()[1..]))?)
            }
            None => Ok(params),
        }
    }

    pub(super) fn record(&self) -> Record {
        Record { value: Some(serde_json::to_string(self).expect("it is JSON")), ..self.deletion() }
    }

    pub(super) fn deletion(&self) -> Record {
        Record { key: format!("{PREFIX}{}", self.write.ticket.0), value: None }
    }
}

//! The user and tenant that stored data belongs to.

use serde::{Deserialize, Serialize};
use tigerchat_protocol::client::Session;

use crate::{Json, QueuedWrite, Ticket};

/// How the stamp begins. It is the last field of a stored write's parameters, so that every store keeps it. Servers
/// ignore this name, so an earlier client can still send the write.
const STAMP: &str = r#","stored_for":"#;

/// A part that was unknown when the data was stored matches any.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Owner {
    pub(super) tenant: Option<u32>,
    pub(super) user: Option<String>,
}

impl Owner {
    pub(super) fn of(session: &Session) -> Self {
        Self { tenant: session.tenant().map(|tenant| tenant.0), user: session.user().map(Into::into) }
    }

    pub(super) fn may_be(&self, other: &Self) -> bool {
        self.tenant.zip(other.tenant).is_none_or(|(own, other)| own == other)
            && self.user.as_ref().zip(other.user.as_ref()).is_none_or(|(own, other)| own == other)
    }

    /// Whether a client of this owner may show and delete the data of `other`.
    pub(super) fn owns(&self, other: &Self) -> bool {
        self.may_be(other) && (self.user.is_some() || other.user.is_none())
    }
}

/// What the store holds about a write, and the server never receives.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Stamp {
    pub(super) owner: Owner,
    /// The failed write that it repeats.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) replaces: Option<Ticket>,
}

impl Stamp {
    pub(super) fn add_to(&self, write: &mut QueuedWrite) {
        if *self == Self::default() {
            return;
        }

        let fields = write.params.as_str().strip_suffix('}').expect("a write's parameters are an object");
        let stamp = Json::of(self).expect("a stamp is JSON");
        write.params = Json::from_text(format!("{fields}{STAMP}{stamp}}}")).expect("the object has a room");
    }

    /// Restores the exact parameters. `None` if the write has no stamp.
    pub(super) fn take_from(write: &mut QueuedWrite) -> Option<Self> {
        // After a field of this name inside the body, further braces follow, and the parser refuses them.
        let (fields, stamp) = write.params.as_str().strip_suffix('}')?.rsplit_once(STAMP)?;
        let stamp = serde_json::from_str(stamp).ok()?;
        write.params = Json::from_text(format!("{fields}}}")).ok()?;
        Some(stamp)
    }
}

//! Errors of the cluster, the homeserver and the bridge, in one numbered form.

use alloc::format;
use alloc::string::{String, ToString as _};
use core::fmt::{self, Display};

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::chat::number;

pub(crate) type Result<T = ()> = core::result::Result<T, Failure>;

/// The most characters of a homeserver's explanation.
const EXPLANATION_MAX: usize = 200;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Failure {
    pub code: u32,
    pub name: String,
    pub message: String,
    pub temporary: bool,
    pub(crate) retry_after_ms: u64,
    #[serde(deserialize_with = "number")]
    pub(crate) seq: u64,
    /// The homeserver's `errcode`, or empty.
    pub errcode: String,
    /// The homeserver's HTTP status, or zero.
    #[serde(skip)]
    pub(crate) status: u16,
}

macro_rules! codes {
    ($($variant:ident = $number:literal, $name:literal, $temporary:literal;)*) => {
        /// The bridge's own errors.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[non_exhaustive]
        pub enum Code {
            $($variant = $number,)*
        }

        impl Code {
            pub const ALL: &[Self] = &[$(Self::$variant,)*];

            pub fn failure(self, message: impl Display) -> Failure {
                let (name, temporary) = match self {
                    $(Self::$variant => ($name, $temporary),)*
                };
                let (code, name, message) = (self as u32, name.into(), message.to_string());
                Failure { code, name, message, temporary, ..Failure::default() }
            }
        }
    };
}

codes! {
    HomeserverUnavailable = 21001, "homeserver_unavailable", true;
    HomeserverRefused = 21002, "homeserver_refused", false;
    HomeserverRateLimited = 21003, "homeserver_rate_limited", true;
    RegistrationInvalid = 21004, "registration_invalid", true;
    BridgeUnreachable = 21005, "bridge_unreachable", true;
    ClusterUnavailable = 21006, "cluster_unavailable", true;
    RoomUnfit = 21007, "room_unfit", false;
    MatrixRoomUnfit = 21008, "matrix_room_unfit", false;
    PowerMissing = 21009, "power_missing", false;
    StrangerPresent = 21010, "stranger_present", false;
    RoomReplaced = 21011, "room_replaced", false;
    AlreadyLinked = 21012, "already_linked", false;
    NotLinked = 21013, "not_linked", false;
    UnlinkPending = 21014, "unlink_pending", true;
    BridgeNotRunning = 21015, "bridge_not_running", true;
    DatabaseInUse = 21016, "database_in_use", true;
    DatabaseFailed = 21017, "database_failed", false;
    DatabaseForeign = 21018, "database_foreign", false;
    StoreUnavailable = 21019, "store_unavailable", true;
    RedactionRefused = 21020, "redaction_refused", false;
    DeletionUnreadable = 21021, "deletion_unreadable", false;
    ReactionRepeated = 21022, "reaction_repeated", false;
    FileNotDeleted = 21023, "file_not_deleted", true;
    NoGap = 21024, "no_gap", false;
    DatabaseBehind = 21025, "database_behind", false;
    HomeserverBehind = 21026, "homeserver_behind", false;
    ServerUnavailable = 21030, "server_unavailable", true;
    LevelsRefused = 21031, "levels_refused", false;
    AdminUnfit = 21032, "admin_unfit", false;
}

impl Failure {
    /// A homeserver's answer other than success. Without an `errcode` it may be a proxy's, and so is no refusal.
    #[must_use]
    pub fn of_homeserver(status: u16, body: &str, retry_after_ms: Option<u64>) -> Self {
        let body: Value = serde_json::from_str(body).unwrap_or_default();
        let text = |name| printable(body[name].as_str().unwrap_or_default());
        let errcode = text("errcode");
        let code = match (status, &*errcode) {
            (429, _) => Code::HomeserverRateLimited,
            (_, "M_UNKNOWN_TOKEN" | "M_MISSING_TOKEN" | "M_EXCLUSIVE") => Code::RegistrationInvalid,
            (_, "M_URL_NOT_SET" | "M_BAD_STATUS" | "M_CONNECTION_FAILED" | "M_CONNECTION_TIMEOUT") => {
                Code::BridgeUnreachable
            }
            (_, "" | "M_UNRECOGNIZED") => Code::HomeserverUnavailable,
            (400 | 403 | 404 | 409 | 413, _) => Code::HomeserverRefused,
            _ => Code::HomeserverUnavailable,
        };
        let retry_after_ms = retry_after_ms.max(body["retry_after_ms"].as_u64()).unwrap_or(0);
        let message = format!("status {status} {errcode}: {}", text("error"));
        Self { retry_after_ms, errcode, status, ..code.failure(message.trim_end_matches([' ', ':'])) }
    }

    #[must_use]
    pub fn is(&self, code: Code) -> bool {
        self.code == code as u32
    }

    /// For a deleted profile, Synapse gives this status with `M_UNKNOWN`.
    pub(crate) fn is_not_found(&self) -> bool {
        self.is_refusal() && self.status == 404
    }

    /// Whether the homeserver has certainly not executed the request, and never will.
    pub(crate) fn is_refusal(&self) -> bool {
        self.is(Code::HomeserverRefused)
    }
}

fn printable(text: &str) -> String {
    text.chars().filter(|it| !it.is_control()).take(EXPLANATION_MAX).collect()
}

impl Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}: {}", self.code, self.name, self.message)
    }
}

impl core::error::Error for Failure {}

/// `None` in place of the homeserver's refusal.
pub(crate) fn unless_refused<T>(result: Result<T>) -> Result<Option<T>> {
    result.map(Some).or_else(|failure| if failure.is_refusal() { Ok(None) } else { Err(failure) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_answer_of_the_homeserver_itself_is_a_refusal() {
        let code = |status, body| Failure::of_homeserver(status, body, None).code;
        assert_eq!(code(403, r#"{"errcode":"M_FORBIDDEN"}"#), Code::HomeserverRefused as u32);
        assert_eq!(code(403, "<html>Forbidden</html>"), Code::HomeserverUnavailable as u32);
        assert_eq!(code(404, r#"{"errcode":"M_UNRECOGNIZED"}"#), Code::HomeserverUnavailable as u32);
        assert_eq!(code(500, r#"{"errcode":"M_UNKNOWN"}"#), Code::HomeserverUnavailable as u32);
        assert_eq!(code(401, r#"{"errcode":"M_UNKNOWN_TOKEN"}"#), Code::RegistrationInvalid as u32);
    }

    #[test]
    fn the_longer_pause_of_header_and_body_counts() {
        let failure =
            Failure::of_homeserver(429, r#"{"retry_after_ms":1500,"error":"a\u001b[2Jb"}"#, Some(1000));
        assert_eq!(failure.retry_after_ms, 1500);
        assert!(failure.temporary && failure.message.ends_with("a[2Jb"));
    }
}

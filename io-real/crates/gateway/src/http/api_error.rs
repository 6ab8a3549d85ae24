//! An error of the REST, SSE and gRPC APIs, and the status that each of them gives it.

use axum::http::header::{CONTENT_TYPE, RETRY_AFTER, WWW_AUTHENTICATE};
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use serde_json::Value;
use tigerchat_core::errors::ErrorCode;
use tigerchat_runtime::object;
use tonic::Code;

use super::refusal::Refusal;

const RETRY_AFTER_MS: u64 = 1_000;

#[derive(Clone, Debug)]
pub(super) struct ApiError {
    pub(super) code: ErrorCode,
    /// The member `error` of the client protocol.
    pub(super) details: Value,
}

impl ApiError {
    pub(super) fn new(code: ErrorCode, message: impl ToString) -> Self {
        let entry = code.entry();
        let mut details = object!({
            "code": entry.code, "name": entry.name, "temporary": entry.temporary, "message": message.to_string(), "action": entry.action,
        });
        if entry.temporary {
            details["retry_after_ms"] = RETRY_AFTER_MS.into();
        }
        Self { code, details }
    }

    /// The error in a frame of the edge.
    pub(super) fn of_frame(frame: &[u8]) -> Self {
        // The edge has closed the connection without a complete reply.
        Self::in_json(frame).unwrap_or_else(|| ErrorCode::OutcomeUnknown.into())
    }

    /// The member `error` of a JSON object.
    pub(super) fn in_json(json: &[u8]) -> Option<Self> {
        let details = serde_json::from_slice::<Value>(json).ok()?.get_mut("error")?.take();
        Some(Self { code: ErrorCode::from_code(details["code"].as_u64()?.try_into().ok()?)?, details })
    }

    pub(super) fn retry_after_ms(&self) -> Option<u64> {
        self.details["retry_after_ms"].as_u64()
    }

    pub(super) fn status(&self) -> StatusCode {
        StatusCode::from_u16(self.statuses().0).expect("a status")
    }

    pub(super) fn grpc_code(&self) -> Code {
        self.statuses().1
    }

    fn statuses(&self) -> (u16, Code) {
        use ErrorCode as E;
        match self.code {
            E::Unauthenticated | E::TokenExpired | E::TokenRevoked | E::NotConnected => {
                (401, Code::Unauthenticated)
            }
            E::Forbidden
            | E::NotMember
            | E::Banned
            | E::Muted
            | E::Blocked
            | E::RoomImmutable
            | E::HostRefused => (403, Code::PermissionDenied),
            E::RoomUnknown | E::ParentUnknown | E::DeviceUnknown | E::AttachmentUnknown => {
                (404, Code::NotFound)
            }
            E::RouteUnknown => (404, Code::Unimplemented),
            E::PositionAhead => (404, Code::OutOfRange),
            E::MethodNotAllowed => (405, Code::Unimplemented),
            E::RequestTimeout => (408, Code::DeadlineExceeded),
            E::RoomExists | E::KeyConflict | E::ImportReplayed => (409, Code::AlreadyExists),
            E::ExpectationFailed | E::ImportMisplaced | E::BasisStale => (409, Code::Aborted),
            E::KeyTooOld
            | E::NotErasable
            | E::LastOwner
            | E::NotHome
            | E::RoomEncrypted
            | E::NotEncrypted
            | E::RegionDetached
            | E::MessageErased
            | E::EpochMismatch
            | E::PositionRetracted
            | E::PositionDiverged
            | E::ClusterReplaced => (409, Code::FailedPrecondition),
            E::PositionGone | E::CursorExpired => (410, Code::OutOfRange),
            E::RoomDeleted => (410, Code::NotFound),
            E::FrameTooLarge | E::BodyTooLarge | E::SignalTooLarge | E::AttachmentTooLarge => {
                (413, Code::ResourceExhausted)
            }
            E::AttachmentTypeRefused => (415, Code::InvalidArgument),
            E::RateLimited | E::SlowMode | E::TooManyInFlight => (429, Code::ResourceExhausted),
            E::Internal => (500, Code::Internal),
            E::Unsupported => (501, Code::Unimplemented),
            code if code.entry().temporary => (503, Code::Unavailable),
            // A table or a quota is full.
            code if (11_000..12_000).contains(&code.code()) => (409, Code::ResourceExhausted),
            _ => (400, Code::InvalidArgument),
        }
    }
}

impl From<ErrorCode> for ApiError {
    fn from(code: ErrorCode) -> Self {
        Self::new(code, code.entry().message)
    }
}

impl From<Refusal> for ApiError {
    fn from(refusal: Refusal) -> Self {
        Self::new(refusal.status().1, refusal)
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let (status, retry_after) = (self.status(), self.retry_after_ms());
        let body = format!("{{\"error\":{}}}\n", self.details);
        let mut response = (status, [(CONTENT_TYPE, "application/json")], body).into_response();
        if let Some(ms) = retry_after {
            response.headers_mut().insert(RETRY_AFTER, ms.div_ceil(1000).max(1).into());
        }
        if status == StatusCode::UNAUTHORIZED {
            response.headers_mut().insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }
        response
    }
}

#[cfg(test)]
mod tests {
    use tigerchat_core::errors::REGISTRY;

    use super::*;

    #[test]
    fn exactly_the_temporary_errors_have_a_status_that_clients_retry() {
        for entry in REGISTRY.iter().filter(|entry| entry.code < 16_000) {
            let response = ApiError::from(ErrorCode::from_code(entry.code).unwrap()).into_response();
            assert_eq!(
                [408, 429, 500, 503].contains(&response.status().as_u16()),
                entry.temporary,
                "{}",
                entry.name
            );
            assert_eq!(response.headers().contains_key(RETRY_AFTER), entry.temporary);
        }
    }

    #[test]
    fn a_missing_reply_leaves_the_outcome_unknown() {
        assert_eq!(ApiError::of_frame(br#"{"id":1,"error":{"code":13001}}"#).code, ErrorCode::RoomUnknown);
        assert_eq!(ApiError::of_frame(br#"{"id":1,"publ"#).code, ErrorCode::OutcomeUnknown);
        assert_eq!(ApiError::of_frame(b"").code, ErrorCode::OutcomeUnknown);
    }
}

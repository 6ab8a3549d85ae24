//! Errors in the form of the server's REST API.

use std::fmt::Display;

use hyper::Response;
use hyper::header::{ALLOW, HeaderValue, RETRY_AFTER, WWW_AUTHENTICATE};
use serde_json::{Value, json};
use tigerchat_protocol::errors::{Entry, ErrorCode};
use tigerchat_service::{Error, http};

const RETRY_AFTER_MS: u64 = 1_000;

#[derive(Debug)]
pub(super) struct Refusal {
    pub(super) status: u16,
    /// The member `error` of the response.
    pub(super) error: Value,
}

macro_rules! kinds {
    ($($variant:ident = $status:literal;)*) => {
        /// The entries of the server's registry that the API reports itself.
        #[derive(Clone, Copy, Debug)]
        pub(super) enum Kind {
            $($variant,)*
        }

        impl Kind {
            fn status(self) -> u16 {
                match self {
                    $(Self::$variant => $status,)*
                }
            }

            fn code(self) -> ErrorCode {
                match self {
                    $(Self::$variant => ErrorCode::$variant,)*
                }
            }
        }
    };
}

kinds! {
    Malformed = 400;
    Unauthenticated = 401;
    Unsupported = 501;
    RouteUnknown = 404;
    MethodNotAllowed = 405;
    RequestInvalid = 400;
    RequestTimeout = 408;
    FrameTooLarge = 413;
    TooManyInFlight = 429;
    RangeEmpty = 400;
    SearchUnavailable = 503;
}

impl Kind {
    pub(super) fn because(self, message: impl Display) -> Refusal {
        let Entry { code, name, temporary, action, .. } = *self.code().entry();
        let mut error = json!({
            "code": code, "name": name, "temporary": temporary, "message": message.to_string(), "action": action,
        });
        if temporary {
            error["retry_after_ms"] = RETRY_AFTER_MS.into();
        }
        Refusal { status: self.status(), error }
    }
}

impl Refusal {
    pub(super) fn member(name: &str, expected: impl Display) -> Self {
        let mut this = Kind::Malformed.because(format_args!("`{name}` must be {expected}"));
        this.error["member"] = name.into();
        this
    }
}

/// A failure of the service's own connection. Its message can name an internal address, so only the log has it.
impl From<Error> for Refusal {
    fn from(error: Error) -> Self {
        tracing::debug!(%error, "a search has failed");
        Kind::SearchUnavailable
            .because(format_args!("the search service's read failed with error {}", error.code))
    }
}

impl From<Refusal> for Response<String> {
    fn from(Refusal { status, error }: Refusal) -> Self {
        let mut response = http::response(status, "application/json", format!("{{\"error\":{error}}}\n"));
        let header = match (status, error["retry_after_ms"].as_u64()) {
            (401, _) => Some((WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"))),
            (405, _) => Some((ALLOW, HeaderValue::from_static("POST"))),
            (_, pause) => pause.map(|ms| (RETRY_AFTER, ms.div_ceil(1000).max(1).into())),
        };
        response.headers_mut().extend(header);
        response
    }
}

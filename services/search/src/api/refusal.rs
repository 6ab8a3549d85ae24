//! Errors in the form of the server's REST API.

use std::fmt::Display;

use hyper::Response;
use hyper::header::{ALLOW, HeaderValue, RETRY_AFTER, WWW_AUTHENTICATE};
use serde_json::{Value, json};
use tigerchat_service::{Error, http};

const RETRY_AFTER_MS: u64 = 1_000;

#[derive(Debug)]
pub(super) struct Refusal {
    pub(super) status: u16,
    /// The member `error` of the response.
    pub(super) error: Value,
}

macro_rules! kinds {
    ($($variant:ident = $status:literal, $code:literal, $name:literal, $action:literal;)*) => {
        /// The entries of the server's registry that the API reports itself.
        #[derive(Clone, Copy, Debug)]
        pub(super) enum Kind {
            $($variant,)*
        }

        impl Kind {
            fn entry(self) -> (u16, u32, &'static str, &'static str) {
                match self {
                    $(Self::$variant => ($status, $code, $name, $action),)*
                }
            }
        }

        #[test]
        fn every_kind_agrees_with_the_registry() {
            let registry = include_str!("../../../../core/crates/protocol/src/errors.rs");
            for Refusal { error, .. } in [$(Kind::$variant.because(""),)*] {
                let start = format!("= {}, {}, {},", error["code"], error["name"], error["temporary"]);
                let entry = registry.lines().find(|it| it.contains(&start));
                assert!(entry.is_some_and(|it| it.ends_with(&format!("{};", error["action"]))), "{start}");
            }
        }
    };
}

kinds! {
    Malformed = 400, 10001, "malformed", "fix the client; the connection stays open";
    Unauthenticated = 401, 10005, "unauthenticated", "get a fresh token";
    Unsupported = 501, 10007, "unsupported", "ask the operator to configure what the message names, or else to upgrade the server";
    RouteUnknown = 404, 10009, "route_unknown", "check the path, and the prefix if there is a proxy";
    MethodNotAllowed = 405, 10010, "method_not_allowed", "use a method that the Allow header lists";
    RequestInvalid = 400, 10012, "request_invalid", "correct the part that is named";
    RequestTimeout = 408, 10013, "request_timeout", "send it again";
    FrameTooLarge = 413, 11001, "frame_too_large", "send smaller frames";
    TooManyInFlight = 429, 11003, "too_many_in_flight", "wait for replies, then retry";
    RangeEmpty = 400, 14007, "range_empty", "swap them or widen the range";
    SearchUnavailable = 503, 18019, "search_unavailable", "retry after a pause; the operator should check `tigerchat-search`";
}

impl Kind {
    pub(super) fn because(self, message: impl Display) -> Refusal {
        let (status, code, name, action) = self.entry();
        let temporary = matches!(status, 408 | 429 | 503);
        let mut error = json!({
            "code": code, "name": name, "temporary": temporary, "message": message.to_string(), "action": action,
        });
        if temporary {
            error["retry_after_ms"] = RETRY_AFTER_MS.into();
        }
        Refusal { status, error }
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

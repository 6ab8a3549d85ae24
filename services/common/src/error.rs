//! Errors with the numbers of `docs/reference/errors.md` and `operator-errors.md`.

use std::fmt::Display;

use tigerchat_protocol::errors::ErrorCode;

pub type Result<T> = std::result::Result<T, Error>;

/// An error of the service, or a cluster's refusal.
#[derive(Clone, Debug, PartialEq, Eq, serde::Deserialize, thiserror::Error)]
#[error("{code} {name}: {message}")]
pub struct Error {
    pub code: u32,
    name: String,
    pub message: String,
    #[serde(default)]
    pub(crate) temporary: bool,
}

impl Error {
    /// An error with one of a service's own numbers.
    pub fn new(code: u32, name: String, message: String) -> Self {
        Self { code, name, message, temporary: false }
    }

    /// Names the file or setting that the error is about.
    #[must_use]
    pub fn at(self, place: impl Display) -> Self {
        Self { message: format!("{place}: {}", self.message), ..self }
    }

    /// The error in the server's registry that has this number.
    pub fn kind(&self) -> Option<ErrorCode> {
        ErrorCode::from_code(self.code)
    }

    pub fn is(&self, code: Code) -> bool {
        self.code == code as u32
    }
}

macro_rules! codes {
    ($($variant:ident,)*) => {
        /// The entries of the server's registry that services report themselves.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Code {
            $($variant = ErrorCode::$variant as isize,)*
        }

        impl Code {
            pub fn error(self, message: impl Display) -> Error {
                let name = match self {
                    $(Self::$variant => ErrorCode::$variant.entry().name,)*
                };
                Error { code: self as u32, name: name.into(), message: message.to_string(), temporary: false }
            }
        }
    };
}

codes! {
    Forbidden,
    Unsupported,
    NoLeader,
    GoingAway,
    ClockUncertain,
    ControlFailed,
    KeyFileExposed,
    ConfigUnreadable,
    ConfigKeyUnknown,
    ConfigValueInvalid,
    ConfigKeyMissing,
    ConfigConflict,
    TokensInvalid,
    CannotCreate,
    CannotListen,
    CertificateInvalid,
    TokenKeyInvalid,
    PeerOtherCluster,
    PeerProtocol,
    PeerUnreachable,
}

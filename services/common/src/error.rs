//! Errors with the numbers of `docs/reference/errors.md`.

use std::fmt::Display;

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

    pub fn is(&self, code: Code) -> bool {
        self.code == code as u32
    }
}

macro_rules! codes {
    ($($variant:ident = $number:literal, $name:literal;)*) => {
        /// The entries of the server's registry that services report themselves.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Code {
            $($variant = $number,)*
        }

        impl Code {
            pub fn error(self, message: impl Display) -> Error {
                let name = match self {
                    $(Self::$variant => $name,)*
                };
                Error { code: self as u32, name: name.into(), message: message.to_string(), temporary: false }
            }
        }

        #[test]
        fn every_code_is_in_the_registry() {
            let page = include_str!("../../../docs/reference/errors.md");
            $(assert!(page.contains(concat!("| ", $number, " | `", $name, "` |")), $name);)*
        }
    };
}

codes! {
    Forbidden = 10006, "forbidden";
    Unsupported = 10007, "unsupported";
    NoLeader = 12001, "no_leader";
    GoingAway = 12004, "going_away";
    ClockUncertain = 12009, "clock_uncertain";
    ControlFailed = 16020, "control_failed";
    KeyFileExposed = 17004, "key_file_exposed";
    ConfigUnreadable = 18001, "config_unreadable";
    ConfigKeyUnknown = 18002, "config_key_unknown";
    ConfigValueInvalid = 18003, "config_value_invalid";
    ConfigKeyMissing = 18004, "config_key_missing";
    ConfigConflict = 18005, "config_conflict";
    TokensInvalid = 18006, "tokens_invalid";
    CannotCreate = 18007, "cannot_create";
    CannotListen = 18008, "cannot_listen";
    CertificateInvalid = 18009, "certificate_invalid";
    TokenKeyInvalid = 18010, "token_key_invalid";
    PeerOtherCluster = 19002, "peer_other_cluster";
    PeerProtocol = 19004, "peer_protocol";
    PeerUnreachable = 19011, "peer_unreachable";
}

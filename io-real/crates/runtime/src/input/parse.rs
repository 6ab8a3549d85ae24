//! Parsers for what an operator types: addresses, cluster ids, durations and keys.
//!
//! The fuzz targets compile this file too, so it imports nothing from this crate.

use std::net::SocketAddr;
use std::str::FromStr;
use std::time::Duration;

use data_encoding::HEXLOWER_PERMISSIVE;
use tigerchat_core::types::ClusterId;
use tigerchat_core::wire::entry::Digest;

/// A malformed argument. Each variant holds the text that was found.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ParseError {
    #[error(
        "expected ADDRESS:PORT or ID=ADDRESS:PORT, with a loopback address or localhost, found {0:?}: other hosts \
         need `tigerchat init` and --config"
    )]
    Address(String),
    #[error(
        "expected a cluster id of 32 hexadecimal digits, as `format --cluster new` prints it, found {0:?}"
    )]
    Cluster(String),
    #[error("expected a duration with a unit (30s, 15m, 12h, 90d, 8w), found {0:?}")]
    Period(String),
    #[error("expected a chain value of 64 hexadecimal digits, found {0:?}")]
    Chain(String),
}

/// A replica's address. Without an explicit id, its position in the list is the id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct At {
    pub id: Option<u16>,
    pub socket: SocketAddr,
}

impl FromStr for At {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Self, ParseError> {
        let expected = || ParseError::Address(text.into());
        let (id, socket) = text.split_once('=').map_or((None, text), |(id, socket)| (Some(id), socket));
        let id = id.map(str::parse).transpose().map_err(|_| expected())?;
        let port = socket.strip_prefix("localhost:");
        let socket = port.map_or_else(|| socket.parse(), |port| format!("127.0.0.1:{port}").parse());
        Ok(Self { id, socket: socket.map_err(|_| expected())? })
    }
}

/// Fills in the ids that are implied by position.
pub fn numbered(replicas: &[At]) -> Vec<At> {
    (0..).zip(replicas).map(|(place, at)| At { id: at.id.or(Some(place)), socket: at.socket }).collect()
}

pub fn parse_cluster(text: &str) -> Result<ClusterId, ParseError> {
    let bytes = parse_hex(text).ok_or_else(|| ParseError::Cluster(text.into()))?;
    Ok(ClusterId(u128::from_be_bytes(bytes)))
}

/// The units of time that flags accept, with their lengths in seconds. `m` is minutes.
pub const UNITS: [(char, u32); 5] = [('w', 604_800), ('d', 86_400), ('h', 3_600), ('m', 60), ('s', 1)];

/// Parses an integer followed by one of [`UNITS`].
pub fn parse_seconds(text: &str) -> Option<u32> {
    // humantime alone would also accept fractions of a second, and `M` for months.
    let count = text.strip_suffix(UNITS.map(|(unit, _)| unit))?;
    let is_integer = count.bytes().all(|byte| byte.is_ascii_digit());
    humantime::parse_duration(text).ok().filter(|_| is_integer)?.as_secs().try_into().ok()
}

/// A positive duration: `30s`, `12h`, `1d`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Period(pub Duration);

impl FromStr for Period {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Self, ParseError> {
        let seconds = parse_seconds(text).filter(|seconds| *seconds > 0);
        let expected = || ParseError::Period(text.into());
        seconds.map(|seconds| Self(Duration::from_secs(seconds.into()))).ok_or_else(expected)
    }
}

/// A room's chain value, in hexadecimal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Chain(pub Digest);

impl FromStr for Chain {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Self, ParseError> {
        parse_hex(text).map(|bytes| Self(Digest(bytes))).ok_or_else(|| ParseError::Chain(text.into()))
    }
}

/// The lines that are not blank, trimmed and numbered from 1. A line ends with LF, CRLF or CR.
pub fn lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let lines = text.lines().flat_map(|line| line.split('\r'));
    // Files that were joined with `cat` have a byte order mark at the start of each.
    let trimmed = lines.map(|line| line.trim_start_matches('\u{feff}').trim());
    (1..).zip(trimmed).filter(|(_, line)| !line.is_empty())
}

/// Decodes exactly `N` bytes, in either case. It decodes in place, so that no copy of a key stays on the heap.
pub fn parse_hex<const N: usize>(text: &str) -> Option<[u8; N]> {
    let mut bytes = [0; N];
    (text.len() == 2 * N && HEXLOWER_PERMISSIVE.decode_mut(text.as_bytes(), &mut bytes).is_ok())
        .then_some(bytes)
}

/// The prefix of a key file's line. It keeps a master key from being used as a signing key, and vice versa.
pub const MASTER_KEY_WORD: &str = "";
pub const SIGNING_KEY_WORD: &str = "ed25519-secret ";

/// The key in the text of a key file: one line with the prefix `word` and 64 hexadecimal digits. Blank lines and
/// whitespace around the words are ignored.
pub fn parse_secret(text: &str, word: &str) -> Option<[u8; 32]> {
    let mut lines = lines(text);
    let (Some((_, line)), None) = (lines.next(), lines.next()) else { return None };
    let (kind, digits) = line.rsplit_once(char::is_whitespace).unwrap_or(("", line));
    parse_hex(digits).filter(|_| kind.trim_end() == word.trim_end())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hexadecimal_numbers_have_no_sign() {
        let digits = "0123456789abcdef".repeat(2);
        assert_eq!(parse_cluster(&digits), Ok(ClusterId(0x0123_4567_89ab_cdef_0123_4567_89ab_cdef)));
        assert!(parse_cluster(&format!("+{}", &digits[1..])).is_err());
        assert_eq!((parse_hex("01"), parse_hex::<1>("+1")), (Some([1]), None));
    }

    #[test]
    fn a_period_has_a_unit_and_is_positive() {
        assert_eq!("90m".parse(), Ok(Period(Duration::from_secs(5_400))));
        for wrong in ["", "d", "0s", "+5s", "7", "1.5h", "9999999w", "forever"] {
            let what = wrong.parse::<Period>().unwrap_err().to_string();
            assert!(what.contains(&format!("found {wrong:?}")), "{what}");
        }
    }

    #[test]
    fn a_key_is_one_line_of_its_own_kind_with_any_blank_space() {
        let digits = "0A".repeat(32);
        let (master, signing) =
            (format!("\u{feff}\r\n  {digits} \r\n\n"), format!(" ed25519-secret \t{digits}"));
        let read = |text: &str| [MASTER_KEY_WORD, SIGNING_KEY_WORD].map(|word| parse_secret(text, word));
        assert_eq!(read(&master), [Some([10; 32]), None]);
        assert_eq!(read(&signing), [None, Some([10; 32])]);
        for wrong in [format!("{digits}\n{digits}"), format!("ed25519-secret{digits}"), String::new()] {
            assert_eq!(read(&wrong), [None, None], "{wrong:?}");
        }
    }
}

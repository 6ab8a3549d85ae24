//! What an operator writes by hand: addresses, clusters, keys.
//!
//! The one law: **a text is refused or means one thing**; errors say what was expected.

use std::net::SocketAddr;
use std::str::FromStr;
use std::time::Duration;

use tigerchat_core::types::ClusterId;
use tigerchat_core::wire::entry::Digest;

/// A replica's address, with its id unless that is its place in the list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct At {
    pub id: Option<u16>,
    pub socket: SocketAddr,
}

impl FromStr for At {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let expected = || {
            format!(
                "expected ADDRESS:PORT or ID=ADDRESS:PORT, with a loopback address or localhost, found {text:?}: other hosts need `tigerchat init` and --config"
            )
        };
        let (id, socket) = text.split_once('=').map_or((None, text), |(id, socket)| (Some(id), socket));
        let id = id.map(str::parse).transpose().map_err(|_| expected())?;
        let port = socket.strip_prefix("localhost:");
        let socket = port.map_or_else(|| socket.parse(), |port| format!("127.0.0.1:{port}").parse());
        Ok(Self { id, socket: socket.map_err(|_| expected())? })
    }
}

/// The same, all with their ids.
pub fn numbered(replicas: &[At]) -> Vec<At> {
    (0..).zip(replicas).map(|(place, at)| At { id: at.id.or(Some(place)), socket: at.socket }).collect()
}

pub fn parse_cluster(text: &str) -> Result<ClusterId, String> {
    // A number may have a sign; digits have none.
    let digits = text.len() == 32 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    let parsed = u128::from_str_radix(text, 16).ok().filter(|_| digits);
    parsed.map(ClusterId).ok_or_else(|| {
        format!(
            "expected a cluster of 32 hexadecimal digits, as `format --cluster new` prints it, found {text:?}"
        )
    })
}

/// Units of time, in seconds.
pub const UNITS: [(char, u32); 5] = [('w', 604_800), ('d', 86_400), ('h', 3_600), ('m', 60), ('s', 1)];

/// A number and its unit.
pub fn parse_seconds(text: &str) -> Option<u32> {
    let of_unit = |(unit, seconds): (char, u32)| {
        let count = text.strip_suffix(unit)?;
        let count: u32 = count.bytes().all(|byte| byte.is_ascii_digit()).then(|| count.parse().ok())??;
        count.checked_mul(seconds)
    };
    UNITS.into_iter().find_map(of_unit)
}

/// How long something takes: `30s`, `12h`, `1d`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Period(pub Duration);

impl FromStr for Period {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let seconds = parse_seconds(text).filter(|seconds| *seconds > 0);
        let expected = || format!("expected a time with its unit (30s, 15m, 12h, 90d, 8w), found {text:?}");
        seconds.map(|seconds| Self(Duration::from_secs(seconds.into()))).ok_or_else(expected)
    }
}

/// A chain value that somebody wrote down.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Chain(pub Digest);

impl FromStr for Chain {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let expected = || format!("expected a chain value of 64 hexadecimal digits, found {text:?}");
        parse_hex(text).map(|bytes| Self(Digest(bytes))).ok_or_else(expected)
    }
}

/// The lines that are not blank, trimmed and numbered from 1. A line ends with LF, CRLF or CR.
pub fn lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let lines = text.lines().flat_map(|line| line.split('\r'));
    // Files that were joined with `cat` have a byte order mark at the start of each.
    let trimmed = lines.map(|line| line.trim_start_matches('\u{feff}').trim());
    (1..).zip(trimmed).filter(|(_, line)| !line.is_empty())
}

pub fn parse_hex<const N: usize>(text: &str) -> Option<[u8; N]> {
    let mut bytes = [0; N];
    if text.len() != 2 * N || !text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return None;
    }
    for (at, byte) in bytes.iter_mut().enumerate() {
        *byte = u8::from_str_radix(&text[2 * at..2 * at + 2], 16).ok()?;
    }
    Some(bytes)
}

/// How the line of a key file begins: a master key is not taken for a signing key, nor the other way round.
pub const MASTER_KEY_WORD: &str = "";
pub const SIGNING_KEY_WORD: &str = "ed25519-secret ";

/// The key in the text of a key file: one line, the word for its kind and 64 hexadecimal digits. Blank lines and blank
/// space around the words are ignored.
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
    fn a_digit_is_a_digit_and_a_sign_is_none() {
        let digits = "0123456789abcdef".repeat(2);
        assert_eq!(parse_cluster(&digits), Ok(ClusterId(0x0123_4567_89ab_cdef_0123_4567_89ab_cdef)));
        assert!(parse_cluster(&format!("+{}", &digits[1..])).is_err());
        assert_eq!((parse_hex("01"), parse_hex::<1>("+1")), (Some([1]), None));
    }

    #[test]
    fn a_time_has_a_unit_and_some_length() {
        assert_eq!("90m".parse(), Ok(Period(Duration::from_secs(5_400))));
        for wrong in ["", "d", "0s", "+5s", "7", "1.5h", "9999999w", "forever"] {
            let what = wrong.parse::<Period>().unwrap_err();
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

//! Retention rules as flags and settings spell them.

use std::str::FromStr;

use tigerchat_core::wire::retention::{FOREVER, INHERITED};
use tigerchat_runtime::input::parse::{UNITS, parse_seconds};

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidRule {
    #[error("expected a number of messages from 1 to {}, `forever` or `default`, found {:?}", FOREVER - 1, .0)]
    Count(String),
    #[error("expected an age with a unit (30s, 15m, 12h, 90d, 8w), `forever` or `default`, found {0:?}")]
    Age(String),
    #[error("expected --messages or --age, or both, found neither")]
    Neither,
}

/// How many messages are kept: `5000`, `forever`, or `default`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Count(pub u32);

/// The maximum age of messages, in seconds: `90d`, `12h`, `forever`, or `default`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Age(pub u32);

/// The values `forever` and `default`.
fn keyword(text: &str) -> Option<u32> {
    match text {
        "forever" => Some(FOREVER),
        "default" => Some(INHERITED),
        _ => None,
    }
}

fn is_limit(number: &u32) -> bool {
    !matches!(*number, INHERITED | FOREVER)
}

impl FromStr for Count {
    type Err = InvalidRule;

    fn from_str(text: &str) -> Result<Self, InvalidRule> {
        keyword(text)
            .or_else(|| text.parse().ok().filter(is_limit))
            .map(Self)
            .ok_or_else(|| InvalidRule::Count(text.into()))
    }
}

impl FromStr for Age {
    type Err = InvalidRule;

    fn from_str(text: &str) -> Result<Self, InvalidRule> {
        keyword(text)
            .or_else(|| parse_seconds(text).filter(is_limit))
            .map(Self)
            .ok_or_else(|| InvalidRule::Age(text.into()))
    }
}

/// Formats an age in the largest unit that divides it, so that `--age` accepts the result.
pub fn age_text(seconds: u32) -> String {
    let whole = UNITS.into_iter().find(|(_, unit)| seconds > 0 && seconds.is_multiple_of(*unit));
    whole.map_or_else(|| format!("{seconds}s"), |(name, unit)| format!("{}{name}", seconds / unit))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_age_has_a_unit_and_is_shown_in_the_largest_that_fits() {
        for (text, seconds) in
            [("45s", 45), ("90m", 5_400), ("12h", 43_200), ("90d", 7_776_000), ("2w", 1_209_600)]
        {
            assert_eq!(text.parse(), Ok(Age(seconds)));
            assert_eq!(age_text(seconds).parse(), Ok(Age(seconds)));
        }
        assert_eq!((age_text(5_400), age_text(1_209_600)), ("90m".into(), "2w".into()));
        assert_eq!(("forever".parse(), "default".parse()), (Ok(Age(FOREVER)), Ok(Age(INHERITED))));
        for wrong in ["", "12", "d", "-1d", "1y", "0s", "99999999w", "1d ", "4294967295s"] {
            assert!(wrong.parse::<Age>().is_err(), "{wrong:?}");
        }
    }

    #[test]
    fn a_count_is_a_number_of_messages() {
        assert_eq!(("1".parse(), "5000".parse()), (Ok(Count(1)), Ok(Count(5_000))));
        assert_eq!(("forever".parse(), "default".parse()), (Ok(Count(FOREVER)), Ok(Count(INHERITED))));
        for wrong in ["", "0", "-1", "4294967295", "many"] {
            assert!(wrong.parse::<Count>().is_err(), "{wrong:?}");
        }
    }
}

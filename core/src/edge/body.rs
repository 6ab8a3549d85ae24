//! The portability check for JSON message bodies.
//!
//! A body is forwarded verbatim in the frames of every subscriber. A client that cannot parse one frame is
//! stuck: it sees a gap, requests the message again and fails again. Parsers differ, so the edge rejects what
//! common ones reject: deep nesting, unpaired surrogates, and numbers beyond the range of a double.

/// Maximum nesting of objects and arrays. The strictest common default is 64, and the frame adds its own
/// levels.
pub(super) const DEPTH_MAX: u32 = 32;

/// Whether common parsers accept `json`, which must already be valid JSON.
pub(super) fn is_portable(json: &[u8]) -> bool {
    let (mut at, mut depth) = (0, 0);
    while let Some(byte) = json.get(at) {
        match byte {
            b'{' | b'[' => depth += 1,
            b'}' | b']' => depth -= 1,
            b'"' => match string(&json[at + 1..]) {
                Some(len) => at += len,
                None => return false,
            },
            b'-' | b'0'..=b'9' => {
                let is_part = |byte: &&u8| matches!(byte, b'-' | b'+' | b'.' | b'e' | b'E' | b'0'..=b'9');
                let len = json[at..].iter().take_while(is_part).count();
                if !is_finite(&json[at..at + len]) {
                    return false;
                }
                at += len - 1;
            }
            _ => {}
        }
        if depth > DEPTH_MAX {
            return false;
        }
        at += 1;
    }
    true
}

/// The length of a string, including its closing quote. `None` if a `\u` escape is an unpaired surrogate.
fn string(json: &[u8]) -> Option<usize> {
    let (mut at, mut half) = (0, false);
    loop {
        let unit = match (json.get(at)?, json.get(at + 1)) {
            (b'\\', Some(b'u')) => {
                let digits = core::str::from_utf8(json.get(at + 2..at + 6)?).ok()?;
                at += 6;
                u16::from_str_radix(digits, 16).ok()?
            }
            (b'\\', _) => {
                at += 2;
                0
            }
            (b'"', _) => return (!half).then_some(at + 1),
            _ => {
                at += 1;
                0
            }
        };
        match (half, unit) {
            (false, 0xD800..=0xDBFF) => half = true,
            (true, 0xDC00..=0xDFFF) => half = false,
            (true, _) | (false, 0xDC00..=0xDFFF) => return None,
            (false, _) => {}
        }
    }
}

/// Whether the number fits a double. Parsers treat an overflow to infinity as either null or an error.
fn is_finite(number: &[u8]) -> bool {
    let number = core::str::from_utf8(number).ok().and_then(|text| text.parse::<f64>().ok());
    number.is_some_and(f64::is_finite)
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::format;
    use alloc::string::String;

    fn nested(depth: usize) -> String {
        format!("{}1{}", "[".repeat(depth), "]".repeat(depth))
    }

    #[test]
    fn what_usual_parsers_read_is_portable() {
        for json in [
            r#"{"text":"Hello","n":[1,-2.5e-7,0.1E+10,{}],"t":true,"x":null}"#,
            r#""\"quoted\" \\ \n é 🐯 \ud83d\udc2f \u00e9""#,
            "1e308",
            "-1.7976931348623157e308",
            "0e999",
            "1e-999",
            "-179769313486231570000000000000000000000",
            r#"{"brackets":"[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[["}"#,
            &nested(32),
        ] {
            assert!(is_portable(json.as_bytes()), "{json}");
            assert!(serde_json::from_str::<serde_json::Value>(json).is_ok(), "{json}");
        }
    }

    #[test]
    fn what_some_parsers_refuse_is_not() {
        let long = format!("1{}", "0".repeat(400));
        for json in [
            &nested(33),
            r#""\ud800""#,
            r#"{"a":"x\udc2f"}"#,
            r#""\ud83d x""#,
            r#""\ud83d\u0041""#,
            r#""\ud83d\ud83d\udc2f""#,
            "[1e999]",
            "1.8e308",
            "1e99999999999999999999",
            &long,
        ] {
            assert!(!is_portable(json.as_bytes()), "{json}");
        }
    }
}

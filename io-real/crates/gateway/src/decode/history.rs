//! The `history` command that `GET /v1/rooms/ROOM/history?...` stands for.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use serde_json::Value;
use tigerchat_core::chat::is_room_id;

/// The query parameters whose numbers are JSON strings in the command.
const NUMBERS: [&str; 9] =
    ["thread", "from", "before", "after", "around", "since_time", "until_time", "floor", "epoch"];
pub(crate) const FLOORS_FORMAT: &str = "SHARD:OP, several separated by commas";

#[derive(Debug, PartialEq, Eq)]
pub enum Invalid {
    Room,
    Parameter { name: String, expected: &'static str },
}

/// `room` is already percent-decoded. Unknown parameters are ignored, like unknown members of a command. Conflicting or
/// repeated positions are left for the edge to refuse.
pub fn command(room: &str, query: &str) -> Result<String, Invalid> {
    if !is_room_id(room) {
        return Err(Invalid::Room);
    }
    let mut command = format!(r#"{{"id":1,"history":{{"room":"{room}""#);
    for (name, value) in form_urlencoded::parse(query.as_bytes()) {
        let invalid = |expected| Invalid::Parameter { name: name.to_string(), expected };
        let json = match (&*name, &*value) {
            ("limit", _) => value.parse::<u32>().map_err(|_| invalid("a number of messages"))?.to_string(),
            ("consistency", "local" | "linearizable") | ("order", "arrival" | "merged") => {
                format!("\"{value}\"")
            }
            ("current" | "replies" | "around_unread" | "fail_fast", "true" | "false") => value.to_string(),
            ("current" | "replies" | "around_unread" | "fail_fast", _) => {
                return Err(invalid("true or false"));
            }
            ("order", _) => return Err(invalid("arrival or merged")),
            ("floors", "") => continue,
            ("floors", _) => floors(&value).ok_or_else(|| invalid(FLOORS_FORMAT))?.to_string(),
            ("as", _) => serde_json::to_string(&value).expect("a string"),
            ("consistency", _) => return Err(invalid("local or linearizable")),
            (name, _) if NUMBERS.contains(&name) => {
                format!("\"{}\"", value.parse::<u64>().map_err(|_| invalid("a number from 0 to 2^64 - 1"))?)
            }
            _ => continue,
        };
        let _ = write!(command, r#","{name}":{json}"#);
    }
    Ok(command + "}}")
}

/// The JSON object for the query parameter `floors`.
pub(crate) fn floors(text: &str) -> Option<Value> {
    let mut floors = BTreeMap::<u32, u64>::new();
    for item in text.split(',') {
        let (shard, op) = item.split_once(':')?;
        floors.insert(shard.parse().ok()?, op.parse().ok()?);
    }
    serde_json::to_value(floors).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn known_parameters_become_members_and_others_are_ignored() {
        let query = "thread=7&_=1&until_time=18446744073709551615&limit=%39&&consistency=linearizable&x";
        let expected = r#"{"id":1,"history":{"room":"a:b","thread":"7","until_time":"18446744073709551615","limit":9,"consistency":"linearizable"}}"#;
        assert_eq!(command("a:b", query).as_deref(), Ok(expected));
        for name in NUMBERS {
            let expected = format!(r#"{{"id":1,"history":{{"room":"a","{name}":"3"}}}}"#);
            assert_eq!(command("a", &format!("{name}=3")), Ok(expected));
        }
    }

    #[test]
    fn the_floors_of_all_shards_reach_the_command() {
        let expected = r#"{"id":1,"history":{"room":"a","floors":{"1":9,"2":3}}}"#;
        assert_eq!(command("a", "floors=1:9,2:3").as_deref(), Ok(expected));
        assert_eq!(command("a", "floors="), command("a", ""));
    }

    #[test]
    fn an_invalid_value_is_refused_by_name() {
        assert_eq!(command("a\"b", ""), Err(Invalid::Room));
        assert!(command("@50a1624a20175c33c9e2890958e3222e", "").is_ok());
        for wrong in [
            "from=x",
            "from=-1",
            "limit=99999999999",
            "consistency=a\"",
            "from",
            "before=+",
            "floor=",
            "floors=1",
            "order=x",
        ] {
            let Err(Invalid::Parameter { name, .. }) = command("a", wrong) else {
                panic!("{wrong} was taken")
            };
            assert_eq!(Some(name.as_str()), wrong.split('=').next());
        }
    }
}

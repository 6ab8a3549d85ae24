//! The `Link` header that leads from a page to the next one.

use serde_json::Value;

/// The parameters that say where a page is. A link replaces them and keeps all others.
const POSITIONS: [&str; 6] = ["after", "before", "from", "around", "since_time", "until_time"];

/// The header's value, if `command` has pages and another follows `result`. History continues towards newer entries after a
/// request with `from`, `after` or `since_time`, and otherwise towards older ones.
pub(super) fn next(command: &str, query: &str, result: &str) -> Option<String> {
    if !matches!(
        command,
        "members" | "presence" | "rooms" | "history" | "changes" | "blocks" | "user_export" | "user_deletion"
    ) {
        return None;
    }
    let (page, given): (Value, Vec<_>) =
        (serde_json::from_str(result).ok()?, form_urlencoded::parse(query.as_bytes()).collect());
    let parameter = |wanted: &str| given.iter().find(|(name, _)| name == wanted).map(|(_, value)| &**value);
    let (text, last) =
        (|value: &Value| value.as_str().map(String::from), |list: &str| page[list].as_array()?.last());
    let position = match command {
        "history" => history(&page, parameter)?,
        _ if page["more"] != true => return None,
        "changes" | "user_export" => vec![("after", text(&page["cursor"])?)],
        "members" => vec![("after", text(&last("members")?["user"])?)],
        "user_deletion" => vec![("after", text(last("kept")?)?)],
        "presence" | "blocks" => vec![("after", text(last("users")?)?)],
        _ => vec![("before", text(&page["before"])?)],
    };
    let kept = given.iter().filter(|(name, _)| !POSITIONS.contains(&&**name));
    let query =
        form_urlencoded::Serializer::new(String::new()).extend_pairs(position).extend_pairs(kept).finish();
    Some(format!("<?{query}>; rel=\"next\""))
}

fn history<'a>(
    page: &Value,
    parameter: impl Fn(&str) -> Option<&'a str>,
) -> Option<Vec<(&'static str, String)>> {
    let messages = page["messages"].as_array()?;
    let number = |value: &Value| value.as_str()?.parse::<u64>().ok();
    let place = if parameter("thread").is_some() { "thread_seq" } else { "seq" };
    let end =
        |covered: &str, message: Option<&Value>| number(&page[covered]).or_else(|| number(&message?[place]));
    let (since, until) = (parameter("since_time"), parameter("until_time"));
    if since.or(parameter("after")).is_none()
        && parameter("from").is_none_or(|from| from.parse() == Ok(0_u64))
    {
        return (page["older"] == true)
            .then_some(vec![("before", end("from", messages.first())?.to_string())]);
    }
    let is_merged = parameter("order") == Some("merged");
    let next = match until {
        // A position cannot be combined with a time.
        Some(until) => {
            let last = messages.last().unwrap_or(&Value::Null);
            let stamp = number(&last["origin"]["stamp"]).filter(|_| is_merged);
            let time = number(&page["to_time"]).or(stamp).or(number(&last["time"]))?;
            // Entries of different regions can have the same stamp.
            let repeats = is_merged && since?.parse() != Ok(time);
            vec![("since_time", (time + u64::from(!repeats)).to_string()), ("until_time", until.into())]
        }
        None if is_merged => vec![("after", end("to", messages.last())?.to_string())],
        None => vec![("from", (end("to", messages.last())? + 1).to_string())],
    };
    (page["newer"] == true).then_some(next)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn history_continues_in_the_direction_of_the_request() {
        let page = r#"{"older":true,"newer":true,"messages":[{"seq":"4","thread_seq":"2"},{"seq":"9","thread_seq":"3","time":"70"}]}"#;
        for (query, expected) in [
            ("limit=2", "before=4&limit=2"),
            ("from=0", "before=4"),
            ("around=6&thread=1", "before=2&thread=1"),
            ("from=4", "from=10"),
            ("since_time=5&until_time=99&order=merged", "since_time=70&until_time=99&order=merged"),
            ("since_time=70&until_time=99&order=merged", "since_time=71&until_time=99&order=merged"),
            ("after=4&order=merged", "after=9&order=merged"),
            ("since_time=5", "from=10"),
            ("since_time=5&until_time=99", "since_time=71&until_time=99"),
        ] {
            assert_eq!(next("history", query, page), Some(format!("<?{expected}>; rel=\"next\"")));
        }
        let reactions_only =
            r#"{"older":false,"newer":true,"from":"3","to":"8","to_time":"80","messages":[]}"#;
        let link = next("history", "since_time=5&until_time=99", reactions_only);
        assert_eq!(link.as_deref(), Some("<?since_time=81&until_time=99>; rel=\"next\""));
        assert_eq!(next("history", "from=3", reactions_only).as_deref(), Some("<?from=9>; rel=\"next\""));
        assert_eq!(next("history", "", reactions_only), None);
    }

    #[test]
    fn a_name_stays_text_in_the_header() {
        let page = r#"{"members":[{"user":"a>;\r\né"}],"more":true}"#;
        assert_eq!(
            next("members", "after=a", page).as_deref(),
            Some("<?after=a%3E%3B%0D%0A%C3%A9>; rel=\"next\"")
        );
    }
}

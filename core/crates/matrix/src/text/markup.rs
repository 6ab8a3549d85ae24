//! The parts of a `formatted_body` that its plain text may lack: the addresses of links, and spoilers.
//!
//! Invariant: the result is plain text, so malformed markup can only lose or add words of its own sender.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

const ADDITIONS_MAX: usize = 50;
const SCHEMES: [&str; 5] = ["https://", "http://", "ftp://", "mailto:", "magnet:"];
/// Links to users are mentions.
const USER_LINKS: [&str; 2] = ["https://matrix.to/#/@", "https://matrix.to/#/%40"];
const ENTITIES: [(&str, char); 6] =
    [("amp", '&'), ("lt", '<'), ("gt", '>'), ("quot", '"'), ("apos", '\''), ("nbsp", ' ')];

struct Tag<'a> {
    /// In lower case, and with the slash of an end tag.
    name: String,
    attributes: &'a str,
    /// The text up to the next tag.
    text: &'a str,
}

/// Adds a line to `plain` for each link and each spoiler of `html` that it lacks.
pub(super) fn complete(plain: &str, html: &str) -> String {
    let tags = tags(html);
    // No erasure of a parent would reach what is taken from its quotation.
    let own = tags.rsplit(|it| it.name == "/mx-reply").next().unwrap_or_default();
    let own = own.split(|it| it.name == "mx-reply").next().unwrap_or_default();
    let mut text = String::from(plain);

    let spoilers = (0..own.len()).filter(|at| own[*at].attribute("data-mx-spoiler").is_some());
    for hidden in spoilers.take(ADDITIONS_MAX).map(|at| inner_text(&own[at..])) {
        if !text.contains(&hidden) {
            text += &format!("\n[spoiler: {hidden}]");
        }
    }

    let links = own.iter().filter(|it| it.name == "a").filter_map(|it| it.attribute("href"));
    for address in links.map(decode).filter(|it| is_address(it)).take(ADDITIONS_MAX) {
        if !text.contains(address.trim_end_matches('/')) {
            text += &format!("\n{address}");
        }
    }
    text
}

fn is_address(text: &str) -> bool {
    let text = text.to_ascii_lowercase();
    SCHEMES.iter().any(|it| text.starts_with(it)) && !USER_LINKS.iter().any(|it| text.starts_with(it))
}

fn tags(mut html: &str) -> Vec<Tag<'_>> {
    let mut tags = Vec::new();
    while let Some((inside, rest)) =
        html.split_once('<').and_then(|it| it.1.split_once(unquoted(|it| it == '>')))
    {
        let (name, attributes) = inside.split_once(char::is_whitespace).unwrap_or((inside, ""));
        let name = name.trim_end_matches('/').to_ascii_lowercase();
        tags.push(Tag { name, attributes, text: rest.split('<').next().unwrap_or_default() });
        html = rest;
    }
    tags
}

/// A pattern for the separators that are outside quotation marks.
fn unquoted(is_separator: fn(char) -> bool) -> impl FnMut(char) -> bool {
    let mut quote = None;
    move |letter| {
        if quote.take_if(|it| *it == letter).is_none() && matches!(letter, '"' | '\'') {
            quote.get_or_insert(letter);
        }
        quote.is_none() && is_separator(letter)
    }
}

impl Tag<'_> {
    fn attribute(&self, wanted: &str) -> Option<&str> {
        self.attributes.split(unquoted(char::is_whitespace)).find_map(|attribute| {
            let (name, value) = attribute.split_once('=').unwrap_or((attribute, ""));
            name.eq_ignore_ascii_case(wanted).then(|| value.trim_matches(['"', '\'']))
        })
    }
}

/// The text of the element that the first tag opens.
fn inner_text(tags: &[Tag<'_>]) -> String {
    let mut text = String::new();
    let mut depth = 0;
    for tag in tags {
        depth += i32::from(tag.name == tags[0].name);
        depth -= i32::from(tag.name.strip_prefix('/') == Some(&tags[0].name));
        if depth == 0 {
            break;
        }
        text.extend((tag.name == "br").then_some('\n'));
        text += &decode(tag.text);
    }
    text
}

fn decode(html: &str) -> String {
    let mut parts = html.split('&');
    let mut text = String::from(parts.next().unwrap_or_default());
    for part in parts {
        let decoded = part.split_once(';').and_then(|(name, rest)| Some((entity(name)?, rest)));
        let (letter, rest) = decoded.unwrap_or(('&', part));
        text.push(letter);
        text += rest;
    }
    text
}

fn entity(name: &str) -> Option<char> {
    let Some(number) = name.strip_prefix('#') else {
        return ENTITIES.iter().find(|it| it.0 == name).map(|it| it.1);
    };
    let code =
        number.strip_prefix(['x', 'X']).map_or_else(|| number.parse(), |it| u32::from_str_radix(it, 16));
    char::from_u32(code.ok()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_and_spoilers_are_added_once() {
        for (html, added) in [
            (
                r#"<a title="a > b's" href="https://b.example/?a&amp;b&c">it</a>"#,
                "\nhttps://b.example/?a&b&c",
            ),
            ("<A HREF=mailto:a@b>x</A><a href='mailto:a@b'>y</a>", "\nmailto:a@b"),
            (
                "<span data-mx-spoiler>he <span>won</span>&#x27;t<br/>die</span> ok",
                "\n[spoiler: he won't\ndie]",
            ),
            (r#"<a href="https://a.example/">a</a><span data-mx-spoiler="why">see</span>"#, ""),
            (r#"<a href="javascript:x()">a</a><a href="https://matrix.to/#/@a:b">a</a>"#, ""),
            (r#"<mx-reply><a href="https://b.example">a</a></mx-reply>b"#, ""),
            (r#"<mx-reply><a href="https://b.example">a</a>"#, ""),
            ("<><é &#99999999999;><a href=\"", ""),
        ] {
            assert_eq!(complete("see https://a.example", html), format!("see https://a.example{added}"));
        }
    }
}

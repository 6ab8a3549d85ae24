//! The query syntax, and where a query matches a text.

use std::ops::Range;

use tantivy::tokenizer::Token;

use super::Terms;

const BYTES_MAX: usize = 1024;
const TERMS_MAX: usize = 64;
const PREFIXES_MAX: usize = 4;
/// Keyboards replace the plain quotation mark with the others.
const QUOTES: [char; 7] = ['"', '“', '”', '„', '«', '»', '＂'];

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Clause {
    /// One term or more, each with its distance from the first.
    Phrase(Vec<(usize, String)>),
    Prefix(String),
}

/// Clauses that must all match. There is at least one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Query(pub(crate) Vec<Clause>);

impl Query {
    /// The error says what was expected.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        if text.len() > BYTES_MAX {
            return Err(format!("at most {BYTES_MAX} bytes"));
        }
        let (mut clauses, mut terms, mut prefixes) = (Vec::new(), 0, 0);
        for (at, part) in text.split(QUOTES).enumerate() {
            let is_quoted = at % 2 == 1;
            for word in part.split_inclusive(|it: char| !is_quoted && (it.is_whitespace() || is_star(it))) {
                let mut tokens = Terms::of(word);
                terms += tokens.len();
                let prefix = tokens.pop_if(|it| !is_quoted && word[it.offset_to..].starts_with(is_star));
                prefixes += usize::from(prefix.is_some());
                clauses.extend(prefix.map(|it| Clause::Prefix(it.text)));
                if !tokens.is_empty() {
                    clauses
                        .push(Clause::Phrase(tokens.into_iter().map(|it| (it.position, it.text)).collect()));
                }
            }
        }
        clauses.sort();
        clauses.dedup();
        match terms {
            0 => Err("at least one letter, digit or emoji".into()),
            _ if terms > TERMS_MAX => {
                Err(format!("at most {TERMS_MAX} words, or characters of Chinese or Japanese"))
            }
            _ if prefixes > PREFIXES_MAX => Err(format!("at most {PREFIXES_MAX} words that end with *")),
            _ => Ok(Self(clauses)),
        }
    }

    /// The bytes that match, as ascending ranges that do not touch. `None` unless every clause matches.
    pub(crate) fn find(&self, text: &str) -> Option<Vec<Range<usize>>> {
        let (tokens, mut ranges) = (Terms::of(text), Vec::new());
        for clause in &self.0 {
            let before = ranges.len();
            ranges.extend((0..tokens.len()).filter_map(|at| clause.at_start_of(&tokens[at..])));
            if ranges.len() == before {
                return None;
            }
        }
        ranges.sort_by_key(|it| it.start);
        ranges.dedup_by(|next, last| {
            let touches = next.start <= last.end;
            if touches {
                last.end = last.end.max(next.end);
            }
            touches
        });
        Some(ranges)
    }
}

fn is_star(character: char) -> bool {
    matches!(character, '*' | '＊')
}

impl Clause {
    fn at_start_of(&self, tokens: &[Token]) -> Option<Range<usize>> {
        let first = tokens.first()?;
        let last = match self {
            Self::Prefix(start) => first.text.starts_with(start).then_some(first)?,
            Self::Phrase(terms) => {
                let tokens = tokens.get(..terms.len())?;
                let found = tokens.iter().map(|it| (it.position - first.position, &it.text));
                found.eq(terms.iter().map(|(distance, text)| (*distance, text))).then_some(tokens.last()?)?
            }
        };
        Some(first.offset_from..last.offset_to)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(query: &str, text: &str) -> Option<String> {
        let ranges = Query::parse(query).unwrap().find(text)?;
        Some(Vec::from_iter(ranges.into_iter().map(|it| &text[it])).join("|"))
    }

    #[test]
    fn words_phrases_and_prefixes_match_where_they_should() {
        for (query, text, expected) in [
            ("fox RED", "A red fox, a Red hen", Some("red|fox|Red")),
            ("fox cat", "A red fox", None),
            ("\"red fox\" fox", "red, fox; fox red", Some("red, fox|fox")),
            ("“fox red”", "A red fox", None),
            ("a \"red fox", "a red hen fox", None),
            ("re* -fox", "Résumé of a fox", Some("Résumé|fox")),
            ("\"re*\"", "red", None),
            ("re.*", "red", None),
            ("e-mail", "mail e, E-Mail", Some("E-Mail")),
            ("x.pn*", "x.png", Some("x|png")),
            ("東京", "東。京と東京都", Some("東京")),
            ("京都　東", "東京都", Some("東京都")),
            ("ガイド", "ｶﾞｲﾄﾞです", Some("ｶﾞｲﾄﾞ")),
            ("한국*", "한국어를", Some("한국어를")),
            ("a AND b:(c", "a b c", None),
        ] {
            assert_eq!(found(query, text).as_deref(), expected, "{query}");
        }
    }

    #[test]
    fn a_query_beyond_a_limit_is_refused_with_that_limit() {
        for (query, limit) in [
            ("a".repeat(1025), "1024 bytes"),
            ("a ".repeat(65), "64 words"),
            ("a* ".repeat(5), "4 words"),
            ("\"\" * ?".into(), "one letter"),
        ] {
            assert!(Query::parse(&query).unwrap_err().contains(limit));
        }
        assert!(Query::parse(&("a* ".repeat(4) + &"b ".repeat(60))).is_ok());
    }
}

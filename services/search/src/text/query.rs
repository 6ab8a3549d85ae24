//! The query syntax, and where a query matches a text.
//!
//! Invariant: every string is a query. What exceeds a limit is left out.

use std::ops::Range;

use super::forms::{self, Form, Occurrence};
use super::terms::{Class, Term};
use super::{Rules, Terms};

/// It bounds the work for a caller whose token is not checked yet.
const CHARS_MAX: usize = 4096;
const TERMS_MAX: usize = 64;
const PREFIXES_MAX: usize = 8;
/// Keyboards replace the plain quotation mark with the others.
const QUOTES: [char; 7] = ['"', '“', '”', '„', '«', '»', '＂'];
const STARS: [char; 2] = ['*', '＊'];

/// One key of a term or more, each with its distance from the first.
type Keys = Vec<(usize, String)>;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Clause {
    /// A word in any of its forms. The spelling that was typed ranks first.
    Word {
        typed: String,
        forms: Vec<Form>,
    },
    Phrase(Keys),
    /// A phrase whose last key is the beginning of a term.
    Prefix(Keys),
}

/// The clauses of a query. There is none if it has no letter, digit or emoji.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Query(pub(crate) Vec<Clause>);

/// A message's text, analyzed.
pub(crate) struct Text {
    terms: Vec<Term>,
    forms: Vec<Occurrence>,
}

impl Text {
    pub(crate) fn new(text: &str, rules: &Rules) -> Self {
        let terms = Terms::of(text);
        let languages = rules.languages.iter().copied().filter(|it| it.is_possible(text, &terms));
        let forms = forms::of_message(text, &terms, &Vec::from_iter(languages));
        Self { terms, forms }
    }

    pub(crate) fn into_keys_of_forms(self) -> impl Iterator<Item = String> {
        self.forms.into_iter().map(|it| it.form.into_key())
    }
}

impl Query {
    pub(crate) fn parse(text: &str) -> Self {
        let text = without_acronym_marks(text.chars().take(CHARS_MAX).collect());
        let mut this = Self::default();
        let mut terms_left = TERMS_MAX;
        for (at, part) in text.split(QUOTES).enumerate() {
            let is_quoted = at % 2 == 1;
            for word in
                part.split_inclusive(|it: char| !is_quoted && (it.is_whitespace() || STARS.contains(&it)))
            {
                let mut terms = Terms::of(word);
                let is_cut = terms.len() > terms_left;
                terms.truncate(terms_left);
                terms_left -= terms.len();

                match terms.last() {
                    None => {}
                    Some(_) if is_quoted || is_cut => this.0.push(Clause::Phrase(keys(&terms, is_quoted))),
                    Some(last) if word[last.bytes.end..].starts_with(STARS) && !last.has_symbol() => {
                        this.push_prefix(&terms);
                    }
                    Some(_) => this.0.push(Clause::unquoted(word, &terms)),
                }
            }
        }

        this.0.sort();
        this.0.dedup();
        this
    }

    fn push_prefix(&mut self, terms: &[Term]) {
        // A character begins few terms, but a word may begin too many to check the positions of each.
        let start = match terms {
            [.., before, last] if last.class.is_unspaced() && before.touches(last) => 0,
            _ => terms.len() - 1,
        };
        if start > 0 {
            self.0.push(Clause::Phrase(keys(&terms[..start], false)));
        }
        if self.0.iter().filter(|it| matches!(it, Clause::Prefix(_))).count() < PREFIXES_MAX {
            self.0.push(Clause::Prefix(keys(&terms[start..], false)));
        }
    }

    /// The bytes that match, as ascending ranges that do not touch. `None` unless every clause matches.
    pub(crate) fn find(&self, text: &Text) -> Option<Vec<Range<usize>>> {
        let mut ranges = Vec::new();
        for clause in &self.0 {
            let found = clause.find(text);
            if found.is_empty() {
                return None;
            }
            ranges.extend(found);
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

    pub(crate) fn has_clause_in(&self, text: &Text) -> bool {
        self.0.iter().any(|it| !it.find(text).is_empty())
    }
}

/// Hebrew acronyms have a quotation mark before their last letter. It begins no phrase.
fn without_acronym_marks(mut text: Vec<char>) -> String {
    for at in 1..text.len() {
        let is_hebrew = |at: usize| text.get(at).is_some_and(|it| ('א'..='ת').contains(it));
        if QUOTES.contains(&text[at]) && is_hebrew(at - 1) && is_hebrew(at + 1) && !is_hebrew(at + 2) {
            text[at] = ' ';
        }
    }
    String::from_iter(text)
}

fn keys(terms: &[Term], is_quoted: bool) -> Keys {
    let key = |term: &Term| {
        let exact = term.exact.as_ref().filter(|_| is_quoted || term.has_symbol());
        (term.position - terms[0].position, exact.unwrap_or(&term.text).clone())
    };
    terms.iter().map(key).collect()
}

impl Clause {
    fn unquoted(word: &str, terms: &[Term]) -> Self {
        if let Some(typed) = forms::contraction(word, terms) {
            return Self::Word { forms: vec![Form::literal(typed.clone())], typed };
        }
        match terms {
            [term] if matches!(term.class, Class::Word | Class::Hangul) && !term.has_symbol() => {
                Self::Word { typed: term.text.clone(), forms: forms::of_query(word, term) }
            }
            _ => Self::Phrase(keys(terms, false)),
        }
    }

    fn find(&self, text: &Text) -> Vec<Range<usize>> {
        let keys = match self {
            Self::Word { forms, .. } => {
                let found = text.forms.iter().filter(|it| forms.iter().any(|form| form.matches(&it.form)));
                return found.map(|it| it.bytes.clone()).collect();
            }
            Self::Phrase(keys) | Self::Prefix(keys) => keys,
        };

        let last = keys.len() - 1;
        let is_match = |terms: &&[Term]| {
            terms.iter().zip(keys).enumerate().all(|(at, (term, (distance, key)))| {
                let has_key = match self {
                    Self::Prefix(_) if at == last => term.text.starts_with(key),
                    _ => term.text == *key || term.exact.as_ref() == Some(key),
                };
                has_key && term.position - terms[0].position == *distance
            })
        };
        text.terms
            .windows(keys.len())
            .filter(is_match)
            .map(|it| it[0].bytes.start..it[last].bytes.end)
            .collect()
    }
}
